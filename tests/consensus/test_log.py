"""The durable log: whatever the disk does, confirmed entries are recovered or the log refuses to open."""

import errno
import logging
import random
from collections.abc import Callable, Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.disks.lossy_disk import LossyDisk, PowerLoss
from support.disks.strict_files import StrictFiles
from support.seeds import seeds

from walrusmq.consensus.entry import Entry, encode_entries
from walrusmq.consensus.errors import EntriesRefused, EntriesUncertain, MetadataDamaged, NewerFormat
from walrusmq.consensus.log import DurableLog
from walrusmq.consensus.log_file import ENTRIES_START, GENERATION_POSITION, SYNCED_END_POSITION, file_name
from walrusmq.protocol.records.crc import crc32c

FOLDER = "/metadata"
SMALL_FILE_BYTES = 400


def path(first_index: int) -> str:
    return f"{FOLDER}/{file_name(first_index)}"


def new_log(disk: LossyDisk, file_bytes: int = SMALL_FILE_BYTES) -> DurableLog:
    log = DurableLog(FOLDER, disk, file_bytes=file_bytes)
    log.create()
    return log


def reopen(disk: LossyDisk, after_index: int = 0) -> tuple[DurableLog, list[Entry]]:
    disk.sync_folder(FOLDER)
    log = DurableLog(FOLDER, disk, file_bytes=SMALL_FILE_BYTES)
    return log, log.open(after_index, 0)


def append(log: DurableLog, *payloads: bytes, term: int = 1) -> list[Entry]:
    entries = [Entry(log.last_index + 1 + place, term, payload) for place, payload in enumerate(payloads)]
    log.append(entries)
    return entries


def fail(disk: LossyDisk, call: str, code: int = errno.EIO) -> None:
    def before_call(name: str) -> None:
        if name == call:
            raise OSError(code, "injected")

    disk.before_call = before_call


def heal(disk: LossyDisk) -> None:
    disk.before_call = lambda name: None


def test_appended_entries_are_recovered_across_files() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = [entry for number in range(50) for entry in append(log, b"%d" % number * 20)]
    assert sum(name.endswith(".log") for name in disk.listdir(FOLDER)) > 5
    disk.crash()
    again, found = reopen(disk)
    assert found == written
    assert (again.last_index, again.last_term) == (50, 1)


def test_all_entries_of_an_append_are_made_durable_by_one_sync() -> None:
    disk = LossyDisk()
    log = new_log(disk, file_bytes=1 << 20)
    calls: list[str] = []
    disk.before_call = calls.append
    append(log, *(b"entry" for _ in range(1000)))
    assert calls.count("fdatasync") == 1


def test_opening_returns_only_the_entries_after_the_snapshot() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = [entry for number in range(50) for entry in append(log, b"%d" % number * 20)]
    _, found = reopen(disk, after_index=33)
    assert found == written[33:]


def test_obsolete_files_are_removed_oldest_first() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    for number in range(50):
        append(log, b"%d" % number * 20)
    log.purge(30)
    log.purge(30)
    _, found = reopen(disk, after_index=30)
    assert [entry.index for entry in found] == list(range(31, 51))
    names = sorted(disk.listdir(FOLDER))
    assert 1 < int(names[0].removesuffix(".log")) <= 31


@pytest.mark.parametrize(
    "drop_files",
    [lambda log: log.purge(20), lambda log: log.restart(30, 1), lambda log: log.replace(REPLACEMENT, 1)],
    ids=["purge", "restart", "replace"],
)
def test_an_obsolete_file_that_is_already_gone_blocks_nothing(drop_files: Callable[[DurableLog], None]) -> None:
    def files_before_and_after(*gone: str) -> tuple[set[str], set[str]]:
        disk = LossyDisk()
        log = new_log(disk)
        for number in range(20):
            append(log, b"%d" % number * 40)
        before = set(disk.listdir(FOLDER))
        for name in gone:
            disk.unlink(f"{FOLDER}/{name}")
        drop_files(log)
        return before, set(disk.listdir(FOLDER))

    before, needed = files_before_and_after()
    assert len(before - needed) > 1
    for name in before - needed:
        assert files_before_and_after(name) == (before, needed)


def test_a_log_without_its_beginning_is_refused() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    for number in range(50):
        append(log, b"%d" % number * 20)
    log.purge(30)
    with pytest.raises(MetadataDamaged, match="entries from 11 on are missing"):
        reopen(disk, after_index=10)


def test_a_log_without_any_file_is_refused() -> None:
    disk = LossyDisk()
    with pytest.raises(MetadataDamaged, match="entries from 8 on are missing"):
        reopen(disk, after_index=7)


def test_a_log_that_ends_before_the_snapshot_is_refused() -> None:
    disk = LossyDisk()
    append(new_log(disk), b"a")
    with pytest.raises(MetadataDamaged, match="ends with entry 1, before the snapshot's 2"):
        reopen(disk, after_index=2)


def test_a_file_missing_in_the_middle_is_refused_with_a_file_name() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    for number in range(50):
        append(log, b"%d" % number * 20)
    second = sorted(disk.listdir(FOLDER))[1]
    del disk.names[f"{FOLDER}/{second}"]
    with pytest.raises(MetadataDamaged, match=path(1)):
        reopen(disk)


def test_a_torn_tail_is_truncated_logged_and_overwritten(caplog: pytest.LogCaptureFixture) -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = append(log, b"one", b"two")
    disk.names[path(1)].write(encode_entries([Entry(3, 1, b"three")])[:-1], log._end)
    with caplog.at_level(logging.INFO):
        again, found = reopen(disk)
    assert found == written
    assert len(caplog.records) == 1
    assert "entry 3" in caplog.text
    assert path(1) in caplog.text
    written += append(again, b"3")
    disk.crash()
    assert reopen(disk)[1] == written


def test_opening_a_clean_log_neither_writes_nor_logs(caplog: pytest.LogCaptureFixture) -> None:
    disk = LossyDisk()
    append(new_log(disk), b"one")
    calls: list[str] = []
    disk.before_call = calls.append
    with caplog.at_level(logging.DEBUG):
        reopen(disk)
    assert not caplog.records
    assert not {"fdatasync", "pwrite", "ftruncate"} & set(calls)


def test_damage_below_the_synced_end_is_refused_with_file_entry_and_advice() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    append(log, b"one")
    append(log, b"two")
    disk.names[path(1)].cached[ENTRIES_START + 30] ^= 1
    with pytest.raises(MetadataDamaged) as refusal:
        reopen(disk)
    assert path(1) in str(refusal.value)
    assert "entry 2 at byte" in str(refusal.value)
    assert "restore the metadata folder from a backup" in str(refusal.value)


def test_a_file_cut_below_its_synced_end_is_refused() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    append(log, b"one")
    append(log, b"two")
    del disk.names[path(1)].cached[ENTRIES_START + 28 :]
    with pytest.raises(MetadataDamaged, match="entry 2 at byte 92 is missing, and the file was synced up to"):
        reopen(disk)


def test_a_damaged_mark_alone_only_logs_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    disk = LossyDisk()
    written = append(new_log(disk), b"one")
    disk.names[path(1)].cached[SYNCED_END_POSITION] ^= 1
    with caplog.at_level(logging.WARNING):
        assert reopen(disk)[1] == written
    assert "mark" in caplog.text
    caplog.clear()
    reopen(disk)
    assert not caplog.records


def test_a_damaged_mark_together_with_a_damaged_entry_is_refused() -> None:
    disk = LossyDisk()
    append(new_log(disk), b"one")
    cached = disk.names[path(1)].cached
    cached[SYNCED_END_POSITION] ^= 1
    cached[-1] ^= 1
    with pytest.raises(MetadataDamaged, match="and so is its position mark"):
        reopen(disk)


def test_a_newer_file_format_is_refused_with_a_specific_error() -> None:
    disk = LossyDisk()
    new_log(disk)
    cached = disk.names[path(1)].cached
    cached[8:10] = (3).to_bytes(2, "big")
    cached[26:30] = crc32c(bytes(cached[:26])).to_bytes(4, "big")
    with pytest.raises(NewerFormat, match="format version is 3, and this version of WalrusMQ reads up to 2"):
        reopen(disk)


def test_a_full_disk_definitely_refuses_entries_and_recovers_when_it_has_space() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = append(log, b"one")
    disk.free_space = 10
    with pytest.raises(EntriesRefused) as refusal:
        append(log, b"refused")
    assert isinstance(refusal.value.__cause__, OSError)
    disk.free_space = None
    written += append(log, b"two")
    disk.crash()
    assert reopen(disk)[1] == written
    assert sorted(disk.listdir(FOLDER)) == [file_name(1)]


def test_after_a_failed_sync_the_log_continues_in_a_new_file() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = append(log, b"one")
    fail(disk, "fdatasync")
    with pytest.raises(EntriesUncertain):
        append(log, b"uncertain")
    heal(disk)
    written += append(log, b"two")
    assert sorted(disk.listdir(FOLDER)) == [file_name(1), file_name(2)]
    disk.crash()
    assert reopen(disk)[1] == written


def test_entries_from_a_failed_sync_are_rewritten_at_the_next_start() -> None:
    disk = LossyDisk(seed=3)
    log = new_log(disk)
    written = append(log, b"one")
    fail(disk, "fdatasync")
    with pytest.raises(EntriesUncertain):
        append(log, b"uncertain" * 100)
    disk.kill()
    _, found = reopen(disk)
    assert found[: len(written)] == written
    disk.crash()
    assert reopen(disk)[1] == found


def test_entries_are_definitely_refused_while_no_file_can_be_created() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = append(log, b"one")
    fail(disk, "fdatasync")
    with pytest.raises(EntriesUncertain):
        append(log, b"uncertain")
    for call in ("open", "replace", "sync_folder"):
        fail(disk, call)
        with pytest.raises(EntriesRefused):
            append(log, b"refused")
    heal(disk)
    written += append(log, b"two")
    disk.crash()
    assert reopen(disk)[1] == written


def test_a_write_that_can_be_neither_done_nor_undone_is_uncertain() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = append(log, b"one")

    def before_call(name: str) -> None:
        if name in ("pwrite", "ftruncate"):
            raise OSError(errno.EIO, "injected")

    disk.before_call = before_call
    with pytest.raises(EntriesUncertain):
        append(log, b"uncertain")
    heal(disk)
    written += append(log, b"two")
    disk.crash()
    assert reopen(disk)[1] == written


def test_a_failed_mark_write_does_not_fail_the_append() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    calls: Iterator[int] = iter(range(100))

    def before_call(name: str) -> None:
        if name == "pwrite" and next(calls) == 1:
            raise OSError(errno.EIO, "injected")

    disk.before_call = before_call
    written = append(log, b"one")
    heal(disk)
    written += append(log, b"two")
    disk.crash()
    assert reopen(disk)[1] == written


def crashes_at_each_call(seed: int, act: Callable[[DurableLog], None], prepare: Callable[[DurableLog], None]) -> None:
    """Cut the power at each disk call that ``act`` makes. The log must be in either its old or its new state."""
    number = 0
    while True:
        disk = LossyDisk(seed)
        log = new_log(disk)
        prepare(log)
        disk.crash()
        log, before = reopen(disk)
        calls = iter(range(number))

        def before_call(name: str, calls: Iterator[int] = calls) -> None:
            if next(calls, None) is None:
                raise PowerLoss

        disk.before_call = before_call
        is_done = True
        try:
            act(log)
        except PowerLoss:
            is_done = False
        disk.crash()
        log, found = reopen(disk)
        after = before[: REPLACEMENT[0].index - 1] + REPLACEMENT
        assert found == after if is_done else found in (before, after), f"call {number}"
        if is_done:
            return
        number += 1


REPLACEMENT = [Entry(3, 9, b"new 3"), Entry(4, 9, b"new 4")]


@pytest.mark.parametrize("seed", range(20))
def test_a_suffix_is_replaced_by_one_rename_however_many_files_it_fills(seed: int) -> None:
    def prepare(log: DurableLog) -> None:
        for number in range(20):
            append(log, b"%d" % number * 40)

    crashes_at_each_call(seed, lambda log: log.replace(REPLACEMENT, 1), prepare)


@pytest.mark.parametrize("seed", range(20))
def test_replaced_entries_do_not_return_when_their_replacement_is_replaced(seed: int) -> None:
    def prepare(log: DurableLog) -> None:
        append(log, b"1", b"2", b"3", b"old 4", b"old 5")
        log.replace([Entry(4, 2, b"newer 4")], 1)

    crashes_at_each_call(seed, lambda log: log.replace(REPLACEMENT, 1), prepare)


def test_a_file_left_by_a_failed_attempt_does_not_override_later_entries() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = append(log, b"1", b"2", b"3", b"4")
    fail(disk, "sync_folder")
    with pytest.raises(EntriesUncertain):
        log.replace([Entry(4, 2, b"uncertain 4")], 1)
    with pytest.raises(EntriesRefused):
        log.append([Entry(4, 2, b"refused 4")])
    heal(disk)
    log.append([Entry(4, 3, b"another 4")])
    log.replace([Entry(3, 4, b"new 3")], 1)
    for number in range(4, 30):
        log.append([Entry(number, 4, b"new %d" % number * 20)])
    disk.crash()
    _, found = reopen(disk)
    assert found[:3] == [*written[:2], Entry(3, 4, b"new 3")]
    assert [entry.index for entry in found] == list(range(1, 30))


def test_superseded_files_that_cannot_be_removed_are_skipped_and_removed_later(
    caplog: pytest.LogCaptureFixture,
) -> None:
    disk = LossyDisk()
    log = new_log(disk)
    written = [entry for number in range(20) for entry in append(log, b"%d" % number * 40)]
    fail(disk, "unlink")
    with caplog.at_level(logging.WARNING):
        log.replace(REPLACEMENT, 1)
    assert "can't remove this file" in caplog.text
    heal(disk)
    disk.crash()
    assert len(disk.listdir(FOLDER)) > 2
    log, found = reopen(disk)
    assert found == written[:2] + REPLACEMENT
    assert sorted(disk.listdir(FOLDER)) == [file_name(1), file_name(3)]


def test_a_damaged_generation_is_refused() -> None:
    disk = LossyDisk()
    log = new_log(disk)
    for number in range(20):
        append(log, b"%d" % number * 40)
    log.replace(REPLACEMENT, 1)
    disk.names[path(3)].cached[GENERATION_POSITION + 7] ^= 3
    with pytest.raises(MetadataDamaged, match="the log file's generation"):
        reopen(disk)


def test_a_damaged_mark_is_repaired_before_anything_is_appended() -> None:
    disk = LossyDisk()
    written = append(new_log(disk), b"one")
    disk.names[path(1)].cached[SYNCED_END_POSITION] ^= 1
    reopen(disk)
    disk.names[path(1)].cached = bytearray(disk.names[path(1)].stable) + b"torn"
    assert reopen(disk)[1] == written


class Run:
    """Makes random appends on a failing disk, and tracks which entries may be found afterwards."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.disk = LossyDisk(seed)
        self.confirmed: list[Entry] = []
        self.uncertain: dict[int, set[bytes]] = {}
        self.counter = 0
        self.log = new_log(self.disk)

    def appends(self, count: int, fault_odds: float = 0.0, crash_odds: float = 0.0) -> None:
        def before_call(name: str) -> None:
            luck = self.chance.random()
            if luck < crash_odds:
                raise PowerLoss
            if luck < crash_odds + fault_odds:
                raise OSError(errno.EIO, "injected")

        self.disk.before_call = before_call
        for _ in range(count):
            entries = self._next_entries()
            try:
                self.log.append(entries)
            except EntriesRefused:
                continue
            except (EntriesUncertain, PowerLoss) as failure:
                for entry in entries:
                    self.uncertain.setdefault(entry.index, set()).add(entry.payload)
                if isinstance(failure, PowerLoss):
                    break
            else:
                self.confirmed += entries
                self.uncertain.clear()
        heal(self.disk)

    def _next_entries(self) -> list[Entry]:
        entries = []
        for place in range(self.chance.choice([1, 1, 1, 2, 5])):
            self.counter += 1
            payload = b"%d." % self.counter * self.chance.choice([1, 10, 200])
            entries.append(Entry(self.log.last_index + 1 + place, 1, payload))
        return entries

    def reopen(self) -> None:
        """Reopen the log. It must hold the confirmed entries, followed only by uncertain ones."""
        self.log, found = reopen(self.disk)
        count = len(self.confirmed)
        assert found[:count] == self.confirmed
        for entry in found[count:]:
            assert entry.payload in self.uncertain.get(entry.index, set())
        self.confirmed = found
        self.uncertain.clear()


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(50, 200))
def test_a_disk_that_fails_and_drops_unsynced_bytes_loses_nothing_confirmed(seed: int) -> None:
    run = Run(seed)
    for _ in range(6):
        run.appends(20, fault_odds=run.chance.choice([0.0, 0.02, 0.2]), crash_odds=run.chance.choice([0.0, 0.02]))
        if run.chance.random() < 0.7:
            run.disk.crash()
        else:
            run.disk.kill()
        run.reopen()


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(st.integers(0, 2**32), st.data())
def test_a_damaged_log_keeps_all_confirmed_entries_or_refuses_to_open(seed: int, data: st.DataObject) -> None:
    run = Run(seed)
    run.appends(12)
    run.disk.kill()
    names = sorted(name for name in run.disk.names if name.endswith(".log"))
    damage(run.disk.names[data.draw(st.sampled_from(names))].cached, data)
    try:
        run.reopen()
    except MetadataDamaged as refusal:
        assert ".log: " in str(refusal)  # noqa: PT017


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 2**32), st.data())
def test_any_damage_after_the_synced_end_is_tolerated(seed: int, data: st.DataObject) -> None:
    run = Run(seed)
    run.appends(6)
    run.disk.kill()
    last = run.disk.names[max(name for name in run.disk.names if name.endswith(".log"))]
    entries = run._next_entries()
    tail = bytearray(encode_entries(entries))
    damage(tail, data)
    run.uncertain = {entry.index: {entry.payload} for entry in entries}
    last.write(tail or b"\0", len(last.cached))
    run.reopen()
    run.appends(2)
    run.disk.crash()
    run.reopen()


def damage(content: bytearray, data: st.DataObject) -> None:
    """Cut the content somewhere, or scramble a stretch of it."""
    start = data.draw(st.integers(0, len(content) - 1), label="start")
    if data.draw(st.booleans(), label="cut"):
        del content[start:]
        return
    scrambled = data.draw(st.binary(min_size=1, max_size=40), label="scrambled")
    content[start : start + len(scrambled)] = scrambled[: len(content) - start]


def test_the_open_file_can_be_replaced_under_windows_rules() -> None:
    disk = LossyDisk(1)
    disk.mkdir(FOLDER)
    log = new_log(StrictFiles(disk))
    append(log, b"old")
    log.replace([Entry(1, 2, b"new")], 0)
    assert reopen(disk)[1] == [Entry(1, 2, b"new")]

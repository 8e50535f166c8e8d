"""Recovery after a crash or a clean stop, with damage to any file in a partition's folder."""

import asyncio
import errno
import logging
import os
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import (
    Image,
    a_partition,
    a_store,
    append,
    append_durably,
    read_all,
    read_batches,
    roll,
    values,
)

from walrusmq.protocol.errors import KafkaStorageError, OutOfOrderSequenceNumber
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader import rollover_thresholds
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import offset_of_max_timestamp
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.log import index_files
from walrusmq.segments.log.checkpoint import read_checkpoint
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.store import SegmentStore

NEVER = LogConfig(durability=Durability.NEVER)
CHECKPOINT_BYTES = 9000


@pytest.fixture(autouse=True)
def small_checkpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", CHECKPOINT_BYTES)
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)


class Crashed:
    """A folder with a sealed segment and an open one, whose durable batches are followed by unsynced ones."""

    def __init__(self, folder: Path, durable: int, behind: int) -> None:
        self.folder = folder
        self.image = Image()
        self.disk = CrashDisk(folder)
        self.durable_entries = 0
        self.durable_bytes = 0
        self.written: list[bytes] = []
        self._durable, self._behind = durable, behind

    async def crash(self, *, is_start_in_journal: bool = True) -> None:
        store = a_store(self.folder, self.disk)
        partition = a_partition(store, self.image)
        for number in range(3):
            await self._append(partition, number)
        await roll(partition, self.image)
        if not is_start_in_journal:
            await store.background.run(store.resources.commit.journal.flush)
        for number in range(3, 3 + self._durable):
            await self._append(partition, number)
        self.durable_entries = partition.high_watermark
        self.durable_bytes = partition.log.synced_position
        partition.config = NEVER
        for number in range(3 + self._durable, 3 + self._durable + self._behind):
            await self._append(partition, number)
        await store.background.run(lambda: None)
        self.disk.power_off()
        await store.stop()
        self.disk.restart_process()

    async def _append(self, partition: Partition, number: int) -> None:
        these = [b"%d/%d " % (number, place) * (1 + 400 * (number % 3)) for place in range(1 + number % 2)]
        await append_durably(partition, *these, producer=Producer(7, 0, len(self.written)))
        self.written += these

    def files(self) -> list[Path]:
        return sorted(path for path in self.folder.rglob("*") if path.is_file())

    async def check(self) -> None:
        """Check that all durable records survived, no others were invented, and the partition works again."""
        store = a_store(self.folder, self.disk)
        partition = a_partition(store, self.image)
        found = values(read_all(partition))
        assert found == self.written[: len(found)]
        assert len(found) >= self.durable_entries
        for offset in range(partition.log_end_offset):
            header = read_batches(partition, offset, 1)[0].header
            assert header.base_offset <= offset <= header.last_offset
        last = read_batches(partition, partition.log_end_offset - 1)[-1].header
        again = [value or b"" for value in found[last.base_offset :]]
        repeat = append(partition, *again, producer=Producer(7, 0, last.base_sequence))
        assert repeat.base_offset == last.base_offset, "the last batch is recognised"
        with pytest.raises(OutOfOrderSequenceNumber):
            append(partition, "gap", producer=Producer(7, 0, last.last_sequence + 2))
        following = await append_durably(partition, "next", producer=Producer(7, 0, last.last_sequence + 1))
        assert following.base_offset == len(found)
        assert values(read_all(partition))[-1] == b"next"
        assert await offset_of_max_timestamp(partition) is not None
        await store.stop()
        self.written = [*self.written[: len(found)], b"next"]
        self.durable_entries = len(self.written)


def damage(path: Path, least: int, data: st.DataObject) -> None:
    """Truncate, corrupt or extend a file, at or after byte `least`."""
    content = path.read_bytes()
    first = min(least, len(content))
    # a share, because the sizes of some files depend on the timing of threads, and a draw must not
    at = first + round(data.draw(st.floats(0, 1), label="damaged from") * (len(content) - first))
    how = data.draw(st.sampled_from(["cut", "scramble", "zeros", "longer", "removed"]), label="how")
    match how:
        case "cut":
            path.write_bytes(content[:at])
        case "scramble":
            noise = data.draw(st.binary(min_size=1, max_size=200))
            tail = bytes(byte ^ noise[place % len(noise)] for place, byte in enumerate(content[at:]))
            path.write_bytes(content[:at] + tail)
        case "zeros":
            path.write_bytes(content[:at] + bytes(len(content) - at))
        case "longer":
            path.write_bytes(content + data.draw(st.binary(min_size=1, max_size=200)))
        case "removed" if least == 0:
            path.unlink()


@pytest.mark.slow
@settings(max_examples=120, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(st.integers(0, 20), st.integers(0, 8), st.data())
def test_damage_beyond_the_durable_data_loses_nothing(
    tmp_path_factory: pytest.TempPathFactory, durable: int, behind: int, data: st.DataObject
) -> None:
    async def check() -> None:
        crashed = Crashed(tmp_path_factory.mktemp("crashed"), durable, behind)
        await crashed.crash(is_start_in_journal=False)
        open_log = f"{crashed.image.open.id:010}.log"
        sealed_log = f"{crashed.image.sealed[0].id:010}.log"
        for path in crashed.files():
            if path.name != sealed_log and data.draw(st.booleans(), label=path.name):
                damage(path, crashed.durable_bytes if path.name == open_log else 0, data)
        await crashed.check()
        await crashed.check()

    asyncio.run(check())


@pytest.mark.slow
@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(st.integers(1, 20), st.data())
def test_damage_to_auxiliary_files_after_a_clean_stop_loses_nothing(
    tmp_path_factory: pytest.TempPathFactory, entries: int, data: st.DataObject
) -> None:
    async def check() -> None:
        folder = tmp_path_factory.mktemp("clean")
        crashed = Crashed(folder, entries, 0)
        await crashed.crash()
        await crashed.check()  # which ends with a clean stop
        for path in crashed.files():
            if path.suffix != ".log" and data.draw(st.booleans(), label=path.name):
                damage(path, 0, data)
        await crashed.check()

    asyncio.run(check())


@pytest.mark.slow
async def test_a_log_cut_at_any_byte_recovers_to_whole_batches(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    ends = [0]
    for number in range(4):
        append(partition, *f"{number}ab"[: 1 + number % 3])
        ends.append(partition.log.position)
    path = Path(partition.log.file.path)
    await store.stop()
    content = path.read_bytes()  # noqa: ASYNC240
    for size in range(len(content) + 1):
        path.write_bytes(content[:size])  # noqa: ASYNC240
        (tmp_path / "segments.clean").unlink(missing_ok=True)
        store = a_store(tmp_path)
        partition = a_partition(store)
        whole = sum(1 for end in ends[1:] if end <= size)
        assert partition.log.position == ends[whole]
        assert partition.recovery is not None
        assert partition.recovery.cut_bytes == size - ends[whole]
        assert store.files.size_of(str(path)) == ends[whole]
        await store.stop()


async def test_recovery_logs_a_one_line_summary(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    crashed = Crashed(tmp_path, 5, 0)
    await crashed.crash()
    log = next(path for path in crashed.files() if path.name == "0000000002.log")
    with log.open("ab") as file:
        file.write(b"torn")
    caplog.clear()
    with caplog.at_level(logging.INFO, logger="walrusmq.segments"):
        store = a_store(tmp_path, crashed.disk)
        a_partition(store, crashed.image)
    (line,) = caplog.messages
    assert "0000000002.log (t) recovered after an unclean stop: ends at offset 12" in line
    assert "4 cut at the end (4 bytes of a batch's header)" in line
    await store.stop()


async def test_recovery_only_scans_from_the_last_checkpoint(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    for _ in range(100):
        await append_durably(partition, "x" * 1000)
    await store.background.run(lambda: None)
    size = partition.log.position
    disk.power_off()
    await store.stop()
    disk.restart_process()
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    assert partition.recovery is not None
    assert partition.recovery.scanned_bytes < CHECKPOINT_BYTES + 2000 < size
    assert partition.recovery.rebuilt == []
    assert len(partition.log.indexes.offsets) > size // 6000
    assert len(read_all(partition)) == 100
    await store.stop()


async def test_a_log_that_lost_synced_data_is_rescanned_and_reuses_no_offset(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    for number in range(20):
        await append_durably(partition, b"%d" % number * 1000, producer=Producer(7, 0, number))
    await store.background.run(lambda: None)
    path, size = partition.log.file.path, partition.log.position // 20 * 2
    point = read_checkpoint(store.files, partition.log.folder, 1, 0)
    assert point is not None
    disk.power_off()
    await store.stop()
    disk.restart_process()
    os.truncate(path, size)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    assert f"entries up to offset {point.end_offset - 1} are lost" in caplog.text
    found = len(read_all(partition))
    assert 0 < found <= 3
    assert read_records(partition, found, 1000, True) is None, "there is nothing behind yet"
    again = await append_durably(partition, "again", producer=Producer(7, 0, found))  # the next expected sequence
    assert again.base_offset == point.end_offset
    assert partition.recovery is not None
    assert partition.recovery.needs_rollover, "clients must be able to tell"
    assert read_batches(partition, found)[0].header.base_offset == point.end_offset, "the gap is passed over"
    await store.stop()


@pytest.mark.parametrize("durability", [Durability.INTERVAL, Durability.NEVER])
async def test_an_unclean_start_without_a_sync_per_batch_requires_a_new_epoch(
    tmp_path: Path, durability: Durability
) -> None:
    config = LogConfig(durability=durability)
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    append(a_partition(store, config=config), "a")
    a_partition(store, config=config, index=1)
    disk.power_off()
    await store.stop()
    disk.restart_process()
    store = a_store(tmp_path, disk)
    partition, empty = a_partition(store, config=config), a_partition(store, config=config, index=1)
    assert partition.recovery is not None
    assert partition.recovery.needs_rollover
    assert empty.recovery is None
    await store.stop()
    store = a_store(tmp_path, disk)
    partition = a_partition(store, config=config)
    assert partition.recovery is not None
    assert not partition.recovery.needs_rollover, "that stop was clean"
    await store.stop()


async def test_with_a_sync_per_batch_an_unclean_start_keeps_the_epoch(tmp_path: Path) -> None:
    crashed = Crashed(tmp_path, 3, 0)
    await crashed.crash()
    store = a_store(tmp_path, crashed.disk)
    partition = a_partition(store, crashed.image)
    assert partition.recovery is not None
    assert not partition.recovery.was_clean
    assert not partition.recovery.needs_rollover
    await store.stop()


async def test_deleted_offsets_are_not_reused(tmp_path: Path) -> None:
    """With fsync=interval, the log may end before its recorded start after a crash."""
    config = LogConfig(durability=Durability.INTERVAL)
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image, config)
    append(partition, *"abcde")
    move_log_start(partition, 5)
    image.move_log_start(5)
    path = Path(partition.log.file.path)
    disk.power_off()
    await store.stop()
    disk.restart_process()
    path.write_bytes(b"")  # noqa: ASYNC240
    store = a_store(tmp_path, disk)
    partition = a_partition(store, image, config)
    assert (partition.log_start_offset, partition.high_watermark, partition.log_end_offset) == (5, 5, 5)
    assert append(partition, "f").base_offset == 5
    assert append(partition, "g").base_offset == 6
    assert (await roll(partition, image)).end_offset == 7
    disk.power_off()
    await store.stop()
    disk.restart_process()
    store = a_store(tmp_path, disk)
    partition = a_partition(store, image, config)
    assert [(record.offset, record.value) for record in read_all(partition)] == [(5, b"f"), (6, b"g")]
    await store.stop()


async def test_files_of_segments_outside_the_chain_are_removed_or_set_aside(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    crashed = Crashed(tmp_path, 2, 0)
    await crashed.crash()
    folder = next(path for path in crashed.files() if path.suffix == ".log").parent
    (folder / "0000000003.log").touch()
    (folder / "0000000003.producers").write_bytes(b"left by a seal that wasn't recorded")
    (folder / "0000000009.index").touch()
    (folder / "0000000002.checkpoint.new").touch()
    (folder / "0000000004.log").write_bytes(b"something that no rollover explains")
    (folder / "not ours").touch()
    store = a_store(tmp_path, crashed.disk)
    a_partition(store, crashed.image)
    left = {path.name for path in folder.iterdir()}
    assert not {"0000000003.log", "0000000003.producers", "0000000009.index", "0000000002.checkpoint.new"} & left
    assert {"not ours", "0000000001.log", "0000000002.log", "topic"} <= left
    assert "0000000004.log" not in left
    assert store.names_set_aside() == [f"topics/set-aside/{folder.name}.0000000004.log"]
    await store.stop()


@pytest.mark.parametrize("what", ["the partition's folder", "the log"])
@pytest.mark.posix("it expects POSIX's form of a path or of an error")
async def test_a_log_missing_after_a_clean_stop_keeps_its_end_offset_and_can_be_restored(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, what: str
) -> None:
    store = a_store(tmp_path)
    append(a_partition(store), "a", "b", "c")
    path = Path(a_log_of(store))
    await store.stop()
    taken = path.parent if what == "the partition's folder" else path
    taken.rename(tmp_path / "aside")
    for _ in range(2):
        caplog.clear()
        store = a_store(tmp_path)
        partition = a_partition(store)
        (line,) = [record.getMessage() for record in caplog.records if record.levelno == logging.ERROR]
        assert f"{path} (t) is gone, along with its entries from offset 0 to 2: put it back" in line
        assert (partition.high_watermark, partition.log_end_offset) == (3, 3)
        with pytest.raises(KafkaStorageError, match="No such file"):
            append(partition, "d")
        with pytest.raises(KafkaStorageError, match="No such file"):
            read_all(partition)
        await store.stop()
    (tmp_path / "aside").rename(taken)
    store = a_store(tmp_path)
    partition = a_partition(store)
    await append_durably(partition, "d")
    assert values(read_all(partition)) == [b"a", b"b", b"c", b"d"]
    await store.stop()


async def test_a_log_missing_after_a_crash_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    crashed = Crashed(tmp_path, 200, 0)
    await crashed.crash()
    assert any(path.suffix == ".checkpoint" for path in crashed.files())
    next(path for path in crashed.files() if path.name == "0000000002.log").unlink()
    caplog.clear()
    a_partition(a_store(tmp_path, crashed.disk), crashed.image)
    assert "0000000002.log (t) has 0 bytes" in caplog.text


@pytest.mark.parametrize("rollovers", [0, 1])
async def test_a_small_log_missing_after_a_crash_is_reported_too(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, rollovers: int
) -> None:
    disk, image = CrashDisk(tmp_path), Image()
    store = a_store(tmp_path, disk)
    partition = a_partition(store, image)
    for _ in range(rollovers):
        await append_durably(partition, "a")
        await roll(partition, image)
    for is_gone in (False, True):
        if is_gone:
            await append_durably(partition, "b")
            Path(partition.log.file.path).unlink()  # noqa: ASYNC240
        disk.power_off()
        await store.stop()
        disk.restart_process()
        caplog.clear()
        store = a_store(tmp_path, disk)
        partition = a_partition(store, image)
        assert ("is gone, with all its records" in caplog.text) is is_gone
        assert (partition.recovery is not None and partition.recovery.needs_rollover) is is_gone
    await store.stop()


def a_log_of(store: SegmentStore) -> str:
    (partition,) = store
    return partition.log.file.path


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("is_full", [False, True], ids=["room for the mark", "no room for the mark"])
@pytest.mark.parametrize("is_replayed", [False, True], ids=["in the scan", "in the journal's replay"])
async def test_a_recovery_whose_sync_has_failed_leaves_the_next_one_to_write_the_log_again(
    tmp_path, seed, is_full, is_replayed
):
    crashed = Crashed(tmp_path, durable=1, behind=2)
    await crashed.crash(is_start_in_journal=is_replayed)
    disk = crashed.disk
    disk.chance.seed(seed)
    disk.fail("fdatasync", path="0000000002.log")
    disk.fail("open", errno.ENOSPC, path=".unsynced", times=is_full)
    store = a_store(tmp_path, disk)
    with pytest.raises(OSError, match="Input/output"):
        a_partition(store, crashed.image)
    await store.background.drained()
    assert values(read_all(a_partition(store, crashed.image))) == crashed.written
    disk.power_off()
    await store.stop()
    disk.power_on()
    crashed.durable_entries = len(crashed.written)  # consumers have seen them
    await crashed.check()

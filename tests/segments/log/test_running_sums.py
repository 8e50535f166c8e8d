"""Running checksums pass only what the full scan passes, and the loss of their file costs nothing but time."""

import random
from contextlib import suppress

import pytest
from support.nodes.sealed_replicas import flip
from support.segments.segment_stores import Image, a_partition, a_store, append, append_durably, read_all, roll

from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.segments import sync_policy
from walrusmq.segments.log import running_sums, verification
from walrusmq.segments.log.gaps import Gaps
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.running_sums import follow_sums
from walrusmq.segments.log.scanner import SMALL_BATCH_BYTES, LogPlace, scan_log, small_batch_at
from walrusmq.segments.segment import EpochSpan

FIRST_OFFSET, EPOCH = 10, 5


class Log:
    """A log in memory. By default, it has 19 index entries, with four batches before each."""

    def __init__(self, sizes=(1000,) * 80, step=1):
        self.data, self.indexes, gaps = bytearray(), SegmentIndexes(FIRST_OFFSET), Gaps()
        self.index = self.indexes.offsets
        for number, size in enumerate(sizes):
            offset = FIRST_OFFSET + number * step
            batch = encode_batch([Record(offset, 0, None, b"x" * size)], leader_epoch=EPOCH)
            self.indexes.add_batch(offset, len(self.data), 0)
            self.index.add_bytes(batch)
            self.data += batch
            gaps.add(offset + 1, offset + step)
        self.place = LogPlace(FIRST_OFFSET, EPOCH, offset + 1, len(self.data), gaps)

    def read(self, size, position):
        return bytes(self.data[position : position + size])

    def follow(self, position=0, end=None):
        return follow_sums(self.read, self.index, position, end or self.place.size_bytes, self.place)

    def checked(self, position=0):
        """How many batches a reader has to check one by one, up to the last entry."""
        steps = list(self.follow(position))
        assert steps[-1][1::-1] == self.index.entry(-1)
        return sum(batches for _, _, batches in steps)


@pytest.fixture
def small_blocks(monkeypatch):
    monkeypatch.setattr(running_sums, "SUM_BLOCK_BYTES", 32_000)


@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize("seed", range(6))
def test_sums_never_pass_a_batch_that_a_scan_would_refuse(seed):
    chance = random.Random(seed)
    for _ in range(30):
        log = Log(chance.choices((0, 300, 2000, 9000), (9, 9, 9, 1), k=60), chance.choice((1, 1, 2)))
        starts = [at for at, _ in scan_log(log.read, 0, len(log.data), FIRST_OFFSET, log.place)]
        sums = log.index.sums.tobytes()
        log.index.load_sums(chance.choice((sums, sums, b"", sums[:17], sums[4:], chance.randbytes(99))))
        if chance.random() < 0.5:
            list(log.follow(chance.choice(starts)))

        damaged = chance.choice(starts)
        at = damaged + chance.choice((7, 11, 15, 16, chance.randrange(68)))
        if chance.random() < 0.2:
            del log.data[at:]
        else:
            log.data[at] ^= 1 << chance.randrange(8)

        for _ in ("first reader", "next reader"):
            with suppress(CorruptLog):
                for position, offset, _ in log.follow(chance.randint(0, damaged)):
                    assert position <= damaged
                    assert log.index.lookup_position(position) == (offset, position)


@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize("step", [1, 2])
def test_appended_batches_need_one_checksum_for_each_block(step):
    log = Log(step=step)
    positions = log.index.positions
    assert [at for at, _, _ in log.follow()] == [positions[6], positions[13], positions[18]]
    assert [at for at, _, _ in log.follow(positions[1] + 1, positions[5] + 1)] == [positions[5]]
    assert log.checked() == 0

    log.index = log.indexes.thin_entries(7).offsets
    assert log.checked() == 0


@pytest.mark.usefixtures("small_blocks")
def test_a_reader_fills_in_missing_sums_and_spoils_no_others():
    log = Log()
    log.index.load_sums(b"")
    assert [log.checked(log.index.positions[8]), log.checked(), log.checked()] == [40, 36, 4]


def test_a_wrong_sum_costs_only_the_batches_around_it():
    log = Log()
    log.index.sums[5] ^= 1
    log.index.sums[-1] ^= 1
    assert log.checked() == 12


def test_large_batches_get_no_sums_and_are_left_to_the_scan():
    largest = 2 * SMALL_BATCH_BYTES - 100 - len(Log([SMALL_BATCH_BYTES - 100]).data)
    assert Log([largest] * 4).checked() == 0

    log = Log([largest + 1] * 4)
    assert not any(log.index.sums)
    assert not list(log.follow())


def test_sums_of_all_ones_do_not_pass_zeroed_sectors():
    log = Log()
    at = log.index.positions[3]
    log.index.load_sums(b"\xff" * 100)
    log.data[at:] = bytes(len(log.data) - at)
    assert list(log.follow())[-1][0] == at


def test_matching_sums_do_not_pass_the_log_of_another_place():
    moved, older, shorter = Log(), Log(), Log()
    moved.index.first_offset -= 1
    older.place = older.place._replace(leader_epoch=EPOCH + 1)
    for log in moved, older:
        with pytest.raises(CorruptLog):
            next(log.follow())

    shorter.place = shorter.place._replace(end_offset=shorter.index.entry(-1)[0] - 1)
    assert not list(shorter.follow())


def test_without_a_matching_sum_the_offsets_must_agree_with_the_index_and_the_gaps():
    misindexed, gapped = Log(), Log()
    misindexed.index.relative_offsets[0] += 1
    gapped.place.gaps.add(FIRST_OFFSET + 1, FIRST_OFFSET + 2)
    for log in misindexed, gapped:
        log.index.load_sums(b"junk")
        assert not list(log.follow())


def test_a_cut_index_keeps_one_sum_for_each_entry():
    index = Log().index
    index.truncate(index.positions[3])
    assert len(index.sums) == 3


@pytest.fixture
def skims(monkeypatch):
    """An item for each interval whose batches were checked one by one."""
    calls, skim_block = [], running_sums.skim_block
    monkeypatch.setattr(running_sums, "skim_block", lambda *arguments: calls.append(1) or skim_block(*arguments))
    return calls


async def fill(partition):
    for _ in range(79):
        append(partition, "x" * 1000)
    await append_durably(partition, "x" * 1000)


async def checkpoint(partition):
    resources, log = partition.resources, partition.log
    sync_policy.begin_checkpoint(resources, log, partition.producers, partition.config, 0, lambda _, write: write())
    await resources.background.drained()


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_sums_outlast_a_restart(tmp_path, skims, is_sealed):
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image)
    await fill(partition)
    await checkpoint(partition)
    await fill(partition)
    if is_sealed:
        await roll(partition, image)
    assert (len(read_all(partition)), skims) == (160, [])
    await store.stop()
    assert len(list(tmp_path.rglob("*.sums"))) == 1

    store = a_store(tmp_path)
    partition = a_partition(store, image)
    assert (len(read_all(partition)), len(skims)) == (160, 0)
    await store.stop()

    partition.log.folder.remove_log(1, 0)
    assert not list(tmp_path.rglob("*.sums"))


@pytest.mark.parametrize("content", [None, b"", b"odd", b"\xff" * 999], ids=["a folder", "empty", "torn", "ones"])
async def test_a_useless_file_of_sums_hides_neither_records_nor_damage(tmp_path, content, caplog):
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image)
    await fill(partition)
    (log,) = tmp_path.rglob("*.log")
    if content is None:
        log.with_suffix(".sums").mkdir()
    await roll(partition, image)
    await store.stop()
    if content is not None:
        log.with_suffix(".sums").write_bytes(content)

    store = a_store(tmp_path)
    partition = a_partition(store, image)
    assert len(read_all(partition)) == 80
    assert "WARNING" not in caplog.text

    flip(log, log.stat().st_size // 2 + 100)
    assert [record.offset for record in read_all(partition)] == [*range(40), *range(41, 80)]
    await store.stop()


async def test_a_log_of_large_batches_gets_no_sums(tmp_path):
    store = a_store(tmp_path)
    partition = a_partition(store)
    for _ in range(10):
        append(partition, "x" * 9000)
    await store.stop()

    assert (len(list(tmp_path.rglob("*.index"))), list(tmp_path.rglob("*.sums"))) == (1, [])


def test_the_sums_begin_anew_after_a_large_batch():
    log = Log([1000] * 6 + [9000] + [1000] * 30)
    assert [bool(each) for each in log.index.sums[:3]] == [True, False, True]

    log.index.load_sums(log.index.sums.tobytes())
    assert log.checked(log.index.positions[1]) == 0


@pytest.mark.parametrize("size", [0, 5, 76, 99])
def test_each_entry_gets_one_sum_from_a_file_of_any_size(size):
    index = Log().index
    index.load_sums((b"\1\0\0\0" * 99)[:size])
    assert list(index.sums) == [4 * entry < size for entry in range(19)]


def test_a_missing_sum_is_no_match_even_if_the_checksum_is_zero():
    before = 0x1234_5678
    forged = bytes.fromhex("d3cdd489")

    assert running_sums.crc32c(forged, before) == 0
    assert not running_sums._leads_to(forged, before, 0)


def test_sums_lead_up_to_the_last_offset_of_their_place():
    log = Log()
    log.place = log.place._replace(end_offset=log.index.entry(-1)[0])
    assert log.checked() == 0


@pytest.mark.parametrize(("epochs", "has_gaps_list"), [(0, False), (1, True), (2, True), (2, False)])
def test_without_sums_a_log_of_several_epochs_is_left_to_the_scan_unread(epochs, has_gaps_list):
    log = Log()
    log.index.load_sums(b"")
    spans = (EpochSpan(EPOCH, FIRST_OFFSET, 99),) * epochs
    place = log.place._replace(epochs=spans, gaps=Gaps() if has_gaps_list else None)
    reads = []

    def read(size, position):
        reads.append(size)
        return log.read(size, position)

    steps = list(verification._verify_quickly(read, 0, len(log.data), FIRST_OFFSET, place, log.index))
    assert bool(steps) == bool(reads) == (epochs < 2)


@pytest.mark.parametrize(("entries", "checked"), [(None, 80), (5, 60), (19, 0)])
def test_the_skim_goes_on_where_the_sums_end(entries, checked):
    log = Log()
    log.index.truncate(log.index.positions[(entries or 1) - 1] + 1)

    steps = verification._verify_quickly(log.read, 0, len(log.data), FIRST_OFFSET, log.place, entries and log.index)
    assert sum(batches for _, _, batches in steps) == checked


@pytest.mark.parametrize(("size", "rest", "is_small"), [(60, 1, False), (61, 1, True), (61, 0, False)])
def test_a_skim_needs_a_whole_header_and_more_than_one_small_batch_of_log(size, rest, is_small):
    log = Log()
    log.data[8:12] = (size - 12).to_bytes(4)
    assert (small_batch_at(log.read, 0, SMALL_BATCH_BYTES + rest) is not None) == is_small


def test_an_interval_with_bytes_after_its_last_batch_is_left_to_the_scan():
    log = Log()
    log.index.positions[0] += 1
    log.index.load_sums(b"")
    assert not list(log.follow())


@pytest.mark.parametrize(
    ("first", "rest", "has_sums", "intervals"),
    [(2048, 2048, False, 10), (2049, 2048, False, 0), (2048, 4096, False, 5), (4096, 4096, True, 20)],
)
def test_a_reader_fills_in_sums_only_while_the_batches_are_tiny(first, rest, has_sums, intervals):
    overhead = len(Log([1000]).data) - 1000
    log = Log([first - overhead] + [rest - overhead] * 20)
    log.index.load_sums(log.index.sums[:-1].tobytes() if has_sums else b"")

    assert len(list(log.follow())) == intervals

"""Reads over a partition's chain: at every offset, of every size."""

import asyncio
import errno
import os
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.disks.crash_disk import CrashDisk
from support.nodes.sealed_replicas import flip
from support.segments.neighbours import OtherNode
from support.segments.segment_stores import (
    NOW_MS,
    Image,
    a_partition,
    a_store,
    acknowledged,
    append,
    append_durably,
    read_all,
    read_batches,
    read_bytes,
    removals_done,
    roll,
    values,
)
from support.segments.transactional_log import abort, write

from walrusmq.protocol.errors import KafkaStorageError, NotLeaderOrFollower, OffsetOutOfRange
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.system import native
from walrusmq.segments.leader import partition_reads
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import (
    end_offset_for_epoch,
    offset_for_timestamp,
    offset_of_max_timestamp,
)
from walrusmq.segments.leader.partition_reads import crossing_aborts, read_committed, read_on, read_records
from walrusmq.segments.log.verification import FRESH_S
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.reads.committed_reads import CommittedRead, RecordsWithAborts, empty_batch
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import Abort, OpenSegment

NEVER = LogConfig(durability=Durability.NEVER)

#: Batches as (entries, bytes per value), with sizes around the index interval and the step of a log walk.
shapes = st.lists(
    st.one_of(
        st.tuples(st.integers(1, 9), st.integers(0, 40)),
        st.tuples(st.integers(1, 3), st.integers(1000, 9000)),
        st.just("roll"),
    ),
    min_size=1,
    max_size=30,
)


async def build(partition: Partition, image: Image, shape: list[object]) -> list[tuple[int, int, int]]:
    """Append and roll over; (base offset, end offset, size) of each batch."""
    found = []
    for one in shape:
        if one == "roll":
            await roll(partition, image)
            continue
        entries, length = one  # type: ignore[misc]
        before = partition.log.position
        appended = append(partition, *(bytes([65 + number]) * length for number in range(entries)))
        found.append((appended.base_offset, appended.end_offset, partition.log.position - before))
    return found


@settings(max_examples=40, deadline=None)
@given(shapes, st.data())
def test_a_read_returns_whole_batches_starting_with_the_one_that_holds_the_offset(
    tmp_path_factory: pytest.TempPathFactory, shape: list[object], data: st.DataObject
) -> None:
    some_bytes = data.draw(st.integers(0, 60_000))

    async def check() -> None:
        store = a_store(tmp_path_factory.mktemp("reads"))
        image = Image()
        partition = a_partition(store, image, NEVER)
        batches = await build(partition, image, shape)
        seals = [facts.end_offset for facts in image.sealed]
        for base_offset, end_offset, size in batches:
            for offset in {base_offset, end_offset - 1, (base_offset + end_offset) // 2}:
                if not base_offset <= offset < end_offset:
                    continue
                for max_bytes in (0, 1, size - 1, size, size + 1, some_bytes, 1 << 30):
                    found = list(decode_batches(read_bytes(partition, offset, max_bytes)))
                    assert found[0].header.base_offset == base_offset
                    total = sum(one.header.size_bytes for one in found)
                    assert total <= max(max_bytes, size)
                    ends = [one.header.last_offset + 1 for one in found]
                    assert [one.header.base_offset for one in found[1:]] == ends[:-1], "no batch is left out"
                    if max_bytes == 1 << 30:
                        assert ends[-1] in [*seals, partition.high_watermark], "all of the segment"
                    if size > max_bytes:
                        assert read_records(partition, offset, max_bytes, False) is None
        await store.stop()

    asyncio.run(check())


@settings(max_examples=25, deadline=None)
@given(shapes, st.integers(1, 30_000))
def test_a_consumer_gets_every_record_once_and_in_order(
    tmp_path_factory: pytest.TempPathFactory, shape: list[object], max_bytes: int
) -> None:
    async def check() -> None:
        folder = tmp_path_factory.mktemp("reads")
        image = Image()
        store = a_store(folder)
        partition = a_partition(store, image, NEVER)
        batches = await build(partition, image, shape)
        expected = batches[-1][1] if batches else 0
        assert [record.offset for record in read_all(partition, max_bytes)] == list(range(expected))
        await store.stop()
        store = a_store(folder)
        partition = a_partition(store, image, NEVER)
        assert [record.offset for record in read_all(partition, max_bytes)] == list(range(expected))
        await store.stop()

    asyncio.run(check())


async def test_consumers_see_nothing_at_or_above_the_high_watermark(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    await append_durably(partition, "a", "b")
    append(partition, "c")
    assert partition.high_watermark == 2
    assert partition.log_end_offset == 3
    assert values(read_all(partition)) == [b"a", b"b"]
    assert read_records(partition, 2, 1000, True) is None
    assert read_records(partition, 3, 1000, True) is None
    for offset in (-1, 4):
        with pytest.raises(OffsetOutOfRange):
            read_records(partition, offset, 1000, True)
    await acknowledged(partition, 3)
    assert values(read_all(partition)) == [b"a", b"b", b"c"]
    await store.stop()


async def test_an_empty_partition_has_nothing_at_zero(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    assert read_records(partition, 0, 1000, True) is None
    with pytest.raises(OffsetOutOfRange):
        read_records(partition, 1, 1000, True)
    assert (await offset_of_max_timestamp(partition), await offset_for_timestamp(partition, 0)) == (None, None)
    await store.stop()
    assert not list((tmp_path / "topics").iterdir()), "it cost no file"


async def test_below_the_log_start_nothing_is_served(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, LogConfig(durability=Durability.NEVER, file_delete_delay_ms=0))
    for number in range(4):
        append(partition, *(f"{number}.{entry}" for entry in range(5)))
        await roll(partition, image)
    assert [facts.id for facts in move_log_start(partition, 12)] == [1, 2]
    assert move_log_start(partition, 7) == []
    assert partition.log_start_offset == 12
    with pytest.raises(OffsetOutOfRange):
        read_records(partition, 11, 1000, True)
    assert read_batches(partition, 12)[0].header.base_offset == 10, "the whole batch that holds the offset"
    await removals_done(store)
    logs = sorted(name for name in os.listdir(partition.log.folder.path) if name.endswith(".log"))
    assert logs == ["0000000003.log", "0000000004.log", "0000000005.log"]
    assert [facts.id for facts in move_log_start(partition, 20)] == [3, 4]
    assert read_records(partition, 20, 1000, True) is None
    append(partition, "after")
    assert values(read_all(partition)) == [b"after"]
    await store.stop()


async def test_a_watcher_is_notified_when_the_high_watermark_moves(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    marks = []
    for index, config in enumerate([LogConfig(), NEVER]):
        partition = a_partition(store, config=config, index=index)

        def watcher(partition: Partition) -> None:
            marks.append(partition.high_watermark)

        partition.watch(watcher)
        await append_durably(partition, "a", "b")
        partition.unwatch(watcher)
        await append_durably(partition, "c")
    assert marks == [2, 2]
    await store.stop()


@pytest.mark.posix("on Windows a deleted file keeps its name until it is closed")
async def test_a_region_can_be_sent_after_its_topic_was_deleted(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    append(partition, "still there")
    region = read_records(partition, 0, 1000, True)
    assert region is not None
    store.remove(partition.topic_id, 0)
    await removals_done(store)
    assert not list((tmp_path / "topics").iterdir())
    assert b"still there" in native.pread(region.handle.fd, region.size, region.position)
    region.handle.unpin()
    assert region.handle.fd == -1
    await store.stop()


class CountingReads(OsFiles):
    """Counts preads."""

    def __init__(self) -> None:
        self.reads = 0

    def pread(self, fd: int, size: int, position: int, /) -> bytes:  # type: ignore[override]
        self.reads += 1
        return OsFiles.pread(fd, size, position)


async def test_reading_at_the_tail_needs_no_header_reads(tmp_path: Path) -> None:
    files = CountingReads()
    store = a_store(tmp_path, files)
    partition = a_partition(store, config=NEVER)
    offset = 0
    for _ in range(50):
        append(partition, "x")
        region = read_records(partition, offset, 1 << 20, True)
        assert region is not None
        region.handle.unpin()
        offset = partition.high_watermark
    assert files.reads == 1, "only the first read is verified"
    await store.stop()


async def test_any_offset_in_a_long_chain_is_found_with_one_read(tmp_path: Path) -> None:
    files = CountingReads()
    store = a_store(tmp_path, files)
    image = Image()
    partition = a_partition(store, image, NEVER)
    for _ in range(60):
        for _ in range(20):
            append(partition, "x" * 300)
        await roll(partition, image)
    costs = set()
    for offset in range(7, partition.high_watermark, 20):
        files.reads = 0
        region = read_records(partition, offset, 1 << 20, True)
        assert region is not None
        region.handle.unpin()
        costs.add(files.reads)
    assert costs == {2}, "one step from an index entry, and one to verify the batches"
    await store.stop()


async def test_a_timestamp_lookup_finds_the_first_record_at_or_after_it(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, NEVER)
    times = [[1, 5, 3], [2], "roll", [4, 9], [6, 7], "roll", "roll", [8], [9, 12], [10]]
    flat: list[int] = []
    for one in times:
        if one == "roll":
            await roll(partition, image)
        else:
            append(partition, *("v" for _ in one), timestamps=[NOW_MS + t for t in one])
            flat += one  # type: ignore[arg-type]
    for wanted in range(14):
        late = [(NOW_MS + t, offset) for offset, t in enumerate(flat) if t >= wanted]
        assert await offset_for_timestamp(partition, NOW_MS + wanted) == (late[0] if late else None)
    assert await offset_of_max_timestamp(partition) == (NOW_MS + 12, flat.index(12))
    move_log_start(partition, 2)
    assert await offset_for_timestamp(partition, NOW_MS) == (NOW_MS + 3, 2)

    append(partition, *"abcde", timestamps=[NOW_MS + t for t in (99, 20, 98, 97, 98)])
    move_log_start(partition, len(flat) + 1)
    assert await offset_of_max_timestamp(partition) == (NOW_MS + 98, len(flat) + 2)
    await store.stop()


async def test_a_time_above_the_high_watermark_is_not_found(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a", timestamps=[5])
    with disk.held("fdatasync"):
        append(partition, "b", timestamps=[9])
        assert await offset_for_timestamp(partition, 9) is None
        assert await offset_of_max_timestamp(partition) == (5, 0)
        assert await offset_for_timestamp(partition, 5) == (5, 0)
    await store.stop()


async def test_epochs_end_where_the_next_began(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, NEVER)
    for epoch in (0, 2, 2, 5):
        append(partition, *"abc")
        await roll(partition, image, leader_epoch=epoch)
    append(partition, "z")
    assert [end_offset_for_epoch(partition, epoch) for epoch in range(-1, 7)] == [
        None,
        (0, 6),
        (0, 6),
        (2, 12),
        (2, 12),
        (2, 12),
        (5, 13),
        None,
    ]
    move_log_start(partition, 7)
    assert end_offset_for_epoch(partition, 1) == (1, 7), "all of it is gone"
    assert end_offset_for_epoch(partition, 2) == (2, 12)
    await store.stop()


@pytest.mark.parametrize("times", [[9, 1, 7, 8, 8, 2, 0], [NOW_MS, 3, 1000, 4, 5, 1, 2], [2, 0, 1, -1], [4, 5]])
async def test_the_largest_timestamp_is_never_that_of_a_deleted_record(tmp_path: Path, times: list[int]) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    append(partition, *"x" * len(times), timestamps=times)

    for start in range(len(times) + 1):
        move_log_start(partition, start)
        latest = max(times[start:], default=-1)
        expected = None if latest < 0 else (latest, times.index(latest, start))
        assert await offset_of_max_timestamp(partition) == expected
    await store.stop()


def unpinned(read: CommittedRead) -> CommittedRead:
    """The same read, with bytes in place of a region."""
    if not isinstance(region := read.records, FileRegion):
        return read
    data = native.pread(region.handle.fd, region.size, region.position)
    region.handle.unpin()
    return read._replace(records=data)


def offsets_in(read: CommittedRead) -> list[int]:
    return [record.offset for one in decode_batches(unpinned(read).records or b"") for record in one.records]


def read_joined(partition: Partition, offset: int, max_bytes: int = 1 << 20, *, is_committed_only: bool = False):
    if is_committed_only:
        first = read_committed(partition, offset, max_bytes, minimum_one=True)
    else:
        first = CommittedRead(read_records(partition, offset, max_bytes, minimum_one=True))
    return read_on(partition, first, offset, max_bytes, is_committed_only=is_committed_only)


async def with_segments(store, *segments: list[str]) -> tuple[Partition, Image]:
    """A partition with these sealed segments. Each value is a batch."""
    image = Image()
    partition = a_partition(store, image, LogConfig())
    for segment in segments:
        for value in segment:
            append(partition, value)
        await roll(partition, image)
    return partition, image


async def test_a_read_of_a_whole_small_segment_continues_with_the_next_small_ones(store, monkeypatch):
    partition, image = await with_segments(store, ["0", "1"], ["2"], [], ["3"], ["4"], ["5", "6", "7"], ["8"], ["9"])
    await append_durably(partition, "10")
    batch_bytes = image.sealed[1].size_bytes
    monkeypatch.setattr(partition_reads, "SMALL_SEGMENT_BYTES", 2 * batch_bytes)

    for is_committed_only in False, True:
        found = [offsets_in(read_joined(partition, at, is_committed_only=is_committed_only)) for at in range(12)]
        assert found == [[0, 1, 2, 3, 4], [1], [2, 3, 4], [3, 4], [4], [5, 6, 7], [6, 7], [7], [8, 9], [9], [10], []]

    for count in range(2, 6):
        assert offsets_in(read_joined(partition, 0, count * batch_bytes)) == list(range(count))
        assert offsets_in(read_joined(partition, 0, (count + 1) * batch_bytes - 1)) == list(range(count))

    monkeypatch.setattr(partition_reads, "MAX_JOINED_SEGMENTS", 4)
    assert offsets_in(read_joined(partition, 0)) == [0, 1, 2, 3]

    partition.skip_unreadable(3, 4)
    assert offsets_in(read_joined(partition, 0)) == [0, 1]
    assert not store.resources.handles.pinned


async def test_joined_segments_end_with_an_aborted_transaction_or_before_an_open_one(store):
    partition, image = await with_segments(store, ["0"])
    write(partition, 1, b"aborted")
    abort(partition, 1)
    await roll(partition, image)
    append(partition, "3")
    await roll(partition, image)
    append(partition, "4")
    write(partition, 2, b"open")
    await roll(partition, image)
    append(partition, "6")
    await roll(partition, image)

    reads = [read_joined(partition, offset, is_committed_only=True) for offset in (0, 1, 3)]

    assert [offsets_in(read) for read in reads] == [[0, 1, 2], [1, 2], [3, 4]]
    assert [list(read.aborts) for read in reads] == [[Abort(1, 1, 2)], [Abort(1, 1, 2)], []]
    assert offsets_in(read_joined(partition, 0)) == list(range(7))


@pytest.mark.parametrize(
    ("answer", "from_first", "from_second"),
    [("records", [0, 1, 2, 3], [1, 2, 3]), (None, [0], []), (b"", [0, 2], [2])],
    ids=["records", "not yet", "nothing left"],
)
async def test_a_segment_on_another_node_is_joined_awaited_or_skipped(store, answer, from_first, from_second):
    partition, _ = await with_segments(store, ["0"], ["1"], ["2"], ["3"])
    other = OtherNode(store, partition, 1)
    if answer != "records":
        other.answers[2] = answer

    for is_committed_only in False, True:
        found = [offsets_in(read_joined(partition, offset, is_committed_only=is_committed_only)) for offset in (0, 1)]
        assert found == [from_first, from_second]


async def test_an_unreachable_segment_ends_a_joined_read_and_fails_the_next_one(store):
    partition, _ = await with_segments(store, ["0"], ["1"], ["2"])
    OtherNode(store, partition, 1).answers[2] = KafkaStorageError("unreachable")

    assert offsets_in(read_joined(partition, 0)) == [0]
    with pytest.raises(KafkaStorageError, match="unreachable"):
        read_joined(partition, 1)


async def test_a_segment_on_another_node_comes_with_its_own_aborts_and_those_that_end_later(store):
    partition, image = await with_segments(store)
    for producer_id in 1, 2, 3:
        write(partition, producer_id, b"aborted")
    for producer_id in 1, 2:
        abort(partition, producer_id)
        await roll(partition, image)
    await acknowledged(partition, abort(partition, 3).end_offset)
    aborts = [Abort(1, 0, 3), Abort(2, 1, 4), Abort(3, 2, 5)]
    assert list(unpinned(read_committed(partition, 0, 1000, minimum_one=True)).aborts) == aborts

    records = RecordsWithAborts(read_bytes(partition, 0))
    records.aborts = aborts[:1]
    OtherNode(store, partition, 0).answers[1] = records

    assert read_committed(partition, 0, 1000, minimum_one=True) == (records, aborts, False)
    assert list(crossing_aborts(partition)) == aborts[1:]


async def test_a_committed_read_says_whether_it_has_reached_the_last_stable_offset(store):
    def read(max_bytes: int) -> tuple[list[int], bool]:
        found = read_committed(partition, 0, max_bytes, minimum_one=False)
        return offsets_in(found), found.is_all

    partition = a_partition(store, config=NEVER)
    append(partition, "0")
    batch_bytes = partition.log.position
    append(partition, "1")
    assert [read(size) for size in (1, batch_bytes, 1000)] == [([], False), ([0], False), ([0, 1], True)]

    for producer_id in range(2):
        write(partition, producer_id, b"o")
    assert [read(count * batch_bytes) for count in (1, 3, 4)] == [([0], False), ([0, 1], True), ([0, 1], True)]

    partition.skip_unreadable(0, 1)
    assert read(1000) == ([1], True)


async def test_a_reader_gets_across_a_gap_before_the_open_segment(store):
    partition = a_partition(store, Image(open=OpenSegment(2, 1, 3, 10, (1,))), NEVER)
    assert read_records(partition, 4, 1000, True) == empty_batch(9, 3)

    append(partition, "a")
    assert offsets_in(CommittedRead(read_records(partition, 4, 1000, True))) == [10]
    assert offsets_in(read_committed(partition, 4, 1000, True)) == [10]


async def test_without_a_lease_an_offset_past_the_end_may_exist_on_another_node(store):
    partition = a_partition(store, config=NEVER)
    append(partition, "a", "b")
    move_log_start(partition, 1)
    partition.lease.valid_until_s = 0

    assert read_records(partition, 2, 1000, True) is None
    with pytest.raises(NotLeaderOrFollower):
        read_records(partition, 3, 1000, True)
    with pytest.raises(OffsetOutOfRange):
        read_records(partition, 0, 1000, True)


@pytest.mark.parametrize("read", [read_records, read_committed])
@pytest.mark.parametrize("fault", ["flipped bit", "failed send", "I/O error"])
async def test_a_fault_of_the_open_log_fails_the_read_and_damage_starts_one_repair(store, disk, caplog, read, fault):
    partition = a_partition(store, config=NEVER)
    reasons = []
    partition.request_rollover = lambda _, reason: reasons.append(reason)
    append(partition, "a")

    for _ in range(2):
        if fault == "I/O error":
            disk.fail("pread", errno.EIO)
        elif fault == "failed send":
            partition.log.file.handle.has_failed = True
        elif not reasons:
            flip(Path(partition.log.file.path), partition.log.position - 2)

        store.resources.clock.ms += int(FRESH_S * 1000)
        with pytest.raises(KafkaStorageError):
            read(partition, 0, 1000, True)

    assert reasons == ([] if fault == "I/O error" else [RolloverReason.RECOVERY] * 2)
    assert partition.log.is_corrupt == caplog.text.count("is sealed for repair") == (fault == "flipped bit")
    assert not store.resources.handles.pinned
    if fault != "flipped bit":
        assert values(read_all(partition)) == [b"a"]


async def test_fresh_records_are_verified_only_on_request(store):
    partition = a_partition(store, config=NEVER)
    append(partition, "a")
    read_bytes(partition, 0)
    append(partition, "b")
    flip(Path(partition.log.file.path), partition.log.position - 2)
    assert read_bytes(partition, 1)

    partition.verify_next_read()

    with pytest.raises(KafkaStorageError, match="is damaged"):
        read_bytes(partition, 1)


@pytest.mark.parametrize("fault", ["truncated", "I/O error"])
async def test_a_segment_that_fails_while_it_is_copied_into_a_joined_read_gives_an_error(store, disk, fault):
    partition, image = await with_segments(store, ["0"], ["1"])
    first = CommittedRead(read_records(partition, 0, 1000, True))

    if fault == "truncated":
        disk.ftruncate(first.records.handle.fd, image.sealed[0].size_bytes - 1)
    else:
        disk.fail("pread")

    with pytest.raises(KafkaStorageError):
        read_on(partition, first, 0, 1000, is_committed_only=False)
    assert not store.resources.handles.pinned


async def test_a_disk_error_while_a_committed_read_is_cut_is_no_sign_of_damage(store, disk):
    partition = a_partition(store, config=NEVER)
    reasons = []
    partition.request_rollover = lambda _, reason: reasons.append(reason)
    append(partition, "old")
    read_bytes(partition, 0)
    append(partition, "fresh, and so not verified")
    write(partition, 1, b"open")

    disk.fail("pread")
    with pytest.raises(KafkaStorageError, match="can't be read at offset 1"):
        read_committed(partition, 1, 1000, True)

    assert (reasons, store.resources.handles.pinned) == ([], 0)

"""What a read_committed consumer gets from a partition, also when its files are lost or damaged."""

import errno
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.sealed_replicas import flip
from support.segments.segment_stores import Image, a_partition, a_store, acknowledged, append, read_bytes, roll
from support.segments.transactional_log import abort, commit, committed, write
from support.waiting import until

from walrusmq.protocol.errors import KafkaStorageError, NotEnoughReplicas, OffsetOutOfRange
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.leader import rollover_thresholds
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import may_have_uncommitted, read_committed, read_records
from walrusmq.segments.log import sealed_log
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.reads.committed_reads import (
    MAX_ABORTS_PER_READ,
    RecordsWithAborts,
    cut_committed,
    cut_remote,
    empty_batch,
)
from walrusmq.segments.sealed.compacted_files import salvage
from walrusmq.segments.segment import Abort, OpenSegment


class Log:
    """One partition, through restarts."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.disk, self.image = folder, CrashDisk(folder), Image()
        self.start()

    def start(self) -> Partition:
        self.store = a_store(self.folder, self.disk)
        self.partition = a_partition(self.store, self.image, LogConfig())
        return self.partition

    async def synced(self) -> None:
        assert await acknowledged(self.partition, self.partition.log_end_offset) is None

    async def stop(self, *, is_killed: bool = False) -> None:
        await self.synced()
        await self.store.background.drained()
        if is_killed:
            self.disk.power_off()
        await self.store.stop()
        self.disk.restart_process()

    def files(self, pattern: str) -> list[Path]:
        return sorted(self.folder.glob(f"topics/*/{pattern}"))


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[Log]:
    made = Log(tmp_path)
    yield made
    await made.store.stop()


def abort_then_commit(partition: Partition) -> int:
    """Two transactions of one producer. Returns the position of the abort marker."""
    write(partition, 1, b"aborted")
    position = partition.log.position
    abort(partition, 1)
    write(partition, 1, b"committed")
    commit(partition, 1)
    return position


async def test_a_read_ends_at_the_oldest_open_transaction_until_its_marker_is_synced(log: Log) -> None:
    partition = log.partition
    append(partition, b"before")
    write(partition, 1, b"inside")
    append(partition, b"after")
    await log.synced()
    assert (committed(partition), partition.last_stable_offset, committed(partition, 2)) == ([b"before"], 1, [])
    with pytest.raises(OffsetOutOfRange):
        committed(partition, 4)
    commit(partition, 1)
    assert (committed(partition), partition.last_stable_offset) == ([b"before"], 1)
    await log.synced()
    assert (committed(partition), partition.last_stable_offset) == ([b"before", b"inside", b"after"], 4)


async def test_an_abort_before_the_fetch_offset_is_not_named(log: Log) -> None:
    abort_then_commit(log.partition)
    await log.synced()
    assert [committed(log.partition, offset) for offset in range(4)] == [[b"committed"]] * 3 + [[]]


async def test_a_transaction_stays_open_across_segments_without_their_producer_files(log: Log) -> None:
    write(log.partition, 1, b"aborted")
    for _ in range(2):
        append(log.partition, b"plain")
        await roll(log.partition, log.image)
    await log.stop(is_killed=True)
    for path in log.files("*.producers"):
        path.unlink()
    partition = log.start()
    assert (partition.last_stable_offset, committed(partition)) == (0, [])
    abort(partition, 1)
    await log.synced()
    assert committed(partition) == [b"plain"] * 2
    assert (await roll(partition, log.image)).crossing_aborts == ((1, 0, 3),)
    assert committed(partition) == [b"plain"] * 2


async def test_after_a_clean_stop_the_last_stable_offset_is_known_before_anything_is_read(log: Log) -> None:
    append(log.partition, b"plain")
    write(log.partition, 1, b"open")
    await log.stop()
    partition = log.start()
    assert (partition.last_stable_offset, partition.saved_state is not None) == (1, True)


async def test_the_last_stable_offset_is_never_below_the_log_start(log: Log) -> None:
    write(log.partition, 1, b"a", b"b", b"c")
    await log.synced()
    move_log_start(log.partition, 2)
    assert (log.partition.last_stable_offset, committed(log.partition, 2)) == (2, [])
    abort(log.partition, 1)
    await log.synced()
    assert (log.partition.last_stable_offset, committed(log.partition, 2)) == (4, [])


@pytest.mark.parametrize("fault", ["none", "missing", "flipped"])
@pytest.mark.parametrize("state", ["sealed", "stopped", "checkpointed"])
async def test_a_lost_aborts_file_is_rebuilt(
    log: Log, state: str, fault: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 1)
    write(log.partition, 1, b"aborted in the next segment")
    await roll(log.partition, log.image)
    abort_then_commit(log.partition)
    if state == "sealed":
        await roll(log.partition, log.image)
    await log.stop(is_killed=state == "checkpointed")
    (path,) = log.files("*.aborts")
    if fault == "missing":
        path.unlink()
    elif fault == "flipped":
        flip(path, 40)
    assert committed(log.start()) == [b"committed"]
    assert ("aborted transactions" in caplog.text) == (fault != "none")


async def test_readers_wait_while_the_aborts_of_a_large_log_are_rebuilt(
    log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    abort_then_commit(log.partition)
    await roll(log.partition, log.image)
    await log.stop()
    log.files("*.aborts")[0].unlink()
    partition = log.start()
    monkeypatch.setattr(sealed_log, "INLINE_REBUILD_BYTES", 0)
    assert read_committed(partition, 0, 1000, minimum_one=True).records is None
    await until(lambda: committed(partition) == [b"committed"])


async def test_an_open_log_whose_aborts_cannot_be_found_gives_an_error_instead_of_its_records(log: Log) -> None:
    position = abort_then_commit(log.partition)
    await log.stop()
    log.files("*.aborts")[0].unlink()
    flip(log.files("*.log")[0], position + 65)
    partition = log.start()
    with pytest.raises(KafkaStorageError, match="aborted transactions aren't known"):
        read_committed(partition, 0, 1, minimum_one=True)  # only the intact batch before the damaged marker
    with pytest.raises(KafkaStorageError, match="is damaged"):
        committed(partition)


async def test_a_damaged_abort_marker_neither_shows_aborted_records_nor_hides_later_ones(log: Log) -> None:
    position = abort_then_commit(log.partition)
    sealed = await roll(log.partition, log.image)
    await log.stop()
    flip(log.files("*1.log")[0], position + 65)
    with pytest.raises(KafkaStorageError, match="wait for its salvage"):
        committed(log.start())
    await log.stop()
    log.image.sealed[0], lost_bytes = salvage(log.disk, log.partition.log.folder, sealed, 0, 1)
    assert lost_bytes
    log.files("*-1.aborts")[0].unlink()  # as on a node that copies the new log
    partition = log.start()
    partition.mark_suspect(0)
    assert committed(partition) == committed(partition, 1) == [b"committed"]


async def test_a_transaction_is_open_again_after_the_sync_of_its_marker_has_failed(log: Log) -> None:
    partition = log.partition
    write(partition, 1, b"first")
    await log.synced()
    log.disk.fail("fdatasync", errno.EIO)
    assert await acknowledged(partition, abort(partition, 1).end_offset) is not None
    assert (await roll(partition, log.image)).abort_count == 0
    assert (partition.last_stable_offset, partition.producers.closed_number(1)) == (0, -1)
    commit(partition, 1)
    await log.synced()
    assert committed(partition) == [b"first"]


@pytest.mark.parametrize("is_reserved", [False, True])
async def test_a_partition_has_a_limited_number_of_open_transactions(
    log: Log, is_reserved: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.segments.leader.validation.MAX_OPEN_TRANSACTIONS", 2)
    partition = log.partition
    partition.config = LogConfig(is_reserved=is_reserved)
    for producer_id in 1, 2, 1:
        write(partition, producer_id, b"value")
    with pytest.raises(NotEnoughReplicas):
        write(partition, 3, b"value")
    commit(partition, 1)
    write(partition, 3, b"value")
    assert list(partition.log.transactions.open) == [2, 3]


async def test_a_read_names_a_limited_number_of_aborts(log: Log) -> None:
    partition = log.partition
    partition.config = LogConfig(durability=Durability.NEVER)
    for _ in range(MAX_ABORTS_PER_READ + 5):
        write(partition, 1, b"aborted")
        abort(partition, 1)
    append(partition, b"plain")
    read = read_committed(partition, 0, 1 << 30, minimum_one=True)
    read.records.handle.unpin()
    assert (len(read.aborts), read.is_all) == (MAX_ABORTS_PER_READ, False)
    assert committed(partition) == [b"plain"]
    partition.sync_soon()


async def test_a_plain_read_stands_in_only_in_an_open_segment_without_aborts_or_open_transactions(log: Log) -> None:
    async def needs_filtering(offset: int) -> bool:
        await log.synced()
        return may_have_uncommitted(partition, offset, partition.last_stable_offset)

    partition = log.partition
    append(partition, b"plain")
    assert not await needs_filtering(0)
    write(partition, 1, b"open")
    assert await needs_filtering(0)
    abort(partition, 1)
    assert await needs_filtering(0)
    await roll(partition, log.image)
    assert [await needs_filtering(offset) for offset in (2, 3)] == [True, False]


async def test_a_reader_crosses_a_gap_and_stops_at_the_open_transaction_behind_it(log: Log) -> None:
    append(log.partition, b"plain")
    await roll(log.partition, log.image)
    await log.stop(is_killed=True)
    log.image.open = OpenSegment(2, 1, 0, 10, (1,))
    write(log.start(), 1, b"open")
    await log.synced()
    assert read_committed(log.partition, 1, 1000, minimum_one=True) == (empty_batch(9, 0), (), True)


def test_records_from_another_node_are_cut_at_the_last_stable_offset() -> None:
    batches = [encode_batch([Record(offset, 1, None, b"value")]) for offset in range(10, 14)]
    records = RecordsWithAborts(b"".join(batches))
    records.aborts = first, second = Abort(1, 10, 11), Abort(2, 12, 13)
    assert cut_remote(records, 14, 14, 3) == cut_remote(records, 20, 14, 3) == (records, [first, second], 14)
    assert cut_remote(records, 12, 14, 3) == (b"".join(batches[:2]), [first], 12)
    assert cut_remote(records, 10, 14, 3) == (empty_batch(9, 3), [], 10)


def test_nothing_behind_damage_in_records_from_another_node_counts_as_stable() -> None:
    intact = encode_batch([Record(10, 1, None, b"value")])
    assert cut_remote(intact + bytes(100), 12, 14, 3) == (intact, [], 12)
    with pytest.raises(KafkaStorageError):
        cut_remote(bytes(100), 12, 14, 3)


async def test_a_region_is_cut_exactly_at_the_stable_offset_with_or_without_an_index_entry_there(store) -> None:
    partition = a_partition(store, config=LogConfig(durability=Durability.NEVER))
    count = 12
    for _ in range(count):
        append(partition, bytes(1500))
    batch_bytes = partition.log.position // count
    index, aborts = partition.log.indexes.offsets, partition.log.transactions.aborts

    for first in 1, 3:
        for max_bytes in (batches * batch_bytes for batches in range(1, count)):
            available = len(read_bytes(partition, first, max_bytes))
            for stable in range(first, count + 1):
                region = read_records(partition, first, max_bytes, minimum_one=True)
                cut = cut_committed(store.files, region, index, aborts, range(first - 1, stable), count, 7)

                if stable == first:  # as if compaction had removed the requested offset
                    assert cut == (empty_batch(first - 1, 7), [], first)
                else:
                    assert region.size == min(available, (stable - first) * batch_bytes)
                    assert first + region.size // batch_bytes <= cut.end_offset <= stable
                    region.handle.unpin()
                assert not store.resources.handles.pinned

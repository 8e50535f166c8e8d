"""Seals an open segment, which makes it immutable. `Rollovers` then records the result in the metadata log.

Sealing syncs the log, determines its final metadata, and writes its indexes and the producer state. Those files can be
rebuilt from the logs, so a full disk doesn't prevent a seal.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from walrusmq.protocol.errors import KafkaError, KafkaStorageError
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.timing.waits import wake
from walrusmq.runtime.work.tasks import all_of
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log.index_files import IndexBlocks
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producer_files import write_producers
from walrusmq.segments.log.producer_snapshots import decode_snapshot, encode_snapshot, up_to
from walrusmq.segments.log.producers import Producers, Snapshot
from walrusmq.segments.log.recovery import LogRecovery
from walrusmq.segments.log.segment_start import SegmentStart
from walrusmq.segments.reads.lookups import batch_with_max_timestamp
from walrusmq.segments.segment import NO_TIMESTAMP, SealedSegment
from walrusmq.segments.sync_policy import ever_syncs, store_start

logger = logging.getLogger("walrusmq.segments")


class SegmentGone(Exception):
    """The partition was removed, or its store stopped, before its segment was sealed."""


async def outline(partition: Partition) -> SealedSegment:
    """Return a stopped, replicated segment's end before it is synced. Raises SegmentGone.

    No failed sync changes that end, so the other members can do their part while `seal` runs here. Only the offset of
    the largest timestamp is missing.
    """
    assert partition.log.segment.is_replicated, "a failed sync shortens a segment that has a single member"
    await _settle(partition)
    return partition.sealed or _metadata(partition.log, NO_TIMESTAMP)


async def seal(partition: Partition) -> SealedSegment:
    """Sync the stopped segment (unless `fsync` is `never`), and return its final metadata.

    If a sync has failed, the segment ends where it was last synced. Raises SegmentGone.
    """
    if partition.sealed is not None:
        return partition.sealed

    await _settle(partition)
    sealed: SealedSegment
    if not partition.log.segment.is_replicated and _must_sync(partition):
        await _wait_for_sync(partition)  # only then is its end certain

    if partition.log.is_rewound:
        sealed = await _finish_log(partition)
        unwritten = await _start_next(partition)
    else:
        sealed, unwritten = await all_of(_finish_log(partition), _start_next(partition))

    _check_present(partition)
    partition.finish_seal(sealed, unwritten)
    return sealed


async def _settle(partition: Partition) -> None:
    """Wait for the last write, and load the producer state."""
    assert not partition.is_open, "a segment is stopped before it is sealed"
    await partition.resources.slow_writes.settle(partition)
    _check_present(partition)
    try:
        partition.load()
    except KafkaStorageError as error:
        logger.error("%s is sealed without its indexes: %s", partition, error)
        assert partition.saved_state is not None
        partition.producers.restore(decode_snapshot(partition.saved_state.producers))


def _must_sync(partition: Partition) -> bool:
    return ever_syncs(partition.config, partition.log.segment) or bool(partition.acknowledgements)


async def _finish_log(partition: Partition) -> SealedSegment:
    _check_present(partition)
    log = partition.log
    resources = partition.resources

    if _must_sync(partition):
        await _wait_for_sync(partition)
    # Sync in the background, because a clean shutdown assumes that all sealed logs are on disk.
    elif log.synced_offset < log.end_offset:
        log.has_final_end = True
        resources.commit.request(log, lambda sync: None)

    if not log.has_final_end:
        await resources.commit.sync_file(log)  # if the sync fails, the journal keeps the acknowledged batches
    if log.segment.is_replicated and log.sync_error is not None:
        partition.sync_soon()  # its callback reports the failure, which the partition may not have seen yet
        raise SegmentGone(f"a sync of {partition} has failed, so another member seals it")

    if log.is_rewound:
        now_ms = resources.clock.now_ms()
        await _run(
            partition, partial(_rebuild, resources.files, log, partition.producers, partition.chain.sealed, now_ms)
        )

    blocks = None
    if log.index_files.are_behind(log.position):
        blocks = log.index_files.next_blocks(log.indexes, log.position, log.end_offset)
    return await _run(partition, partial(_write_indexes, resources.files, log, blocks))


async def _start_next(partition: Partition) -> Snapshot | None:
    """Store the producer state for the next segment. Returns it if the disk refuses."""
    _check_present(partition)
    log = partition.log
    resources = partition.resources
    snapshot = partition.producers.snapshot_and_expire(resources.clock.now_ms())
    start = SegmentStart(resources.files, log.folder, log.segment.id + 1, log.end_offset, encode_snapshot(snapshot))

    try:
        await store_start(resources, start, partial(resources.files.exists, log.folder.path))
    except OSError as error:
        _warn_of_unwritten(log, error)
        return snapshot
    return None


def _check_present(partition: Partition) -> None:
    if partition.is_gone:
        raise SegmentGone(f"{partition} is gone")


async def _wait_for_sync(partition: Partition) -> None:
    """Return once the open segment is synced to its end, or has lost the data after its last sync."""
    log = partition.log
    if log.is_rewound or log.synced_offset == log.end_offset:
        return
    ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def synced(_: KafkaError | None) -> None:
        wake(ended)

    partition.sync_soon()
    partition.when_synced(log.end_offset, synced)
    await ended


async def _run[T](partition: Partition, work: Callable[[], T]) -> T:
    """Run `work` on the file thread. Raises SegmentGone if the partition is gone before or after the work."""
    _check_present(partition)
    result = await partition.resources.file_thread(partition.log.folder).run(work)
    _check_present(partition)
    return result


def _rebuild(files: Files, log: OpenLog, producers: Producers, sealed: list[SealedSegment], now_ms: int) -> None:
    """Rebuild indexes, transactions and producer state after a failed sync, because they refer to lost batches.

    If the log can't be read, the lost batches are removed from the state that is in memory.
    """
    fresh = OpenLog(log.segment, log.folder, log.file, files)
    before = producers.snapshot(now_ms)
    try:
        LogRecovery(files, fresh, producers, sealed, now_ms).scan(limit=log.position)
        log.indexes = fresh.indexes
        log.index_files = fresh.index_files
        log.transactions = fresh.transactions
    except OSError as error:
        logger.error("%s can't be read, so its producer state may be incomplete: %s", log.file.path, error)
        producers.restore(up_to(before, log.end_offset))
        log.indexes.offsets.truncate(log.position)
        log.indexes.times.truncate(log.end_offset)

    try:
        _cut(files, log.file.path, log.position)
    except OSError as error:
        logger.warning("%s couldn't be truncated to its end: %s", log.file.path, error)


def _cut(files: Files, path: str, size: int) -> None:
    fd = files.open(path)
    try:
        files.ftruncate(fd, size)
    finally:
        files.close(fd)


def finish(files: Files, log: OpenLog, blocks: IndexBlocks | None, producers: Snapshot) -> SealedSegment:
    """On a thread, write the indexes of a log that has no partition, and the producer state for the next segment."""
    sealed = _write_indexes(files, log, blocks)
    try:
        if files.exists(log.folder.path):
            write_producers(files, log.folder, log.segment.id + 1, log.end_offset, producers)
            files.sync_folder(log.folder.path)
    except OSError as error:
        _warn_of_unwritten(log, error)
    return sealed


def _write_indexes(files: Files, log: OpenLog, blocks: IndexBlocks | None) -> SealedSegment:
    """Write a synced log's indexes and aborted transactions, and return its metadata."""
    sealed = metadata_of(files, log)
    try:
        if blocks is not None:
            log.index_files.write(blocks)
        log.write_aborts(log.position, log.end_offset)
    except OSError as error:
        _warn_of_unwritten(log, error)
    return sealed


def _warn_of_unwritten(log: OpenLog, error: OSError) -> None:
    logger.warning("%s is sealed, but its indexes or producers couldn't be written: %s", log.file.path, error)


def metadata_of(files: Files, log: OpenLog) -> SealedSegment:
    """Build the final metadata of a log that gets no more appends. It reads the file, so call it on a thread."""
    return _metadata(log, max_timestamp_offset(files, log))


def _metadata(log: OpenLog, max_timestamp_offset: int) -> SealedSegment:
    segment = log.segment
    return SealedSegment(
        id=segment.id,
        leader=segment.leader,
        leader_epoch=segment.leader_epoch,
        first_offset=segment.first_offset,
        end_offset=log.end_offset,
        size_bytes=log.position,
        max_timestamp=log.indexes.max_timestamp,
        max_timestamp_offset=max_timestamp_offset,
        holders=segment.members,
        abort_count=log.transactions.abort_count,
        crossing_aborts=tuple(log.transactions.crossing),
        written_ms=log.last_write_ms(),
    )


def max_timestamp_offset(files: Files, log: OpenLog) -> int:
    """Find the batch with the largest timestamp. If the log can't be read, return the segment's first offset."""
    if not log.position:
        return NO_TIMESTAMP  # nothing was written, so there is no file
    try:
        fd = files.open(log.file.path)
        try:
            return batch_with_max_timestamp(files, fd, log.indexes, log.place())
        finally:
            files.close(fd)
    except (CorruptLog, OSError) as error:
        log.is_corrupt |= isinstance(error, CorruptLog)
        logger.error("%s can't be read: %s", log.file.path, error)
        return log.segment.first_offset

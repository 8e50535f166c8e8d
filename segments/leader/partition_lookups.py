"""Answers questions about a partition that this node leads, without changing its log.

ListOffsets asks for offsets by timestamp, OffsetForLeaderEpoch for the end of an epoch, and retention for the age of
segments.
"""

from functools import partial

from walrusmq.protocol.errors import (
    KafkaStorageError,
)
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.segments.chain import newest_ms
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.reads.lookups import first_in_chain, first_in_log
from walrusmq.segments.reads.readable_partition import ReadablePartition
from walrusmq.segments.segment import NO_TIMESTAMP, SealedSegment


async def offset_for_timestamp(partition: Partition, timestamp: int) -> tuple[int, int] | None:
    """Find the first visible record at or after a time (ms). Returns its timestamp and offset, or None.

    Raises KafkaStorageError if a log can't be read now.
    """
    partition.load()
    files = partition.resources.files
    searches = partition.resources.searches
    start_offset = partition.log_start_offset

    try:
        found = await first_in_chain(
            files, searches, partition.chain, partial(_search_remote, partition), timestamp, start_offset
        )

        log = partition.log
        if found is None and log.end_offset > start_offset:
            place = log.place()
            try:
                found = await first_in_log(files, searches, log.file, log.indexes, place, timestamp, start_offset)
            except KafkaStorageError, CorruptLog:
                partition.mark_suspect(log.segment.first_offset)
                raise
    except (OSError, CorruptLog) as error:
        raise KafkaStorageError(f"{partition} can't be searched: {error}") from error

    return found if found is not None and found[1] < partition.high_watermark else None


async def offset_of_max_timestamp(partition: Partition) -> tuple[int, int] | None:
    """Find the first record with the largest timestamp (KIP-734). Returns its timestamp and offset, or None.

    Raises KafkaStorageError if a log can't be read now.
    """
    partition.load()
    sealed = [
        segment.max_timestamp for segment in partition.chain.sealed if segment.end_offset > partition.log_start_offset
    ]
    log = partition.log
    is_all_seen = partition.high_watermark >= log.end_offset
    latest = max(*sealed, log.indexes.max_timestamp if is_all_seen else partition.high_timestamp, NO_TIMESTAMP)
    if latest == NO_TIMESTAMP:
        return None
    return await offset_for_timestamp(partition, latest) or await _latest_before(partition, latest)


async def _latest_before(partition: Partition, too_late: int) -> tuple[int, int] | None:
    """Bisect the time, in at most 64 lookups: a segment's largest timestamp may be that of a deleted record."""
    best = await offset_for_timestamp(partition, 0)
    while best is not None and best[0] + 1 < too_late:
        middle = (best[0] + too_late) // 2
        if found := await offset_for_timestamp(partition, middle):
            best = found
        else:
            too_late = middle

    return best


def end_offset_for_epoch(partition: ReadablePartition, epoch: int) -> tuple[int, int] | None:
    """Return the largest known epoch up to `epoch`, and its end offset, for OffsetForLeaderEpoch.

    An epoch that is older than all segments ends at the start of the log. Returns None for a future or negative epoch.
    """
    if not 0 <= epoch <= partition.leader_epoch:
        return None
    if epoch == partition.leader_epoch:
        return epoch, partition.log.end_offset

    sealed = partition.chain.sealed
    place = partition.chain.at_epoch(epoch)
    existed = sealed[place - 1].leader_epoch if place else epoch
    end_offset = partition.log.segment.first_offset
    if place < len(sealed):
        for span in sealed[place].spans:
            if span.epoch > epoch:
                end_offset = span.first_offset
                break
            existed = span.epoch
    return existed, max(end_offset, partition.log_start_offset)


async def written_ms(partition: Partition, segment: SealedSegment) -> int:
    """When a sealed segment's file was written. Raises KafkaStorageError."""
    if not partition.chain.holds(segment):
        return await partition.resources.elsewhere.written_ms(partition, segment)
    path = partition.log.folder.file(segment.id, LOG, segment.generation)
    try:
        return await partition.resources.searches.run(partial(partition.resources.files.modified_ms, path))
    except OSError as error:
        raise KafkaStorageError(str(error)) from error


def open_written_ms(partition: Partition) -> int | None:
    """When the open segment's file was last written. None if it has no records, or its file is missing."""
    log = partition.log
    try:
        return partition.resources.files.modified_ms(log.file.path) if log.position else None
    except FileNotFoundError:
        return None


def is_open_past(partition: Partition, timestamp: int) -> bool:
    """Whether the open segment has records, and its `newest_ms` is before `timestamp` (ms). Raises OSError."""
    log = partition.log
    now_ms = partition.resources.clock.now_ms()
    if log.end_offset == log.segment.first_offset or timestamp <= log.indexes.max_timestamp <= now_ms:
        return False

    written_ms = NO_TIMESTAMP if partition.config.ages_by_timestamp else log.last_write_ms()
    if (time_ms := newest_ms(log.indexes.max_timestamp, written_ms, now_ms)) is None:
        time_ms = open_written_ms(partition)
    return time_ms is not None and time_ms < timestamp


async def _search_remote(
    partition: Partition, segment: SealedSegment, timestamp: int, start_offset: int
) -> tuple[int, int] | None:
    return await partition.resources.elsewhere.first_since(partition, segment, timestamp, start_offset)

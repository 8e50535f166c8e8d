"""Reads records from a partition that this node leads or follows, for Fetch, share groups and the coordinators.

A read never waits. It usually returns a *region*: a range of a log file, which the caller can send without copying it.
The region's file is *pinned*, so it stays open until the caller unpins it. Records that come from another node are
returned as bytes. If the records aren't available yet, the caller can wait for them with `ReadablePartition.watch`.
"""

import logging
from collections.abc import Iterator
from functools import partial

from walrusmq.protocol.errors import (
    KafkaStorageError,
    NotLeaderOrFollower,
    OffsetOutOfRange,
)
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.header import parse_header
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.whole_files import read_exactly
from walrusmq.segments.log.sealed_log import IndexBeingRebuilt
from walrusmq.segments.log.transactions import Aborts
from walrusmq.segments.reads.committed_reads import (
    NOTHING_READ,
    CommittedRead,
    Cut,
    cut_committed,
    cut_remote,
    cut_sealed_committed,
    empty_batch,
)
from walrusmq.segments.reads.readable_partition import ReadablePartition
from walrusmq.segments.reads.reading import OffsetInGap, cut_region, read_sealed
from walrusmq.segments.segment import Abort, SealedSegment

logger = logging.getLogger("walrusmq.segments")

SMALL_SEGMENT_BYTES = 64 << 10
"""Up to this size, copying a segment into a response costs less than another Fetch would."""
MAX_JOINED_SEGMENTS = 32
"""How many small segments one read may have. Opening and verifying each takes about 0.1 ms."""


def read_records(
    partition: ReadablePartition, offset: int, max_bytes: int, minimum_one: bool
) -> FileRegion | bytes | None:
    """Read whole batches below the high watermark, from the one that holds `offset`, up to `max_bytes`.

    Returns None if there is nothing yet. Without `minimum_one`, it also returns None if the first batch exceeds
    `max_bytes`, or while many files are pinned. The region's handle is pinned, and the caller must unpin it. Raises
    OffsetOutOfRange or KafkaStorageError. If the lease has expired, an offset past the end raises NotLeaderOrFollower,
    because a new leader may have appended it.

    Batches are verified unless they were just written. A read may end early, to limit the time spent on verifying.
    """
    if partition.unreadable is not None:
        offset = partition.unreadable.past(offset)

    if not partition.log_start_offset <= offset < partition.high_watermark:
        if partition.log_start_offset <= offset <= partition.log.end_offset:
            return None
        if offset > partition.log.end_offset and not partition.resources.lease.is_valid:
            # OffsetOutOfRange would make a consumer reset its position
            raise NotLeaderOrFollower(f"{partition} ends before offset {offset} here: another node may lead it by now")
        held = f"{partition.log_start_offset} to {partition.log.end_offset}"
        raise OffsetOutOfRange(f"{partition} has no offset {offset}: it has {held}")

    try:
        if offset < partition.log.segment.first_offset:
            try:
                return _read_sealed(partition, offset, max_bytes, minimum_one)[1]
            except OffsetInGap:
                offset = partition.log.segment.first_offset
                if offset == partition.high_watermark:  # readers must get across the gap, to the end
                    return empty_batch(offset - 1, partition.leader_epoch)
        return _read_open(partition, offset, max_bytes, minimum_one) if offset < partition.high_watermark else None
    except OSError as error:
        raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}") from error


def may_have_uncommitted(partition: ReadablePartition, offset: int, stable_offset: int) -> bool:
    """Whether a read from this offset may include open or aborted transactions.

    If not, the faster `read_records` can replace `read_committed`.
    """
    log = partition.log
    return (
        stable_offset < partition.high_watermark
        or log.transactions.abort_count > 0
        or offset < log.segment.first_offset
    )


def read_committed(partition: ReadablePartition, offset: int, max_bytes: int, minimum_one: bool) -> CommittedRead:
    """Like `read_records`, but below the last stable offset, and with the aborted transactions among the records."""
    stable = partition.last_stable_offset
    if partition.unreadable is not None:
        offset = partition.unreadable.past(offset)

    if not partition.log_start_offset <= offset < partition.high_watermark:
        return CommittedRead(read_records(partition, offset, max_bytes, minimum_one))
    if offset >= stable:
        return NOTHING_READ

    first_offset = partition.log.segment.first_offset
    try:
        if offset < first_offset:
            try:
                return _read_sealed_committed(partition, offset, stable, max_bytes, minimum_one)
            except OffsetInGap:
                if stable <= first_offset:
                    return CommittedRead(empty_batch(stable - 1, partition.leader_epoch), is_all=True)
        return _read_open_committed(partition, max(offset, first_offset), stable, max_bytes, minimum_one)
    except OSError as error:
        raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}") from error


def small_segments_after(partition: ReadablePartition, offset: int, max_bytes: int) -> Iterator[SealedSegment]:
    """The small sealed segments that directly follow the one with `offset`, and fit into `max_bytes` together."""
    start = partition.chain.at_offset(offset) + 1
    for segment in partition.chain.sealed[start : start + MAX_JOINED_SEGMENTS - 1]:
        if segment.size_bytes > min(max_bytes, SMALL_SEGMENT_BYTES):
            return
        if segment.size_bytes:
            max_bytes -= segment.size_bytes
            yield segment


def read_on(
    partition: ReadablePartition, first: CommittedRead, offset: int, max_bytes: int, *, is_committed_only: bool
) -> CommittedRead:
    """If the read from `offset` has returned all of a small sealed segment, add the next small ones.

    A segment that can't be read now ends the result, so the next Fetch gets its error. So does an aborted transaction:
    if its marker is lost, a client would skip the producer's later records too. Raises KafkaStorageError.
    """
    place = partition.chain.at_offset(offset)
    records = first.records
    if records is None or first.aborts or place < 0 or partition.unreadable is not None:
        return first

    segment = partition.chain.sealed[place]
    if offset >= segment.end_offset or len(records) != segment.size_bytes or segment.size_bytes > SMALL_SEGMENT_BYTES:
        return first

    following = list(small_segments_after(partition, offset, max_bytes - len(records)))
    if not following:
        return first

    parts = [read_region(partition, records)]
    aborts = first.aborts
    if parse_header(parts[0]).base_offset >= segment.end_offset:  # that segment was skipped, and the next has its size
        return first._replace(records=parts[0])

    for segment in following:
        try:
            if is_committed_only:
                more = read_committed(partition, segment.first_offset, segment.size_bytes, minimum_one=False)
            else:
                more = CommittedRead(
                    read_records(partition, segment.first_offset, segment.size_bytes, minimum_one=False)
                )
            data = b"" if more.records is None else read_region(partition, more.records)
        except KafkaStorageError:
            break

        if data:
            parts.append(data)
            aborts = more.aborts
        if aborts or len(data) != segment.size_bytes or parse_header(data).base_offset >= segment.end_offset:
            break

    return CommittedRead(b"".join(parts), aborts)


def release(records: FileRegion | bytes) -> None:
    """Unpin the file of records that won't be sent."""
    if isinstance(records, FileRegion):
        records.handle.unpin()


def read_region(partition: ReadablePartition, records: FileRegion | bytes) -> bytes:
    """Read and unpin a region. Raises KafkaStorageError."""
    try:
        return bytes_of(partition, records, 0, len(records))
    finally:
        release(records)


def bytes_of(partition: ReadablePartition, records: FileRegion | bytes, start: int, size: int) -> bytes:
    """Read a part of a region. Raises KafkaStorageError."""
    if isinstance(records, bytes):
        data = records[start : start + size]
    else:
        try:
            data = read_exactly(partition.resources.files, records.handle.fd, size, records.position + start)
        except OSError as error:
            raise KafkaStorageError(f"{partition} can't be read: {error}") from error

    if len(data) < size:
        raise KafkaStorageError(f"a log of {partition} has lost bytes")
    return data


def crossing_aborts(partition: ReadablePartition) -> Aborts:
    """A copy of all aborted transactions that span segments."""
    return Aborts([*partition.chain.crossing_aborts(), *partition.log.transactions.crossing])


def _aborts_after(partition: ReadablePartition, segment: SealedSegment, end_offset: int) -> list[Abort]:
    """The aborted transactions that began before `end_offset`, and whose marker is in a later segment."""
    sealed = partition.chain.crossing_aborts()
    opened = partition.log.transactions.crossing
    return sealed.overlapping(segment.end_offset, end_offset) + opened.overlapping(0, end_offset)


def _read_sealed_committed(
    partition: ReadablePartition, offset: int, stable: int, max_bytes: int, minimum_one: bool
) -> CommittedRead:
    place, records = _read_sealed(partition, offset, max_bytes, minimum_one)
    segment = partition.chain.sealed[place]
    if records is None:
        return NOTHING_READ

    if isinstance(records, bytes):
        cut = cut_remote(records, stable, segment.end_offset, segment.epoch_at(offset))
    elif not partition.chain.holds(segment):
        cut = Cut(records, [], segment.end_offset)
    else:
        try:
            cut = cut_sealed_committed(partition.resources.files, records, partition.chain.log(place), offset, stable)
        except IndexBeingRebuilt:
            return NOTHING_READ

    return CommittedRead(cut.records, cut.aborts + _aborts_after(partition, segment, cut.end_offset))


def _read_open_committed(
    partition: ReadablePartition, offset: int, stable: int, max_bytes: int, minimum_one: bool
) -> CommittedRead:
    region = _read_open(partition, offset, max_bytes, minimum_one)
    if region is None:
        return NOTHING_READ

    log = partition.log
    size = region.size
    is_at_end = region.position + size == partition.high_position
    try:
        if not log.transactions.has_all_aborts:
            raise KafkaStorageError(f"{log.file.path} is damaged, and its aborted transactions aren't known")
        cut = cut_committed(
            partition.resources.files,
            region,
            log.indexes.offsets,
            log.transactions.aborts,
            range(offset, stable),
            partition.high_watermark,
            partition.leader_epoch,
        )
    except (KafkaStorageError, OSError) as error:
        region.handle.unpin()
        if isinstance(error, KafkaStorageError):
            partition.mark_open_log_suspect()
        raise

    return CommittedRead(cut.records, cut.aborts, cut.end_offset == stable and (is_at_end or region.size < size))


def _read_sealed(
    partition: ReadablePartition, offset: int, max_bytes: int, minimum_one: bool
) -> tuple[int, FileRegion | bytes | None]:
    verifier = partition.resources.verifier
    return read_sealed(
        verifier, partition.chain, partial(_read_remote, partition), offset, max_bytes, minimum_one, partition.notify
    )


def _read_open(partition: ReadablePartition, offset: int, max_bytes: int, minimum_one: bool) -> FileRegion | None:
    partition.load()

    log = partition.log
    ends = partition.read_ends
    limit = partition.high_position
    resources = partition.resources
    index = log.indexes.offsets

    start = ends.get(offset)
    first_read = index.lookup(offset)[0] if start is None else offset  # a search reads the headers before the offset
    is_fresh = partition.fresh_offsets.is_fresh(first_read, partition.high_watermark, resources.clock.monotonic())
    is_fresh = is_fresh and offset >= log.plain_offset  # the budget also limits the search for empty batches
    if not is_fresh:
        max_bytes = resources.verifier.allowance(max_bytes, minimum_one)
    elif minimum_one:
        resources.verifier.begin_response()

    try:
        region = cut_region(
            resources.files,
            log.file,
            index,
            log.place,
            offset,
            start=start,
            limit=limit,
            max_bytes=max_bytes,
            minimum_one=minimum_one,
        )
        if not is_fresh:
            region = resources.verifier.verify_region(region, index, log.place(), partition.notify)
    except OffsetInGap:
        return None
    except CorruptLog as corruption:
        if not log.is_corrupt:  # consumers keep retrying until it is repaired
            log.is_corrupt = True
            logger.warning(
                "%s (%s) is damaged, and is sealed for repair: %s", log.file.path, partition.topic, corruption
            )
        partition.mark_open_log_suspect()
        raise KafkaStorageError(f"{log.file.path} is damaged: {corruption}") from corruption
    except KafkaStorageError:
        partition.mark_open_log_suspect()
        raise

    if region is not None and region.position + region.size == limit:
        ends[partition.high_watermark] = limit
    return region


def _read_remote(
    partition: ReadablePartition, segment: SealedSegment, offset: int, max_bytes: int, minimum_one: bool
) -> FileRegion | bytes | None:
    return partition.resources.elsewhere.read(partition, segment, offset, max_bytes, minimum_one)

"""Reads a partition for a Fetch, and leaves out the batches that have no records.

Compaction and placed batches store such batches, and a read makes one up for a gap at the log's end. Some clients
can't pass them. After a response that has nothing else, kafkajs asks for the same offset for ever, and kafka-go starts
again at offset 1. Two in a row make kafka-go panic. So a read passes over them, and goes on in the next segment.

If no record follows, the consumer must still reach the partition's end. It gets a `gap_marker` then.
"""

import asyncio
from typing import NamedTuple

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.header import HEADER_BYTES, PLACED, BatchHeader, parse_header
from walrusmq.protocol.records.legacy import MIN_BATCH_LENGTH
from walrusmq.protocol.records.markers import MAX_GAP_MARKER_OFFSETS, gap_marker
from walrusmq.segments.leader.partition_reads import (
    SMALL_SEGMENT_BYTES,
    bytes_of,
    may_have_uncommitted,
    read_committed,
    read_on,
    read_records,
    read_region,
    release,
)
from walrusmq.segments.reads.committed_reads import NOTHING_READ, CommittedRead, empty_batch
from walrusmq.segments.reads.readable_partition import ReadablePartition

MAX_READS = 16
"""How many reads in a row may find no record, before other requests get their turn."""
MAX_SORTED_BATCHES = 1000
"""How many batches of one read are sorted into those with and without records. That takes about 1 ms."""

_EMPTY_LENGTH = MIN_BATCH_LENGTH.to_bytes(4)
"""The length field of a batch without records. A search for it is much faster than a walk over small batches."""


class Gap(NamedTuple):
    """Offsets without records that a consumer has met. The next read goes on behind them."""

    log: tuple[bytes, int]
    """The topic's id and the open segment's. In another, the same offsets may have records."""
    start: int
    end: int


def read_for_consumer(
    partition: ReadablePartition,
    offset: int,
    max_bytes: int,
    minimum_one: bool,
    *,
    is_committed_only: bool,
    known_gap: Gap | None,
    may_show_markers: bool,
) -> tuple[CommittedRead, Gap | None]:
    """Read batches that have records. Also returns the gap at `offset`, to be passed to the consumer's next read.

    `may_show_markers` says that the client may take a marker for a record. Raises what `read_records` raises.
    """
    log = partition.log
    if offset >= log.plain_offset and partition.unreadable is None:
        return _read_visible(partition, offset, max_bytes, minimum_one, is_committed_only), None

    gap = Gap((partition.topic_id, log.segment.id), offset, offset)
    if known_gap is not None and known_gap.log == gap.log and known_gap.start <= offset < known_gap.end:
        is_crossing = offset - known_gap.start in (1, MAX_GAP_MARKER_OFFSETS - 1)  # see `_cross_unseen`
        gap = known_gap if is_crossing else gap._replace(end=known_gap.end)
    end = partition.last_stable_offset if is_committed_only else partition.high_watermark

    for _ in range(MAX_READS):
        if partition.unreadable is not None:
            gap = gap._replace(end=partition.unreadable.past(gap.end))
        if offset < end <= gap.end:
            epoch = partition.leader_epoch
            marker = _cross_unseen(gap, offset, end, epoch) if may_show_markers else gap_marker(end - 1, end, epoch)
            return CommittedRead(marker), gap

        found = _read_visible(partition, gap.end, max_bytes, minimum_one, is_committed_only)
        if found.records is None:
            return found, gap
        try:
            if not _may_have_empty_batches(partition, found.records):
                return found, gap
        except KafkaStorageError:
            release(found.records)
            raise

        records, next_offset = _drop_empty_batches(partition, read_region(partition, found.records))
        if records:
            return CommittedRead(records, found.aborts), gap
        gap = gap._replace(end=next_offset)

    asyncio.get_running_loop().call_soon(partition.notify)
    return NOTHING_READ, gap


def _cross_unseen(gap: Gap, offset: int, end: int, leader_epoch: int) -> bytes | None:
    """Take a client from `offset` to `end`, although it might hand a marker to the application as a record.

    Its first marker lies before the gap, so it drops that, and goes to the end of the marker's batch. A client that
    moves only one offset further is sarama, which knows markers. If the gap is too long for one batch, an empty batch
    follows. kafka-go ignores that one, and then waits inside the gap for the next record.
    """
    reach = min(end, gap.start - 1 + MAX_GAP_MARKER_OFFSETS)
    if offset == gap.start:
        rest = empty_batch(end - 1, leader_epoch) if reach < end else b""
        return gap_marker(offset - 1, reach, leader_epoch) + rest
    return None if offset == reach else gap_marker(end - 1, end, leader_epoch)


def _read_visible(
    partition: ReadablePartition, offset: int, max_bytes: int, minimum_one: bool, is_committed_only: bool
) -> CommittedRead:
    """Read what the client's isolation level lets it see. A read of a sealed segment goes on in the next ones."""
    must_filter = is_committed_only and may_have_uncommitted(partition, offset, partition.last_stable_offset)
    if must_filter:
        found = read_committed(partition, offset, max_bytes, minimum_one)
    else:
        found = CommittedRead(read_records(partition, offset, max_bytes, minimum_one))

    if offset < partition.log.segment.first_offset:
        return read_on(partition, found, offset, max_bytes, is_committed_only=must_filter)
    return found


def _drop_empty_batches(partition: ReadablePartition, data: bytes) -> tuple[bytes, int]:
    """The batches with records among the first ones of a verified read, and the offset after those."""
    kept = []
    position = count = 0
    while position < len(data) and count < MAX_SORTED_BATCHES:
        header = parse_header(data[position : position + HEADER_BYTES])
        if header.record_count:
            kept.append(data[position : position + header.size_bytes])
        position += header.size_bytes
        count += 1

    partition.resources.verifier.charge_batches(count)
    return b"".join(kept), header.last_offset + 1


def _may_have_empty_batches(partition: ReadablePartition, records: FileRegion | bytes) -> bool:
    first = parse_header(bytes_of(partition, records, 0, HEADER_BYTES))
    if not first.record_count:
        return True

    rest_bytes = len(records) - first.size_bytes
    if rest_bytes <= 0 or not _may_precede_empty_batches(partition, first):
        return False
    return _EMPTY_LENGTH in bytes_of(partition, records, first.size_bytes, rest_bytes)


def _may_precede_empty_batches(partition: ReadablePartition, header: BatchHeader) -> bool:
    """Whether a read that begins with this batch is worth a search. A copy's batches come before a producer's."""
    if header.base_sequence == PLACED:
        return True
    if header.base_offset >= partition.log.segment.first_offset:
        return partition.log.unused_offsets > 0
    segment = partition.chain.sealed[partition.chain.at_offset(header.last_offset)]
    return segment.generation > 0 or segment.size_bytes <= SMALL_SEGMENT_BYTES  # which `read_on` joins to the next

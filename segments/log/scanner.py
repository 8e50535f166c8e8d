"""Verifies the batches of a log. Reads, recovery, replication, repair and compaction all use this one scan.

A batch's checksum leaves out its offset, its length and its leader epoch. A wrong length makes the checksum fail. The
offset and the epoch are compared with what the metadata says about the log, which is its `LogPlace`.
"""

import sys
from collections.abc import Iterator
from typing import NamedTuple

from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header, unpack_outline
from walrusmq.protocol.records.legacy import CRC_COVERS_FROM, CURRENT_MAGIC, LOG_OVERHEAD_BYTES, MIN_BATCH_LENGTH
from walrusmq.protocol.records.scan import CorruptLog, Read, scan_verified
from walrusmq.segments.log.gaps import NO_GAPS, Gaps
from walrusmq.segments.segment import EpochSpan, OpenSegment, SealedSegment, span_at

SKIM_BLOCK_BYTES = 64 << 10
"""How much `skim_log` reads at once."""
SMALL_BATCH_BYTES = 8 << 10
"""The largest batch that is worth skimming. A batch that crosses the end of a block is read twice."""


class LogPlace(NamedTuple):
    """Where a log belongs in its partition, and so which offsets and epochs its batches may have."""

    first_offset: int
    leader_epoch: int | None
    """None accepts any epoch, for a reader without metadata."""
    end_offset: int = sys.maxsize
    size_bytes: int = 0
    """The log's size. A scan of only a part may read up to here, to compare its last batch with the next batch."""
    gaps: Gaps | None = None
    """The legal gaps between batches. If None, any gap is accepted as long as no two batches overlap."""
    max_other_epoch: int = -1
    """The highest epoch that the log's first batches may have instead of `leader_epoch`, or -1.

    An upgrade from the first release, or a restore of older metadata, can change the epoch of an unreplicated segment
    after batches were written to it.
    """
    max_last_gap_offset: int = sys.maxsize
    """The highest offset at which the last batch may begin after a gap.

    Recovery sets this, because no later batch or known end can confirm that offset.
    """
    epochs: tuple[EpochSpan, ...] = ()
    """In a merged log, these take the place of `leader_epoch`, which is the last of them."""

    @property
    def is_plain(self) -> bool:
        """Whether the log has one epoch and no listed gaps, as `skim_block` expects."""
        return len(self.epochs) <= 1 and (self.gaps is None or not self.gaps.starts)

    @classmethod
    def of_sealed(cls, segment: SealedSegment, gaps: Gaps | None) -> LogPlace:
        """The place of a sealed segment's log. The gaps come from `load_gaps`."""
        other = -1 if segment.was_replicated or segment.epochs else _max_other_epoch(segment)
        return cls(
            segment.first_offset,
            segment.leader_epoch,
            segment.end_offset,
            segment.size_bytes,
            gaps,
            other,
            epochs=segment.epochs,
        )

    @classmethod
    def of_open(cls, segment: OpenSegment, end_offset: int, size_bytes: int) -> LogPlace:
        """The place of an open segment's log, up to this end."""
        gaps, other = (NO_GAPS, -1) if segment.is_replicated else (None, _max_other_epoch(segment))
        return cls(segment.first_offset, segment.leader_epoch, end_offset, size_bytes, gaps, other)


def scan_log(
    read: Read, position: int, end: int, next_offset: int, place: LogPlace
) -> Iterator[tuple[int, BatchHeader]]:
    """Yield the position and the header of each intact batch. `next_offset` is where the batch before `position` ends.

    Raises CorruptLog at the first batch that is torn or corrupt, and OSError.
    """
    epoch = None if len(place.epochs) > 1 else place.leader_epoch
    end_offset = place.end_offset
    has_gaps = place.gaps is not None and len(place.gaps.starts) > 0

    for found in scan_verified(read, position, end):
        at, header = found
        if has_gaps or header.base_offset != next_offset:
            _check_offset(read, at, end, header, next_offset, place)
        if header.partition_leader_epoch != epoch:
            _check_epoch(read, at, end, header, place)

        next_offset = header.base_offset + header.last_offset_delta + 1
        if next_offset > end_offset:
            raise CorruptLog(at, f"offset {header.last_offset} in a segment that ends before it")
        yield found


def skim_log(read: Read, position: int, end: int, next_offset: int, place: LogPlace) -> Iterator[tuple[int, int, int]]:
    """Verify small batches faster than `scan_log`, for a caller that doesn't need their headers. Raises OSError.

    After each block, this yields the position and the offset that it has reached, and how many batches it has checked
    one by one.

    It stops shortly before `end`, at a block that begins with a large batch, and at any batch with an unexpected
    offset, epoch or checksum. The caller must continue there with `scan_log`, which alone decides what is corruption.
    """
    while place.is_plain and small_batch_at(read, position, end) is not None:
        block = read(min(SKIM_BLOCK_BYTES, end - position), position)
        size, next_offset, batches = skim_block(block, next_offset, place.leader_epoch)
        if not size or next_offset > place.end_offset:
            return

        position += size
        yield position, next_offset, batches


def small_batch_at(read: Read, position: int, end: int) -> BatchHeader | None:
    """The unverified header at `position`, if its batch is small and enough follows for a skim to pay off."""
    header = header_at(read, position, end) if end - position > SMALL_BATCH_BYTES else None
    return header if header is not None and HEADER_BYTES <= header.size_bytes <= SMALL_BATCH_BYTES else None


def skim_block(block: bytes, next_offset: int, leader_epoch: int | None) -> tuple[int, int, int]:
    """Return the size, the end offset and the number of the intact batches with which a block begins."""
    at = batches = 0
    size = len(block)
    last_header_at = size - HEADER_BYTES

    while at <= last_header_at:
        base_offset, length, epoch, magic, crc, last_offset_delta = unpack_outline(block, at)
        after = at + LOG_OVERHEAD_BYTES + length
        if base_offset != next_offset or epoch != leader_epoch or magic != CURRENT_MAGIC or last_offset_delta < 0:
            break
        if length < MIN_BATCH_LENGTH or after > size or crc32c(block[at + CRC_COVERS_FROM : after]) != crc:
            break

        at = after
        next_offset = base_offset + last_offset_delta + 1
        batches += 1

    return at, next_offset, batches


def read_batch(read: Read, position: int, header: BatchHeader) -> bytes:
    """The bytes of a batch that a scan has yielded. Raises CorruptLog if the disk returns other bytes this time."""
    data = read(header.size_bytes, position)
    is_same = len(data) == header.size_bytes and parse_header(data) == header
    if not is_same or crc32c(memoryview(data)[CRC_COVERS_FROM:]) != header.crc:
        raise CorruptLog(position, "a batch has changed since it was verified")
    return data


def read_from(data: bytes | bytearray, start: int, read_rest: Read) -> Read:
    """Return a `Read` that serves the log's bytes at `start` from `data`, and all other bytes from `read_rest`.

    This lets a caller verify the very bytes that it is about to send or write.
    """

    def read(size: int, position: int) -> bytes:
        if not 0 <= position - start < len(data):
            return read_rest(size, position)
        part = bytes(data[position - start : position - start + size])
        return part if len(part) == size else part + read_rest(size - len(part), position + len(part))

    return read


def header_at(read: Read, position: int, end: int) -> BatchHeader | None:
    """The unverified header at `position`, or None if there is nothing like one before `end`."""
    data = read(HEADER_BYTES, position) if position + HEADER_BYTES <= end else b""
    header = parse_header(data) if len(data) == HEADER_BYTES else None
    return header if header is not None and header.magic == CURRENT_MAGIC else None


def _check_offset(read: Read, at: int, end: int, header: BatchHeader, next_offset: int, place: LogPlace) -> None:
    if place.gaps is not None:
        next_offset = place.gaps.skip(next_offset)
        is_right = header.base_offset == next_offset
    elif header.base_offset < next_offset:
        is_right = False
    elif (following := header_at(read, at + header.size_bytes, max(end, place.size_bytes))) is None:
        is_right = header.base_offset <= place.max_last_gap_offset
    else:
        is_right = not next_offset < following.base_offset <= header.last_offset
    if not is_right:
        raise CorruptLog(at, f"offset {header.base_offset} where {next_offset} is next")


def _check_epoch(read: Read, at: int, end: int, header: BatchHeader, place: LogPlace) -> None:
    if place.leader_epoch is None:
        return
    epoch = span_at(place.epochs, header.base_offset).epoch if place.epochs else place.leader_epoch
    if header.partition_leader_epoch != epoch and not _may_have_other_epoch(read, at, end, header, place):
        raise CorruptLog(at, f"leader epoch {header.partition_leader_epoch} in a segment of epoch {epoch}")


def _may_have_other_epoch(read: Read, at: int, end: int, header: BatchHeader, place: LogPlace) -> bool:
    """Whether the batch is among those that were written before the segment's epoch got its present number."""
    if place.max_other_epoch < 0:
        return False

    epoch = header.partition_leader_epoch
    first = header_at(read, 0, end) if at else None
    if first is not None and first.partition_leader_epoch == epoch:
        return True

    # If the log's first batch is a transaction marker, its epoch proves nothing: `salvage` may have recreated the
    # marker with the segment's present epoch.
    may_be_early = first is None or first.partition_leader_epoch != place.leader_epoch or first.is_control
    if may_be_early and 0 <= epoch <= place.max_other_epoch:
        return True

    following = header_at(read, at + header.size_bytes, max(end, place.size_bytes))
    return following is not None and following.partition_leader_epoch == epoch


def _max_other_epoch(segment: OpenSegment | SealedSegment) -> int:
    return max(segment.leader_epoch, segment.id - 1)

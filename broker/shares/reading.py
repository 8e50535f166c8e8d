"""Reads the batches that a share consumer gets, and acquires their records for it.

Normally only the batches' headers are read, and the response refers to a region of the log file. The exception is a
large batch of which few records are acquired: ``batch_cuts.py`` cuts those out.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from walrusmq.broker.shares.batch_cuts import BatchCuts, is_sparse
from walrusmq.broker.shares.share_partition import SharePartition
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.header import CONTROL, TRANSACTIONAL, BatchHeader
from walrusmq.protocol.records.legacy import LOG_OVERHEAD_BYTES
from walrusmq.protocol.records.scan import CorruptLog, scan_headers
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import may_have_uncommitted, read_committed, read_records
from walrusmq.segments.segment import Abort

MAX_READ_BYTES = 1 << 22
"""The limit on one partition's part of an answer, not counting its first batch."""
SEALED_READ_BYTES = 1 << 20
"""How much is read from a sealed segment, which may be on another node. It serves many small fetches."""
MAX_BATCHES_PER_READ = 1000
"""Each header costs the event loop about two microseconds."""
MAX_KEPT_BYTES = 1 << 26
MAX_KEPT_PER_PARTITION = 8
"""The limits on cached reads from other nodes. Each group reads in two places: at new and at released records."""

_marker_of = attrgetter("marker_offset")


class FetchLimits(NamedTuple):
    """How many more records and bytes a fetch may return."""

    member_id: str
    max_records: int
    max_bytes: int
    is_strict: bool
    """Whether ``max_records`` may cut a batch (KIP-1206)."""
    minimum_one: bool
    """Whether a first batch may exceed ``max_bytes``."""


class Delivery(NamedTuple):
    """Batches, and the ranges in them that were acquired. A file region stays pinned (open) until it is sent."""

    records: FileRegion | bytes
    acquired: list[tuple[int, int, int]]


@dataclass(slots=True, eq=False)
class _Piece:
    """The result of one read of the log: consecutive batches starting at ``offset``."""

    records: FileRegion | bytes
    aborts: Sequence[Abort]
    offset: int
    is_committed_only: bool
    end_offset: int = -1
    """The offset up to which the piece is known to have batches. It is set only for cached pieces."""
    resume: tuple[int, int] | None = None
    """The offset and position of the last batch that was scanned, where the next scan can start."""

    def note_scanned(self, offset: int, position: int, end_offset: int, end_position: int) -> None:
        """Remember the last batch of a scan, so that a cached piece serves the next fetch too."""
        if isinstance(self.records, bytes):
            self.resume = offset, position
            self.end_offset = max(self.end_offset, end_offset if end_position == len(self.records) else end_offset + 1)


@dataclass(slots=True)
class _Walk:
    """The result of scanning headers. Batch ``n`` ends at offset ``ends[n]``, and begins at ``positions[n]``."""

    ends: list[int] = field(default_factory=list)
    positions: list[int] = field(default_factory=list)
    headers: list[BatchHeader] = field(default_factory=list)
    holes: list[tuple[int, int]] = field(default_factory=list)


class Reader:
    """Reads a share group's next batches from the log, and acquires their records for a member. Each node has one.

    Batches that came from other nodes are cached, because each fetch uses only a few of their records. A cached read
    serves only groups with the same isolation level.
    """

    def __init__(self) -> None:
        self._kept: BoundedDict[Partition, list[_Piece]] = BoundedDict(MAX_KEPT_BYTES, size_of=_bytes_of)
        self._cuts = BatchCuts()

    def deliver(self, partition: Partition, state: SharePartition, limits: FetchLimits, now_ms: int) -> Delivery | None:
        """Read once, and acquire records. None if there are none now, or if the read only found offsets to skip.

        Raises the errors of `read_records`.
        """
        offset = state.next_offset
        piece = None if offset is None else self._read(partition, offset, limits, state.rules.is_committed_only)
        if offset is None or piece is None:
            return None

        records = piece.records
        acquired = []
        try:
            walk = _walk(partition, piece, offset, state, limits, self._cuts)
            if walk.holes:
                state.skip(walk.holes)
            if walk.ends:
                max_records = limits.max_records if limits.is_strict else None
                acquired = state.acquire(limits.member_id, walk.ends[-1], max_records, now_ms)
        except (CorruptLog, OSError) as error:
            self.forget(partition)
            partition.mark_suspect(offset)
            raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}") from error
        finally:
            if not acquired and isinstance(records, FileRegion):
                records.handle.unpin()
        if not acquired:
            return None

        first = bisect_right(walk.ends, acquired[0][0])
        last = bisect_right(walk.ends, acquired[-1][1])
        start = walk.positions[first]
        end = walk.positions[last + 1]

        if first == last:
            read = partial(_bytes_between, partition, records, start, end)
            key = partition.topic_id, partition.index
            cut = self._cuts.cut(key, walk.headers[first], read, acquired[0][0], acquired[-1][1])
            if cut is not None and len(cut) <= max(end - start, limits.max_bytes):
                if isinstance(records, FileRegion):
                    records.handle.unpin()
                return Delivery(cut, acquired)

        if isinstance(records, FileRegion):
            records.position = start
            records.size = end - start
            return Delivery(records, acquired)
        return Delivery(records[start:end], acquired)

    def forget(self, partition: Partition) -> None:
        """Drop a partition's cached reads."""
        self._kept.pop(partition, None)

    def _read(self, partition: Partition, offset: int, limits: FetchLimits, is_committed_only: bool) -> _Piece | None:
        max_bytes = min(limits.max_bytes, MAX_READ_BYTES)
        if offset < partition.log.segment.first_offset:
            max_bytes = SEALED_READ_BYTES
            for piece in self._kept.get(partition, ()):
                if piece.offset <= offset < piece.end_offset and piece.is_committed_only == is_committed_only:
                    return piece

        aborts: Sequence[Abort] = ()
        if is_committed_only and may_have_uncommitted(partition, offset, partition.last_stable_offset):
            records, aborts, _ = read_committed(partition, offset, max_bytes, limits.minimum_one)
        else:
            records = read_records(partition, offset, max_bytes, limits.minimum_one)
        if records is None:
            return None

        piece = _Piece(records, aborts, offset, is_committed_only)
        if isinstance(records, bytes):
            self._kept[partition] = [piece, *self._kept.get(partition, ())][:MAX_KEPT_PER_PARTITION]
        return piece


def _bytes_of(pieces: list[_Piece]) -> int:
    return sum(len(piece.records) for piece in pieces)


def _walk(
    partition: Partition, piece: _Piece, offset: int, state: SharePartition, limits: FetchLimits, cuts: BatchCuts
) -> _Walk:
    """Scan the batch headers, starting at ``offset``, up to the fetch's limits. Raises CorruptLog, OSError."""
    walk = _Walk()
    reach = state.reach(limits.max_records)
    covered = offset
    ends = walk.ends
    positions = walk.positions
    holes = walk.holes
    aborts = _by_producer(piece.aborts)
    high_watermark = partition.high_watermark
    window_end = state.window_end
    position = size = 0

    for at, header in _headers(partition, piece, offset):
        first = header.base_offset
        end = first + header.last_offset_delta + 1
        if end <= offset:
            continue
        if not first < end <= high_watermark or (ends and first < covered):
            raise CorruptLog(at, f"a batch of offsets {first} to {end - 1}")

        batch_bytes = header.batch_length + LOG_OVERHEAD_BYTES
        size += batch_bytes
        if size > limits.max_bytes and (ends or not limits.minimum_one):
            break

        is_hole = header.attributes & CONTROL or not header.record_count or (aborts and _is_aborted(header, aborts))
        offsets = []
        if not is_hole and is_sparse(header):
            if ends:  # it gets an answer of its own, so that a fetch unpacks only one batch
                break
            read = partial(_bytes_between, partition, piece.records, at, at + batch_bytes)
            offsets = cuts.find_offsets((partition.topic_id, partition.index), header, read, offset)
        if offsets:
            piece.note_scanned(offset, at, end, at + batch_bytes)
            return _walk_sparse(header, at, offset, offsets, min(limits.max_records, max(1, window_end - offset)))

        hole_end = end if is_hole else first
        if hole_end > covered:
            holes.append((covered, hole_end))
            window_end += max(hole_end - max(covered, state.end_offset), 0)
            reach = max(reach, min(reach + hole_end - covered, window_end))

        covered = end
        ends.append(end)
        positions.append(at)
        walk.headers.append(header)
        position = at + batch_bytes
        if end >= reach or len(ends) >= MAX_BATCHES_PER_READ:
            break

    positions.append(position)
    if ends:
        piece.note_scanned(max(offset, ends[-2] if len(ends) > 1 else 0), positions[-2], covered, position)
    return walk


def _walk_sparse(header: BatchHeader, position: int, start: int, offsets: list[int], max_records: int) -> _Walk:
    """Cover one batch from ``start`` on, up to ``max_records`` of the ``offsets`` that `find_offsets` has found."""
    holes = []
    for offset in offsets[:max_records]:
        if offset > start:
            holes.append((start, offset))
        start = offset + 1

    end = min(start, header.last_offset + 1)
    return _Walk([end], [position, position + header.size_bytes], [header], holes)


def _headers(partition: Partition, piece: _Piece, offset: int) -> Iterable[tuple[int, BatchHeader]]:
    records = piece.records
    if isinstance(records, FileRegion):
        read = partial(partition.resources.files.pread, records.handle.fd)
        return scan_headers(read, records.position, records.position + records.size)
    start = piece.resume[1] if piece.resume is not None and piece.resume[0] <= offset else 0
    return scan_headers(lambda size, at: records[at : at + size], start, len(records))


def _bytes_between(partition: Partition, records: FileRegion | bytes, start: int, end: int) -> bytes:
    if not isinstance(records, FileRegion):
        return records[start:end]
    try:
        return partition.resources.files.pread(records.handle.fd, end - start, start)
    except OSError as error:
        raise KafkaStorageError(f"{partition} can't be read: {error}") from error


def _by_producer(aborts: Sequence[Abort]) -> dict[int, list[Abort]]:
    found: dict[int, list[Abort]] = {}
    for abort in aborts:
        found.setdefault(abort.producer_id, []).append(abort)
    return found


def _is_aborted(header: BatchHeader, aborts: dict[int, list[Abort]]) -> bool:
    own = aborts.get(header.producer_id, ()) if header.attributes & TRANSACTIONAL else ()
    place = bisect_left(own, header.base_offset, key=_marker_of)
    return place < len(own) and own[place].first_offset <= header.base_offset

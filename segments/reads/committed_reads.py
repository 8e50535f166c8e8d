"""Reads for read_committed consumers: they end at the last stable offset, and name the aborted transactions in them.

A client skips a producer's records from the start of an aborted transaction up to its abort marker, within one
response. So a response must not list an aborted transaction whose marker comes before the response's first record: the
client would skip committed records.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.batch import encode_batch
from walrusmq.protocol.records.scan import CorruptLog, scan_headers
from walrusmq.runtime.disk.files import Files
from walrusmq.segments.log.indexes import OffsetIndex
from walrusmq.segments.log.log_walk import find_batch
from walrusmq.segments.log.sealed_log import SealedLog
from walrusmq.segments.log.transactions import Aborts
from walrusmq.segments.segment import Abort

MAX_ABORTS_PER_READ = 1000
"""A read ends after this many abort markers, since each costs the event loop a few microseconds."""


class CommittedRead(NamedTuple):
    """Whole batches below the last stable offset. If they are a file region, the caller must unpin its handle."""

    records: FileRegion | bytes | None
    aborts: Sequence[Abort] = ()
    """The aborted transactions among the records, in the order of their markers."""
    is_all: bool = False
    """Whether the records are known to reach the last stable offset."""


NOTHING_READ = CommittedRead(None)


class RecordsWithAborts(bytes):
    """Batches from another node or the object store. ``aborts`` has only aborts with a marker in the same segment."""

    aborts: Sequence[Abort] = ()


class Cut(NamedTuple):
    """A read that was shortened for a read_committed consumer. All of its records are below `end_offset`."""

    records: FileRegion | bytes
    aborts: list[Abort]
    end_offset: int


def empty_batch(offset: int, leader_epoch: int) -> bytes:
    """Build a batch without records, which moves a consumer's position past `offset`."""
    return encode_batch([], base_offset=offset, leader_epoch=leader_epoch)


def cut_committed(
    files: Files,
    region: FileRegion,
    index: OffsetIndex,
    aborts: Aborts,
    offsets: range,
    known_end: int,
    leader_epoch: int,
) -> Cut:
    """Shorten a region of a log to `offsets`, and find its aborts. All of its records are below `known_end`.

    If nothing is left, the region is unpinned, and an empty batch replaces it. Raises KafkaStorageError, OSError.
    """
    end = region.position + region.size
    stop = min(offsets.stop, aborts.end_of(MAX_ABORTS_PER_READ, offsets.start) or offsets.stop)
    beyond = index.ceiling_offset(end)
    if beyond is not None and beyond <= stop:
        stop = beyond
    elif stop < known_end:
        begin = min(end, max(region.position, index.lookup(stop)[1]))
        region.size = find_batch(files, region.handle.fd, begin, end, stop)[0] - region.position

    if not region.size:
        region.handle.unpin()
        return Cut(empty_batch(stop - 1, leader_epoch), [], stop)
    return Cut(region, aborts.overlapping(offsets.start, stop), stop)


def cut_sealed_committed(files: Files, region: FileRegion, log: SealedLog, offset: int, end_offset: int) -> Cut:
    """`cut_committed` for a sealed log. If it raises, the region is unpinned.

    Raises IndexBeingRebuilt, KafkaStorageError, OSError.
    """
    segment = log.segment
    offsets = range(max(offset, segment.first_offset), min(end_offset, segment.end_offset))
    try:
        index = log.indexes().offsets
        aborts = log.aborts()
        try:
            return cut_committed(files, region, index, aborts, offsets, segment.end_offset, segment.epoch_at(offset))
        except KafkaStorageError:
            log.mark_suspect()
            raise
    except BaseException:
        region.handle.unpin()
        raise


def cut_remote(records: bytes, stable_offset: int, end_offset: int, leader_epoch: int) -> Cut:
    """Cut batches from another node at the last stable offset. `end_offset` is the end of their segment."""
    aborts = records.aborts if isinstance(records, RecordsWithAborts) else ()
    if stable_offset >= end_offset:
        return Cut(records, list(aborts), end_offset)

    size = 0
    with suppress(CorruptLog):  # stop at corruption, because later batches may be past the last stable offset
        for position, header in scan_headers(lambda count, at: records[at : at + count], 0, len(records)):
            if header.last_offset >= stable_offset:
                if not size:
                    return Cut(empty_batch(stable_offset - 1, leader_epoch), [], stable_offset)
                break
            size = position + header.size_bytes

    if not size:
        raise KafkaStorageError("the replica on another node is damaged")
    return Cut(records[:size], [abort for abort in aborts if abort.first_offset < stable_offset], stable_offset)

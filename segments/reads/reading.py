"""Finds the file region for a read: whole batches, starting with the one that holds the requested offset.

A *region* is a byte range of a log, which can be sent without copying it. Its file is *pinned*, which keeps it open
until the caller unpins it.
"""

from bisect import bisect_right
from collections.abc import Callable
from functools import partial

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.files import Files
from walrusmq.segments.chain import Chain
from walrusmq.segments.log.handles import LogFile
from walrusmq.segments.log.indexes import OffsetIndex
from walrusmq.segments.log.log_walk import batch_size, find_batch, last_boundary
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.sealed_log import IndexBeingRebuilt, SealedLog
from walrusmq.segments.log.verification import ReadVerifier
from walrusmq.segments.segment import SealedSegment

MAX_RANGES = 1000
"""The limit on a partition's unreadable ranges. A dropped range is found again when a consumer gets stuck there."""


NOTHING_HERE = b""
"""Returned by `ReadRemote` if the segment has nothing at or after the offset."""

type ReadRemote = Callable[[SealedSegment, int, int, bool], FileRegion | bytes | None]
"""Reads whole batches from a segment that other nodes hold, starting at an offset (see `RemoteReader`)."""


class UnreadableRanges:
    """Offsets of a partition that no client can read (see `unreadable`): consumers skip them."""

    __slots__ = ("_ends", "_starts")

    def __init__(self) -> None:
        self._starts: list[int] = []
        self._ends: list[int] = []

    def add(self, start: int, end: int) -> None:
        place = bisect_right(self._starts, start)
        self._starts.insert(place, start)
        self._ends.insert(place, end)
        if len(self._starts) > MAX_RANGES:
            del self._starts[0], self._ends[0]

    def past(self, offset: int) -> int:
        """The offset itself if it is readable, or else the first one after its unreadable range."""
        place = bisect_right(self._starts, offset) - 1
        while 0 <= place < len(self._starts) and self._starts[place] <= offset < self._ends[place]:
            offset = self._ends[place]
            place += 1
        return offset


class OffsetInGap(Exception):
    """All batches end before the offset. Its records are lost, and reads continue after the gap."""


def cut_region(
    files: Files,
    file: LogFile,
    index: OffsetIndex,
    place: Callable[[], LogPlace],
    offset: int,
    *,
    start: int | None = None,
    limit: int,
    max_bytes: int,
    minimum_one: bool,
) -> FileRegion | None:
    """Find the region that starts with the batch that holds `offset`, and pin its file.

    `start` is that batch's position, if the caller knows it. The region ends at the position `limit` if `max_bytes`
    allows that. Otherwise it ends at the last index entry that fits, or else after the last batch that fits.

    With `minimum_one`, the first batch is returned even if it is too large. Without `minimum_one`, the result is None
    if that batch doesn't fit, or if many files are pinned. Raises OffsetInGap, KafkaStorageError or CorruptLog if the
    log is corrupt, OSError if it can't be read.

    The region is found by unverified headers, so the caller must verify it, from the index entry before it. Batches
    that the search has passed before that entry are verified here.
    """
    if not (minimum_one or file.may_be_pinned):
        return None

    handle = file.open()
    if handle.has_failed:  # sending a region of it has failed, and this read must report that
        handle.has_failed = False
        raise KafkaStorageError(f"{file.path} has lost bytes, or can't be read")

    size = 0
    if start is None:
        base_offset, start = index.lookup(offset)
        if base_offset != offset:
            indexed = start
            start, size = find_batch(files, handle.fd, indexed, limit, offset)
            if start == limit or index.lookup_position(start)[1] != indexed:
                for _ in scan_log(partial(files.pread, handle.fd), indexed, start, base_offset, place()):
                    pass  # a corrupt offset or length would look like a gap
            if start == limit:
                raise OffsetInGap

    target = start + max_bytes
    if target >= limit:
        end = limit
    else:
        _, end = index.lookup_position(target)
        if end <= start:
            end = last_boundary(files, handle.fd, start, target)

    if end <= start:
        if not minimum_one:
            return None
        end = start + (size or batch_size(files, handle.fd, start))
        if end > limit:
            raise KafkaStorageError(f"the batch at position {start} would end at {end}, and the log ends at {limit}")

    handle.pin()
    return FileRegion(handle, start, end - start)


def cut_sealed(files: Files, log: SealedLog, offset: int, max_bytes: int, minimum_one: bool) -> FileRegion | None:
    """Like `cut_region`, for a sealed log. It may also raise IndexBeingRebuilt."""
    run = next((candidate for candidate in log.runs() if offset < candidate.end_offset), None)
    if run is None:
        raise OffsetInGap
    index = log.indexes().offsets
    offset = max(offset, run.first_offset)
    return cut_region(
        files, log.file, index, log.place, offset, limit=run.end_position, max_bytes=max_bytes, minimum_one=minimum_one
    )


def _read_verified(
    verifier: ReadVerifier,
    log: SealedLog,
    offset: int,
    max_bytes: int,
    minimum_one: bool,
    when_ready: Callable[[], None],
) -> FileRegion | None:
    """Read intact batches from a sealed log. If there is corruption, request a repair, and try once more."""

    def read() -> FileRegion | None:
        index = log.indexes().offsets
        place = log.place()
        region = cut_sealed(verifier.files, log, offset, verifier.allowance(max_bytes, minimum_one), minimum_one)
        return verifier.verify_region(region, index, place, when_ready)

    try:
        return read()
    except IndexBeingRebuilt:
        raise
    except CorruptLog, KafkaStorageError, FileNotFoundError:
        log.repair()

    try:
        return read()
    except CorruptLog as corruption:
        raise KafkaStorageError(f"{log.file.path} is damaged: {corruption}") from corruption


def read_sealed(
    verifier: ReadVerifier,
    chain: Chain,
    read_remote: ReadRemote,
    offset: int,
    max_bytes: int,
    minimum_one: bool,
    when_ready: Callable[[], None],
) -> tuple[int, FileRegion | bytes | None]:
    """Read from the sealed segment that holds `offset`, or from the next one if that offset is in a gap.

    Returns the segment's index in the chain, and the records. The records are None while another node is asked for
    them, or while the log or its index is repaired. They are also None while a thread verifies a large batch, after
    which `when_ready` is called. Raises OffsetInGap if nothing is left before the open segment, KafkaStorageError,
    OSError.
    """
    for place in range(max(chain.at_offset(offset), 0), len(chain)):
        segment = chain.sealed[place]
        if not segment.size_bytes:
            continue
        if not chain.holds(segment):
            read = read_remote(segment, max(offset, segment.first_offset), max_bytes, minimum_one)
            if read == NOTHING_HERE:
                continue
            return place, read

        try:
            return place, _read_verified(verifier, chain.log(place), offset, max_bytes, minimum_one, when_ready)
        except IndexBeingRebuilt:
            return place, None
        except OffsetInGap:
            continue
    raise OffsetInGap

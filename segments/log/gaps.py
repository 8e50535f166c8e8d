"""A compacted log's `.gaps` file, which lists the offsets that lie between its batches.

No checksum covers a batch's offset. In other logs, each batch continues the one before it, which proves its offset.
Compaction removes batches, so a compacted log is checked against this list instead. The compacting node writes the
list, and other nodes copy it. It is never rebuilt from the log, because a corrupt offset would then look valid. Without
the file, any rising offsets are accepted.
"""

from array import array
from bisect import bisect_left, bisect_right
from struct import Struct

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole
from walrusmq.segments.log.partition_folder import GAPS, LOG
from walrusmq.segments.log.small_files import little_endian, unwrap, wrap
from walrusmq.segments.segment import SealedSegment

_KIND = b"WQgp"
_VERSION = 1
_HEAD = Struct("<qqq")  # the log's first offset, end offset and size


class Gaps:
    """Ascending ranges of offsets that no batch of a log has."""

    __slots__ = ("ends", "starts")

    def __init__(self) -> None:
        self.starts = array("q")
        self.ends = array("q")

    @property
    def size_bytes(self) -> int:
        """The memory used by the entries."""
        return 2 * len(self.starts) * self.starts.itemsize

    def add(self, start: int, end: int) -> None:
        """Record that one batch ends at `start`, and the next one begins at `end`."""
        if start != end:
            self.starts.append(start)
            self.ends.append(end)

    def __contains__(self, offset: int) -> bool:
        at = bisect_right(self.starts, offset)
        return at > 0 and offset < self.ends[at - 1]

    def skip(self, offset: int) -> int:
        """Where the next batch begins, after one that ends at `offset`."""
        at = bisect_left(self.starts, offset)
        return self.ends[at] if at < len(self.starts) and self.starts[at] == offset else offset


NO_GAPS = Gaps()


def encode_gaps(gaps: Gaps, segment: SealedSegment) -> bytes:
    """The content of the file for this segment's log."""
    return wrap(_KIND, _VERSION, _head_of(segment) + little_endian(gaps.starts + gaps.ends).tobytes())


def decode_gaps(data: bytes, segment: SealedSegment) -> Gaps | None:
    """The gaps in a file's content. None if it is invalid, or belongs to another log."""
    payload = unwrap(_KIND, _VERSION, data)
    return None if payload is None or not payload.startswith(_head_of(segment)) else _gaps_in(payload)


def decode_any_gaps(data: bytes) -> tuple[Gaps, int, int] | None:
    """Like `decode_gaps`, for a log that has no metadata. Also returns its segment's first offset, and its size."""
    if (payload := unwrap(_KIND, _VERSION, data)) is None:
        return None
    first_offset, _, size_bytes = _HEAD.unpack_from(payload)
    return _gaps_in(payload), first_offset, size_bytes


def _gaps_in(payload: bytes) -> Gaps:
    offsets = little_endian(array("q", payload[_HEAD.size :]))
    gaps = Gaps()
    gaps.starts = offsets[: len(offsets) // 2]
    gaps.ends = offsets[len(offsets) // 2 :]
    return gaps


def load_gaps(files: Files, log_path: str, segment: SealedSegment) -> Gaps | None:
    """The gaps of a sealed segment's log, or None if they aren't known. Raises OSError."""
    if not segment.generation:
        return NO_GAPS if segment.was_replicated else None
    return decode_gaps(read_whole(files, log_path.removesuffix(LOG) + GAPS) or b"", segment)


def _head_of(segment: SealedSegment) -> bytes:
    return _HEAD.pack(segment.first_offset, segment.end_offset, segment.size_bytes)

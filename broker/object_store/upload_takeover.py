"""Decides when a node *stands in* for another, and uploads a segment to the object store in its place. No I/O.

The nodes that have a segment are its *holders*. The first live holder should upload it, but may be unable to reach the
store. Nodes don't ask each other about this. Instead, each later holder waits for a while, and keeps waiting as long as
the earlier holders upload older segments. If an earlier holder was merely slow, the segment is uploaded twice, and the
sweeper deletes the duplicate object.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from walrusmq.broker.repair.segment_names import SegmentName
    from walrusmq.runtime.timing.time_slicer import Steps

TAKEOVER_DELAY_S = 20.0
SLOW_BYTES_PER_S = 4 << 20
"""Each holder ahead of this node gets `TAKEOVER_DELAY_S`, plus the time for an upload at this speed."""
CHECKS_PER_TAKEOVER_DELAY = 4


class Rank(NamedTuple):
    """This node's position among the holders of a segment that isn't uploaded yet."""

    before: tuple[int, ...]
    """The live holders that come first."""
    size_bytes: int


class UploadTakeover:
    """Tracks how long this node has waited for other holders to upload each of the segments that it holds too."""

    def __init__(self) -> None:
        self._since_s: dict[SegmentName, tuple[Rank, float]] = {}
        """The watched segments, oldest first, each with the time when the wait began."""
        self.taken: set[SegmentName] = set()
        """The segments for which this node has stopped waiting, and which it uploads itself."""

    def check_s(self) -> float:
        return TAKEOVER_DELAY_S / CHECKS_PER_TAKEOVER_DELAY

    def watch(self, name: SegmentName, rank: Rank, now_s: float) -> None:
        self._since_s.setdefault(name, (rank, now_s))

    def overdue(self, rank_of: Callable[[SegmentName], Rank | None], now_s: float) -> Steps[list[SegmentName]]:
        """The segments that this node has waited for long enough, and should upload itself.

        ``rank_of`` gives None for a segment that is no longer this node's concern.
        """
        working: set[tuple[int, ...]] = set()
        found = []
        for name, (rank, since_s) in list(self._since_s.items()):
            if (now := rank_of(name)) is None or not now.before:
                del self._since_s[name]
                working.add(rank.before)
            elif now != rank or rank.before in working:
                self._since_s[name] = now, now_s
            elif now_s - since_s >= len(rank.before) * (TAKEOVER_DELAY_S + rank.size_bytes / SLOW_BYTES_PER_S):
                found.append(name)
            yield
        return found

    def take_over(self, name: SegmentName) -> None:
        del self._since_s[name]
        self.taken.add(name)

    def wait_again(self, name: SegmentName, now_s: float) -> None:
        self._since_s[name] = self._since_s[name][0], now_s

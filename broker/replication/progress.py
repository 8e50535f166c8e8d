"""A leader's send queue for one follower. It does no I/O.

A *run* is consecutive batches of one segment. A *frame* is the runs that are sent in one request.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

Segment = TypeVar("Segment")
Mark = TypeVar("Mark")

MAX_FRAMES = 8
"""The limit on unanswered frames. At the limit, new batches wait, and are then sent together."""
FRAME_BYTES = 1 << 20
RUN_BYTES = 1 << 18
"""Frames and runs end at these sizes, since the follower handles each in one go. A larger batch travels alone."""
MAX_UNACKNOWLEDGED_BYTES = 32 << 20
"""If a follower is further behind than this, appends to the partitions that it follows must wait."""


@dataclass(slots=True)
class BatchRun(Generic[Segment, Mark]):
    """Consecutive batches of one segment, from ``position`` up to ``end``."""

    segment: Segment
    position: int
    batches: list[bytes]
    size_bytes: int
    end: Mark


@dataclass(slots=True, eq=False)
class Frame(Generic[Segment, Mark]):
    """The batches that one request carries."""

    runs: list[BatchRun[Segment, Mark]]
    size_bytes: int
    sent_s: float


class FollowerProgress(Generic[Segment, Mark]):
    """Packs one follower's batches into frames, and counts what it hasn't acknowledged.

    Nothing is ever sent twice: a follower that misses a batch no longer follows that segment.
    """

    def __init__(self) -> None:
        self.unacknowledged_bytes = 0
        self._unsent: deque[BatchRun[Segment, Mark]] = deque()
        self._last_unsent: dict[Segment, BatchRun[Segment, Mark]] = {}
        self._in_flight: dict[Frame[Segment, Mark], None] = {}

    def add(self, segment: Segment, position: int, batch: bytes, end: Mark) -> None:
        """Queue the next batch of a segment."""
        size = len(batch)
        self.unacknowledged_bytes += size
        run = self._last_unsent.get(segment)
        if run is not None and run.size_bytes + size <= RUN_BYTES:
            run.batches.append(batch)
            run.size_bytes += size
            run.end = end
        else:
            run = self._last_unsent[segment] = BatchRun(segment, position, [batch], size, end)
            self._unsent.append(run)

    @property
    def is_full(self) -> bool:
        """Whether the follower is so far behind that batches must wait."""
        return self.unacknowledged_bytes > MAX_UNACKNOWLEDGED_BYTES

    @property
    def may_send(self) -> bool:
        """Whether batches are waiting, and another frame may be in flight."""
        return bool(self._unsent) and len(self._in_flight) < MAX_FRAMES

    def next_frame(self, now_s: float) -> Frame[Segment, Mark]:
        """Pack the oldest waiting batches into a frame, and count it as in flight."""
        frame: Frame[Segment, Mark] = Frame([], 0, now_s)
        unsent, last_unsent = self._unsent, self._last_unsent
        while unsent and (not frame.runs or frame.size_bytes + unsent[0].size_bytes <= FRAME_BYTES):
            run = unsent.popleft()
            if last_unsent.get(run.segment) is run:
                del last_unsent[run.segment]
            frame.runs.append(run)
            frame.size_bytes += run.size_bytes
        self._in_flight[frame] = None
        return frame

    def answered(self, frame: Frame[Segment, Mark]) -> bool:
        """Record that the follower has answered a frame. Returns False if `give_up` has already dropped that frame."""
        if frame not in self._in_flight:
            return False
        del self._in_flight[frame]
        self.unacknowledged_bytes -= frame.size_bytes
        return True

    def lag_s(self, now_s: float) -> float:
        """How long the oldest unanswered frame has been under way."""
        return next((now_s - frame.sent_s for frame in self._in_flight), 0.0)

    def excuse(self, now_s: float, is_pending: Callable[[Segment, Mark], bool]) -> None:
        """Reset the lag of the frames that the leader hasn't synced either.

        The follower isn't to blame for that delay, because both nodes may use the same slow storage.
        """
        for frame in self._in_flight:
            if any(is_pending(run.segment, run.end) for run in frame.runs):
                frame.sent_s = now_s

    def give_up(self) -> list[Segment]:
        """Forget all that isn't acknowledged, and return the segments that it belongs to."""
        runs = [*(run for frame in self._in_flight for run in frame.runs), *self._unsent]
        self._in_flight.clear()
        self._unsent.clear()
        self._last_unsent.clear()
        self.unacknowledged_bytes = 0
        return list(dict.fromkeys(run.segment for run in runs))

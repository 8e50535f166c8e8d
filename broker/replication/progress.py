"""A leader's send queue for one follower. It does no I/O.

A *chunk* is consecutive batches of one segment. A *frame* is the chunks that are sent in one request.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from math import exp, inf
from operator import attrgetter

MAX_FRAMES = 8
"""The limit on unanswered frames. At the limit, new batches wait, and are then sent together."""
FRAME_BYTES = 1 << 20
CHUNK_BYTES = 1 << 18
"""Frames and chunks end at these sizes, since the follower handles each in one go. A larger batch travels alone."""
MAX_UNACKNOWLEDGED_BYTES = 32 << 20
"""If a follower is further behind than this, appends to the partitions that it follows must wait."""
QUIET_FRACTION = 1 / 512
"""A partition with less than this fraction of that limit is exempt, until the follower is twice as far behind."""
WINDOW_S = 0.25
MIN_WINDOW_BYTES = 1 << 19
"""A socket gets only what the follower takes in `WINDOW_S`, or this much. Once there, no batch can overtake another."""
SPEED_MEMORY_S = 2.0
"""About how far the measurement of a follower's speed looks back."""
MIN_BUSY_S = 0.05
"""The resolution of that measurement."""
MUCH_FASTER = 8
"""The ratio of two followers' speeds from which one is to blame. TCP alone may share a link quite unevenly."""


@dataclass(slots=True)
class PendingChunk[Segment, Boundary]:
    """Consecutive batches of one segment, from ``position`` up to ``end``."""

    segment: Segment
    position: int
    batches: list[bytes]
    size_bytes: int
    end: Boundary
    turn: int
    """Its place in the order of sending: the share of the link that its segment needs up to its end."""


@dataclass(slots=True, eq=False)
class Frame[Segment, Boundary]:
    """The batches that one request carries."""

    chunks: list[PendingChunk[Segment, Boundary]]
    size_bytes: int
    sent_s: float
    written_bytes: int = 0
    """How much had been written to the connection at the frame's end."""
    missing_bytes: int = 0
    """How much of that hadn't arrived at the last check."""


class FollowerProgress[Segment, Boundary]:
    """Packs one follower's batches into frames, and counts what it hasn't acknowledged.

    Nothing is ever sent twice: a follower that misses a batch no longer follows that segment.

    The segments share a full link equally (fair queueing), so a quiet one doesn't wait for another's backlog.
    """

    def __init__(self) -> None:
        self.unacknowledged_bytes = 0
        self._unsent: deque[PendingChunk[Segment, Boundary]] = deque()
        self._last_unsent: dict[Segment, PendingChunk[Segment, Boundary]] = {}
        self._in_flight: dict[Frame[Segment, Boundary], None] = {}
        self.in_flight_bytes = 0
        self._share_bytes = 0
        """What a segment would have sent so far, had it always had batches waiting."""
        self._advanced_s = -inf
        self._recent_bytes = 0.0
        self._recent_busy_s = 0.0
        self._outpaced_s = inf

    def add(self, segment: Segment, position: int, batch: bytes, end: Boundary) -> None:
        """Queue the next batch of a segment."""
        size = len(batch)
        self.unacknowledged_bytes += size
        chunk = self._last_unsent.get(segment)
        if chunk is not None and chunk.size_bytes + size <= CHUNK_BYTES:
            chunk.batches.append(batch)
            chunk.size_bytes += size
            chunk.turn += size
            chunk.end = end
        else:
            turn = size + (self._share_bytes if chunk is None else chunk.turn)
            chunk = self._last_unsent[segment] = PendingChunk(segment, position, [batch], size, end, turn)
            self._unsent.append(chunk)

    @property
    def is_full(self) -> bool:
        """Whether the follower is so far behind that batches must wait."""
        return self.unacknowledged_bytes > MAX_UNACKNOWLEDGED_BYTES

    def has_room_for(self, backlog_bytes: int) -> bool:
        """Whether a segment with this much unacknowledged may go on although the queue `is_full`."""
        is_quiet = backlog_bytes < QUIET_FRACTION * MAX_UNACKNOWLEDGED_BYTES
        return is_quiet and self.unacknowledged_bytes <= 2 * MAX_UNACKNOWLEDGED_BYTES

    @property
    def may_send(self) -> bool:
        """Whether batches are waiting, and another frame may be in flight."""
        return bool(self._unsent) and len(self._in_flight) < MAX_FRAMES

    def next_frame(self, now_s: float) -> Frame[Segment, Boundary]:
        """Pack the batches whose turn it is into a frame, and count it as in flight."""
        if self.unacknowledged_bytes - self.in_flight_bytes > FRAME_BYTES:
            self._unsent = deque(sorted(self._unsent, key=attrgetter("turn")))

        frame: Frame[Segment, Boundary] = Frame([], 0, now_s)
        unsent = self._unsent
        last_unsent = self._last_unsent
        waiting_segments = len(last_unsent)
        while unsent and (not frame.chunks or frame.size_bytes + unsent[0].size_bytes <= FRAME_BYTES):
            chunk = unsent.popleft()
            if last_unsent.get(chunk.segment) is chunk:
                del last_unsent[chunk.segment]
            frame.chunks.append(chunk)
            frame.size_bytes += chunk.size_bytes

        self._share_bytes += frame.size_bytes // waiting_segments
        self._in_flight[frame] = None
        self.in_flight_bytes += frame.size_bytes
        return frame

    def record_answer(self, frame: Frame[Segment, Boundary], now_s: float) -> bool:
        """Record that the follower has answered a frame. Returns False if `give_up` has already dropped that frame."""
        if frame not in self._in_flight:
            return False

        if frame is next(iter(self._in_flight)):  # later answers must not hide that one write hangs
            self._advanced_s = now_s
        del self._in_flight[frame]

        self.unacknowledged_bytes -= frame.size_bytes
        self.in_flight_bytes -= frame.size_bytes
        self._recent_bytes += frame.size_bytes
        return True

    @property
    def oldest(self) -> Frame[Segment, Boundary] | None:
        """The oldest unanswered frame."""
        return next(iter(self._in_flight), None)

    def record_delivery(self, delivered_bytes: int, now_s: float) -> None:
        """Record how much of the connection's bytes have arrived. One frame may take many seconds on a slow link."""
        if (frame := self.oldest) is None:
            return

        missing_bytes = max(0, frame.written_bytes - delivered_bytes)
        if 0 < missing_bytes < frame.missing_bytes:
            self._advanced_s = now_s
        frame.missing_bytes = missing_bytes

    def stalled_s(self, now_s: float) -> float:
        """How long the oldest unanswered frame has got no further. Its time behind earlier frames doesn't count."""
        return min(self.lag_s(now_s), now_s - self._advanced_s)

    def measure(self, passed_s: float) -> None:
        """Update `speed`. Call this regularly while any follower has a backlog."""
        kept = exp(-passed_s / SPEED_MEMORY_S)
        self._recent_bytes *= kept
        self._recent_busy_s *= kept
        if self.unacknowledged_bytes:
            self._recent_busy_s += passed_s
        else:
            self._outpaced_s = inf

    @property
    def speed(self) -> float:
        """The bytes that the follower has lately acknowledged for each second in which it had any to do."""
        return self._recent_bytes / max(self._recent_busy_s, MIN_BUSY_S)

    @property
    def window_bytes(self) -> float:
        """No frame is sent while this much waits in the socket."""
        return max(MIN_WINDOW_BYTES, self.speed * WINDOW_S)

    def is_outpaced(self, peers_speed: float, now_s: float, limit_s: float) -> bool:
        """Whether a peer is `MUCH_FASTER`, and this follower is ``limit_s`` behind. Call this at each check."""
        frame = self.oldest
        assert frame is not None
        best_speed = self.speed + frame.size_bytes / max(self._recent_busy_s, MIN_BUSY_S)
        is_slower = peers_speed >= MUCH_FASTER * best_speed

        backlog_s = min(self.unacknowledged_bytes, MAX_FRAMES * FRAME_BYTES) / best_speed
        is_behind = is_slower and backlog_s >= limit_s
        self._outpaced_s = min(self._outpaced_s, now_s) if is_behind else inf

        return is_slower and max(self.lag_s(now_s), now_s - self._outpaced_s) >= limit_s

    def lag_s(self, now_s: float) -> float:
        """How long the oldest unanswered frame has been under way."""
        return next((now_s - frame.sent_s for frame in self._in_flight), 0.0)

    def reset_lag(self, now_s: float, is_pending: Callable[[Segment, Boundary], bool]) -> None:
        """Reset the lag of the frames that the leader hasn't synced either.

        The follower isn't to blame for that delay, because both nodes may use the same slow storage.
        """
        for frame in self._in_flight:
            if any(is_pending(chunk.segment, chunk.end) for chunk in frame.chunks):
                frame.sent_s = now_s

    def give_up(self) -> list[Segment]:
        """Forget all that isn't acknowledged, and return the segments that it belongs to."""
        chunks = [*(chunk for frame in self._in_flight for chunk in frame.chunks), *self._unsent]
        self._in_flight.clear()
        self._unsent.clear()
        self._last_unsent.clear()
        self.unacknowledged_bytes = 0
        self.in_flight_bytes = 0
        self._outpaced_s = inf
        return list(dict.fromkeys(chunk.segment for chunk in chunks))

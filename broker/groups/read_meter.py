"""Measures how fast a group's commits advance in a topic. No I/O and no clock."""

from dataclasses import dataclass

SPAN_MS = 20_000
"""A rate covers between one and two of these spans. It runs from commit to commit, so their rhythm doesn't show."""
MIN_SPAN_MS = 15_000
"""Members commit at different times. In a shorter span, one commit more or less would decide the rate."""
OVERDUE_MS = 15_000
"""After this long without an advance, the rate begins to fall."""
IDLE_MS = 60_000
"""After this long, there is no rate, and the measurement begins anew."""
MAX_ADVANCE = 2**30
"""A longer jump has crossed a gap in the offsets, as after a restore."""


@dataclass(slots=True)
class ReadMeter:
    """The offsets that a group has passed in the present span, and in the one before."""

    earlier_began_ms: int = 0
    earlier_offsets: int = 0
    began_ms: int = 0
    offsets: int = 0
    last_ms: int = 0

    def count(self, advance: int, commit_ms: int) -> None:
        """Count one partition of a commit."""
        if not 0 <= advance <= MAX_ADVANCE or abs(commit_ms - self.last_ms) > IDLE_MS:
            self.earlier_began_ms = self.began_ms = self.last_ms = commit_ms
            self.earlier_offsets = self.offsets = 0

        if commit_ms > self.last_ms >= self.began_ms + SPAN_MS:
            self.earlier_began_ms = self.began_ms
            self.earlier_offsets = self.offsets
            self.began_ms = self.last_ms
            self.offsets = 0

        if commit_ms > self.earlier_began_ms:  # nobody knows how long the first commit's records took
            self.offsets += advance
            self.last_ms = max(self.last_ms, commit_ms)

    def per_s(self, now_ms: int) -> float | None:
        """The offsets per second, or None if that is unknown."""
        if now_ms - self.last_ms > IDLE_MS or self.last_ms - self.earlier_began_ms < MIN_SPAN_MS:
            return None

        span_ms = max(self.last_ms, now_ms - OVERDUE_MS) - self.earlier_began_ms
        return 1000 * (self.earlier_offsets + self.offsets) / span_ms

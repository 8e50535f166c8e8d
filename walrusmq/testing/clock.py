"""The broker's wall clock, which a test can advance."""

from __future__ import annotations

from datetime import timedelta

from walrusmq.broker.runtime.clock import SystemClock


class Clock(SystemClock):
    """The broker's wall clock. It keeps running after it is advanced.

    Advancing it ages records, for example for retention. Timeouts and sessions still use real time.
    """

    def __init__(self) -> None:
        self._ahead_ms = 0

    def now_ms(self) -> int:
        """Milliseconds since 1970."""
        return super().now_ms() + self._ahead_ms

    def advance(self, *, days: float = 0, hours: float = 0, minutes: float = 0, seconds: float = 0) -> None:
        """Move the broker's time forward."""
        by = timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)
        if by < timedelta(0):
            raise ValueError("the broker's time only moves forward")
        self._ahead_ms += round(by.total_seconds() * 1000)

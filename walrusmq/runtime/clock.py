"""The two clocks of a node. A Node is given one, so that a test can move time."""

from __future__ import annotations

import time
from functools import partial
from typing import Protocol

CLOCK: int | None = getattr(time, "CLOCK_BOOTTIME", None)


class Clock(Protocol):
    """Wall time for timestamps, and monotonic time for timeouts."""

    def now_ms(self) -> int:
        """Milliseconds since 1970, as clients and records see them."""
        ...

    def monotonic(self) -> float:
        """Seconds that never go back."""
        ...


class SystemClock:
    """The machine's own clocks."""

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    #: Prefer a clock that keeps running while the machine is suspended, because a lease must expire meanwhile.
    monotonic = staticmethod(partial(time.clock_gettime, CLOCK) if CLOCK is not None else time.monotonic)

"""The clocks of a node, which is given them so that a test can move time, and real time, which no test can stop."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Protocol

CLOCK: int | None = getattr(time, "CLOCK_BOOTTIME", None)

perf_counter: Callable[[], float] = (
    partial(time.clock_gettime, time.CLOCK_MONOTONIC) if hasattr(time, "clock_gettime") else time.perf_counter
)
"""Like ``time.perf_counter``, which freezegun replaces in every module, also for a node in a test's process."""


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
    monotonic = staticmethod(partial(time.clock_gettime, CLOCK) if CLOCK is not None else perf_counter)

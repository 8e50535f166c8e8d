"""The clocks of a node, which is given them so that a test can move time, and real time, which no test can stop."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Protocol

CLOCK: int | None = getattr(time, "CLOCK_BOOTTIME", None)

perf_counter: Callable[[], float]
"""Like ``time.perf_counter``, which freezegun replaces in every module, also for a node in a test's process."""
if sys.platform == "win32":
    from walrusmq.runtime import windows

    perf_counter = _lease_clock = windows.perf_counter
else:
    perf_counter = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    _lease_clock = perf_counter if CLOCK is None else partial(time.clock_gettime, CLOCK)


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
    monotonic = staticmethod(_lease_clock)

"""A node's `Clock`, which a test can replace to move time, and `perf_counter`, which always shows real time."""

from __future__ import annotations

import time
from typing import Protocol

from walrusmq.runtime.system import system

perf_counter = system.perf_counter
"""Like ``time.perf_counter``, but freezegun can't replace it."""


AHEAD_MS = 60_000
"""How far the clocks of healthy machines may differ."""


def is_ahead(time_ms: int, now_ms: int) -> bool:
    """Whether a past event is dated in the future. One of the two clocks is wrong, so the time says nothing."""
    return time_ms > now_ms + AHEAD_MS


def is_dated(timestamp: int, now_ms: int) -> bool:
    """Whether a record's timestamp tells its age: it has one, and that isn't ahead."""
    return 0 <= timestamp <= now_ms + AHEAD_MS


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
    monotonic = staticmethod(system.lease_clock)

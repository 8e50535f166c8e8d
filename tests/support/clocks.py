"""Clocks whose date a test controls, while waits still take real time."""

from __future__ import annotations

import time
from typing import Any

#: For an `AwakeClock` that timers read every 10 ms. A longer gap between two readings is a pause of the process.
MAX_TIMER_GAP_S = 0.02


class MovedClock:
    """A node's clock: ``now_ms`` only changes when a test moves it, and ``monotonic`` is the real one."""

    def __init__(self, now_ms: int = 1_700_000_000_000) -> None:
        self.ms = now_ms

    def now_ms(self) -> int:
        return self.ms

    monotonic = staticmethod(time.monotonic)


class StoppedClock(MovedClock):
    """A clock on which nothing times out until the test moves ``seconds``."""

    seconds = 1000.0

    def monotonic(self) -> float:
        return self.seconds

    def run_for(self, seconds: float, node: Any) -> None:
        """Move the time in small steps. The node would mistake one large step for a pause of its process."""
        for _ in range(round(seconds * 8)):
            self.seconds += 1 / 8
            node.awake.monotonic()

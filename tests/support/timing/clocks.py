"""Clocks whose date a test controls, while waits still take real time."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from walrusmq.runtime.timing.clock import SystemClock

if TYPE_CHECKING:
    import pytest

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


def pausable(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Return a function that imitates a pause of so many seconds. Call this before the nodes start.

    The clocks of all nodes and of the event loop jump, so a wait of the test must not span the pause.
    """
    pauses_s: list[float] = []
    loop = asyncio.get_running_loop()
    monotonic, now_ms, loop_time = SystemClock.monotonic, SystemClock.now_ms, loop.time
    monkeypatch.setattr(SystemClock, "monotonic", staticmethod(lambda: monotonic() + sum(pauses_s)))
    monkeypatch.setattr(SystemClock, "now_ms", lambda clock: now_ms(clock) + int(sum(pauses_s) * 1000))
    monkeypatch.setattr(loop, "time", lambda: loop_time() + sum(pauses_s))
    return pauses_s.append

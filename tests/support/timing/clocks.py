"""Replaces the source's clocks, or gives a node one whose date the test controls. Waits still take real time."""

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.clocks import SystemClock

if TYPE_CHECKING:
    import pytest

#: For an `AwakeClock` that timers read every 10 ms. A longer gap between two readings is a pause of the process.
MAX_TIMER_GAP_S = 0.02


def replace_clocks(
    set_attribute: Callable[[object, str, object], None],
    steady_s: Callable[[], float],
    wall_s: Callable[[], float],
    lease_s: Callable[[], float] | None = None,
) -> None:
    """Make all modules read these clocks. Only the event loop keeps its own, and CPU time stays real."""
    set_attribute(clocks, "steady_s", steady_s)
    set_attribute(clocks, "wall_s", wall_s)
    set_attribute(clocks, "wall_ms", lambda: int(wall_s() * 1000))
    set_attribute(SystemClock, "now_ms", lambda _: int(wall_s() * 1000))
    set_attribute(SystemClock, "monotonic", staticmethod(lease_s or steady_s))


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

"""Measures how late an event loop runs its timers. Every request on that loop is delayed as much."""

import asyncio
from collections.abc import Callable

TICK_SECONDS = 0.25
"""Four wake-ups a second cost an idle node next to nothing, and are likely to find a stall of a few milliseconds."""
WINDOW_SECONDS = 60.0
"""The longest usual scrape interval. A peak shows for at least this long, so that every scraper sees it."""


class LoopLag:
    """A repeating timer that records how late it runs."""

    __slots__ = ("_due", "_loop", "_pause_s", "_previous_max", "_timer", "_window_end", "_window_max", "last_seconds")

    def __init__(self, pause_s: Callable[[float], float] = lambda interval_s: interval_s) -> None:
        """``pause_s`` may adjust the interval, so that this timer fires together with the node's other timers."""
        self._pause_s = pause_s
        self.last_seconds = 0.0
        """The lag of the last tick."""
        self._window_max = 0.0
        self._previous_max = 0.0
        self._window_end = 0.0
        self._due = 0.0
        self._loop: asyncio.AbstractEventLoop | None = None
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start the timer on the running loop."""
        self._loop = asyncio.get_running_loop()
        now = self._loop.time()
        self._window_end = now + WINDOW_SECONDS
        self._schedule(now)

    def stop(self) -> None:
        """Stop the timer. The last values stay."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    @property
    def max_seconds(self) -> float:
        """The largest lag in this window and the previous one."""
        return max(self._window_max, self._previous_max)

    def observe(self, due: float, now: float) -> None:
        """Record that a timer for ``due`` ran at ``now``. Both are in the loop's seconds."""
        self.last_seconds = max(0.0, now - due)
        if now >= self._window_end:
            self._previous_max = self._window_max if now < self._window_end + WINDOW_SECONDS else 0.0
            self._window_max = 0.0
            self._window_end = now + WINDOW_SECONDS
        self._window_max = max(self._window_max, self.last_seconds)

    def _tick(self) -> None:
        assert self._loop is not None
        now = self._loop.time()
        self.observe(self._due, now)
        self._schedule(now)

    def _schedule(self, now: float) -> None:
        assert self._loop is not None
        self._due = now + self._pause_s(TICK_SECONDS)
        self._timer = self._loop.call_at(self._due, self._tick)

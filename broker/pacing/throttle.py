"""Holds background work to a number of bytes per second."""

import asyncio
from collections.abc import Callable

from walrusmq.runtime.work.tasks import aligned_delay_s

SLACK_S = 0.005
"""The work may run this far ahead of its rate, because shorter sleeps take longer than they should."""
MAX_SLEEP_S = 0.5
"""How soon a change of the rate takes effect."""


class Throttle:
    """A rate limiter that any number of tasks can share. They are served in order."""

    def __init__(self, bytes_per_second: Callable[[], int]) -> None:
        """At a rate of 0, everything waits."""
        self._bytes_per_second = bytes_per_second
        self._lock = asyncio.Lock()
        self._owed_bytes = 0.0
        self._counted_s = 0.0

    async def spend(self, size_bytes: int) -> None:
        """Wait until this many more bytes fit the rate."""
        async with self._lock:
            self._refill()
            self._owed_bytes += size_bytes

            rate = self._refill()
            while self._owed_bytes > rate * SLACK_S:
                delay_s = aligned_delay_s(MAX_SLEEP_S)
                if rate:
                    delay_s = min(self._owed_bytes / rate, delay_s)
                await asyncio.sleep(delay_s)
                rate = self._refill()

    def _refill(self) -> int:
        """Reduce the owed bytes by what the elapsed time allows. Returns the current rate."""
        now_s = asyncio.get_running_loop().time()
        rate = self._bytes_per_second()
        self._owed_bytes = max(0.0, self._owed_bytes - (now_s - self._counted_s) * rate)
        self._counted_s = now_s
        return rate

"""Spreads a backlog of background work over time, so that clients don't notice it."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from math import inf

BURST = 10
"""How many operations begin together. They share syncs and metadata commands, and hold up a client only briefly."""
PERIOD_S = 0.2
LONGEST_PERIOD_S = 1.0
OPERATIONS_PER_PERIOD = 4
"""On a busy machine, a period lasts as long as this many operations in a row. So most of the time, none is running."""
ACTIVE_S = 1.0
"""Clients count as active for this long after their last request."""


class Bursts:
    """While clients are active, lets only `BURST` operations begin in each period. Otherwise it delays nothing.

    A client with few requests in flight needs many iterations of the event loop, one after the other. Unpaced
    background work would make each of those iterations long.
    """

    def __init__(self, requests: Callable[[], int]) -> None:
        """``requests`` counts the clients' requests."""
        self._requests = requests
        self._seen = requests()
        self._active_s = self._began_s = -inf
        self._begun = 0
        self._period_s = PERIOD_S

    def try_to_begin(self) -> float:
        """Count an operation, and return 0. Or return the seconds after which to try again."""
        now_s = asyncio.get_running_loop().time()
        if (requests := self._requests()) != self._seen:
            self._seen = requests
            self._active_s = now_s

        if now_s >= self._began_s + self._period_s:
            self._began_s = now_s
            self._begun = 0
        if self._begun >= BURST and now_s < self._active_s + ACTIVE_S:
            return self._began_s + self._period_s - now_s

        self._begun += 1
        return 0.0

    def ended(self, took_s: float) -> None:
        """Record how long an operation has taken."""
        self._period_s = max(PERIOD_S, min(OPERATIONS_PER_PERIOD * took_s, LONGEST_PERIOD_S))

    @asynccontextmanager
    async def operation(self) -> AsyncIterator[None]:
        """Run the block as one operation, once it may begin."""
        while wait_s := self.try_to_begin():  # noqa: ASYNC110 (no event marks the end of a period)
            await asyncio.sleep(wait_s)
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        yield
        self.ended(loop.time() - began_s)

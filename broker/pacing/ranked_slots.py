"""Limits how many tasks do some work at once, and lets the most urgent go first."""

import asyncio
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager
from heapq import heappop, heappush
from itertools import count


class RankedSlots:
    """A semaphore that serves the lowest rank first, and equal ranks in order. No slot is free while a task waits."""

    def __init__(self, slots: int) -> None:
        self._free = slots
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._arrivals = count()
        self._named: dict[Hashable, asyncio.Future[None]] = {}

    @asynccontextmanager
    async def hold(self, rank: int, name: Hashable = None) -> AsyncIterator[None]:
        """Wait for a slot, and hold it for the block. With a ``name``, `promote` can shorten the wait."""
        if self._free:
            self._free -= 1
        else:
            await self._wait(rank, name)
        try:
            yield
        finally:
            self._pass_on()

    def promote(self, name: Hashable, rank: int) -> None:
        """Give a waiting task a lower rank. This works once for each wait."""
        if (given := self._named.pop(name, None)) is not None:
            heappush(self._waiting, (rank, next(self._arrivals), given))

    async def _wait(self, rank: int, name: Hashable) -> None:
        given: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if name is not None:
            self._named[name] = given
        heappush(self._waiting, (rank, next(self._arrivals), given))
        try:
            await given
        except asyncio.CancelledError:
            if not given.cancelled():  # the task was given a slot just before its cancellation
                self._pass_on()
            raise
        finally:
            self._named.pop(name, None)

    def _pass_on(self) -> None:
        while self._waiting:
            given = heappop(self._waiting)[-1]
            if not given.done():
                given.set_result(None)
                return
        self._free += 1

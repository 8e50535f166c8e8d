"""Limits how many tasks do some work at once, and lets the most urgent go first."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from heapq import heappop, heappush
from itertools import count


class RankedSlots:
    """A semaphore that serves the lowest rank first, and equal ranks in order. No slot is free while a task waits."""

    def __init__(self, slots: int) -> None:
        self._free = slots
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._arrivals = count()

    @asynccontextmanager
    async def hold(self, rank: int) -> AsyncIterator[None]:
        """Wait for a slot, and hold it for the block."""
        if self._free:
            self._free -= 1
        else:
            await self._wait(rank)
        try:
            yield
        finally:
            self._pass_on()

    async def _wait(self, rank: int) -> None:
        given: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heappush(self._waiting, (rank, next(self._arrivals), given))
        try:
            await given
        except asyncio.CancelledError:
            if not given.cancelled():  # the task was given a slot just before its cancellation
                self._pass_on()
            raise

    def _pass_on(self) -> None:
        while self._waiting:
            given = heappop(self._waiting)[-1]
            if not given.cancelled():
                given.set_result(None)
                return
        self._free += 1

"""Works through items in the background, a few at a time."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Hashable
from heapq import heappop, heappush
from itertools import count
from typing import Generic, TypeVar

from walrusmq.runtime.tasks import Tasks

Item = TypeVar("Item", bound=Hashable)


class WorkQueue(Generic[Item]):
    """A priority queue without duplicates, and its workers. An item that is added while it runs will run again."""

    def __init__(
        self, work: Callable[[Item], Awaitable[None]], at_once: int, logger: logging.Logger, name: str
    ) -> None:
        self._work = work
        self._at_once = at_once
        self._logger = logger
        self._name = name
        self._tasks = Tasks(logger)
        self._workers = 0
        self._order: list[tuple[int, int, Item]] = []
        self._arrivals = count()
        self._ranks: dict[Item, int] = {}
        """The rank of each waiting item."""
        self._in_work: set[Item] = set()
        self._is_stopped = False

    def __len__(self) -> int:
        return len(self._ranks) + len(self._in_work)

    def add(self, item: Item, rank: int = 0) -> None:
        """Queue an item. Lower ranks run first, and equal ranks run in order of arrival."""
        if self._is_stopped or self._ranks.get(item, rank + 1) <= rank:
            return
        self._ranks[item] = rank
        heappush(self._order, (rank, next(self._arrivals), item))
        if self._workers < self._at_once:
            self._workers += 1
            self._tasks.run(self._work_off(), self._name)

    async def stop(self) -> None:
        """Cancel the work in progress, and take no more."""
        self._is_stopped = True
        await self._tasks.end()

    async def _work_off(self) -> None:
        while self._order:
            rank, _, item = heappop(self._order)
            if self._ranks.get(item) != rank or item in self._in_work:
                continue
            del self._ranks[item]
            self._in_work.add(item)
            try:
                await self._work(item)
            except Exception:
                self._logger.exception("%s failed", self._name)
            self._in_work.remove(item)
            if item in self._ranks:
                heappush(self._order, (self._ranks[item], next(self._arrivals), item))
            await asyncio.sleep(0)  # the work may not have waited for anything
        self._workers -= 1

"""Works through items in the background, a few at a time, and retries those that fail."""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from heapq import heappop, heappush
from itertools import count
from typing import Generic, NamedTuple, TypeVar

from walrusmq.runtime.backoff import Backoff
from walrusmq.runtime.log_budget import LogBudget
from walrusmq.runtime.tasks import Tasks

Item = TypeVar("Item", bound=Hashable)

FAILURE_LINES, LINES_PER_KIND = 5, 1
"""The limits on a queue's tracebacks in one period of their budget: in all, and for one type of exception."""


class Pauses(NamedTuple):
    """The pauses before a failed item runs again. They double from the first to the longest."""

    first_s: float
    longest_s: float
    shared_by: int = 0
    """With 0, each item has its own pauses. Otherwise all failed items share one, and this many run after it.

    Each of those that succeeds lets another one run. So an outage costs few attempts, and its backlog needs no pauses.
    """


USUAL_PAUSES = Pauses(1.0, 30.0)


class WorkQueue(Generic[Item]):
    """A priority queue without duplicates, and its workers. An item that is added while it runs will run again.

    The work reports a failure that it expects, and calls `retry`. Any exception is logged here, and retried too. Work
    that simply returns is done, or no longer wanted: the queue then forgets the item.
    """

    def __init__(
        self, work: Callable[[Item], Awaitable[None]], at_once: int, logger: logging.Logger, name: str,
        pauses: Pauses = USUAL_PAUSES,
    ) -> None:  # fmt: skip
        self._work = work
        self._at_once = at_once
        self._logger = logger
        self._name = name
        self._pauses = pauses
        self._lines = LogBudget.summed(logger, f"failures in {name}", lines=FAILURE_LINES, per_source=LINES_PER_KIND)
        self._tasks = Tasks(logger)
        self._workers = 0
        self._order: list[tuple[int, int, Item]] = []
        self._arrivals = count()
        self._ranks: dict[Item, int] = {}
        """The rank of each waiting item."""
        self._in_work: set[Item] = set()
        self._failed: dict[Item, Backoff] = {}
        self._timers: dict[Item, tuple[asyncio.TimerHandle, int]] = {}
        """The items that have a pause of their own, with their ranks."""
        self._sharing: OrderedDict[Item, int] = OrderedDict()
        """The items in the shared pause, with their ranks."""
        self._shared_timer: asyncio.TimerHandle | None = None
        self.shared_backoff = Backoff(pauses.first_s, pauses.longest_s)
        """It begins again when no failed item is left."""
        self._is_stopped = False

    def __len__(self) -> int:
        """How many items wait for a worker, or run. Those that pause don't count."""
        return len(self._ranks) + len(self._in_work)

    def __contains__(self, item: Item) -> bool:
        """Whether an item waits, runs or pauses."""
        return item in self._ranks or item in self._in_work or item in self._timers or item in self._sharing

    def add(self, item: Item, rank: int = 0) -> None:
        """Queue an item, even if it pauses. Lower ranks run first, and equal ranks run in order of arrival."""
        if not self._pauses.shared_by:
            self._failed.pop(item, None)  # something has changed, so its pauses begin again
        self._queue(item, rank)

    def add_later(self, item: Item, delay_s: float, rank: int = 0) -> None:
        """Queue an item after a delay, unless it has a timer already, or begins to run before then."""
        if not self._is_stopped and item not in self._timers:
            self._timers[item] = asyncio.get_running_loop().call_later(delay_s, self._resume, item), rank

    def retry(self, item: Item, rank: int = 0) -> float:
        """Queue a failed item after a pause. Returns the pause's length, or 0 if one is running already."""
        if self._is_stopped:
            return 0.0
        if not self._pauses.shared_by:
            backoff = self._failed.setdefault(item, Backoff(self._pauses.first_s, self._pauses.longest_s))
            pause_s = 0.0 if item in self._timers else backoff.advance_s()
            self.add_later(item, pause_s, rank)
            return pause_s
        self._failed[item], self._sharing[item] = self.shared_backoff, rank
        if self._shared_timer is not None:
            return 0.0
        pause_s = self.shared_backoff.advance_s()
        self._shared_timer = asyncio.get_running_loop().call_later(pause_s, self._end_shared_pause)
        return pause_s

    def hurry(self) -> None:
        """End all pauses and delays now. The shared pauses begin again."""
        for item in list(self._timers):
            self._resume(item)
        self.shared_backoff.reset()
        self._end_shared_pause()

    async def finish(self) -> None:
        """Give each item one last run, even if it pauses, and then stop."""
        self.hurry()
        self._resume_shared(len(self._sharing))
        self._is_stopped = True
        await self._tasks.wait()
        await self.stop()

    async def stop(self) -> None:
        """Cancel the work in progress and all timers, and take no more."""
        self._is_stopped = True
        self.hurry()
        await self._tasks.end()
        self._lines.flush()

    def _queue(self, item: Item, rank: int) -> None:
        if self._is_stopped or self._ranks.get(item, rank + 1) <= rank:
            return
        self._ranks[item] = rank
        heappush(self._order, (rank, next(self._arrivals), item))
        if self._workers < self._at_once:
            self._workers += 1
            self._tasks.run(self._work_off(), self._name)

    def _resume(self, item: Item) -> None:
        timer, rank = self._timers.pop(item)
        timer.cancel()
        self._queue(item, rank)

    def _end_shared_pause(self) -> None:
        if self._shared_timer is not None:
            self._shared_timer.cancel()
            self._shared_timer = None
        self._resume_shared(self._pauses.shared_by)

    def _resume_shared(self, items: int) -> None:
        for _ in range(min(items, len(self._sharing))):
            self._queue(*self._sharing.popitem(last=False))

    async def _work_off(self) -> None:
        while self._order:
            rank, _, item = heappop(self._order)
            if self._ranks.get(item) == rank and item not in self._in_work:
                await self._run(item, rank)
                await asyncio.sleep(0)  # the work may not have waited for anything
        self._workers -= 1

    async def _run(self, item: Item, rank: int) -> None:
        del self._ranks[item]
        self._sharing.pop(item, None)
        if item in self._timers:
            self._timers.pop(item)[0].cancel()
        self._in_work.add(item)
        try:
            await self._work(item)
        except Exception as error:
            if self._lines.admits(type(error).__name__):
                self._logger.exception("%s failed", self._name)
            self.retry(item, rank)
        self._in_work.remove(item)
        if item in self._ranks:
            heappush(self._order, (self._ranks[item], next(self._arrivals), item))
        elif item not in self and self._failed.pop(item, None) is self.shared_backoff:
            self._resume_shared(1)
            if not self._failed:
                self.shared_backoff.reset()
                self._end_shared_pause()

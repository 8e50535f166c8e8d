"""Works through items in the background, a few at a time, and retries those that fail.

An item is *queued* (it waits for a worker), *running*, or *delayed* (it waits for a retry or a timer).

A `RetryPolicy` delays failed items in one of two ways:

- Each item has its own backoff. This suits items that fail for their own reasons, such as a partition that can't open.
- All items share one backoff. This suits items that fail together, such as uploads while the object store is down.
  It works like a circuit breaker. If 10,000 uploads have failed, only a few are retried after each delay, as probes.
  Each one that succeeds releases the next, so the backlog drains at full speed once the store is back.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from heapq import heappop, heappush
from itertools import count
from typing import NamedTuple

from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import Tasks

#: How many tracebacks a queue logs in one period of its `LogBudget`: in all, and for one type of exception.
FAILURE_LINES = 5
LINES_PER_KIND = 1


class RetryPolicy(NamedTuple):
    """How long a failed item waits for its retry. The delay starts at ``first_s``, and doubles up to ``longest_s``."""

    first_s: float
    longest_s: float
    probes: int = 0
    """If above 0, all failed items share one backoff, and this many of them are retried after each delay."""


DEFAULT_RETRY_POLICY = RetryPolicy(1.0, 30.0)


class WorkQueue[Item: Hashable]:
    """A priority queue without duplicates, and its workers. An item that is added while it runs will run again.

    If ``work`` returns, the queue forgets the item. If it raises, the queue logs the traceback and retries the item.
    For an expected failure, ``work`` should log its own message, call `retry`, and return.
    """

    def __init__(
        self,
        work: Callable[[Item], Awaitable[None]],
        at_once: int,
        logger: logging.Logger,
        name: str,
        retry_policy: RetryPolicy = DEFAULT_RETRY_POLICY,
    ) -> None:
        self._work = work
        self._at_once = at_once
        self._logger = logger
        self._name = name
        self._policy = retry_policy
        self._lines = LogBudget.summed(logger, f"failures in {name}", lines=FAILURE_LINES, per_source=LINES_PER_KIND)
        self._tasks = Tasks(logger)
        self._workers = 0

        self._heap: list[tuple[int, int, Item]] = []
        """Entries of (rank, arrival, item). An entry is stale if `_ranks` has another rank for its item, or none."""
        self._arrivals = count()
        self._ranks: dict[Item, int] = {}
        """The rank of each queued item."""
        self._running: set[Item] = set()

        self._failed: dict[Item, Backoff] = {}
        """The backoff of each item that has failed, and hasn't succeeded since."""
        self._timers: dict[Item, tuple[asyncio.TimerHandle, int]] = {}
        """The items that have a delay of their own, with their ranks."""
        self._in_shared_delay: OrderedDict[Item, int] = OrderedDict()
        """The items that wait for the shared backoff, with their ranks."""
        self._shared_timer: asyncio.TimerHandle | None = None
        self.shared_backoff = Backoff(retry_policy.first_s, retry_policy.longest_s)
        """It is reset when no failed item is left."""
        self._is_stopped = False

    def __len__(self) -> int:
        """How many items are queued or running. Delayed items don't count."""
        return len(self._ranks) + len(self._running)

    def __contains__(self, item: Item) -> bool:
        """Whether an item is queued, running or delayed."""
        return item in self._ranks or item in self._running or item in self._timers or item in self._in_shared_delay

    def add(self, item: Item, rank: int = 0) -> None:
        """Queue an item, even if it is delayed. Lower ranks run first, and equal ranks run in order of arrival."""
        if not self._policy.probes:
            self._failed.pop(item, None)  # something has changed, so reset its backoff
        self._queue(item, rank)

    def add_later(self, item: Item, delay_s: float, rank: int = 0) -> None:
        """Queue an item after a delay, unless it has a timer already, or begins to run before then."""
        if not self._is_stopped and item not in self._timers:
            self._timers[item] = asyncio.get_running_loop().call_later(delay_s, self._resume, item), rank

    def retry(self, item: Item, rank: int = 0) -> float:
        """Queue a failed item after its backoff. Returns the delay, or 0 if a timer was already set."""
        if self._is_stopped:
            return 0.0

        if not self._policy.probes:
            backoff = self._failed.setdefault(item, Backoff(self._policy.first_s, self._policy.longest_s))
            delay_s = 0.0 if item in self._timers else backoff.advance_s()
            self.add_later(item, delay_s, rank)
            return delay_s

        self._failed[item] = self.shared_backoff
        self._in_shared_delay[item] = rank
        if self._shared_timer is not None:
            return 0.0

        delay_s = self.shared_backoff.advance_s()
        self._shared_timer = asyncio.get_running_loop().call_later(delay_s, self._end_shared_delay)
        return delay_s

    def retry_now(self) -> None:
        """End all delays now. A shared backoff is reset, and releases its probes."""
        for item in list(self._timers):
            self._resume(item)
        self.shared_backoff.reset()
        self._end_shared_delay()

    async def finish(self) -> None:
        """Give each item one last run, even if it is delayed, and then stop."""
        self.retry_now()
        self._resume_shared(len(self._in_shared_delay))
        self._is_stopped = True
        await self._tasks.wait()
        await self.stop()

    async def stop(self) -> None:
        """Cancel the work in progress and all timers, and take no more."""
        self._is_stopped = True
        self.retry_now()
        await self._tasks.end()
        self._lines.flush()

    def _queue(self, item: Item, rank: int) -> None:
        is_queued_already = item in self._ranks and self._ranks[item] <= rank
        if self._is_stopped or is_queued_already:
            return

        self._ranks[item] = rank
        heappush(self._heap, (rank, next(self._arrivals), item))

        if self._workers < self._at_once:
            self._workers += 1
            self._tasks.run(self._run_worker(), self._name)

    def _resume(self, item: Item) -> None:
        timer, rank = self._timers.pop(item)
        timer.cancel()
        self._queue(item, rank)

    def _end_shared_delay(self) -> None:
        if self._shared_timer is not None:
            self._shared_timer.cancel()
            self._shared_timer = None
        self._resume_shared(self._policy.probes)

    def _resume_shared(self, items: int) -> None:
        for _ in range(min(items, len(self._in_shared_delay))):
            item, rank = self._in_shared_delay.popitem(last=False)
            self._queue(item, rank)

    async def _run_worker(self) -> None:
        while self._heap:
            rank, _, item = heappop(self._heap)
            if self._ranks.get(item) == rank and item not in self._running:
                await self._run(item, rank)
                await asyncio.sleep(0)  # the work may not have waited for anything
        self._workers -= 1

    async def _run(self, item: Item, rank: int) -> None:
        del self._ranks[item]
        self._in_shared_delay.pop(item, None)
        if item in self._timers:
            timer, _ = self._timers.pop(item)
            timer.cancel()

        self._running.add(item)
        try:
            await self._work(item)
        except Exception as error:
            if self._lines.admits(type(error).__name__):
                self._logger.exception("%s failed", self._name)
            self.retry(item, rank)
        self._running.remove(item)

        if item in self._ranks:  # it was added again while it ran
            heappush(self._heap, (self._ranks[item], next(self._arrivals), item))
        elif item not in self:
            self._record_success(item)

    def _record_success(self, item: Item) -> None:
        backoff = self._failed.pop(item, None)
        if backoff is not self.shared_backoff:
            return

        # A probe has succeeded, so the outage may be over.
        self._resume_shared(1)
        if not self._failed:
            self.shared_backoff.reset()
            self._end_shared_delay()

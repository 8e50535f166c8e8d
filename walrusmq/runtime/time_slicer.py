"""Long work in short turns, so that nothing holds the event loop for more than a few milliseconds.

A request may list 100,000 items. Handlers iterate over them with `TimeSlicer.each`, which yields when a turn's time is up.
Each loop iteration runs only one slice of the node's long work. So a hundred clients with large requests wait for each
other, and nobody else waits for them.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator, Sequence
from typing import Any, TypeVar

from walrusmq.runtime.clock import perf_counter

logger = logging.getLogger("walrusmq.turns")

T = TypeVar("T")

#: How long one piece of long work holds the event loop.
TURN_S = 0.004
#: How long new work may run before it waits for a turn. Most work is done by then.
FIRST_S = 0.0005

Steps = Generator[None, None, T]
"""Work in steps of a few microseconds each. The generator's return value is the result."""


class TaskLock:
    """A lock that a task holds until it ends, or passes on to the task that continues its work."""

    def __init__(self) -> None:
        self.holder: asyncio.Task[Any] | None = None
        self._lock = asyncio.Lock()

    async def acquire(self) -> None:
        """Wait for the lock, unless the current task already holds it."""
        task = asyncio.current_task()
        assert task is not None
        if task is not self.holder:
            await self._lock.acquire()
            self.pass_to(task)

    def pass_to(self, task: asyncio.Task[Any]) -> None:
        """Keep the lock until this task ends."""
        self.holder = task
        task.add_done_callback(self._release)

    def _release(self, task: asyncio.Task[Any]) -> None:
        if task is self.holder:
            self.holder = None
            self._lock.release()


class TimeSlicer:
    """Shares out the event loop's time among the long work of one node."""

    __slots__ = ("_ends_s", "_is_scheduled", "_short", "_waiting", "large_response")

    def __init__(self) -> None:
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._short: deque[Callable[[], None]] = deque()
        self._is_scheduled = False
        self._ends_s = 0.0
        """When the current turn ends. Its owner may do several things until then."""
        self.large_response = TaskLock()
        """Held while a large response is built and encoded, so that several aren't in memory at once."""

    async def next(self) -> None:
        """Wait until it is the caller's turn again."""
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        if not self._is_scheduled:
            self._is_scheduled = True
            turn.get_loop().call_soon(self._begin_one)
        await turn
        self._ends_s = perf_counter() + TURN_S

    async def each(self, things: Iterable[T]) -> AsyncIterator[T]:
        """Iterate over the items, yielding to the loop whenever a turn's time is up."""
        ends_s = self._until()
        for thing in things:
            yield thing
            if perf_counter() >= ends_s:
                await self.next()
                ends_s = self._ends_s

    async def run(self, steps: Steps[T]) -> T:
        """Run the steps and return their result, yielding to the loop whenever a turn's time is up."""
        ends_s = self._until()
        while True:
            try:
                next(steps)
            except StopIteration as end:
                result: T = end.value
                return result
            if perf_counter() >= ends_s:
                await self.next()
                ends_s = self._ends_s

    def soon(self, do: Callable[[], None]) -> None:
        """Schedule a short callback for an upcoming turn, together with as many others as fit."""
        if not self._short:
            asyncio.get_running_loop().call_soon(self._do_short)
        self._short.append(do)

    def _do_short(self) -> None:
        ends_s = perf_counter() + TURN_S
        short = self._short
        while short:
            try:
                short.popleft()()
            except Exception:
                logger.exception("a scheduled callback failed")
            if short and perf_counter() >= ends_s:
                asyncio.get_running_loop().call_soon(self._do_short)
                return

    def _until(self) -> float:
        """When work that begins now must yield."""
        return max(self._ends_s, perf_counter() + FIRST_S)

    def _begin_one(self) -> None:
        waiting = self._waiting
        while waiting:
            turn = waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                break
        self._is_scheduled = bool(waiting)
        if waiting:
            asyncio.get_running_loop().call_soon(self._begin_one)


def run_to_end(steps: Steps[T]) -> T:
    """Run a few steps without yielding, and return their result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result


def batches(things: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    """Split the items into batches of the given size."""
    return (things[start : start + size] for start in range(0, len(things), size))

"""Long work in short turns, so that nothing holds the event loop for more than a few milliseconds.

A request may name 100,000 things. Whoever goes through them does so with `Turns.each`, which pauses where the time of a
turn is used up. Of all long work on a node one piece goes on in each turn of the loop: a hundred clients that ask for
much at once wait for each other, and nobody else waits for them.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator, Sequence
from time import perf_counter
from typing import TypeVar

logger = logging.getLogger("walrusmq.turns")

T = TypeVar("T")

#: How long one piece of long work holds the event loop.
TURN_S = 0.004
#: What new work may take before it waits for a turn: most is done by then.
FIRST_S = 0.0005

Steps = Generator[None, None, T]
"""Work in steps of some microseconds each; what it returns is its result."""


class Turns:
    """Shares out the event loop's time among the long work of one node."""

    __slots__ = ("_ends_s", "_is_scheduled", "_short", "_waiting")

    def __init__(self) -> None:
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._short: deque[Callable[[], None]] = deque()
        self._is_scheduled = False
        self._ends_s = 0.0
        """When the present turn is over. Whoever has it may do several things one after the other until then."""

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
        """The things, one by one, with a pause wherever a turn's time is used up."""
        ends_s = self._until()
        for thing in things:
            yield thing
            if perf_counter() >= ends_s:
                await self.next()
                ends_s = self._ends_s

    async def run(self, steps: Steps[T]) -> T:
        """Do the steps, with a pause wherever a turn's time is used up; returns their result."""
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
        """Have something short done in one of the next turns of the loop, together with as much like it as fits."""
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
        """When work that begins now is to pause."""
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


def at_once(steps: Steps[T]) -> T:
    """Do the steps without a pause, because they are few; returns their result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result


def batches(things: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    """The things in batches of so many, for work that is done on several at a time."""
    return (things[start : start + size] for start in range(0, len(things), size))

"""The iterators of the asyncio consumers, which tasks may share.

A generator can't run in two tasks at once, and doesn't know who has its last record. So each task gets its own.
"""

from asyncio import current_task
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from weakref import WeakKeyDictionary

from walrusmq.client.consumer.progress import current_holder

type Source[T] = Callable[[], AsyncGenerator[T]]
"""Makes a generator for one caller. All generators of a source end at the same stop, or at the same offsets."""
type Begin = Callable[[object], None]
"""Tells the consumer that the caller begins a loop over this generator."""


class SharedIterator[T](AsyncIterator[T]):
    """One loop. The task that creates it begins it, and any other joins it with ``async for`` or ``anext``."""

    def __init__(self, source: Source[T], begin: Begin = lambda _: None) -> None:
        self._source = source
        self._begin = begin
        self._by_caller: WeakKeyDictionary[object, AsyncGenerator[T]] = WeakKeyDictionary()

        self._last_caller: object = None
        self._first = self._last = source()
        """The consumer takes the loop to be left once its first generator is freed."""
        begin(self._first)
        self._by_caller[self._find_caller()] = self._first

    def __aiter__(self) -> AsyncIterator[T]:
        if self._find_caller() not in self._by_caller:
            self._begin(self._switch())
        return self

    def __anext__(self) -> Awaitable[T]:
        try:
            if current_task() is self._last_caller:
                return self._last.__anext__()
        except RuntimeError:  # as in `loop.run_until_complete(anext(records))`
            return self._first.__anext__()
        return self._switch().__anext__()

    async def aclose(self) -> None:
        """End the caller's part of the loop, as ``contextlib.aclosing`` does."""
        await self._switch().aclose()

    def _find_caller(self) -> object:
        return current_holder() or self

    def _switch(self) -> AsyncGenerator[T]:
        caller = self._find_caller()
        if caller not in self._by_caller:
            self._by_caller[caller] = self._source()

        self._last_caller = None if caller is self else caller
        self._last = self._by_caller[caller]
        return self._last


class Loop[T](AsyncIterator[T]):
    """What ``read`` and ``batches`` return. Each ``async for`` begins a new loop over the same source."""

    def __init__(self, source: Source[T], begin: Begin = lambda _: None) -> None:
        self._source = source
        self._begin = begin
        self._latest: SharedIterator[T] | None = None

    def __aiter__(self) -> AsyncIterator[T]:
        self._latest = SharedIterator(self._source, self._begin)
        return self._latest

    def __anext__(self) -> Awaitable[T]:
        return anext(self._latest or aiter(self))

    async def aclose(self) -> None:
        """End the iterator, as ``contextlib.aclosing`` does."""
        if self._latest is not None:
            await self._latest.aclose()

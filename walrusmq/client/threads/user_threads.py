"""Runs the handlers and the iterators of the blocking consumers in the user's threads."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import threading
from collections.abc import AsyncIterable, AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import wait
from contextlib import suppress
from typing import Any, TypeVar

from walrusmq.client.consumer.consumer import Consumer
from walrusmq.client.errors import Closed, WrongHandler
from walrusmq.client.handlers import (
    check_handler,
)
from walrusmq.client.share.consumer import ShareConsumer
from walrusmq.client.threads.handler_threads import HandlerThreads
from walrusmq.runtime.work.tasks import shielded

R = TypeVar("R")
Read = Callable[[Callable[[], Coroutine[Any, Any, Any]]], Any]
"""Runs one step of a loop in the client's event loop."""


def call_in_thread(call: Callable[[R], object], argument: R) -> None:
    """Call a handler or a listener."""
    try:
        result = call(argument)
    except StopIteration as error:  # an asyncio future can't hold StopIteration, and would never complete
        raise RuntimeError("a handler or listener raised StopIteration") from error
    if inspect.iscoroutine(result):  # none of its work is done, so its record must not count as handled
        result.close()
        raise WrongHandler("a blocking client can't await: give it a plain function, or use the async client")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise WrongHandler("a function with yield does nothing when it is called: give the client a plain function")


def iterate(items: AsyncIterable[R], read: Read) -> Iterator[R]:
    """One loop over asynchronous items."""
    iterator: AsyncIterator[R] | None = None

    async def advance() -> tuple[R] | None:
        nonlocal iterator
        if iterator is None:
            iterator = aiter(items)
        try:
            return (await anext(iterator),)
        except StopAsyncIteration:
            return None

    while (found := read(advance)) is not None:
        yield found[0]


class BlockingLoop(Iterator[R]):
    """The blocking side of a `Loop`: each ``for`` begins a new loop over the same items."""

    def __init__(self, items: AsyncIterable[R], read: Read) -> None:
        self._items = items
        self._read = read
        self._latest: Iterator[R] | None = None

    def __iter__(self) -> Iterator[R]:
        self._latest = iterate(self._items, self._read)
        return self._latest

    def __next__(self) -> R:
        return next(self._latest or iter(self))


def process_in_threads(
    consumer: Consumer[Any, Any] | ShareConsumer[Any, Any],
    run: Callable[[Coroutine[Any, Any, None]], None],
    handle: Callable[[Any], object],
    **rules: Any,
) -> None:
    """Run a consumer's ``process`` with handlers in threads. After Ctrl-C, running handlers may finish."""
    check_handler(handle)
    consumer._calls.has_threads = True
    is_running = threading.Lock()

    async def in_thread(record: Any) -> None:
        context = contextvars.copy_context()
        future = threads.submit(lambda: context.run(call_in_thread, handle, record))
        with suppress(TimeoutError):  # asyncio raises a copy of that, without its cause and its traceback
            await shielded(asyncio.wrap_future(future))
        future.result()

    async def work() -> None:
        with is_running:
            await consumer.process(in_thread, **rules)

    threads = HandlerThreads(max(rules["concurrency"], 1))
    try:
        run(work())
    except Closed:
        if not consumer._calls.is_abandoned:  # a handler has closed the consumer
            wait(threads.calls.copy(), rules["stop_timeout_ms"] / 1000)
        raise
    except BaseException:
        try:
            is_running.acquire()  # the last results must count before the program closes the consumer
        except KeyboardInterrupt:
            consumer._calls.is_abandoned = True
            raise
        is_running.release()
        raise
    finally:
        threads.close()

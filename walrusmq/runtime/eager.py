"""Starts a coroutine at once, so that it needs a task only if it has to wait.

Python 3.12 has eager tasks for this. A task and its two turns of the event loop can cost more than a small request.
"""

from __future__ import annotations

import asyncio
import types
from collections.abc import Callable, Coroutine, Generator
from functools import partial, wraps
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


def eager(function: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, T | Coroutine[Any, Any, T]]:
    """Make a coroutine function return its result if it doesn't wait, and otherwise a coroutine that does the rest.

    Until it first waits, there is no current task. So it must call `enter_task` before ``asyncio.timeout``.
    """

    @wraps(function)
    def start(*args: P.args, **kwargs: P.kwargs) -> T | Coroutine[Any, Any, T]:
        coroutine = function(*args, **kwargs)
        if asyncio.current_task() is not None:  # a timeout would cancel the caller's task
            return coroutine
        try:
            awaited = coroutine.send(None)
        except StopIteration as end:
            result: T = end.value
            return result
        return _finish(coroutine, awaited)

    return start


async def enter_task() -> None:
    """Go on in a task. Does nothing unless the caller is an `eager` coroutine that hasn't waited yet."""
    if asyncio.current_task() is None:
        await asyncio.sleep(0)


async def _finish(coroutine: Coroutine[Any, Any, T], awaited: object) -> T:
    return await _relay(coroutine, awaited)


@types.coroutine
def _relay(coroutine: Coroutine[Any, Any, T], awaited: object) -> Generator[object, None, T]:
    """Like ``await``, for a coroutine that is already waiting for ``awaited``."""
    while True:
        try:
            yield awaited
        except BaseException as error:
            step = partial(coroutine.throw, error)
        else:
            step = partial(coroutine.send, None)
        try:
            awaited = step()
        except StopIteration as end:
            result: T = end.value
            return result

"""Cancels a coroutine at a chosen suspension point, so that tests don't depend on timing."""

import asyncio
from collections.abc import Coroutine, Generator
from types import coroutine
from typing import Any


async def cancelled_at[T](suspension: int, work: Coroutine[Any, Any, T]) -> T:
    """Await ``work``, and cancel the task at its ``suspension``-th wait (from 1). Return the result if it finishes."""
    return await _cancelled_at(suspension, work)  # a task can't run a generator


@coroutine
def _cancelled_at[T](suspension: int, work: Coroutine[Any, Any, T]) -> Generator[Any, None, T]:
    steps = work.__await__()
    count = 0
    resume = steps.__next__
    while True:
        try:
            awaited = resume()
        except StopIteration as end:
            return end.value
        count += 1
        task = asyncio.current_task()
        if count == suspension and task is not None:
            task.cancel()
        try:
            yield awaited
            resume = steps.__next__
        except BaseException as error:
            thrown = error
            resume = lambda: steps.throw(thrown)  # noqa: E731, B023

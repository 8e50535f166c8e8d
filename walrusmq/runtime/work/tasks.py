"""Background tasks: long-running ones that must be cancelled, and short ones that end by themselves."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from typing import Any

MAX_SHIFT_S = 0.02
"""How much `aligned_delay_s` changes a pause, at most."""


def aligned_delay_s(interval_s: float) -> float:
    """The next delay for a repeating timer: about ``interval_s``, nudged to end at a multiple of that interval.

    All such timers soon fire together. That saves CPU in an idle process, where a wake-up costs more than the work.
    """
    late_s = (asyncio.get_running_loop().time() + interval_s / 2) % interval_s - interval_s / 2
    shift_s = min(MAX_SHIFT_S, interval_s / 10)
    return interval_s - max(-shift_s, min(late_s, shift_s))


def start_task[T](work: Coroutine[Any, Any, T], name: str | None = None) -> asyncio.Task[T]:
    """Like ``asyncio.create_task``, but the work never begins before the event loop's next iteration.

    Our callers rely on that, for example to store the task first. A program's task factory, such as
    ``asyncio.eager_task_factory``, may begin the work at once. So only tasks that call its handlers go through it.
    """
    loop = asyncio.get_running_loop()
    try:
        has_factory = loop.get_task_factory() is not None
    except NotImplementedError:  # a custom loop may know no factories
        has_factory = False

    return asyncio.Task(work, loop=loop, name=name) if has_factory else loop.create_task(work, name=name)


async def end_task(task: asyncio.Task[Any] | None) -> None:
    """Cancel a task, if there is one, and wait for it. Raises any error other than the cancellation."""
    if task is not None:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


async def first_of(*work: Coroutine[Any, Any, None]) -> None:
    """Run the coroutines until one has ended, and cancel the others. Raises that one's error."""
    tasks = [start_task(coroutine) for coroutine in work]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)

    for outcome in outcomes:
        if isinstance(outcome, Exception):
            raise outcome


async def shielded[T](future: asyncio.Future[T]) -> T:
    """Wait for a future's result. Cancelling the caller doesn't cancel the future.

    Since Python 3.14, `asyncio.shield` logs a traceback if the future fails later, even if its error is handled.
    """
    if not future.done():
        await asyncio.wait([future])
    return future.result()


class Tasks:
    """The background tasks of one owner, who ends them all together. Failures are logged."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._running: set[asyncio.Task[object]] = set()

    def run(self, work: Coroutine[Any, Any, object], name: str) -> None:
        """Start a task. ``name`` identifies it in the log if it fails."""
        task = start_task(work, name=name)
        self._running.add(task)
        task.add_done_callback(self._ended)

    def __len__(self) -> int:
        return len(self._running)

    def every(self, interval_s: Callable[[], float], work: Callable[[], Awaitable[None]], name: str) -> None:
        """Repeat the work, even if it fails, with a pause before each run. The interval may change, as settings do."""

        async def repeat() -> None:
            while True:
                pause_s = interval_s()
                await asyncio.sleep(aligned_delay_s(pause_s) if pause_s > 0 else 0)
                try:
                    await work()
                except Exception:
                    self._logger.exception("%s failed; retrying at the next interval", name)

        self.run(repeat(), name)

    async def wait(self) -> None:
        """Wait until all tasks have ended by themselves."""
        while self._running:
            await asyncio.wait(self._running)

    async def end(self) -> None:
        """Cancel all tasks, and wait for them."""
        for task in list(self._running):
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)

    def _ended(self, task: asyncio.Task[object]) -> None:
        self._running.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._logger.error("%s failed", task.get_name(), exc_info=error)


class SharedWork:
    """Lets concurrent callers share one run of some work. Used on one event loop."""

    def __init__(self) -> None:
        self._in_flight: dict[Hashable, asyncio.Task[Any]] = {}

    async def outcome[T](self, of: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Join the run in progress, or start one, and return its result. Cancelling a caller doesn't cancel the run."""
        return await shielded(self.task(of, work))

    async def fresh_outcome[T](self, of: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Like `outcome`, but from a run that begins after this call. A run in progress is waited for first."""
        if (earlier := self._in_flight.get(of)) is not None:
            await asyncio.wait([earlier])
        return await self.outcome(of, work)

    def task[T](self, of: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """The run in progress, or a new one. The caller must not cancel it."""
        task = self._in_flight.get(of)
        if task is None or task.done():  # a finished task stays listed for one more loop iteration
            task = self._in_flight[of] = start_task(work())
            task.add_done_callback(lambda done: self._ended(of, done))
        return task

    async def end(self) -> None:
        """Cancel all runs, and wait for them."""
        running = list(self._in_flight.values())
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    def _ended(self, of: Hashable, task: asyncio.Task[Any]) -> None:
        if self._in_flight.get(of) is task:
            del self._in_flight[of]
        if not task.cancelled():
            task.exception()  # waiters still get the error, but asyncio mustn't complain if there are none


async def all_of(*work: Awaitable[Any]) -> list[Any]:
    """Like ``asyncio.gather``, but the first error is raised only when all the work has ended."""
    outcomes = await asyncio.gather(*work, return_exceptions=True)
    for outcome in outcomes:
        if isinstance(outcome, BaseException):
            raise outcome
    return outcomes

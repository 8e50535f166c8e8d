"""Long work yields here, so that nothing holds the event loop for more than a few milliseconds.

A node has one `TimeSlicer`. New work may run for `FIRST_S`, and is then queued. Each iteration of the event loop spends
one *slice* of `SLICE_S` on the queue. So a hundred large requests delay each other, but not the small requests.

Coroutines use `each` or `run`, and callbacks use `schedule` or `work_off`. If both kinds are waiting, they get
alternate slices. Callbacks finish work that a client already waits for, such as a sync, so they must not queue behind
large requests.

Coroutines take turns, so with hundreds of them each waits long for its next slice. Work that someone expects within
seconds however busy the node is, such as a scrape, is `preferred`: it gets every second turn.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

from walrusmq.runtime.timing import clocks

logger = logging.getLogger("walrusmq.time_slicer")


#: How long all queued work together may hold one iteration of the event loop.
SLICE_S = 0.004
#: How long new work may run before it waits for a slice. Most work is done by then.
FIRST_S = 0.0005

type Steps[T] = Generator[None, None, T]
"""Work in steps of a few microseconds each. The generator's return value is the result."""


class _Preference:
    """A task that preferred work starts inherits this, but only until that work ends."""

    is_over = False


_preference: ContextVar[_Preference | None] = ContextVar("preference", default=None)


@contextmanager
def preferred() -> Iterator[None]:
    """Let this block, and the tasks that it waits for, share every second turn of the coroutines."""
    preference = _Preference()
    token = _preference.set(preference)
    try:
        yield
    finally:
        preference.is_over = True
        _preference.reset(token)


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

    __slots__ = (
        "_callbacks",
        "_ends_s",
        "_is_lent",
        "_is_scheduled",
        "_preferred",
        "_waiting",
        "_was_preferred",
        "clock",
        "large_response",
    )

    def __init__(self, clock: Callable[[], float] | None = None) -> None:
        self.clock = clock or clocks.steady_s
        """Monotonic seconds."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._preferred: deque[asyncio.Future[None]] = deque()
        self._was_preferred = False
        """Whether preferred work has had the last turn."""
        self._callbacks: deque[Callable[[], None]] = deque()
        self._is_scheduled = False
        self._is_lent = False
        """Whether a coroutine has the slice of this loop iteration."""
        self._ends_s = 0.0
        """When the current slice ends."""
        self.large_response = TaskLock()
        """Held while a large response is built and encoded, so that several aren't in memory at once."""

    def deadline(self) -> float:
        """The time on `clock` at which work that begins now must yield."""
        return max(self._ends_s, self.clock() + FIRST_S)

    async def next(self, *, is_urgent: bool = False) -> None:
        """Wait for a slice. An urgent caller goes before the other coroutines."""
        ready = asyncio.get_running_loop().create_future()
        if is_urgent:
            self._waiting.appendleft(ready)
        elif (preference := _preference.get()) and not preference.is_over:
            self._preferred.append(ready)
        else:
            self._waiting.append(ready)

        self._schedule_slice()
        await ready
        self._ends_s = self.clock() + SLICE_S

    async def each[T](self, things: Iterable[T]) -> AsyncIterator[T]:
        """Iterate over the items, yielding to the loop whenever the time is up."""
        clock = self.clock
        ends_s = self.deadline()
        for thing in things:
            yield thing
            if clock() >= ends_s:
                await self.next()
                ends_s = self._ends_s

    async def run[T](self, steps: Steps[T]) -> T:
        """Run the steps and return their result, yielding to the loop whenever the time is up."""
        clock = self.clock
        ends_s = self.deadline()
        while True:
            try:
                next(steps)
            except StopIteration as end:
                result: T = end.value
                return result
            if clock() >= ends_s:
                await self.next()
                ends_s = self._ends_s

    def schedule(self, callback: Callable[[], None]) -> None:
        """Call back in a later slice, in order. A callback that may take long watches the `deadline`."""
        self._callbacks.append(callback)
        self._schedule_slice()

    def work_off(self, step: Callable[[], bool]) -> None:
        """Call ``step`` until it returns False: now for a moment, and then in later slices, even if it raises."""
        ends_s = self.deadline()
        has_more = True
        try:
            while (has_more := step()) and self.clock() < ends_s:
                pass
        finally:
            if has_more:
                self.schedule(partial(self.work_off, step))

    def _schedule_slice(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run_slice)

    def _run_slice(self) -> None:
        """Run the callbacks, unless a coroutine has used this iteration's slice. Then wake the next coroutine."""
        was_lent = self._is_lent
        self._is_lent = False
        if not (was_lent and self._callbacks):
            self._run_callbacks()
            while (self._waiting or self._preferred) and not self._is_lent:
                self._was_preferred = bool(self._preferred) and not (self._was_preferred and self._waiting)
                turn = self._preferred if self._was_preferred else self._waiting
                if not (ready := turn.popleft()).done():
                    ready.set_result(None)
                    self._is_lent = True

        self._is_scheduled = False
        if self._is_lent or self._callbacks:
            self._schedule_slice()

    def _run_callbacks(self) -> None:
        callbacks = self._callbacks
        if not callbacks:
            return
        self._ends_s = ends_s = self.clock() + SLICE_S
        for _ in range(len(callbacks)):  # those that are scheduled meanwhile wait for the next slice
            try:
                callbacks.popleft()()
            except Exception:
                logger.exception("a scheduled callback failed")
            if self.clock() >= ends_s:
                return


def run_to_end[T](steps: Steps[T]) -> T:
    """Run a few steps without yielding, and return their result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result


def batches[T](things: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    """Split the items into batches of the given size."""
    return (things[start : start + size] for start in range(0, len(things), size))

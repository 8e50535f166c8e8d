"""Threads for slow work, paced so that they don't starve the event loop."""

import asyncio
import itertools
import logging
import sys
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from functools import partial
from heapq import heappop, heappush
from importlib import import_module
from threading import Event
from typing import TYPE_CHECKING, Any

from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from concurrent.futures import Future, ThreadPoolExecutor

logger = logging.getLogger("walrusmq.segments")


type Client = tuple[int, int]
"""A client's address and connection."""

BUSY_S = 0.001
"""How long a thread computes before it releases the GIL. The event loop waits at most this long."""
SHARED_BUSY_S = 0.0001
"""The same while other threads have work. The loop gives up the GIL at each system call, so one request may have to
wait for it a dozen times."""
SHARED_FOR_S = 0.003
MIN_OTHERS_CPU_S = 0.00003
"""Other threads count as having work for `SHARED_FOR_S` after they have used this much CPU between two pauses."""
PAUSE_S = 0.0002
"""How long it releases the GIL. Any shorter, and the waiting thread may not wake in time."""
FAILURE_LINES = 10
LINES_PER_CAUSE = 2
"""The limits on one thread's lines about failed functions. On a full disk, a function may fail for each partition."""

SHARE_S = 0.1
"""The granularity at which clients' thread time is compared."""
PERIOD_S = 10.0
"""How long clients' thread time is remembered."""


class WorkStopped(Exception):
    """Work on a thread was told to stop."""


class Pace:
    """Makes long computations yield to other threads, and aborts work that has been stopped."""

    def __init__(self) -> None:
        self._is_stopped = Event()
        self._pause_at_s = clocks.steady_s() + BUSY_S
        self._shared_until_s = 0.0
        self._others_cpu_s = 0.0

    def stop(self) -> None:
        """Make the work end at its next step. Safe to call from any thread."""
        self._is_stopped.set()

    def step(self) -> None:
        """Called by the work several times a millisecond. Raises WorkStopped."""
        if clocks.steady_s() >= self._pause_at_s:
            self._pause()
        if self._is_stopped.is_set():
            raise WorkStopped

    def _pause(self) -> None:
        time.sleep(PAUSE_S)

        now_s = clocks.steady_s()
        others_cpu_s = clocks.process_cpu_s() - clocks.thread_cpu_s()
        if others_cpu_s - self._others_cpu_s >= MIN_OTHERS_CPU_S:
            self._shared_until_s = now_s + SHARED_FOR_S
        self._others_cpu_s = others_cpu_s

        self._pause_at_s = now_s + (SHARED_BUSY_S if now_s < self._shared_until_s else BUSY_S)


class Background:
    """One thread, started on first use, that runs functions in order. Called on the event loop's thread.

    Waking a thread costs more than most functions do. So the functions that have gathered share one wake-up of the
    thread, and their outcomes share one of the loop. Each side clears its flag before it empties its queue, so none is
    missed.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._executor: ThreadPoolExecutor | None = None
        self._lines = LogBudget.summed(logger, "failed jobs", lines=FAILURE_LINES, per_source=LINES_PER_CAUSE)
        self.queued = self.finished = 0
        """How many functions were queued, and how many have ended. Only the background thread changes ``finished``."""
        self._futures: dict[int, asyncio.Future[Any]] = {}
        """By the function's number, until its outcome is reported."""
        self._functions: deque[tuple[int, Callable[[], Any]]] = deque()
        self._outcomes: deque[tuple[int, Any, BaseException | None]] = deque()
        self._is_work_due = self._is_report_due = False

    def run[T](self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Queue `work`. The future gets its result or exception. Cancelling it drops work that hasn't begun."""
        if self._executor is None:
            from concurrent.futures import ThreadPoolExecutor

            self._executor = ThreadPoolExecutor(1, thread_name_prefix=self._name)

        loop = asyncio.get_running_loop()
        self.queued += 1
        future = self._futures[self.queued] = loop.create_future()
        self._functions.append((self.queued, work))

        if not self._is_work_due:
            self._is_work_due = True
            try:
                self._executor.submit(self._work_off, loop)
            except RuntimeError:  # no thread can be started
                self._is_work_due = False
                future.cancel()
                raise
        return future

    def _work_off(self, loop: asyncio.AbstractEventLoop) -> None:
        self._is_work_due = False
        while self._functions:
            self._do(*self._functions.popleft())
            if loop.is_closed():
                return
            if not self._is_report_due:
                self._is_report_due = True
                loop.call_soon_threadsafe(self._report)

    def _do(self, number: int, work: Callable[[], Any]) -> None:
        try:
            result = None if self._futures[number].cancelled() else work()
        except BaseException as error:
            self.finished = number
            self._outcomes.append((number, None, error))
        else:
            self.finished = number
            self._outcomes.append((number, result, None))

    def _report(self) -> None:
        self._is_report_due = False
        for _ in range(len(self._outcomes)):
            number, result, error = self._outcomes.popleft()
            if (future := self._futures.pop(number)).cancelled():
                continue
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)

    def start(self, what: str, work: Callable[[], None]) -> None:
        """Like `run`, for work that nobody waits for. Failures are logged."""

        def ended(future: asyncio.Future[None]) -> None:
            if future.cancelled() or (error := future.exception()) is None:
                return
            if self._lines.admits(getattr(error, "strerror", None) or type(error).__name__):
                logger.warning("%s failed: %s", what, error)

        self.run(work).add_done_callback(ended)

    @property
    def is_busy(self) -> bool:
        """Whether some of the work queued so far may not have ended."""
        return self.finished < self.queued

    def drained(self) -> asyncio.Future[None]:
        """A future that is done once all work queued so far is."""
        return self.run(lambda: None)

    async def stop(self) -> None:
        """Stop the thread once all queued work is done."""
        if self._executor is not None:
            await self.drained()
            executor = self._executor
            self._executor = None
            executor.shutdown(wait=True)
        self._lines.flush()


class BackgroundPool:
    """A few `Background` threads, so that one disk flush can serve several syncs. Work with one key runs in order."""

    def __init__(self, name: str, threads: int) -> None:
        self._threads = [Background(name) for _ in range(threads)]

    def of(self, key: int) -> Background:
        """The thread for all functions with this key."""
        return self._threads[key % len(self._threads)]

    @property
    def finished(self) -> int:
        """A number that grows whenever a function ends."""
        return sum(thread.finished for thread in self._threads)

    def drained(self) -> asyncio.Future[Any]:
        """A future that is done once all work queued so far is."""
        return asyncio.gather(*(thread.drained() for thread in self._threads if thread.is_busy))

    async def run[T](self, work: Callable[[], T]) -> T:
        """Run work that has no key, after all work queued so far."""
        await self.drained()
        return await self._threads[0].run(work)

    async def stop(self) -> None:
        """Stop the threads once all queued work is done."""
        await asyncio.gather(*(thread.stop() for thread in self._threads))


class FairThreads:
    """Threads that clients share. Each client runs one function at a time, and the one with the least usage goes next.

    So a busy client mostly delays itself. Called on the event loop's thread.
    """

    def __init__(self, name: str, threads: int) -> None:
        self._name = name
        self._idle_threads = self._threads = threads
        self._waiting: dict[Client, deque[tuple[Callable[[], Any], Callable[[Any], None]]]] = {}
        self._next: list[tuple[int, int, int, Client]] = []
        """A heap of clients with only queued work. It is ordered by their usage, their address's usage, and arrival."""
        self._places = itertools.count()
        self._used_s: defaultdict[Client | int, float] = defaultdict(float)
        """The thread time that each client and each address has used in the current period."""
        self._period_ends_s = 0.0
        self._executor: ThreadPoolExecutor | None = None

    def run[T](self, client: Client, work: Callable[[], T], done: Callable[[T | BaseException], None]) -> None:
        """Queue `work` after the client's earlier functions. `done` gets its result or exception later, on the loop."""
        waiting = self._waiting.get(client)
        if waiting is None:
            waiting = self._waiting[client] = deque()
            self._queue(client)
        waiting.append((work, done))
        self._begin()

    def _queue(self, client: Client) -> None:
        used_s = self._used_s[client]
        address_used_s = self._used_s[client[0]]
        heappush(self._next, (int(used_s / SHARE_S), int(address_used_s / SHARE_S), next(self._places), client))

    def _begin(self) -> None:
        from concurrent.futures import Future, ThreadPoolExecutor

        if self._executor is None:
            self._executor = ThreadPoolExecutor(self._threads, thread_name_prefix=self._name)

        loop = asyncio.get_running_loop()
        while self._next and self._idle_threads:
            client = heappop(self._next)[-1]
            work, done = self._waiting[client].popleft()
            self._idle_threads -= 1
            end = partial(self._ended, client, done, clocks.steady_s())

            try:
                future = self._executor.submit(work)
            except RuntimeError as error:  # no thread can be started
                future = Future()
                future.set_exception(error)
            future.add_done_callback(partial(loop.call_soon_threadsafe, end))

    def _ended(self, client: Client, done: Callable[[Any], None], began_s: float, future: Future[Any]) -> None:
        self._idle_threads += 1

        now_s = clocks.steady_s()
        if now_s > self._period_ends_s:
            self._used_s.clear()
            self._period_ends_s = now_s + PERIOD_S
        self._used_s[client] += now_s - began_s
        self._used_s[client[0]] += now_s - began_s

        if self._waiting[client]:
            self._queue(client)
        else:
            del self._waiting[client]
        self._begin()

        error = future.exception()
        done(future.result() if error is None else error)

    def stop(self) -> None:
        """End the threads. Call this only when no work is queued."""
        if self._executor is not None:
            executor = self._executor
            self._executor = None
            executor.shutdown(wait=True)


async def import_in_thread(module: str) -> None:
    """Import ``module`` without holding the loop, and leave no thread behind."""
    background = Background("walrusmq-import")
    try:
        await background.run(partial(import_module, module))
    finally:
        await background.stop()


async def import_missing(modules: Iterable[str]) -> None:
    """Like `import_in_thread`, but start no thread for a module whose import has already begun or ended."""
    for module in modules:
        if module not in sys.modules:
            await import_in_thread(module)

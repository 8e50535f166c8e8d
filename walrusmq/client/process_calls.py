"""How a call of ``process`` or a program's own loop stops, in a `Consumer` and a `ShareConsumer` alike.

After a stop, the handlers may finish until the stop timeout. An error or a cancellation cancels them at once, unless
they run in threads. Those can't be cancelled, so they are waited for, and their work counts.
"""

import asyncio
import logging
import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Protocol

from walrusmq.client.errors import Unreadable
from walrusmq.client.handlers import NEXT_WARNING_S, described, wait_at_most
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.client.network.frozen_clock import is_frozen
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.tasks import start_task

CANCEL_S = 1.0
"""How long handlers get to react to their cancellation, once the time for stopping is over."""
STANDSTILL_S = 5.0
"""An event loop that stands still for this long is logged. By default, Kafka allows sessions as short as 6 s."""
LOOP_CHECK_S = 1.0
DOUBT_S = 0.1
CALM_S = 1.0
"""A signal may fail a handler just before it stops the call. So after a calm, giving up waits for a moment."""

STREAK_S = 0.002
"""For how long a worker goes from one quick handler to the next, without the event loop."""

IN_HANDLER: ContextVar[object] = ContextVar("in a handler", default=None)
"""The `ProcessCall` whose handler is calling."""

log = logging.getLogger("walrusmq.client")

type IsStopped = Callable[[], bool]


class Fetching(Protocol):
    """A consumer's fetcher, as a `ProcessCall` sees it."""

    failure: BaseException | None
    wakeup: asyncio.Event

    def notify(self) -> None: ...


class Workplace:
    """Where handlers run. Here, that is the event loop. A blocking consumer's handler is a subclass, with threads.

    A worker handles a *streak* of records there, which ends after `STREAK_S`, or with a record that needs the event
    loop. So a thread is woken once for many quick handlers.
    """

    def run(self, streak: Coroutine[Any, Any, None]) -> Awaitable[None]:
        """Run a streak, which awaits nothing but its handlers."""
        return streak

    def guard[S](self, step: Callable[[S], bool]) -> Callable[[S], bool]:
        """Let a streak use the consumer's state in this step. The step must not use the event loop."""
        return step

    def post(self, callback: Callable[[], object]) -> None:
        """Let a streak's step have something done in the event loop."""
        callback()


def workplace_of(handle: object) -> Workplace:
    """Where a handler of ``process`` runs."""
    return handle if isinstance(handle, Workplace) else Workplace()


class ProcessCall(ABC):
    """One call of ``process``. A subclass decides which handlers begin."""

    _subject: str
    """What the log calls it."""

    def __init__(self, fetcher: Fetching, stop_timeout_s: float, *, has_threads: bool) -> None:
        self._fetcher = fetcher
        self._stop_timeout_s = stop_timeout_s
        self._has_threads = has_threads

        self._stopped_at = math.inf
        self._error: BaseException | None = None
        self._is_interrupted = False
        """Whether more than a stop has happened: an error, a cancellation, or the end of the stop timeout."""
        self._is_cut_short = False
        """Whether `run` no longer waits for the handlers to finish."""
        self._has_cancelled = False
        self._is_closing = False

        self._doubt_until = -math.inf
        self._calm_from = -math.inf

    @abstractmethod
    async def _advance(self, deadline: float) -> None:
        """Begin what may begin, or wait for a change, at most until the deadline."""

    @abstractmethod
    def _tasks(self) -> Collection[asyncio.Task[None]]:
        """The tasks that call handlers."""

    @abstractmethod
    def _name_running(self) -> str:
        """Name the records whose handlers run. Empty if there are none."""

    @abstractmethod
    def _give_back(self) -> None:
        """Let unhandled records come again, since the handlers are about to be cancelled."""

    def _has_work(self) -> bool:
        """Whether a stop has anything to wait for."""
        return bool(self._tasks())

    @property
    def _is_stopping(self) -> bool:
        return self._stopped_at < math.inf

    @property
    def is_ending(self) -> bool:
        """Whether the program may be taking away what its handlers need. After `stop` alone, it waits for them."""
        return self._is_closing or self._is_interrupted or self._is_cut_short

    async def wait_in_case_of_stop(self) -> None:
        """Call this before giving a record up, and then check `is_ending`."""
        now = clocks.steady_s()
        if now >= self._calm_from:
            self._doubt_until = now + DOUBT_S
        self._calm_from = now + CALM_S

        if now < self._doubt_until and not self.is_ending and not is_frozen(asyncio.get_running_loop()):
            await asyncio.sleep(self._doubt_until - now)

    @property
    def _stop_deadline(self) -> float:
        return self._stopped_at + self._stop_timeout_s

    async def run(self, closing: asyncio.Lock) -> None:
        """Handle records until a stop. Raises the error that has caused it, if any."""
        watch = start_task(_warn_of_standstills())
        try:
            await self._work_and_stop(closing)
        except asyncio.CancelledError:
            if not _is_exit(self._error):
                if self._error is not None:
                    log.error("%s was cancelled after it had failed: %r", self._subject, described(self._error))
                raise
        finally:
            watch.cancel()

        if self._error is not None:
            raise self._error

    def stop(self) -> None:
        """Take no more records, and let `run` return once the handlers have finished."""
        if not self._is_stopping:
            self._stopped_at = clocks.steady_s()
            self._fetcher.notify()

    def stop_to_close(self) -> None:
        """Like `stop`, but the consumer is about to close."""
        self._is_closing = True
        self.stop()

    def cut_short(self) -> None:
        """Wait for no handler, not even in a thread, because the consumer is closing."""
        if self._has_work() and self._fetcher.failure is not None:
            self._fail(self._fetcher.failure)

        self._is_cut_short = True
        self._fetcher.notify()

    def _interrupt(self) -> None:
        self._is_interrupted = True
        self.stop()

    def _fail(self, error: BaseException) -> None:
        """Begin nothing more, and let `run` raise the first exit, or else the first error."""
        is_first = self._error is None and not self._has_cancelled
        if is_first or (_is_exit(error) and not _is_exit(self._error)):
            unraised = self._error
            self._error = error
        else:
            unraised = error

        if unraised is not None and unraised not in (self._error, self._fetcher.failure):
            log.warning("a handler failed while %s was ending: %r", self._subject, described(unraised))
        self._interrupt()

        # A program may call `process` again after each unreadable record, so the other handlers get a few seconds.
        if not self._has_threads and not isinstance(error, Unreadable):
            self._is_cut_short = True

    async def _work_and_stop(self, closing: asyncio.Lock) -> None:
        try:
            while not self._is_stopping:
                await self._step(math.inf)
            await self._let_handlers_finish()
        except asyncio.CancelledError:
            self._interrupt()
            if self._has_threads:
                await self._let_handlers_finish()
            raise
        finally:
            try:
                async with closing:  # a handler may be closing the consumer, and must not be cancelled before that
                    pass
            finally:
                await self._cancel_handlers()

    async def _step(self, deadline: float) -> None:
        if self._fetcher.failure is not None and self._error is None:
            self._fail(self._fetcher.failure)
            return

        try:
            await self._advance(deadline)
        except Exception as error:
            self._fail(error)

    async def _wait_for_change(self, deadline: float) -> None:
        timeout_s = None if deadline == math.inf else deadline - clocks.steady_s()
        await wait_at_most(timeout_s, self._fetcher.wakeup.wait)

    async def _let_handlers_finish(self) -> None:
        await self._work_until(min(self._stopped_at + SILENCE_S, self._stop_deadline))
        if self._is_cut_short or (self._error is not None and not self._has_threads):
            return

        self._warn_of_waiting()
        await self._work_until(self._stop_deadline)

    async def _work_until(self, deadline: float) -> None:
        while self._has_work() and not self._is_cut_short and clocks.steady_s() < deadline:
            await self._step(deadline)

    async def _cancel_handlers(self) -> None:
        is_giving_up = self._has_threads or not self._is_interrupted  # they have had their time already
        self._interrupt()
        self._has_cancelled = True
        self._give_back()

        if is_giving_up:
            self._report_unfinished()

        self._cancel_tasks()
        try:
            await self._wait_for_tasks(CANCEL_S)
            if not is_giving_up:
                self._warn_of_waiting()
                await self._wait_for_tasks(self._stop_deadline - clocks.steady_s())
        finally:
            if not is_giving_up:
                self._report_unfinished()
            self._cancel_tasks()

    def _cancel_tasks(self) -> None:
        for task in self._tasks():
            task.cancel()

    async def _wait_for_tasks(self, timeout_s: float) -> None:
        if tasks := self._tasks():
            await asyncio.wait(tasks, timeout=timeout_s)

    def _warn_of_waiting(self) -> None:
        if running := self._name_running():
            why = "is stopping" if self._error is None else f"has failed with {described(self._error)!r}"
            log.warning(
                "%s %s, and waits for the handler of %s: tell handlers to end before you stop or close the consumer,"
                " or pass a stop_timeout_ms below %.0f",
                *(self._subject, why, running, self._stop_timeout_s * 1000),
            )

    def _report_unfinished(self) -> None:
        if running := self._name_running():
            log.error("%s stops without the handler of %s, which may come again", self._subject, running)


class ProcessCalls:
    """A consumer's running calls of ``process``."""

    def __init__(self) -> None:
        self.running: dict[ProcessCall, asyncio.Event] = {}
        """Each has an event that is set when it has ended."""
        self.has_threads = False
        """Whether this is the inside of a blocking consumer."""
        self.is_stop_due = False
        """Whether `stop` came before ``process``. A loop that it has ended may only have prepared that call."""
        self.loops = LoopStops()
        self.is_abandoned = False
        """Whether Ctrl-C has ended the wait for the handlers."""

    @property
    def is_calling(self) -> bool:
        """Whether the caller is one of their handlers, or a task or thread that it has started."""
        return IN_HANDLER.get() in self.running

    @contextmanager
    def track(self, call: ProcessCall) -> Iterator[None]:
        """Count a call as running during the block."""
        self.running[call] = asyncio.Event()
        self.is_abandoned = False
        if self.is_stop_due:
            self.is_stop_due = False
            self.loops.is_due = False
            call.stop()

        try:
            yield
        finally:
            self.running.pop(call).set()

    def stop(self) -> None:
        """Stop the running calls and loops, or else the next ones. The caller must wake the loops."""
        self.stop_later()
        if self.running:
            self.is_stop_due = False
            self.loops.is_due = False

        for call in self.running:
            call.stop()

    def stop_later(self) -> None:
        """Stop the next call and the next loop. This needs no event loop."""
        self.is_stop_due = True
        self.loops.add()

    def cut_short(self) -> None:
        """Tell the calls that the consumer is closing."""
        for call in self.running:
            call.cut_short()

    async def finish(self) -> None:
        """Stop the calls, and wait for them. Does nothing inside a handler, which would wait for itself."""
        if self.is_calling or self.is_abandoned:
            return

        self.is_stop_due = not self.running
        for call in self.running:
            call.stop_to_close()

        try:
            for has_ended in list(self.running.values()):
                await has_ended.wait()
        except asyncio.CancelledError:
            self.is_abandoned = True
            raise


def _is_exit(error: BaseException | None) -> bool:
    """Whether an error is meant to end the program, like SystemExit."""
    return error is not None and not isinstance(error, (Exception, asyncio.CancelledError))


async def _warn_of_standstills() -> None:
    """Handlers that await and then block may all resume in one turn of the loop, so that their blocks add up.

    Holding them back for a heartbeat would let their own timeouts expire, although their answers have arrived.
    """
    while True:
        due_at = clocks.steady_s() + LOOP_CHECK_S
        await asyncio.sleep(LOOP_CHECK_S)

        if (late_s := clocks.steady_s() - due_at) >= STANDSTILL_S:
            log.warning(
                "the event loop stood still for %.0f s, without heartbeats. If handlers block, their times add up:"
                " use asyncio.to_thread, or a lower concurrency",
                late_s,
            )
            await asyncio.sleep(NEXT_WARNING_S)


def never_stopped() -> bool:
    """For a read that no stop ends."""
    return False


class LoopStops:
    """A stop ends all running loops. If it ends neither a loop nor ``process``, it ends the next loop."""

    def __init__(self) -> None:
        self.is_due = False
        """Whether the last stop hasn't ended anything yet."""
        self._count = 0
        self._warned_at_count = 0

    def add(self) -> None:
        """Count a stop."""
        self._count += 1
        self.is_due = True

    def watch(self) -> IsStopped:
        """Call this when a loop begins. The loop must end once the result returns True."""
        earlier_count = self._count - self.is_due
        if self.is_due:
            log.warning("this loop ends at once, because stop_processing() was called before it began")

        def is_stopped() -> bool:
            if self._count == earlier_count:
                return False

            self.is_due = False
            return True

        return is_stopped

    def warn_of_ignoring(self, read: str) -> None:
        """Say once for each due stop that this way to read goes on."""
        if self.is_due and self._warned_at_count != self._count:
            self._warned_at_count = self._count
            log.warning(
                "stop_processing() doesn't end %s: it ends process(), and loops over the consumer or its batches()",
                read,
            )

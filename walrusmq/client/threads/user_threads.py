"""Runs the handlers of the blocking consumers in the user's threads."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any

from walrusmq.client.consumer.consumer import Consumer
from walrusmq.client.errors import Closed, WrongHandler
from walrusmq.client.handlers import NoThread, check_handler
from walrusmq.client.process_calls import Workplace
from walrusmq.client.share.consumer import ShareConsumer
from walrusmq.client.threads.client_thread import ClientThread, run_into
from walrusmq.runtime.work.tasks import shielded


def call_in_thread[R](call: Callable[[R], object], argument: R) -> None:
    """Call a handler or a listener."""
    try:
        result = call(argument)
    except StopIteration as error:  # an asyncio future can't hold StopIteration, and would never complete
        raise RuntimeError("a handler or listener raised StopIteration") from error
    if result is None:
        return
    if inspect.iscoroutine(result):  # none of its work is done, so its record must not count as handled
        result.close()
        raise WrongHandler("a blocking client can't await: give it a plain function, or use the async client")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise WrongHandler("a function with yield does nothing when it is called: give the client a plain function")


class ThreadedHandler(Workplace):
    """A plain function, as the handler of an asyncio consumer's ``process``. Its streaks run in threads."""

    def __init__(self, handle: Callable[[Any], object], client_thread: ClientThread, threads: HandlerThreads) -> None:
        self._handle = handle
        self._client_thread = client_thread
        self._threads = threads

    async def __call__(self, record: Any) -> None:
        contextvars.copy_context().run(call_in_thread, self._handle, record)

    async def run(self, streak: Coroutine[Any, Any, None]) -> None:
        context = contextvars.copy_context()
        try:
            future = self._threads.submit(lambda: context.run(_run_at_once, streak))
        except BaseException:
            streak.close()
            raise

        with suppress(TimeoutError):  # asyncio raises a copy of that, without its cause and its traceback
            await shielded(asyncio.wrap_future(future))
        future.result()

    def guard[R](self, step: Callable[[R], bool]) -> Callable[[R], bool]:
        state_lock = self._client_thread.state_lock

        def guarded(streak: R) -> bool:
            with state_lock:
                return step(streak)

        return guarded

    def post(self, callback: Callable[[], object]) -> None:
        self._client_thread.post(callback)


def _run_at_once(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine that never waits, without an event loop."""
    with suppress(StopIteration):
        work.send(None)
        raise AssertionError("a streak awaits nothing but its handlers")


def process_in_threads(
    consumer: Consumer[Any, Any] | ShareConsumer[Any, Any],
    client_thread: ClientThread,
    run: Callable[[Coroutine[Any, Any, None]], None],
    handle: Callable[[Any], object],
    **rules: Any,
) -> None:
    """Run a consumer's ``process`` with handlers in threads. After Ctrl-C, running handlers may finish."""
    check_handler(handle)
    is_running = threading.Lock()

    async def work() -> None:
        with is_running:
            await consumer.process(ThreadedHandler(handle, client_thread, threads), **rules)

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


class HandlerThreads:
    """Up to ``count`` threads, which are reused: a handler may keep a connection in each.

    They belong to a standard pool, so Python waits for running handlers before its exit hooks. But that pool refuses
    work once the main thread has ended, and a program may live on in other threads for days. *Late* threads then take
    over.
    """

    def __init__(self, count: int) -> None:
        self.calls: set[Future[None]] = set()
        """The calls that haven't ended."""
        self._count = count
        self._pool = ThreadPoolExecutor(count)
        self._caller = threading.current_thread()

        self._late_count = 0
        self._late_functions: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        """At most one function for each late thread. None ends a thread."""

    def submit(self, call: Callable[[], None]) -> Future[None]:
        """Run a call in a thread. Raises NoThread."""
        try:
            future = self._submit(call)
        except RuntimeError as error:
            raise NoThread(f"there is no thread for the handler, so its record will come again: {error}") from error

        self.calls.add(future)
        future.add_done_callback(self.calls.discard)
        return future

    def close(self) -> None:
        """End each thread once it is idle."""
        self._pool.shutdown(wait=not self.calls)
        for _ in range(self._late_count):
            self._late_functions.put(None)

    def _submit(self, call: Callable[[], None]) -> Future[None]:
        try:
            return self._pool.submit(call)
        except RuntimeError as error:
            if not str(error).endswith(" shutdown"):
                raise

        if self._caller.daemon and not _has_lasting_thread():  # exit hooks may be closing what the handlers need
            raise NoThread("the program is exiting, so the remaining records will come again: close the consumer first")

        if self._late_count < min(len(self.calls) + 1, self._count):
            threading.Thread(target=self._run_late_functions, name="walrusmq handler", daemon=True).start()
            self._late_count += 1

        future: Future[None] = Future()
        future.set_running_or_notify_cancel()
        self._late_functions.put(partial(run_into, future, call))
        return future

    def _run_late_functions(self) -> None:
        for function in iter(self._late_functions.get, None):
            function()


def _has_lasting_thread() -> bool:
    """Whether a thread keeps the program alive after the end of its main thread."""
    return any(not thread.daemon and thread is not threading.main_thread() for thread in threading.enumerate())

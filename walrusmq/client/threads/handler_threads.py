"""The threads in which a blocking ``process`` calls its handlers.

They belong to a standard pool, so Python waits for running handlers before its exit hooks. But that pool refuses work
once the main thread has ended, and a program may live on in other threads for days. *Late* threads then take over.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from queue import SimpleQueue

from walrusmq.client.handlers import NoThread
from walrusmq.client.threads.client_thread import run_into


class HandlerThreads:
    """Up to ``count`` threads, which are reused: a handler may keep a connection in each."""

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

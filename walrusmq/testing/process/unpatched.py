"""Threads and waits for the test's process, built on parts of Python that tests don't replace.

Tests mock ``time.sleep``, ``threading.Thread`` and much of ``asyncio``, freeze the event loop's clock, or turn threads
into greenlets. The C modules ``_thread`` and ``_queue`` keep working through all of that.
"""

import sys
import time
from _queue import Empty, SimpleQueue
from _thread import start_new_thread
from collections.abc import Callable, Generator
from contextlib import suppress
from types import ModuleType
from typing import Any

__tracebackhide__ = True


YIELD_S = 0.01
"""The longest time for which a wait keeps other greenlets from having their turn."""
SIGNAL_CHECK_S = 0.2
"""Without greenlets, a wait wakes up this often, because Ctrl-C doesn't interrupt it on Windows."""


def start_thread(work: Callable[[], object]) -> None:
    """Run a function in a real thread, which keeps running while a client written in C blocks all greenlets."""
    start = start_new_thread
    if (monkey := sys.modules.get("gevent.monkey")) is not None:
        start = monkey.get_original("_thread", "start_new_thread")
    elif (patcher := sys.modules.get("eventlet.patcher")) is not None:
        start = patcher.original("_thread").start_new_thread
    start(work, ())


def sleep(seconds: float) -> None:
    """Let real time pass, in which other threads and greenlets run."""
    if _has_greenlets():
        time.sleep(seconds)
    else:
        with suppress(Empty):
            SimpleQueue().get(timeout=seconds)


def receive[T](queue: SimpleQueue[T], timeout_s: float) -> T:
    """The next item of a queue. Raises Empty. Time in which this process is suspended doesn't count."""
    step_s = YIELD_S if _has_greenlets() else SIGNAL_CHECK_S
    for _ in range(1 + int(timeout_s / step_s)):
        with suppress(Empty):
            return queue.get(timeout=step_s)
        if _has_greenlets():
            time.sleep(YIELD_S / 10)
    return queue.get_nowait()


def _has_greenlets() -> bool:
    return str(getattr(time.sleep, "__module__", "")).startswith(("gevent", "eventlet"))


def running_library() -> ModuleType | None:
    """The module ``trio`` or ``asyncio``, if its event loop runs the caller."""
    if (trio := sys.modules.get("trio")) is not None:
        with suppress(RuntimeError):
            trio.lowlevel.current_task()
            return trio
    asyncio = sys.modules.get("asyncio")
    return asyncio if asyncio is not None and asyncio._get_running_loop() is not None else None


class InThread[T]:
    """Calls a function in a new thread. A coroutine on asyncio or on trio awaits this for the result."""

    def __init__(self, function: Callable[..., T], *arguments: object) -> None:
        if (library := running_library()) is None:
            raise RuntimeError("this call must be awaited on asyncio or on trio")
        if library.__name__ == "trio":
            self._is_done = library.Event()
            self._call_soon = library.lowlevel.current_trio_token().run_sync_soon
        else:
            self._is_done = library.locks.Event()
            self._call_soon = library._get_running_loop().call_soon_threadsafe

        self._result: T
        self._error: BaseException | None = None
        self._has_ended = False
        start_thread(lambda: self._run(function, arguments))

    def __await__(self) -> Generator[Any, None, T]:
        yield from self._is_done.wait().__await__()
        if self._error is not None:
            raise self._error
        return self._result

    def join(self) -> bool:
        """Block until the function has ended, and return whether it succeeded."""
        while not self._has_ended:
            sleep(YIELD_S)
        return self._error is None

    def _run(self, function: Callable[..., T], arguments: tuple[object, ...]) -> None:
        try:
            self._result = function(*arguments)
        except BaseException as error:
            self._error = error
        self._has_ended = True
        with suppress(RuntimeError):  # the task was cancelled, and its loop is closed by now
            self._call_soon(self._is_done.set)

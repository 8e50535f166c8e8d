"""Threads in virtual time. Each is a greenlet that runs the real code until it waits for a queue or for the disk."""

from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from queue import Empty
from typing import Any

from greenlet import getcurrent, greenlet
from simulation.brokers.process import Killed, Running

WAKE_US = (10, 30, 30, 100, 100, 1_000)
"""How long a thread waits for the CPU."""


class _Stack(greenlet):
    thread: Thread


def on_thread() -> bool:
    """Whether a thread is running, rather than an event loop."""
    return type(getcurrent()) is _Stack


def pause(duration_us: int) -> None:
    """Let time pass on a thread. On an event loop, calls take no time."""
    stack = getcurrent()
    if type(stack) is _Stack:
        stack.thread.wake(duration_us)
        stack.parent.switch()


class Thread:
    """Like ``threading.Thread``."""

    def __init__(self, target: Callable[..., None], args: tuple[Any, ...] = (), **_: object) -> None:
        self._process = Running.process
        self._target = partial(target, *args)
        self._stack = _Stack(self._run, parent=self._process.world.stack)
        self._stack.thread = self
        self._resume = partial(self._process.enter, self._stack.switch)

    def start(self) -> None:
        self._process.threads.append(self)
        self.wake()

    def join(self) -> None:
        """The broker only joins threads that have reported their end."""

    def wake(self, delay_us: int = 0) -> None:
        """Continue after this delay, once the thread gets the CPU."""
        world = self._process.world
        world.events.after(delay_us + world.timing.choice(WAKE_US), self._resume)

    def unwind(self) -> None:
        """Free the stack, after the run."""
        if self._stack:
            self._stack.throw(Killed)

    def _run(self, *_: object) -> None:
        try:
            self._target()
        except BaseException:
            if not self._process.is_dead:
                raise


class Queue:
    """Like ``queue.SimpleQueue``."""

    def __init__(self) -> None:
        self._items: deque[Any] = deque()
        self.waiting: deque[Thread] = deque()

    def put(self, item: Any) -> None:
        self._items.append(item)
        if self.waiting:
            self.waiting.popleft().wake()

    def get(self, block: bool = True) -> Any:
        while not self._items:
            if not block:
                raise Empty
            stack = getcurrent()
            self.waiting.append(stack.thread)
            stack.parent.switch()
        return self._items.popleft()

    def get_nowait(self) -> Any:
        return self.get(block=False)

    def qsize(self) -> int:
        return len(self._items)

    def empty(self) -> bool:
        return not self._items


class Lock:
    """Like ``threading.Lock``, for threads."""

    def __init__(self) -> None:
        self._token = Queue()
        self._token.put(None)

    def __enter__(self) -> None:
        self._token.get()

    def __exit__(self, *_: object) -> None:
        self._token.put(None)


class Executor:
    """Like ``ThreadPoolExecutor``."""

    def __init__(self, max_workers: int, thread_name_prefix: str = "") -> None:
        self._spare_threads = max_workers
        self._jobs = Queue()

    def __enter__(self) -> Executor:
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()

    def submit(self, work: Callable[..., Any], *arguments: Any) -> Future[Any]:
        if self._spare_threads and not self._jobs.waiting:
            self._spare_threads -= 1
            Thread(self._work).start()
        future: Future[Any] = Future()
        self._jobs.put((future, partial(work, *arguments)))
        return future

    def map(self, work: Callable[[Any], Any], things: Iterable[Any]) -> list[Any]:
        """Apply ``work`` to all things. An event loop can't block in virtual time, so there the work runs inline."""
        if not on_thread():
            return [work(each) for each in things]
        futures, ended = [self.submit(work, each) for each in things], Queue()
        for future in futures:
            future.add_done_callback(ended.put)
        for _ in futures:
            ended.get()
        return [future.result() for future in futures]

    def shutdown(self, wait: bool = True) -> None:
        """The broker only shuts down executors whose work is done."""

    def _work(self) -> None:
        while True:
            future, work = self._jobs.get()
            if future.set_running_or_notify_cancel():
                try:
                    result = work()
                except Exception as error:
                    future.set_exception(error)
                else:
                    future.set_result(result)

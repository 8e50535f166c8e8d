"""Tells virtual time whether a thread has work, so that no timeout expires while a slow machine syncs a file."""

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from queue import SimpleQueue
from typing import Any

import pytest

_lock = threading.RLock()
"""No thread begins or ends a rest while the threads are looked at."""


class WatchedThreads:
    """The threads that start after `watch`. Each works until it ends, except while it is `resting`."""

    def __init__(self, on_rest: Callable[[], None]) -> None:
        self.on_rest = on_rest
        self.is_woken: dict[threading.Thread, Callable[[], object] | None] = {}
        """For each thread, what ends its rest. None while it works."""

    def watch(self, patch: pytest.MonkeyPatch) -> None:
        real_start = threading.Thread.start

        def start(thread: threading.Thread) -> None:
            self._adopt(thread)
            real_start(thread)

        patch.setattr(threading.Thread, "start", start)
        patch.setattr("queue.SimpleQueue", _RestingQueue)  # of each ThreadPoolExecutor
        patch.setattr("walrusmq.segments.sync.commit.SimpleQueue", _RestingQueue)

    def working(self) -> list[str]:
        """The names of the threads that work, or are about to."""
        with _lock:
            return [thread.name for thread, is_woken in self.is_woken.items() if is_woken is None or is_woken()]

    def _adopt(self, thread: threading.Thread) -> None:
        real_run = thread.run

        def run() -> None:
            try:
                real_run()
            finally:
                with _lock:
                    del self.is_woken[thread]
                self.on_rest()

        thread.run = run
        thread.watcher = self
        with _lock:
            self.is_woken[thread] = None


@contextmanager
def resting(until: Callable[[], object]) -> Iterator[None]:
    """Let virtual time pass while this thread blocks. ``until`` says whether it has been woken."""
    thread = threading.current_thread()
    if (watcher := getattr(thread, "watcher", None)) is None:
        yield
        return

    with _lock:
        watcher.is_woken[thread] = until
    watcher.on_rest()
    try:
        yield
    finally:
        with _lock:
            watcher.is_woken[thread] = None


class _RestingQueue(SimpleQueue[Any]):
    def __init__(self) -> None:
        self._due: deque[None] = deque()
        """A mark for each item. Unlike the item, it stays until the thread that takes it counts as working."""

    def put(self, item: Any, block: bool = True, timeout: float | None = None) -> None:
        self._due.append(None)
        super().put(item)

    def get(self, block: bool = True, timeout: float | None = None) -> Any:
        if block:
            with resting(until=self._due.__len__):
                item = super().get(timeout=timeout)
        else:
            item = super().get(block=False)

        self._due.pop()
        return item

    def put_nowait(self, item: Any) -> None:
        self.put(item)

    def get_nowait(self) -> Any:
        return self.get(block=False)

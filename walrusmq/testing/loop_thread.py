"""An event loop in its own thread, so that the broker responds even while the test's thread blocks."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")


class SteadyLoop(asyncio.SelectorEventLoop):
    """Uses real time even while a test freezes the clock. Otherwise no wait would ever end."""

    time = staticmethod(time.monotonic)


def steady_s() -> float:
    """Real seconds, even while a test freezes time."""
    return SteadyLoop.time()


class LoopThread:
    """Runs coroutines for other threads until it is stopped."""

    def __init__(self, name: str) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_over = asyncio.Event()
        self._is_running = threading.Event()
        self._may_go_on = threading.Event()
        self._may_go_on.set()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread, and return once it accepts coroutines."""
        self._thread.start()
        self._is_running.wait()

    def submit(self, coroutine: Coroutine[Any, Any, T]) -> Future[T]:
        """Run a coroutine in the thread, and return a future for its result."""
        assert self._loop is not None, "started first"
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    @property
    def is_paused(self) -> bool:
        """Whether `pause` was called, and `resume` wasn't."""
        return not self._may_go_on.is_set()

    def pause(self) -> None:
        """Block the loop, and return once it has stopped."""
        assert self._loop is not None, "started first"
        stands_still = threading.Event()

        def hold() -> None:
            stands_still.set()
            self._may_go_on.wait()

        self._may_go_on.clear()
        self._loop.call_soon_threadsafe(hold)
        stands_still.wait()

    def resume(self) -> None:
        """Resume the loop. Does nothing unless it is paused."""
        self._may_go_on.set()

    def stop(self) -> None:
        """Cancel the remaining tasks, and wait until the thread has ended."""
        assert self._loop is not None, "started first"
        self._loop.call_soon_threadsafe(self._is_over.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=SteadyLoop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._is_running.set()
        await self._is_over.wait()

"""An asyncio event loop in virtual time, so that the broker's coroutines run unchanged on a simulated node."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from simulation.events import US_PER_S
from simulation.node import SimulatedNode


class VirtualLoop(asyncio.AbstractEventLoop):
    """The loop for one run of a node. Work in progress never resumes after a crash."""

    def __init__(self, node: SimulatedNode) -> None:
        self._node = node

    @contextmanager
    def running(self) -> Iterator[None]:
        """Make this the running loop for the broker's code."""
        before = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        try:
            yield
        finally:
            asyncio._set_running_loop(before)

    def time(self) -> float:
        return self._node.clock.now_s()

    def get_debug(self) -> bool:
        return False

    def call_soon(self, callback: Callable[..., Any], *args: Any, context: Any = None) -> asyncio.Handle:
        return self.call_later(0, callback, *args, context=context)

    def call_later(self, delay: float, callback: Callable[..., Any], *args: Any, context: Any = None) -> Any:
        handle = asyncio.Handle(callback, args, self, context)
        self._node.after(int(delay * US_PER_S), partial(self._run, handle))
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Coroutine[Any, Any, Any], **how: Any) -> asyncio.Task[Any]:  # type: ignore[override]
        return asyncio.Task(coro, loop=self, **how)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """An exception in a callback ends the run. Reports about tasks that died with their node are ignored."""
        if "handle" in context:
            raise context["exception"]

    def _run(self, handle: asyncio.Handle) -> None:
        if not handle.cancelled():
            with self.running():
                handle._run()

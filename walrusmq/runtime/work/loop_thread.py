"""An event loop in its own thread. The blocking clients and the test kit's nodes run in such loops."""

import asyncio
import os
import selectors
import threading
from abc import ABC, abstractmethod
from concurrent.futures import Future

from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks


class RealTimeLoop(asyncio.SelectorEventLoop):
    """Uses real time even while a test freezes the clock. Otherwise no wait would ever end."""

    time = staticmethod(clocks.steady_s)


class LoopThread(ABC):
    """The thread and its loop. A subclass starts it, and says how callers wait for it and when it stops."""

    _loop_type: type[RealTimeLoop] = RealTimeLoop

    def __init__(self, name: str) -> None:
        self.loop: asyncio.AbstractEventLoop
        self.ident: int | None = None
        """The thread's id, as in log records."""
        self._pid = os.getpid()
        self._has_loop: Future[asyncio.AbstractEventLoop] = Future()
        self._has_ended: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    @property
    def is_forked(self) -> bool:
        """Whether this is the child of a fork. The thread runs only in the parent, which still uses the sockets."""
        return self._pid != os.getpid()

    def _run(self) -> None:
        self.ident = threading.get_ident()
        self._has_ended.set_running_or_notify_cancel()
        try:
            self.loop = self._loop_type(self._new_selector())
            self.loop.call_soon(self._has_loop.set_result, self.loop)
            self._serve()
        except BaseException as error:
            awaited = self._has_ended if self._has_loop.done() else self._has_loop
            awaited.set_exception(error)
        else:
            self._has_ended.set_result(None)

    def _new_selector(self) -> selectors.BaseSelector:
        return system.new_selector()

    @abstractmethod
    def _serve(self) -> None:
        """Run the loop until it is stopped, and close it."""

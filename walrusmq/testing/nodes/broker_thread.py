"""The thread and event loop in which one test node runs. A test can pause the loop, or cut its network links."""

import asyncio
import errno
import os
import sys
import threading
import weakref
from collections.abc import Coroutine, Set
from concurrent.futures import Future, wait
from typing import Any

from walrusmq.runtime.work.loop_thread import LoopThread, RealTimeLoop
from walrusmq.testing.errors import Forked

__tracebackhide__ = True


RESPONSE_TIMEOUT_S = 60.0
"""The timeout for each call into the thread. Calls take milliseconds unless the machine is busy."""


class CuttableLoop(RealTimeLoop):
    """An event loop that can be kept from connecting to some addresses."""

    def __init__(self, selector: Any) -> None:
        super().__init__(selector)
        self.unreachable: Set[str] = frozenset()
        self._dialed: weakref.WeakKeyDictionary[asyncio.Transport, str] = weakref.WeakKeyDictionary()

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:
        """Connect, unless the address is unreachable.

        The error is then "no route to host", because a node would conclude from "connection refused" that its peer has
        died.
        """
        connected = options.get("sock")  # on Windows, `dial` passes a socket that is already connected
        address = "{}:{}".format(*(connected.getpeername() if connected else (host, port)))
        if address in self.unreachable:
            if connected:
                connected.close()
            raise OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))

        transport, protocol = await super().create_connection(protocol_factory, host, port, **options)
        self._dialed[transport] = address
        self.drop_unreachable()
        return transport, protocol

    def drop_unreachable(self) -> None:
        """Close the connections to the addresses that can't be reached any more."""
        for transport, address in list(self._dialed.items()):
            if address in self.unreachable and not transport.is_closing():
                transport.abort()


class BrokerThread(LoopThread):
    """Runs coroutines for other threads until it is stopped. Each wait for it ends after `RESPONSE_TIMEOUT_S`."""

    _loop_type = CuttableLoop
    loop: CuttableLoop

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._is_over = asyncio.Event()
        self._may_go_on = threading.Event()
        self._may_go_on.set()

    def start(self) -> None:
        """Start the thread, and return once it accepts coroutines."""
        monkey = sys.modules.get("gevent.monkey")
        if monkey is not None and monkey.is_module_patched("threading"):
            # A Thread would be a greenlet, which stands still while a client that is written in C blocks.
            monkey.get_original("_thread", "start_new_thread")(self._run, ())
        else:
            self._thread.start()
        self.result(self._has_loop)

    def submit[T](self, coroutine: Coroutine[Any, Any, T]) -> Future[T]:
        """Run a coroutine in the thread, and return a future for its result. Raises Forked."""
        if self.is_forked:
            coroutine.close()
            raise Forked
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop)

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the thread, and return its result. Raises Forked and TimeoutError."""
        return self.result(self.submit(coroutine))

    def result[T](self, future: Future[T]) -> T:
        """Wait for something that the thread does. Cancels it and raises TimeoutError if it takes too long."""
        if not wait([future], RESPONSE_TIMEOUT_S).done:
            future.cancel()
            raise TimeoutError(f"the broker didn't answer within {RESPONSE_TIMEOUT_S:g} s")
        if (error := future.exception()) is not None:
            raise error  # result() would add its own frames to the traceback
        return future.result()

    @property
    def is_paused(self) -> bool:
        """Whether `pause` was called, and `resume` wasn't."""
        return not self._may_go_on.is_set()

    def pause(self) -> None:
        """Block the loop, and return once it has stopped."""
        stands_still: Future[None] = Future()

        def hold() -> None:
            if stands_still.set_running_or_notify_cancel():
                stands_still.set_result(None)
            while not self._may_go_on.wait(RESPONSE_TIMEOUT_S):  # gevent refuses an endless wait for another thread
                pass

        self.run(asyncio.sleep(0))  # if the thread is stuck, time out before marking it as paused
        self._may_go_on.clear()
        self.loop.call_soon_threadsafe(hold)
        self.result(stands_still)

    def resume(self) -> None:
        """Resume the loop. Does nothing unless it is paused. Raises Forked."""
        if self.is_forked:
            raise Forked
        self._may_go_on.set()

    def cut_off(self, addresses: Set[str]) -> None:
        """Replace the set of unreachable addresses. A paused thread drops those connections when it resumes."""

        async def drop() -> None:
            self.loop.drop_unreachable()

        self.loop.unreachable = addresses
        dropped = self.submit(drop())
        if not self.is_paused:
            self.result(dropped)

    def stop(self) -> None:
        """Cancel the remaining tasks, and wait until the thread has ended. Does nothing in a forked process."""
        if self.is_forked:
            return
        self.loop.call_soon_threadsafe(self._is_over.set)
        self.result(self._has_ended)
        if self._thread.is_alive():
            self._thread.join(RESPONSE_TIMEOUT_S)

    def _serve(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            runner.run(self._is_over.wait())

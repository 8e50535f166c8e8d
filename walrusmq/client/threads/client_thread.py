"""The thread in which a blocking client runs its event loop.

Other threads reach a client in four ways:

- A *call* runs a coroutine in the loop, and waits for it. One that the loop could never answer raises instead.
- A *post* runs a function in the loop, and doesn't wait. Many posts share one wake-up.
- A `Tray` has a consumer's next records while the loop sleeps.
- The threads of ``process`` take `ClientThread.state_lock`, which is only free while the loop sleeps. No other thread
  may take it, since a signal handler that waits for the loop could interrupt it there.
"""

import asyncio
import contextvars
import logging
import os
import selectors
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from walrusmq.client.errors import FORKED, ClientError, Closed
from walrusmq.client.network.frozen_clock import is_frozen
from walrusmq.client.threads.tray import Tray
from walrusmq.runtime.work.loop_thread import LoopThread

POLL_S = 0.002
"""While a program keeps answering jobs, the loop looks for its posts this often, and needn't be woken."""
WIND_DOWN_S = 5.0
"""How long a stopping loop waits for its remaining tasks. Those were cancelled earlier, and usually end at once."""

log = logging.getLogger("walrusmq.client")


def run_into[R](future: Future[R], function: Callable[[], R]) -> None:
    """Run a function, and give its result or its error to the future."""
    try:
        future.set_result(function())
    except BaseException as error:
        future.set_exception(error)


class ThreadPerFunction(ThreadPoolExecutor):
    """An executor for requests to a registry and for rebalance callbacks, which starts a thread for each function.

    A real pool refuses work once the program is exiting, but clients still need to flush and close then.
    """

    def submit[**P, R](self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> Future[R]:
        future: Future[R] = Future()
        future.set_running_or_notify_cancel()

        run = partial(run_into, future, partial(fn, *args, **kwargs))
        threading.Thread(target=run, name="walrusmq job", daemon=True).start()
        return future


class Call[R]:
    """A coroutine that another thread waits for.

    The wait uses a plain lock, because a Future's internal lock could deadlock with a signal handler.
    """

    def __init__(self, work: Coroutine[Any, Any, R]) -> None:
        self.work = work
        self.task: asyncio.Future[R] | None = None
        self.ended = threading.Lock()
        self.ended.acquire()

    def begin(self) -> None:
        self.task = asyncio.create_task(self.work)
        self.task.add_done_callback(self._end)

    def _end(self, task: asyncio.Future[R]) -> None:
        """Wake the caller. It gets the result in a plain future, so that the task is freed in the loop's thread.

        Freeing a task runs a weak reference's callback. In the main thread, Python would swallow a Ctrl-C there.
        """
        if self.has_result:
            self.task = task.get_loop().create_future()
            self.task.set_result(task.result())

        self.ended.release()

    def abandon(self) -> None:
        """Cancel the call, because its caller has stopped waiting."""
        if self.task is None:
            self.work.close()
        else:
            self.task.cancel()
            self.task.add_done_callback(lambda task: task.cancelled() or task.exception())

    @property
    def has_result(self) -> bool:
        task = self.task
        return task is not None and task.done() and not task.cancelled() and task.exception() is None


type Events = list[tuple[selectors.SelectorKey, int]]


class SharingSelector(selectors.BaseSelector):
    """Shares the clients' state with other threads while their loop sleeps."""

    def __init__(self, selector: selectors.BaseSelector) -> None:
        self.state_lock = threading.Lock()
        self.state_lock.acquire()
        self.trays: dict[object, Tray[Any]] = {}
        """At most one for each consumer."""
        self._selector = selector

    def select(self, timeout: float | None = None) -> Events:
        if self.trays:
            self.trays = {owner: tray for owner, tray in self.trays.items() if tray.fill()}

        self.state_lock.release()
        try:
            return self._selector.select(timeout)
        finally:
            self.state_lock.acquire()
            self.clear_trays()

    def clear_trays(self) -> None:
        """Let no other thread take a record."""
        for tray in self.trays.values():
            tray.clear()

    def close(self) -> None:
        self._selector.close()
        self.state_lock.release()

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        return self._selector.register(fileobj, events, data)

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        return self._selector.unregister(fileobj)

    def modify(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        return self._selector.modify(fileobj, events, data)

    def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
        return self._selector.get_map()


class ClientThread(LoopThread):
    """Runs a client's event loop.

    Under gevent, all threads are greenlets of one real thread, which can run only one loop. So the clients share that
    loop there.
    """

    _by_loop: dict[asyncio.AbstractEventLoop, ClientThread] = {}  # noqa: RUF012

    _selector: SharingSelector

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._users = 1
        self._calls: set[Call[Any]] = set()
        self.is_stopped = False
        self._posts: deque[Callable[[], object]] = deque()
        self._is_woken = False
        """Whether the loop will run the posts."""
        self._is_polling = False
        """Whether a timer will run them."""

    @classmethod
    def open(cls, name: str) -> ClientThread:
        """Start a loop, or join the one that runs in this real thread."""
        new = cls(name)
        new._thread.start()
        running = cls._by_loop.get(new._has_loop.result())
        if running is None:
            raise ClientError("under gevent, a blocking client can't run beside your event loop: use walrusmq.client")
        if running is not new:
            if not running._users:  # that loop is stopping
                running._thread.join()
                return cls.open(name)
            running._users += 1
        return running

    def _run(self) -> None:
        if (running := asyncio._get_running_loop()) is not None:
            self._has_loop.set_result(running)
        else:
            super()._run()

    def _new_selector(self) -> SharingSelector:
        self._selector = SharingSelector(super()._new_selector())
        return self._selector

    @property
    def state_lock(self) -> threading.Lock:
        """Its holder may use the clients' state, but not their event loop."""
        return self._selector.state_lock

    def set_tray(self, owner: object, tray: Tray[Any] | None) -> None:
        """Replace a consumer's tray. Call this in the loop."""
        if tray is None:
            self._selector.trays.pop(owner, None)
        else:
            self._selector.trays[owner] = tray

    def _serve(self) -> None:
        self._by_loop[self.loop] = self
        self.loop.set_default_executor(ThreadPerFunction())
        try:
            self._run_until_stopped()
        finally:
            self.is_stopped = True
            self._run_posts()
            for call in list(self._calls):
                if call.ended.locked():
                    call.ended.release()
            self.loop.close()
            del self._by_loop[self.loop]

    def _run_until_stopped(self) -> None:
        while True:
            try:
                return self.loop.run_forever()
            except (SystemExit, KeyboardInterrupt) as error:  # the task's caller gets the error too
                log.warning("%r was raised in a client's thread", error)

    def check_caller(self) -> None:
        """Raise if the loop could never answer this caller."""
        if self.is_forked:
            raise Closed(FORKED)
        if threading.get_ident() == self.ident:
            raise ClientError(
                "a delivery callback or a deserializer can't wait for its own client, since it runs in the client's"
                " thread: hand the work to another thread, for example through a queue"
            )

    def wait_for[R](self, call: Call[R], context: contextvars.Context, undo: Callable[[], None] | None = None) -> R:
        """Run a call, and return its result.

        If Ctrl-C interrupts the wait, the call is cancelled. If the call had already succeeded, ``undo`` is called.
        """

        def begin() -> None:
            call.begin()
            self._run_posts()

        def abandon() -> None:
            if undo is not None and call.has_result:
                undo()
            call.abandon()

        try:
            self.check_caller()
            self._calls.add(call)
            if not self.is_stopped and self._send(begin, context):
                call.ended.acquire()
            if call.task is None or not call.task.done() or call.task.cancelled():
                raise Closed("the client is closed")
            self._calls.discard(call)
            return call.task.result()
        except BaseException:
            self._calls.discard(call)
            if self.is_forked or not self._send(abandon, context):
                call.work.close()
            raise

    def post(self, callback: Callable[[], object]) -> None:
        """Run a function in the loop, before any later call. Once the loop has stopped, it runs at once."""
        self._posts.append(callback)
        if self.is_stopped:
            self._run_posts()
        elif not self._is_woken and not self.is_forked:
            try:
                self._is_woken = True
                self._send(self._run_posts, contextvars.Context())
            except BaseException:  # after Ctrl-C, the next post must try again
                self._is_woken = False
                raise

    def post_one_of_many(self, callback: Callable[[], object]) -> None:
        """Like `post`, but it may take `POLL_S` longer. Waking the loop costs far more than a small callback."""
        self._posts.append(callback)
        if not self._is_polling or self.is_stopped:
            self.post(self._start_polling)

    def _start_polling(self) -> None:
        if not self._is_polling and not self.is_stopped and not is_frozen(self.loop):
            self._is_polling = True
            self.loop.call_later(POLL_S, self._poll)

    def _poll(self) -> None:
        self._is_polling = False  # first, so that no post is overlooked
        if self._posts:
            self._start_polling()
            self._run_posts()

    def _run_posts(self) -> None:
        self._is_woken = False
        for _ in range(len(self._posts)):
            try:
                callback = self._posts.popleft()
            except IndexError:  # the loop has stopped, and another thread runs them too
                return

            try:
                callback()
            except BaseException:  # such as a delivery callback's SystemExit, which must not drop the other posts
                log.exception("a callback has failed in a client's thread")

    def _send(self, callback: Callable[[], None], context: contextvars.Context | None = None) -> bool:
        """Schedule a callback. False if the loop is closed."""
        try:
            self.loop.call_soon_threadsafe(callback, context=context)
        except RuntimeError:
            return False
        return True

    def release(self) -> None:
        """Stop the loop, unless other clients share it."""

        async def wind_down() -> None:
            """If Ctrl-C has interrupted a call, give that call time to close its connections."""
            if others := asyncio.all_tasks() - {asyncio.current_task()}:
                await asyncio.wait(others, timeout=WIND_DOWN_S)
            await self.loop.shutdown_asyncgens()
            self.loop.stop()

        self._users -= 1
        if not self._users and not self.is_stopped:
            asyncio.run_coroutine_threadsafe(wind_down(), self.loop)
            self._thread.join()
            self._has_ended.result()


def _clear_all_trays() -> None:
    """The records belong to the parent of a fork."""
    for thread in ClientThread._by_loop.values():
        thread._selector.clear_trays()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_clear_all_trays)

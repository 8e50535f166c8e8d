"""Runs a client's background work, and makes sure that its errors are reported.

An *errand* is a piece of such work that gets something for the client, such as metadata or a connection to a node.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from walrusmq.client.errors import ClientError, Closed
from walrusmq.runtime.work.tasks import start_task

PAUSE_S = 0.1
"""The delay after a failure."""


log = logging.getLogger("walrusmq.client")


class Errands[Key]:
    """Runs errands concurrently, so that an unreachable node doesn't block the others.

    Each errand has a key, and only one errand with that key runs at a time. ``whose`` names the client in the log.
    ``then`` is called after each errand, and starts the errand again if necessary. ``on_problem`` is called after a
    ClientError. Any other error is a bug in the client, and is passed to ``fail``.
    """

    def __init__(
        self,
        whose: str,
        then: Callable[[], None],
        fail: Callable[[BaseException], None],
        on_problem: Callable[[], None] = lambda: None,
    ) -> None:
        self.problems: dict[Key, ClientError] = {}
        """Each errand's last error, kept until the errand succeeds. The most recent comes last."""
        self._whose = whose
        self._then = then
        self._fail = fail
        self._on_problem = on_problem
        self._tasks: dict[Key, asyncio.Task[None]] = {}

    def run(self, errand: Key, work: Callable[[], Awaitable[object]]) -> None:
        """Start an errand, unless it is already running."""
        # A task that is cancelled before it starts never removes itself from the table.
        if errand not in self._tasks or self._tasks[errand].done():
            self._tasks[errand] = start_task(self._do(errand, work))

    async def _do(self, errand: Key, work: Callable[[], Awaitable[object]]) -> None:
        task = asyncio.current_task()
        try:
            await work()
            if self.problems.pop(errand, None):
                log.info("the %s has recovered", self._whose)
        except ClientError as error:
            if errand not in self.problems:
                log.warning("the %s has to wait: %s", self._whose, error)
            self.problems.pop(errand, None)  # so that it moves to the end
            self.problems[errand] = error
            self._on_problem()
            await asyncio.sleep(PAUSE_S)
        except Exception as error:
            log.exception("the %s has failed", self._whose)
            self._fail(error)
            return
        finally:
            if self._tasks.get(errand) is task:
                del self._tasks[errand]

        self._then()

    def abandon(self, errand: Key) -> None:
        """Stop one errand, so that it can be started again at once."""
        if (task := self._tasks.pop(errand, None)) is not None:
            task.cancel()

    def cancel(self) -> None:
        """Stop all errands."""
        for task in self._tasks.values():
            task.cancel()

    async def stopped(self) -> None:
        """Wait until all errands have stopped."""
        if running := [task for task in self._tasks.values() if not task.done()]:
            await asyncio.wait(running)


def watched(work: Coroutine[Any, Any, None], whose: str, fail: Callable[[BaseException], None]) -> asyncio.Task[None]:
    """Start a task that should run as long as its client. If it raises or is cancelled, ``fail`` is called."""

    def ended(task: asyncio.Task[None]) -> None:
        if task.cancelled():
            fail(Closed(f"the {whose}'s tasks were cancelled: close it, and create a new one"))
        elif (error := task.exception()) is not None:
            if not isinstance(error, ClientError):
                log.error("the %s has failed", whose, exc_info=error)
            fail(error)

    task = start_task(work)
    task.add_done_callback(ended)
    return task


def guarded(callback: Callable[[], None], whose: str, fail: Callable[[BaseException], None]) -> Callable[[], None]:
    """Wrap an event loop callback so that its exceptions go to ``fail``. The loop would only log them."""

    def call() -> None:
        try:
            callback()
        except Exception as error:
            log.exception("the %s has failed", whose)
            fail(error)

    return call

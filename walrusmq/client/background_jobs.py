"""Background work that is repeated until it succeeds, such as connecting to a node. Each kind runs once at a time."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from walrusmq.client.errors import ClientError

PAUSE_S = 0.1
"""After a failure."""

log = logging.getLogger("walrusmq.client")


class BackgroundJobs:
    """Runs jobs beside each other, so that a node that is gone holds up no others.

    After each, ``then`` is called: it looks whether something is still lacking, and runs the job again. An error
    that isn't a ClientError is a fault in the client, and goes to ``fail``. All others go to ``note``.
    """

    def __init__(
        self,
        whose: str,
        then: Callable[[], None],
        fail: Callable[[BaseException], None],
        note: Callable[[ClientError], None] | None = None,
    ) -> None:
        self.problems: dict[int, ClientError] = {}
        """Why an job failed, until it succeeds. The latest is the last."""
        self._whose = whose
        self._then = then
        self._fail = fail
        self._note = note
        self._tasks: dict[int, asyncio.Task[None]] = {}

    def run(self, job: int, work: Callable[[], Awaitable[object]]) -> None:
        """Do this now, unless the same job is on its way."""
        if job not in self._tasks:
            self._tasks[job] = asyncio.create_task(self._do(job, work))

    async def _do(self, job: int, work: Callable[[], Awaitable[object]]) -> None:
        try:
            await work()
            if self.problems.pop(job, None):
                log.info("the %s can go on", self._whose)
        except ClientError as error:
            if job not in self.problems:
                log.warning("the %s has to wait: %s", self._whose, error)
            self.problems.pop(job, None)
            self.problems[job] = error
            if self._note is not None:
                self._note(error)
            await asyncio.sleep(PAUSE_S)
        except Exception as error:
            log.exception("the %s has failed", self._whose)
            self._fail(error)
            return
        finally:
            del self._tasks[job]
        self._then()

    def cancel(self) -> None:
        """Stop all jobs."""
        for task in self._tasks.values():
            task.cancel()

    async def stopped(self) -> None:
        """Wait until all jobs have stopped."""
        if self._tasks:
            await asyncio.wait(self._tasks.values())


def guarded(callback: Callable[[], None], whose: str, fail: Callable[[BaseException], None]) -> Callable[[], None]:
    """A callback for the event loop. What it raises goes to ``fail``: the loop would only log it."""

    def call() -> None:
        try:
            callback()
        except Exception as error:
            log.exception("the %s has failed", whose)
            fail(error)

    return call

"""Removes the files of deleted segments and topics."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from walrusmq.runtime.background import Background, BackgroundPool
from walrusmq.runtime.backoff import Backoff

logger = logging.getLogger("walrusmq.segments")

MAX_REMOVAL_DELAY_S = 86_400.0
"""A cap on ``file.delete.delay.ms``, because a timer can't be set for hundreds of years."""
FIRST_RETRY_S = 1.0
LONGEST_RETRY_S = 30.0
"""The first and the longest pause before a failed removal is repeated. It doubles each time."""


@dataclass(slots=True)
class _Removal:
    what: str
    work: Callable[[], None]
    backoff: Backoff | None = None
    """None until the first failure."""


class Removals:
    """Removes obsolete files after a delay, and retries until that works. After a crash the next start removes them.

    Removals have their own thread, because removing a topic with 10,000 partitions takes seconds.
    """

    def __init__(self, writes: BackgroundPool) -> None:
        """Work that is pending on ``writes`` runs first, because it may touch the files to be removed."""
        self._writes = writes
        self._background = Background("walrus-removals")
        self._waiting: dict[asyncio.TimerHandle, _Removal] = {}
        self._is_stopping = False

    def add(self, what: str, work: Callable[[], None], delay_ms: int = 0) -> None:
        """Run `work` after the delay. It must be safe to repeat. Called on the event loop's thread."""
        if delay_ms:
            self._start_later(_Removal(what, work), min(delay_ms / 1000, MAX_REMOVAL_DELAY_S))
        else:
            self._start(_Removal(what, work))

    def hurry(self) -> None:
        """At shutdown, start all delayed removals now, and repeat none."""
        self._is_stopping = True
        self.start_delayed()

    def start_delayed(self) -> None:
        """Start all delayed removals now."""
        waiting, self._waiting = self._waiting, {}
        for timer, removal in waiting.items():
            timer.cancel()
            self._start(removal)

    async def stop(self) -> None:
        """Stop the thread once everything is removed. The caller must stop the ``writes`` threads first."""
        await self._background.stop()

    def _start_later(self, removal: _Removal, delay_s: float) -> None:
        timer: asyncio.TimerHandle = asyncio.get_running_loop().call_later(
            delay_s, lambda: self._start(self._waiting.pop(timer))
        )
        self._waiting[timer] = removal

    def _start(self, removal: _Removal) -> None:
        self._writes.drained().add_done_callback(
            lambda _: self._background.run(removal.work).add_done_callback(partial(self._ended, removal))
        )

    def _ended(self, removal: _Removal, running: asyncio.Future[None]) -> None:
        if running.cancelled() or (error := running.exception()) is None:
            return
        if removal.backoff is None:
            removal.backoff = Backoff(FIRST_RETRY_S, LONGEST_RETRY_S)
            bug = None if isinstance(error, OSError) else error
            logger.warning("%s failed, and will be tried again: %s", removal.what, error, exc_info=bug)
        if not self._is_stopping:
            self._start_later(removal, removal.backoff.advance_s())

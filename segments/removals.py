"""Removes the files of deleted segments and topics."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from walrusmq.runtime.background import Background, BackgroundPool

MAX_REMOVAL_DELAY_S = 86_400.0
"""A cap on ``file.delete.delay.ms``, because a timer can't be set for hundreds of years."""


class Removals:
    """Removes obsolete files after a delay. After a crash the next start removes them.

    Removals have their own thread, because removing a topic with 10,000 partitions takes seconds.
    """

    def __init__(self, writes: BackgroundPool) -> None:
        """Work that is pending on ``writes`` runs first, because it may touch the files to be removed."""
        self._writes = writes
        self._background = Background("walrus-removals")
        self._waiting: dict[asyncio.TimerHandle, tuple[str, Callable[[], None]]] = {}

    def add(self, what: str, work: Callable[[], None], delay_ms: int) -> None:
        """Run `work` after the delay. Called on the event loop's thread."""

        def begin() -> None:
            del self._waiting[timer]
            self.start(what, work)

        if delay_ms:
            timer = asyncio.get_running_loop().call_later(min(delay_ms / 1000, MAX_REMOVAL_DELAY_S), begin)
            self._waiting[timer] = what, work
        else:
            self.start(what, work)

    def start(self, what: str, work: Callable[[], None]) -> None:
        """Run `work` as soon as possible."""
        self._writes.drained().add_done_callback(lambda _: self._background.start(what, work))

    def hurry(self) -> None:
        """Start all delayed removals now."""
        waiting, self._waiting = self._waiting, {}
        for timer, (what, work) in waiting.items():
            timer.cancel()
            self.start(what, work)

    async def stop(self) -> None:
        """Stop the thread once everything is removed. The caller must stop the ``writes`` threads first."""
        await self._background.stop()

"""Removes the files of deleted segments and topics."""

import logging
from collections.abc import Callable
from dataclasses import dataclass

from walrusmq.runtime.work.background import Background, BackgroundPool
from walrusmq.runtime.work.work_queue import WorkQueue

logger = logging.getLogger("walrusmq.segments")

MAX_REMOVAL_DELAY_S = 86_400.0
"""A cap on ``file.delete.delay.ms``, because a timer can't be set for hundreds of years."""
MAX_CONCURRENT_REMOVALS = 100
"""How many removals are handed to the thread at once, so that it needn't wait for the event loop."""


@dataclass(slots=True, eq=False)
class _Removal:
    what: str
    work: Callable[[], None]
    has_failed: bool = False


class Removals:
    """Removes obsolete files after a delay, and retries until that works. After a crash the next start removes them.

    Removals have their own thread, because removing a topic with 10,000 partitions takes seconds.
    """

    def __init__(self, writes: BackgroundPool) -> None:
        """Work that is pending on ``writes`` runs first, because it may touch the files to be removed."""
        self._writes = writes
        self._background = Background("walrus-removals")
        self._queue = WorkQueue(self._remove, MAX_CONCURRENT_REMOVALS, logger, "removing files")

    def add(self, what: str, work: Callable[[], None], delay_ms: int = 0) -> None:
        """Run `work` after the delay. It must be safe to repeat. Called on the event loop's thread."""
        if delay_ms:
            self._queue.add_later(_Removal(what, work), min(delay_ms / 1000, MAX_REMOVAL_DELAY_S))
        else:
            self._queue.add(_Removal(what, work))

    def start_now(self) -> None:
        """Start all delayed removals now."""
        self._queue.retry_now()

    async def stop(self) -> None:
        """Try each remaining removal once, and stop the thread. The caller must stop the ``writes`` threads first."""
        await self._queue.finish()
        await self._background.stop()

    async def _remove(self, removal: _Removal) -> None:
        await self._writes.drained()
        try:
            await self._background.run(removal.work)
        except OSError as error:
            if not removal.has_failed:
                logger.warning("%s failed, and will be tried again: %s", removal.what, error)
            removal.has_failed = True
            self._queue.retry(removal)

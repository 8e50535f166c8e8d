"""A node's lifecycle state: starting, serving, stopping or failed."""

import asyncio
from collections.abc import Awaitable, Callable
from enum import IntEnum, auto

from walrusmq.runtime.work.tasks import start_task

STARTING = "starting"
STOPPING = "stopping"
ROUTINE = (STARTING, STOPPING)
"""The states in which a healthy node doesn't serve. /readyz and other nodes get these words, so they can't change."""


class Phase(IntEnum):
    """How far a node's stop has come. It never goes back. ``stopping/sequence`` has the steps of each phase."""

    RUNNING = auto()
    DRAINING = auto()
    """It was told to stop, but still counts as a node that stays."""
    STOPPING = auto()
    """It is sure to stop, even if the metadata doesn't say so yet."""
    SHUTTING_DOWN = auto()
    """It begins no more background work, and isn't ready."""
    CLOSING = auto()
    """It serves no more clients."""


class Lifecycle:
    """The state of one run of a node. The node's owner waits for ``has_failed``, and then stops it."""

    def __init__(self) -> None:
        self.phase = Phase.RUNNING
        self.is_serving = False
        """Whether it has started, and takes requests from clients."""
        self.is_withdrawn = False
        """Whether it has stopped serving because the cluster has removed it."""
        self.is_aside = False
        """Whether it leaves its clients to other nodes for now, because its disk hangs or fails."""
        self.is_cluster_stopping: Callable[[], bool] = lambda: False
        """See `Majority.is_cluster_stopping`. Segments then keep their leaders and their members."""
        self.is_in_last_upload = False
        """Whether it takes part in the cluster's last upload, for which lost members must be replaced after all."""
        self.is_killed = False
        """Whether it is stopping without notifying anyone."""
        self.failure: BaseException | None = None
        """The fatal error, if any."""
        self.has_failed = asyncio.Event()

    def advance(self, phase: Phase) -> None:
        """Enter this phase, unless the stop is past it already."""
        self.phase = max(self.phase, phase)
        if self.phase is Phase.CLOSING:
            self.is_serving = False

    @property
    def is_sure_to_stop(self) -> bool:
        return self.phase >= Phase.STOPPING

    @property
    def is_shutting_down(self) -> bool:
        return self.phase >= Phase.SHUTTING_DOWN

    @property
    def is_in_service(self) -> bool:
        """Whether it serves clients, and may lead partitions."""
        return self.is_serving and not (self.is_aside or self.is_killed)

    @property
    def keeps_lost_members(self) -> bool:
        """Whether drops and failovers wait. Otherwise the nodes that exit last would be needed for a restart."""
        return not self.is_in_last_upload and self.is_cluster_stopping()

    def fail(self, error: BaseException) -> None:
        """Record a fatal error."""
        self.is_serving = False
        self.failure = error
        self.has_failed.set()

    async def unless_failed[T](self, work: Awaitable[T]) -> T:
        """Wait for the work. If the node fails meanwhile, raise that error."""
        task = asyncio.ensure_future(work)
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        failed = start_task(self.has_failed.wait())
        try:
            await asyncio.wait((task, failed), return_when=asyncio.FIRST_COMPLETED)
            if self.failure is not None:
                raise self.failure
            return await task
        finally:
            task.cancel()
            failed.cancel()

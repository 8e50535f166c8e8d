"""Holds answers back while a partition is about to get a new leader.

A failover takes a fraction of a second. A client that is told of a dead leader, or of none, backs off for longer.
Listings of groups and transactions are refused meanwhile, because they would be incomplete.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import EndSession, RegisterNode, RolloverSegment
from walrusmq.broker.metadata.image import ClusterImage, ImageReplaced, PartitionImage
from walrusmq.protocol.errors import CoordinatorLoadInProgress
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.rollover_reason import RolloverReason

MAX_WAIT_S = 0.8
"""The longest wait. It counts from the last change in any node's state, so a lasting outage delays no responses."""
REFUSE_LISTINGS_S = 10.0
"""How long after a node's start or death a listing may be refused.

A failover that takes longer is an outage. Listings then return whatever is available, as in Kafka.
"""
RECHECK_S = 0.1
"""How often a wait checks its partition again. It can also end without a failover, as when the leader reconnects."""


class FailoverWaits:
    """Lets a request wait for the end of a failover, but never for longer than `MAX_WAIT_S`."""

    def __init__(
        self,
        image: ClusterImage,
        is_connected: Callable[[int], bool],
        slicer: TimeSlicer,
        monotonic: Callable[[], float],
    ) -> None:
        self._image = image
        self._is_connected = is_connected
        self._slicer = slicer
        self._monotonic = monotonic
        self._sessions_changed_s = float("-inf")
        """When the metadata last showed that a node has started or died. Either can fence a partition's leader."""
        self._nodes: object = None
        """The nodes' states at the last check, for detecting a change."""
        self._until_s = 0.0
        self._changed = asyncio.Event()
        image.subscribe(self._follow)

    @property
    def is_possible(self) -> bool:
        """Whether a node has changed so recently that a failover may be under way."""
        if len(self._image.nodes) < 2:
            return False
        nodes = [(node.incarnation, node.is_live, self._is_connected(node.id)) for node in self._image.nodes.values()]
        now_s = asyncio.get_running_loop().time()
        if nodes != self._nodes:
            self._nodes = nodes
            self._until_s = now_s + MAX_WAIT_S
        return now_s < self._until_s

    def is_under_way(self, partition: PartitionImage) -> bool:
        """Whether the partition's leader has just gone, and another member can take over."""
        return self._needs_leader(partition) and self.is_possible

    def _needs_leader(self, partition: PartitionImage) -> bool:
        """Whether the leader is lost, and a replica is live.

        A broken connection to the leader counts as a loss. Clients notice a crash at the same moment, which is before
        the controller fences the leader.
        """
        segment = partition.open
        image = self._image
        has_lost = segment.is_replicated and (image.is_fenced(partition) or not self._is_connected(segment.leader))
        return has_lost and any(map(image.is_live, segment.members))

    async def wait(self, partitions: Iterable[PartitionImage]) -> None:
        """Return once none of these partitions has a failover under way, or after `MAX_WAIT_S`."""
        if not self.is_possible:
            return
        loop = asyncio.get_running_loop()
        until_s = loop.time() + MAX_WAIT_S
        async for partition in self._slicer.each(partitions):
            while self.is_under_way(partition) and (left_s := until_s - loop.time()) > 0:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(left_s, RECHECK_S)):
                        await self._changed.wait()

    async def wait_for(self, partition: PartitionImage | None) -> None:
        """Like `wait`, for one partition or none."""
        if partition is not None and self._needs_leader(partition):
            await self.wait([partition])

    def check_listable(self, topic_name: str) -> None:
        """Raise CoordinatorLoadInProgress while a partition of this coordinator's topic is between two leaders.

        A client lists groups or transactions by asking every node for the ones that it coordinates. No node would
        report the ones in a leaderless partition, and the list would look complete. A crashed leader that isn't fenced
        yet needs no check: it is still among the brokers, so the client's request to it fails.
        """
        image = self._image
        topic = self._image.topics_by_name.get(topic_name)
        if topic is None or self._monotonic() >= self._sessions_changed_s + REFUSE_LISTINGS_S:
            return
        if any(image.is_fenced(partition) and self._needs_leader(partition) for partition in topic.partitions):
            raise CoordinatorLoadInProgress(f"a partition of {topic_name} is about to get a new leader")

    def _follow(self, change: MetadataChange) -> None:
        command = change.command
        if isinstance(command, RegisterNode | EndSession | ImageReplaced):
            self._sessions_changed_s = self._monotonic()
        elif isinstance(command, RolloverSegment) and command.reason == RolloverReason.LEADER_LOST:
            self._changed.set()
            self._changed = asyncio.Event()

"""Supports ``removal``: counts the data that a node still has, reassigns it, and marks the node as *leaving*.

While a node is marked, the other nodes take over its partitions and segments.
"""

import logging
from contextlib import suppress
from typing import NamedTuple

from walrusmq.broker.cluster.disk_reports import DiskReports
from walrusmq.broker.cluster.peer_handlers import SendRequest
from walrusmq.broker.metadata.commands import MarkLeaving
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.node_removal import offsets_only_on
from walrusmq.broker.node_parts import NodeParts
from walrusmq.protocol.errors import KafkaError, UnknownTopicId
from walrusmq.runtime.text.plurals import counted, some_of
from walrusmq.runtime.timing.time_slicer import Steps, batches
from walrusmq.runtime.work.tasks import Tasks, all_of

logger = logging.getLogger("walrusmq.cluster")

ASKED_FOR_S = 30.0
"""The mark is cleared this long after the last removal request. Data that has already moved doesn't move back."""
HAND_OVERS_AT_ONCE = 50
"""Planning so many takes a few milliseconds."""
MAX_LISTED_PARTITIONS = 10
MAX_LISTED_RANGES = 3
"""How many partitions a refusal lists, and how many ranges of offsets for each. The rest are only counted."""


class SegmentCounts(NamedTuple):
    """How many open segments a node leads and follows, and the number and size of its sealed segments."""

    led: int
    followed: int
    sealed: int
    size_bytes: int

    def __str__(self) -> str:
        followed = f"{self.followed} that it follows, " if self.followed else ""
        return (
            f"{counted(self.led, 'partition')} that it leads, {followed}"
            f"{counted(self.sealed, 'sealed segment')} with {self.size_bytes / 1e6:.1f} MB"
        )


def held_by(image: ClusterImage, node_id: int) -> Steps[SegmentCounts]:
    """Count the partitions and segments that a live node must move away before it is removed."""
    led = followed = sealed = size_bytes = 0
    for _, _, partition in list(image.partitions()):
        if partition.open.leader == node_id:
            led += 1
        if node_id in partition.open.members[1:]:
            followed += 1

        held = [tally for tally in partition.summary.tallies if node_id in tally.holders]
        sealed += sum(tally.segments for tally in held)
        size_bytes += sum(tally.size_bytes for tally in held)
        yield
    return SegmentCounts(led, followed, sealed, size_bytes)


def lost_with(image: ClusterImage, node_id: int) -> Steps[str]:
    """The partitions and offsets that may be lost with a node, in words. Empty if there are none."""
    listed = []
    count = 0
    for topic, index, partition in list(image.partitions()):
        if ranges := offsets_only_on(image, partition, (node_id,)):
            count += 1
            if count <= MAX_LISTED_PARTITIONS:
                offsets = some_of([str(span) for span in ranges[:MAX_LISTED_RANGES]], len(ranges))
                listed.append(f"{topic.name}-{index} (offsets {offsets})")
        yield
    return f"{counted(count, 'partition')}: {some_of(listed, count)}" if count else ""


class HandOver:
    """Gives a leaving node's compacted, internal and pinned partitions to the emptiest nodes that keep the racks apart.

    Otherwise whichever node stands in for it would keep them.
    """

    def __init__(self, parts: NodeParts, send_request: SendRequest) -> None:
        self._parts = parts
        self._image = parts.image
        self._reports = DiskReports(parts.image, parts.slicer, send_request)

    async def reassign(self, node_id: int) -> None:
        """Take the node out of those partitions' assignments. Raises as `Proposer.propose`."""
        from walrusmq.broker.placement.holdings import Holdings, fixed_partitions

        parts = self._parts
        image = self._image

        keys = await parts.slicer.run(fixed_partitions(image, parts.settings, node_id))
        if not keys:
            return

        holdings = Holdings(parts.settings, await self._reports.collect())
        await parts.slicer.run(holdings.count(image))
        async for some in parts.slicer.each(batches(keys, HAND_OVERS_AT_ONCE)):
            commands = filter(None, (holdings.hand_over(image, key, node_id) for key in some))
            with suppress(UnknownTopicId):  # a topic that has just been deleted needs no hand-over
                await all_of(*map(parts.proposer.propose_batched, commands))


class LeavingMarks:
    """The controller keeps a node marked for as long as its removal keeps being requested."""

    def __init__(self, parts: NodeParts, tasks: Tasks) -> None:
        self._awake = parts.awake
        self._image = parts.image
        self._proposer = parts.proposer
        self._tasks = tasks
        self._asked_s: dict[int, float] = {}
        self._term = 0

    async def keep(self, node_id: int) -> None:
        """Mark the node, or keep its mark. Raises as `Proposer.propose`."""
        self._asked_s[node_id] = self._awake.monotonic()
        if not self._image.nodes[node_id].is_leaving:
            await self._proposer.propose(MarkLeaving(node_id=node_id, is_leaving=True))
            logger.info("node %d is leaving the cluster: the others take over its partitions and segments", node_id)

    def on_change(self) -> None:
        """Clear the marks whose removal requests have stopped. A new controller restarts the timeouts."""
        now_s = self._awake.monotonic()
        if self._term != self._proposer.log.term:
            self._term = self._proposer.log.term
            self._asked_s.clear()

        for node in self._image.nodes.values():
            if node.is_leaving and now_s >= self._asked_s.setdefault(node.id, now_s) + ASKED_FOR_S:
                del self._asked_s[node.id]
                self._tasks.run(self._clear(node.id), f"keeping node {node.id}")

    async def _clear(self, node_id: int) -> None:
        try:
            await self._proposer.propose(MarkLeaving(node_id=node_id, is_leaving=False))
        except KafkaError as error:
            logger.info("node %d is still marked as leaving: %s", node_id, error)
        else:
            logger.info("node %d stays in the cluster: nobody asks for its removal any more", node_id)

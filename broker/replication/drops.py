"""Takes followers out of the open segments that this node leads, without a seal. That is a *drop*.

It is for a follower that has ended, is disconnected, or is about to stop. The leader counts it for the high watermark
until the drop is applied. So the members that the metadata names always have every acknowledged record.
"""

import logging
from collections.abc import Callable, Iterable
from itertools import islice

from walrusmq.broker.metadata.commands import Drop, DropFollowers
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.replication.stream import ReplicatedSegment
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.work.work_queue import WorkQueue
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import PartitionKey

logger = logging.getLogger("walrusmq.replication")

STOPPING_TOGETHER_S = 0.1
"""How long a stopping node keeps its work. If the others are told to stop too, nothing should move."""
MAX_DROPS = 500
"""The limit on the segments in one command, which each node applies in one go."""


class Drops:
    """Proposes the drops, many in one command. If one fails while records wait for it, the partition rolls over."""

    def __init__(
        self, parts: NodeParts, led: LedPartitions, rollovers: Rollovers, is_connected: Callable[[int], bool]
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._led = led
        self._rollovers = rollovers
        self._is_connected = is_connected
        self._requested: dict[PartitionKey, Drop] = {}
        self._proposals: WorkQueue[None] = WorkQueue(self._propose_next, 1, logger, "dropping followers")

    async def stop(self) -> None:
        """Propose nothing more."""
        await self._proposals.stop()

    def request(self, key: PartitionKey) -> bool:
        """Drop the partition's absent followers soon. Returns False if it has none, or needs a rollover instead."""
        if (drop := self._plan(key)) is None:
            return False

        self._requested[key] = drop
        self._proposals.add(None)
        return True

    def stop_counting(self, keys: Iterable[PartitionKey]) -> None:
        """Let these partitions go on without the followers that the metadata shows as dropped."""
        for key in keys:
            if (segment := self._streamed(key)) is not None:
                for node_id in self._image.partition(*key).open.dropped_members:
                    segment.drop(node_id)

    def catch_up(self) -> None:
        """Apply the drops that a snapshot has skipped."""
        self.stop_counting((partition.topic_id, partition.index) for partition in self._led)

    def _streamed(self, key: PartitionKey) -> ReplicatedSegment | None:
        """Unlike `LedPartitions.get`, this opens no idle partition."""
        topic_id, index = key
        partition = self._led.by_id.get(topic_id, {}).get(index)
        followers = None if partition is None else partition.followers
        return followers if isinstance(followers, ReplicatedSegment) else None

    def _plan(self, key: PartitionKey) -> Drop | None:
        image = self._image
        topic_id, index = key
        topic = image.topics.get(topic_id)
        if topic is None or self._parts.lifecycle.is_shutting_down:
            return None

        partition = topic.partitions[index]
        config = self._led.log_config(topic)
        if not self._led.leads(partition) or self._led.moves.may_strand_readers(config):
            return None

        current = image.current_members(partition)
        absent = {
            node_id for node_id in partition.open.members[1:] if node_id not in current or image.is_stopping(node_id)
        }
        if (segment := self._streamed(key)) is not None:
            lags_or_refuses = any(map(self._is_connected, segment.lost - absent))
            if lags_or_refuses or not segment.partition.is_open:
                return None
            absent |= segment.lost

        needed = min_insync(image, partition, config)
        if not absent or not image.can_drop(partition, absent, needed):
            return None
        return Drop(
            topic_id=topic_id,
            partition=index,
            segment_id=partition.open.id,
            followers=sorted(absent),
            min_members=needed,
        )

    async def _propose_next(self, _: None) -> None:
        keys = list(islice(self._requested, MAX_DROPS))
        drops = [self._requested.pop(key) for key in keys]
        if self._requested:
            self._proposals.add(None)

        if drops := list(filter(self._is_pending, drops)):
            await self._propose(drops)

        async for key in self._parts.slicer.each(keys):
            if (segment := self._streamed(key)) is not None and segment.lost:
                self._rollovers.begin(segment.partition, RolloverReason.REPLICA_LOST)

    def _is_pending(self, drop: Drop) -> bool:
        """A drop may be requested again while it is under way."""
        if drop.topic_id not in self._image.topics:
            return False

        segment = self._image.partition(drop.topic_id, drop.partition).open
        return segment.id == drop.segment_id and any(node_id in segment.members for node_id in drop.followers)

    async def _propose(self, drops: list[Drop]) -> None:
        try:
            changed: list[PartitionKey] = await self._parts.proposer.propose(DropFollowers(drops=drops))
        except KafkaError as error:
            logger.debug("followers couldn't be dropped: %s", error)
            return

        if changed:
            self._parts.metrics.follower_drops += len(changed)
            node_ids = sorted({node_id for drop in drops for node_id in drop.followers})
            names = ", ".join(map(str, node_ids))
            logger.info("open segments go on without node %s (partitions: %d)", names, len(changed))

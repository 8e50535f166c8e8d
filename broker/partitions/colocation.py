"""Sends the sealed segments of compacted partitions to their leader, which needs all of them to compare keys.

A topic can become compacted after its segments have spread across the nodes, and a partition moves when its node is
drained. So each node sends what it holds of such a partition to the leader, as whole files (see `segment_copies`). The
leader compacts it once they have all arrived.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.placement import is_compacted
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.tasks import Tasks
from walrusmq.segments.local_segments import LocalSegment

if TYPE_CHECKING:
    from walrusmq.broker.data_folder import NodeIdentity
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
    from walrusmq.broker.partitions.segment_copies import SegmentCopies
    from walrusmq.broker.settings import Settings
    from walrusmq.runtime.time_slicer import TimeSlicer
    from walrusmq.segments.partition import Partition

logger = logging.getLogger("walrusmq.cleaner")

SHORTEST_PAUSE_S = 0.01
"""The minimum interval between checks, whatever ``log.cleaner.backoff.ms`` says."""


class Colocation:
    """Checks for segments to send every ``log.cleaner.backoff.ms``."""

    def __init__(
        self,
        me: NodeIdentity,
        settings: Settings,
        image: ClusterImage,
        slicer: TimeSlicer,
        copies: Callable[[], SegmentCopies],
    ) -> None:
        """``copies`` is called when there is something to send."""
        self._me = me
        self._settings = settings
        self._image = image
        self._slicer = slicer
        self._copies = copies
        self._tasks = Tasks(logger)
        self._problem = ""

    def start(self) -> None:
        """Start the periodic check."""
        self._tasks.every(self._pause_s, self._look, "the check for segments that other nodes need")

    def send_now(self, partition: Partition) -> None:
        """Start sending the segments of a compacted partition that has just moved to another node."""
        topic = self._image.topics.get(partition.topic_id)
        if topic is not None:
            sending = self._send(topic, partition.index, topic.partitions[partition.index])
            self._tasks.run(sending, f"sending {partition} to its leader")

    async def stop(self) -> None:
        """Abandon the current copy, and stop."""
        await self._tasks.end()

    def _pause_s(self) -> float:
        return max(self._settings.log_cleaner_backoff_ms / 1000, SHORTEST_PAUSE_S)

    async def _look(self) -> None:
        if len(self._image.nodes) <= 1:
            return
        async for topic in self._slicer.each(list(self._image.topics.values())):
            if not is_compacted(topic, self._settings):
                continue
            async for index in self._slicer.each(range(len(topic.partitions))):
                await self._send(topic, index, topic.partitions[index])

    async def _send(self, topic: TopicImage, index: int, partition: PartitionImage) -> None:
        """Send this node's segments to the leader. Failures are retried at the next check."""
        me = self._me.node_id
        for segment in [segment for segment in partition.sealed if me in segment.members]:
            leader = partition.open.leader
            if leader == me or not self._image.is_live(leader):
                return
            try:
                await self._copies().move(LocalSegment(topic.name, topic.id, index, segment), me, leader)
            except (KafkaError, TransportError, OSError) as error:
                problem = f"can't send segment {segment.id} of {topic.name}-{index} to node {leader} yet: {error}"
                if problem != self._problem:
                    logger.warning("%s", problem)
                self._problem = problem
                return

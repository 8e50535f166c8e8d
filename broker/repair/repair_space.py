"""Stops repair from filling the remaining nodes' disks when it replaces the replicas of a dead node."""

import math
from collections.abc import Callable
from functools import partial

from walrusmq.broker.metadata.holders import is_gathered, live_holders
from walrusmq.broker.metadata.image import TopicImage
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.partition_sizes import total_replica_size
from walrusmq.broker.repair.segment_names import find_sealed, name_of
from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.work.tasks import SharedWork
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.store import SegmentStore

RECOUNT_S = 1.0
"""How long a count of the held bytes is reused, since counting takes a pass over all segments."""


class RepairSpace:
    """Decides whether this node has room for another replica of a sealed segment.

    The last part of the disk is kept for new records. Only an urgent transfer may use it.
    """

    def __init__(self, parts: NodeParts, store: SegmentStore, log_config: Callable[[TopicImage], LogConfig]) -> None:
        self._parts = parts
        self._store = store
        self._log_config = log_config
        self._counting = SharedWork()
        self._held_bytes = 0
        self._counted_s = -math.inf

    async def check(self, replica: LocalSegment, space: DiskSpace) -> None:
        """Raise NotLeaderOrFollower if the replica doesn't fit.

        ``space`` describes the disk as it would be after copying.
        """
        if space.is_exhausted or (space.is_full and not self._replaces_own(replica)):
            raise NotLeaderOrFollower(str(space))
        if space.has_room_for_repair(space.total_bytes) or not self._can_wait(replica):
            return

        parts = self._parts
        if parts.clock.monotonic() > self._counted_s + RECOUNT_S:
            held = await self._counting.outcome(
                None, partial(total_replica_size, parts.image, self._store, parts.slicer)
            )
            self._held_bytes = held.size_bytes
            self._counted_s = parts.clock.monotonic()

        if not space.has_room_for_repair(self._held_bytes):
            raise NotLeaderOrFollower(f"{space}, which it keeps for new records: add a node, or make room")

    def _replaces_own(self, replica: LocalSegment) -> bool:
        """Whether it is a new generation of a segment that this node holds. The old one's space will then be free."""
        current = find_sealed(self._parts.image, name_of(replica))
        if current is None or current.segment.generation >= replica.segment.generation:
            return False
        return self._store.holds(current.segment)

    def _can_wait(self, replica: LocalSegment) -> bool:
        """Whether the transfer of a replica isn't urgent.

        It is urgent if it is a new generation (compaction frees space), if this node leads a partition that needs all
        its segments here, or if fewer than ``min.insync.replicas`` live nodes hold the segment.
        """
        image = self._parts.image
        if find_sealed(image, name_of(replica)) != replica:
            return False

        topic = image.topics[replica.topic_id]
        partition = topic.partitions[replica.index]
        config = self._log_config(topic)
        if is_gathered(config) and partition.open.leader == self._parts.me.node_id:
            return False
        return len(live_holders(image, replica.segment)) >= min_insync(image, partition, config)

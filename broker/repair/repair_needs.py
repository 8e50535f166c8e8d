"""Asks the holders and the object store whether they can do without a log. ``removal_rule`` judges the answers."""

from typing import TYPE_CHECKING

from walrusmq.broker.metadata.holders import shortage
from walrusmq.broker.repair.replica_repair import ReplicaRepair
from walrusmq.broker.repair.segment_names import SegmentName, name_of
from walrusmq.segments.sealed.local_segments import LocalSegment

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from walrusmq.broker.metadata.image import ClusterImage, TopicImage
    from walrusmq.broker.repair.transfers import Transfers
    from walrusmq.segments.segment import SealedSegment
    from walrusmq.segments.store import SegmentStore


class RepairNeeds:
    """``is_corrupt`` says whether this node has found damage in its own replica of a segment."""

    def __init__(
        self,
        image: ClusterImage,
        store: SegmentStore,
        transfers: Transfers,
        replica_repair: ReplicaRepair,
        is_corrupt: Callable[[SegmentName], bool],
    ) -> None:
        self._image = image
        self._store = store
        self._local = transfers.local
        self._stored = transfers.stored
        self._replica_repair = replica_repair
        self._is_corrupt = is_corrupt

    async def is_needed(self, current: LocalSegment, generation: int, size: int) -> bool:
        """Whether a repair may need this log, although the metadata doesn't list it. Raises KafkaError, OSError.

        If no live holder has the segment and this log is whole, this node becomes a holder.
        """
        image = self._image
        segment = current.segment
        # For a segment in the object store, `is_last_replica` decides, just before the removal.
        if self._store.holds(segment) or not segment.size_bytes or segment.stored_key:
            return False

        is_current = generation == segment.generation
        if not await self._replica_repair.is_held_elsewhere(current):
            if is_current and size >= segment.size_bytes:
                await self._replica_repair.adopt(current)
            return True
        return is_current and shortage(image, image.partition(current.topic_id, current.index), segment) is not None

    async def is_any_in_need(self, topic: TopicImage, index: int, segments: Iterable[SealedSegment]) -> bool:
        """Whether a log from before or after a merge may be the last replica of one. Raises KafkaError, OSError."""
        for segment in segments:
            other = LocalSegment(topic.name, topic.id, index, segment)
            if self._store.holds(segment):
                size = await self._local.size_of(other)
                if size < segment.size_bytes or self._is_corrupt(name_of(other)):
                    return True
            elif await self.is_needed(other, -1, 0) or await self.is_last_replica(other):
                return True
        return False

    async def is_last_replica(self, current: LocalSegment) -> bool:
        """Whether an uploaded segment has no other live holder, and no intact object either. Raises KafkaError."""
        segment = current.segment
        if (
            not segment.stored_key
            or self._store.holds(segment)
            or await self._replica_repair.is_held_elsewhere(current)
        ):
            return False
        return not await self._stored.is_intact(segment)

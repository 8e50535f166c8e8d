"""What a snapshot holds for a compacted partition whose uploads are behind. No I/O.

Such a partition is *stale*: older than its snapshot. The snapshot's description says how old, for alerts and restores.
If the partition's present segments can't be restored (see ``rewrites``), it is copied from the previous snapshot.
"""

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.object_store.lineage import StalePartition
from walrusmq.broker.object_store.rewrites import lacks_object

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import PartitionImage, TopicImage


@dataclass(slots=True)
class PreviousSnapshot:
    """The newest readable snapshot. If there is none, its image is empty, and it has the new snapshot's time."""

    taken_ms: int
    image: ClusterImage = field(default_factory=ClusterImage)
    stale: dict[tuple[str, int], StalePartition] | None = None
    """Its stale partitions, by topic name and index. None if it doesn't say."""

    def partition(self, topic: TopicImage, index: int) -> PartitionImage | None:
        earlier = self.image.topics.get(topic.id)
        return earlier.partitions[index] if earlier and index < len(earlier.partitions) else None

    def stand_in(self, topic: TopicImage, index: int) -> PartitionImage:
        """What to store for a partition whose present segments may not be restorable."""
        present = topic.partitions[index]
        earlier = self.partition(topic, index)
        if earlier is None or _has_only_grown(earlier, present):
            return present
        return self.as_it_was(topic, index)

    def as_it_was(self, topic: TopicImage, index: int) -> PartitionImage:
        """A partition without anything that it has gained since this snapshot."""
        present = topic.partitions[index]
        if (earlier := self.partition(topic, index)) is None:
            opened = replace(present.open, first_offset=present.log_start_offset, transactions=())
            return replace(present, sealed=[], tails=(), open=opened)

        # Records that were deleted since then stay deleted.
        earlier = replace(earlier, sealed=earlier.sealed[:])
        earlier.move_log_start(min(present.log_start_offset, earlier.open.first_offset))
        return earlier

    def describe(self, topic: TopicImage, index: int, stored: PartitionImage) -> StalePartition:
        """Describe a stale partition, for which the new snapshot has ``stored``."""
        stored_offset = next(filter(lacks_object, stored.sealed), stored.open).first_offset
        if self.stale is None:
            as_of_ms = last_stored_ms(stored, self.taken_ms)
        elif (earlier := self.stale.get((topic.name, index))) and stored_offset < earlier.end_offset:
            as_of_ms = earlier.as_of_ms
        else:  # the store has all that the previous snapshot should have had
            as_of_ms = self.taken_ms

        present = topic.partitions[index]
        return StalePartition(
            topic=topic.name,
            partition=index,
            as_of_ms=as_of_ms,
            first_offset=stored_offset,
            end_offset=max([present.open.first_offset, *(tail.end_offset for tail in present.tails)]),
        )


def last_stored_ms(partition: PartitionImage, latest_ms: int) -> int:
    """Estimate until when a partition is stored, from its records' timestamps. It is ``latest_ms`` at most."""
    newest_ms = -1
    for segment in partition.sealed:
        if lacks_object(segment) and newest_ms >= 0:
            break
        newest_ms = max(newest_ms, segment.max_timestamp)
    return newest_ms if 0 <= newest_ms < latest_ms else latest_ms


def _has_only_grown(earlier: PartitionImage, present: PartitionImage) -> bool:
    """Whether compaction has changed nothing in between."""
    known = [(segment.id, segment.generation) for segment in earlier.sealed]
    if known != [(segment.id, segment.generation) for segment in present.sealed[: len(known)]]:
        return False

    offset = earlier.open.first_offset
    for segment in present.sealed[len(known) :]:
        if segment.generation or segment.first_offset != offset:
            return False
        offset = segment.end_offset
    return offset == present.open.first_offset

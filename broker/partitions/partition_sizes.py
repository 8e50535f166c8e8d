"""How much of each partition is on this node: its replicas of the open segment and of sealed ones."""

from collections.abc import Iterator
from itertools import takewhile
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.store import SegmentStore

if TYPE_CHECKING:
    from walrusmq.protocol.messages.internal.describe_node import LedSegment


class ReplicaSize(NamedTuple):
    """The size of a node's replicas: the number of offsets from the log start on, and the bytes of all batches."""

    entries: int
    size_bytes: int


def replica_size_of(topic: TopicImage, index: int, store: SegmentStore) -> ReplicaSize | None:
    """Measure this node's replicas of a partition's segments. Returns None if the node has no replica."""
    partition = topic.partitions[index]
    here = [tally for tally in partition.summary.tallies if store.node_id is None or store.node_id in tally.holders]
    if not here and store.node_id not in partition.open.members:
        return None

    start = partition.log_start_offset
    entries = sum(tally.entries for tally in here)
    size_bytes = sum(tally.size_bytes for tally in here)
    for segment in takewhile(lambda sealed: sealed.first_offset < start, partition.sealed if here else ()):
        if store.holds(segment):
            entries -= min(start, segment.end_offset) - segment.first_offset

    opened = store.get(topic.id, index) or store.followed.get((topic.id, index))
    if opened is not None and opened.log.segment.id == partition.open.id:  # otherwise it has no open log yet
        log = opened.log
        entries += log.end_offset - max(log.segment.first_offset, start)
        size_bytes += log.position
    return ReplicaSize(entries, size_bytes)


async def total_replica_size(image: ClusterImage, store: SegmentStore, slicer: TimeSlicer) -> ReplicaSize:
    """Sum `replica_size_of` over all partitions."""
    entries = size_bytes = 0
    async for held in slicer.each(_each(image, store)):
        if held is not None:
            entries += held.entries
            size_bytes += held.size_bytes
    return ReplicaSize(entries, size_bytes)


async def led_segments(store: SegmentStore, slicer: TimeSlicer) -> list[LedSegment]:
    """The open segments that this node leads, unless they are empty and no share group reads them."""
    from walrusmq.protocol.messages.internal.describe_node import LedSegment

    return [
        LedSegment(
            topic_id=partition.topic_id,
            partition=partition.index,
            segment_id=partition.log.segment.id,
            size_bytes=partition.log.position,
            has_share_groups=bool(partition.share_groups),
        )
        async for partition in slicer.each(list(store))
        if partition.log.position or partition.share_groups
    ]


def _each(image: ClusterImage, store: SegmentStore) -> Iterator[ReplicaSize | None]:
    for topic in list(image.topics.values()):
        for index, partition in enumerate(topic.partitions):
            is_used = partition.sealed or store.get(topic.id, index) or store.followed.get((topic.id, index))
            yield replica_size_of(topic, index, store) if is_used else None

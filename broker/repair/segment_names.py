"""Names a sealed segment, so that its current metadata can be found again after a wait."""

from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import place_of


class SegmentName(NamedTuple):
    """A segment of a partition."""

    topic_id: bytes
    partition: int
    segment_id: int


def name_of(held: LocalSegment) -> SegmentName:
    return SegmentName(held.topic_id, held.index, held.segment.id)


def find_sealed(image: ClusterImage, name: SegmentName) -> LocalSegment | None:
    """The segment's current metadata, if it is still part of its partition."""
    topic = image.topics.get(name.topic_id)
    if topic is None or not 0 <= name.partition < len(topic.partitions):
        return None
    sealed = topic.partitions[name.partition].sealed
    place = place_of(sealed, name.segment_id)
    return None if place is None else LocalSegment(topic.name, topic.id, name.partition, sealed[place])

"""Moves each restored partition past the offsets that the old cluster may have given out, and no further. No I/O.

A reader that keeps its own position would otherwise skip the new records that get the offsets of lost ones.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.floors import NUMBERS_PER_MS, OFFSET_STEP
from walrusmq.broker.metadata.topics import INTERNAL_TOPICS

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage, TopicImage
    from walrusmq.segments.segment import PartitionKey


def known_ends(image: ClusterImage) -> dict[PartitionKey, int]:
    """How far each partition had come according to a snapshot, whether or not the store has those records."""
    return {
        (topic.id, index): max([partition.open.first_offset, *(tail.end_offset for tail in partition.tails)])
        for topic, index, partition in image.partitions()
    }


def skip_used_offsets(
    image: ClusterImage, ends: dict[PartitionKey, int], age_ms: int, has_ended: Callable[[TopicImage, int], bool]
) -> int:
    """Returns how many partitions now have a gap.

    ``age_ms`` is the snapshot's age. ``has_ended`` says that a partition has had no record beyond its known end.
    Otherwise it may have filled its open segment, and then gone on as fast as a node can.
    """
    unknown = OFFSET_STEP + max(0, age_ms) * NUMBERS_PER_MS
    count = 0

    for topic, index, partition in image.partitions():
        if topic.name in INTERNAL_TOPICS:
            continue

        first_offset = max(partition.open.first_offset, ends[topic.id, index])
        if not has_ended(topic, index):
            first_offset += unknown
            topic.offset_floor = max(topic.offset_floor, unknown)  # for partitions that were added since

        count += first_offset > partition.open.first_offset
        partition.open = replace(partition.open, first_offset=first_offset)
        partition.segments_changed()
    return count

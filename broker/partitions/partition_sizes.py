"""How much of each partition is on this node: the open segment if it leads it, and the sealed ones that it holds."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.runtime.time_slicer import TimeSlicer


class Held(NamedTuple):
    """What a node holds of a partition: the offsets that consumers can read, and the bytes of all batches."""

    entries: int
    size_bytes: int


def held_of(topic: TopicImage, index: int, led: LedPartitions) -> Held | None:
    """What this node holds of a partition; None if it neither leads it nor holds a segment of it."""
    partition = topic.partitions[index]
    here = [segment for segment in partition.sealed if led.node_id in segment.members]
    is_led = partition.open.leader == led.node_id
    if not (here or is_led):
        return None
    start = partition.log_start_offset
    entries = sum(segment.end_offset - max(segment.first_offset, start) for segment in here)
    size_bytes = sum(segment.size_bytes for segment in here)
    opened = led.by_id.get(topic.id, {}).get(index) if is_led else None
    if opened is not None:  # otherwise it has no open log yet
        log = opened.log
        entries += log.end_offset - max(log.segment.first_offset, start)
        size_bytes += log.position
    return Held(entries, size_bytes)


async def holdings(image: ClusterImage, led: LedPartitions, slicer: TimeSlicer) -> Held:
    """What this node holds of all partitions."""
    entries = size_bytes = 0
    async for held in slicer.each(_each(image, led)):
        if held is not None:
            entries += held.entries
            size_bytes += held.size_bytes
    return Held(entries, size_bytes)


def _each(image: ClusterImage, led: LedPartitions) -> Iterator[Held | None]:
    for topic in list(image.topics.values()):
        for index in range(len(topic.partitions)):
            yield held_of(topic, index, led)

"""Walks through the segments and tails that the metadata has, a few at a time. The image may change meanwhile."""

import logging
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import EndSession, RegisterNode, ResourceType, SetConfigs
from walrusmq.broker.metadata.store_claim import ClaimStore, segment_in
from walrusmq.runtime.work.work_queue import WorkQueue
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import place_of

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
    from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer
    from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.store")

SEGMENTS_PER_STEP = 500
STORE_CONFIGS = "remote."
"""Every config that decides whether a topic is stored has this in its name."""


def pages_of(partition: PartitionImage) -> Iterator[list[SealedSegment]]:
    """Yield a partition's sealed segments in short lists. The last list is empty, so that the caller can pause."""
    page = partition.sealed[:SEGMENTS_PER_STEP]
    while page:
        yield page
        place = bisect_right(partition.sealed, page[-1].id, key=attrgetter("id"))
        page = partition.sealed[place : place + SEGMENTS_PER_STEP]
    yield page


def objects_of(partition: PartitionImage) -> Iterator[list[SealedSegment]]:
    """Like `pages_of`, but only what has an object. The tails come first, because they may become sealed segments."""
    yield [tail.as_segment() for tail in partition.tails if tail.stored_key]
    for page in pages_of(partition):
        yield [segment for segment in page if segment.stored_key]


def partitions_of(topics: Iterable[TopicImage]) -> Iterator[tuple[TopicImage, int, PartitionImage]]:
    return ((topic, index, partition) for topic in list(topics) for index, partition in enumerate(topic.partitions))


def sealed_segments(image: ClusterImage) -> Iterator[LocalSegment | None]:
    """Yield all sealed segments, and now and then None so the caller can pause."""
    for topic, index, partition in partitions_of(image.topics.values()):
        for page in pages_of(partition):
            yield from (LocalSegment(topic.name, topic.id, index, segment) for segment in page)
            yield None


def partition_at(image: ClusterImage, key: str) -> tuple[TopicImage, int, int] | None:
    """The topic, the partition's index and the segment id in an object's key. None if there is no such partition."""
    try:
        topic_id, index, segment_id = segment_in(key)
    except ValueError:  # somebody else's file
        return None
    topic = image.topics.get(topic_id)
    return (topic, index, segment_id) if topic is not None and 0 <= index < len(topic.partitions) else None


def segment_at(image: ClusterImage, key: str) -> Steps[LocalSegment | None]:
    """The sealed segment that has this object."""
    if (found := partition_at(image, key)) is None:
        return None
    topic, index, segment_id = found
    partition = topic.partitions[index]
    place = place_of(partition.sealed, segment_id)
    if place is None or partition.sealed[place].stored_key != key:
        # A tail that has become a segment has another id than its key says, and so may the segments after it.
        for page in pages_of(partition):
            if moved := [segment for segment in page if segment.stored_key == key]:
                return LocalSegment(topic.name, topic.id, index, moved[0])
            yield
        return None
    return LocalSegment(topic.name, topic.id, index, partition.sealed[place])


class Scans:
    """Looks in the background for sealed segments that have no object in the cluster's folder, and reports each."""

    def __init__(self, image: ClusterImage, slicer: TimeSlicer, *on_found: Callable[[LocalSegment], None]) -> None:
        self._image = image
        self._slicer = slicer
        self._on_found = on_found
        self._queue: WorkQueue[str | None] = WorkQueue(self._scan, 1, logger, "looking for segments to store")

    async def stop(self) -> None:
        await self._queue.stop()

    def follow(self, change: MetadataChange) -> None:
        """Scan again if a command may have changed which segments need an upload, or which node must do it."""
        match command := change.command:
            case _ if change.affects_everything or isinstance(command, RegisterNode | EndSession):
                self.schedule()
            case SetConfigs() if any(STORE_CONFIGS in config.name for config in command.configs):
                self.schedule(command.name if command.resource_type == ResourceType.TOPIC else None)
            case ClaimStore() if command.folder:
                self.schedule()

    def schedule(self, topic_name: str | None = None) -> None:
        """Scan one topic, or else all."""
        self._queue.add(topic_name)

    def _report(self, found: LocalSegment) -> None:
        for callback in self._on_found:
            callback(found)

    async def _scan(self, topic_name: str | None) -> None:
        await self._slicer.run(self._steps(topic_name))

    def _steps(self, topic_name: str | None) -> Steps[None]:
        image = self._image
        topics = image.topics.values() if topic_name is None else filter(None, [image.topics_by_name.get(topic_name)])
        for topic, index, partition in partitions_of(topics):
            for page in pages_of(partition):
                own = f"{image.store.folder}/"
                for segment in [
                    sealed for sealed in page if sealed.size_bytes and not sealed.stored_key.startswith(own)
                ]:
                    self._report(LocalSegment(topic.name, topic.id, index, segment))
                    yield
                yield

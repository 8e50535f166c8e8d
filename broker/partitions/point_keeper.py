"""Decides whether a deletion leaves a restore point, and ends the points that are too old or fill a disk."""

import logging
from collections.abc import Sequence
from operator import attrgetter
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import DeleteTopic, MoveLogStart
from walrusmq.broker.metadata.restore_points import RecordsPoint, former_name
from walrusmq.broker.settings.topic_defaults import RESTORE_MS
from walrusmq.broker.settings.value_types import MAX_INT64, Integer
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.limits.log_budget import LogBudget

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import TopicImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.retention")

MAX_HIDDEN_PARTITIONS = 10_000
"""A hidden partition costs memory like any other. Beyond this number, the topics that were deleted first go."""
EARLY_LINES = 20
"""How many points that end early are logged one by one in a period of `LogBudget.summed`."""
DISK_IS_FULL = "this node's disk is full"
TOO_MANY = f"the deleted topics have more than {MAX_HIDDEN_PARTITIONS} partitions"

type Ending = DeleteTopic | MoveLogStart


def end_of_points(topic: TopicImage, index: int, points: Sequence[RecordsPoint]) -> MoveLogStart:
    """The command that ends some restore points of a partition."""
    return MoveLogStart(
        topic_id=topic.id,
        partition=index,
        ended_points=[point.first_offset for point in points],
        restored_ms=topic.restored_ms,
    )


def end_of_topic(topic: TopicImage) -> DeleteTopic:
    """The command that ends a hidden topic."""
    return DeleteTopic(topic_id=topic.id, deleted_ms=topic.deleted_ms)


class PointKeeper:
    """The `Monitor` calls it with each check of retention. Its commands are refused if a restore comes first."""

    def __init__(self, parts: NodeParts, led: LedPartitions, store: SegmentStore) -> None:
        self._parts = parts
        self._image = parts.image
        self._led = led
        self._store = store
        self.lines = LogBudget.summed(logger, "restore points that ended early", lines=EARLY_LINES, per_source=1)

    def point_ms(self, topic: TopicImage) -> int:
        """The time for the restore point of a deletion that happens now, or 0 if it leaves none."""
        config = self._led.log_config(topic)
        if config.is_reserved or not (config.is_stored and self._image.has_restore_points and self._kept_ms(topic)):
            return 0
        if self._parts.disk.is_full():
            self._warn(topic, DISK_IS_FULL)
            return 0
        return self._parts.clock.now_ms()

    def until_ms(self, topic: TopicImage, deleted_ms: int) -> int:
        """When the restore point of a deletion at that time expires."""
        kept_ms = self._kept_ms(topic)
        return deleted_ms + kept_ms if kept_ms else 0  # even if the deletion's clock was ahead

    def _kept_ms(self, topic: TopicImage) -> int:
        own = topic.configs.get(RESTORE_MS)
        return self._parts.settings.topic_restore_ms if own is None else int(Integer(0, MAX_INT64).parse(own))

    async def expire(self) -> None:
        """On the controller, end the points whose time is over, and the hidden topics that are too many."""
        if self._parts.proposer.controller_id != self._parts.me.node_id:
            return

        now_ms = self._parts.clock.now_ms()
        slicer = self._parts.slicer
        hidden = [topic for topics in self._image.hidden_topics.values() for topic in topics]
        room = MAX_HIDDEN_PARTITIONS
        async for topic in slicer.each(sorted(hidden, key=attrgetter("deleted_ms"), reverse=True)):
            if not topic.is_hidden:  # it was restored meanwhile
                continue
            if self.until_ms(topic, topic.deleted_ms) <= now_ms:
                await self._end(topic, end_of_topic(topic))
            elif (room := room - len(topic.partitions)) < 0:
                await self._end(topic, end_of_topic(topic), TOO_MANY)

        async for topic in slicer.each(list(self._image.topics.values())):
            for index, partition in enumerate(topic.partitions):
                if over := [point for point in partition.points if self.until_ms(topic, point.last_ms) <= now_ms]:
                    await self._end(topic, end_of_points(topic, index, over))

    async def free_disk(self) -> None:
        """End the points that have records on this node. Those that are only in the object store stay."""
        async for topic in self._parts.slicer.each(list(self._image.topics.values())):
            if topic.is_hidden:
                if any(self._is_on_disk(topic, index, None) for index in range(len(topic.partitions))):
                    await self._end(topic, end_of_topic(topic), DISK_IS_FULL)
                continue

            for index, partition in enumerate(topic.partitions):
                if here := [point for point in partition.points if self._is_on_disk(topic, index, point)]:
                    await self._end(topic, end_of_points(topic, index, here), DISK_IS_FULL)

    def _is_on_disk(self, topic: TopicImage, index: int, point: RecordsPoint | None) -> bool:
        """Whether the end of a point would free space here. None stands for the whole partition."""
        partition = topic.partitions[index]
        me = self._parts.me.node_id
        opened = self._store.get(topic.id, index) or self._store.followed.get((topic.id, index))
        if point is None:
            is_held = any(me in tally.holders and tally.size_bytes for tally in partition.summary.tallies)
            is_in_doubt = opened is None and me in partition.open.members and self._image.is_fenced(partition)
            return is_held or is_in_doubt or (opened is not None and opened.log.position > 0)

        is_all_deleted = opened is None or opened.log.end_offset <= partition.log_start_offset
        if is_all_deleted and me in partition.open.members and partition.open.first_offset < point.end_offset:
            return True
        return any(
            me in segment.holders
            and point.first_offset < segment.end_offset
            and segment.first_offset < point.end_offset
            for segment in partition.deleted_segments()
        )

    async def _end(self, topic: TopicImage, command: Ending, early_because: str = "") -> None:
        try:
            await self._parts.proposer.propose(command)
        except KafkaError as error:
            logger.debug("a restore point of %s stays until the next check: %s", former_name(topic.name), error)
        else:
            if early_because:
                self._warn(topic, early_because)

    def _warn(self, topic: TopicImage, why: str) -> None:
        if self.lines.admits(name := former_name(topic.name)):
            logger.warning("a deletion in %s can't be undone: %s", name, why)

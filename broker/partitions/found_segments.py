"""At startup, records the segments that exist on this node's disk but not in the metadata.

They appear when an older copy of the metadata is restored, or when a running node's data folder is copied. Either way,
segments were sealed or compacted after the metadata was saved. This runs before any partition is opened.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import CompactSegment, RolloverReason, RolloverSegment
from walrusmq.broker.metadata.placement import is_compacted
from walrusmq.broker.partitions.rollovers import RETRY_S, rollover_command
from walrusmq.protocol.errors import KafkaError

if TYPE_CHECKING:
    from walrusmq.broker.data_folder import Identity
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
    from walrusmq.broker.metadata.proposer import Proposer
    from walrusmq.broker.settings import Settings
    from walrusmq.segments.facts import SealedSegment
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.partitions")

MAX_FAILURES = 20
"""How many proposals for a partition may fail, for example in an election, before its segments are set aside."""


async def record_found_segments(
    me: Identity, image: ClusterImage, proposer: Proposer, store: SegmentStore, settings: Settings
) -> None:
    """Check each partition that this node leads."""
    for topic, index, partition in list(image.partitions_led_by(me.node_id)):
        may_be_replaced = is_compacted(topic, settings)
        if store.may_have_unrecorded(topic.id, index, partition.open, is_compacted=may_be_replaced):
            try:
                await _record(me, topic, index, partition, proposer, store)
            except OSError as error:
                logger.error("%s-%d can't be read: the node continues without it: %s", topic.name, index, error)
            except KafkaError as error:
                logger.error("segments of %s-%d can't be recorded, and are set aside: %s", topic.name, index, error)


async def _record(
    me: Identity, topic: TopicImage, index: int, partition: PartitionImage, proposer: Proposer, store: SegmentStore
) -> None:
    """Propose one change at a time. Each updates ``partition``. Raises KafkaError, OSError."""
    count = failures = 0
    while (facts := await store.unrecorded(topic.name, topic.id, index, partition.sealed, partition.open)) is not None:
        try:
            await proposer.propose(_command(me, topic, index, partition, facts))
            count += 1
        except KafkaError:  # it may still have taken effect: check again
            failures += 1
            if failures == MAX_FAILURES:
                raise
            await asyncio.sleep(RETRY_S)
    if count:
        logger.warning(
            "the metadata was older than the files of %s-%d: recorded the segments found on disk (%d), up to offset %d",
            topic.name, index, count, partition.open.first_offset,
        )  # fmt: skip


def _command(
    me: Identity, topic: TopicImage, index: int, partition: PartitionImage, facts: SealedSegment
) -> RolloverSegment | CompactSegment:
    if facts.id == partition.open.id:
        return rollover_command(me, topic.id, index, facts, RolloverReason.RECOVERY, me.node_id)
    return CompactSegment(
        topic_id=topic.id,
        partition=index,
        segment_id=facts.id,
        generation=facts.generation,
        size_bytes=facts.size_bytes,
        max_timestamp=facts.max_timestamp,
        max_timestamp_offset=facts.max_timestamp_offset,
    )

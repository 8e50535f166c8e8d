"""Runs the broker's periodic maintenance on demand."""

from __future__ import annotations

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.partitions.cleaner import Cleaner
from walrusmq.broker.partitions.retention import Retention
from walrusmq.protocol.errors import UnknownTopicOrPartition
from walrusmq.segments.partition import Partition

__tracebackhide__ = True


async def roll_over(node: Services, topic: str) -> None:
    """Seal the open segment of each partition of a topic. Raises UnknownTopicOrPartition."""
    known = node.image.topics_by_name.get(topic)
    if known is None:
        raise UnknownTopicOrPartition(f"there is no topic {topic!r}")
    for index in range(len(known.partitions)):
        await node.requested_rollovers.roll_over(known.id, index)


async def compact(node: Services, cleaner: Cleaner) -> None:
    """Compact every topic with compaction enabled, up to its last record."""
    for partition in node.led:
        if partition.config.needs_keys:
            await _seal_records(node, partition)
    await cleaner.compact_all()


async def apply_retention(node: Services, retention: Retention) -> None:
    """Remove the records that exceed their topic's retention time or size."""
    now_ms = node.clock.now_ms()
    for partition in node.led:
        retention_ms = partition.config.retention_ms
        if retention_ms >= 0 and partition.is_open_past(now_ms - retention_ms):
            await _seal_records(node, partition)
    await retention.apply()


async def _seal_records(node: Services, partition: Partition) -> None:
    if partition.log_end_offset > partition.log.segment.first_offset:
        await node.requested_rollovers.roll_over(partition.topic_id, partition.index)

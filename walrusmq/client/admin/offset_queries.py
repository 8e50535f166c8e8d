"""Questions about offsets that our own commands and the test kit ask through an `Admin`. They aren't public API."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from walrusmq.client.consumer.isolation import IsolationLevel, isolation_of
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import bounded
from walrusmq.client.offsets import counting, lookups
from walrusmq.client.offsets.gaps import Gaps


@bounded
async def find_gaps(admin: Any, topics: Iterable[str]) -> dict[TopicPartition, Gaps]:
    """The offsets of each partition that lie in no segment."""
    return await lookups.find_gaps(admin._cluster, topics)


@bounded
async def find_next(admin: Any, spans: counting.Spans, isolation_level: IsolationLevel) -> dict[TopicPartition, int]:
    """The offset of each span's first record, if it has one that can be read."""
    firsts = await counting.find_firsts(admin._cluster, spans, isolation_of(isolation_level))
    return {where: offset for where, (offset, _) in firsts.items()}


@bounded
async def find_storage(admin: Any, topic: str) -> list[tuple[lookups.Segment, bool]]:
    """The segments of a topic, and whether the object store has each."""
    return await lookups.find_storage(admin._cluster, topic)

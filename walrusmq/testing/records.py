"""Reads records straight from the broker's logs, so that no fault can affect the read."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.overview.segment_map import gaps_of
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.segments.partition import Partition
from walrusmq.testing.contents import Span

__tracebackhide__ = True

READ_BYTES = 1 << 20
"""How much is read from a partition at a time."""
RETRY_S = 0.002
"""The retry interval while a segment's index is being built."""


async def records_of(node: Services, topic: str) -> list[Record]:
    """Every committed record of a topic, by partition and offset. Empty if there is no such topic."""
    known = node.image.topics_by_name.get(topic)
    found: list[Record] = []
    for index in range(len(known.partitions) if known is not None else 0):
        partition = node.led.get(topic, index)
        if partition is not None:
            found += [record async for record in _records_in(partition)]
    return found


async def spans_of(node: Services) -> dict[TopicPartition, Span]:
    """Where each partition of the users' topics begins and ends."""
    spans = {}
    for topic, index, _ in node.image.partitions():
        partition = None if is_internal(topic.name) else node.led.get(topic.name, index)
        if partition is not None:
            gaps = gaps_of(topic.partitions[index])
            spans[TopicPartition(topic.name, index)] = Span(partition.log_start_offset, partition.high_watermark, gaps)
    return spans


async def _records_in(partition: Partition) -> AsyncIterator[Record]:
    topic, index = partition.topic, partition.index
    offset, end = partition.log_start_offset, partition.high_watermark
    while offset < end:
        region = partition.read(offset, READ_BYTES, True)
        if region is None:
            await asyncio.sleep(RETRY_S)
            continue
        for batch in decode_batches(_bytes_of(region)):
            records = [] if batch.header.is_control else batch.records
            for each in records:
                if offset <= each.offset < end:
                    yield Record(topic, index, each.offset, each.timestamp, each.key, each.value, each.headers)
            offset = batch.header.last_offset + 1


def _bytes_of(region: FileRegion | bytes) -> bytes:
    if isinstance(region, bytes):
        return region
    try:
        return os.pread(region.handle.fd, region.size, region.position)
    finally:
        region.handle.unpin()

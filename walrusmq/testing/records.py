"""Reads records straight from the broker's logs, so that no fault can affect the read."""

from __future__ import annotations

import asyncio
import os

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.overview.segment_map import gaps_of
from walrusmq.client.records import Record
from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.segments.partition import Partition
from walrusmq.testing.contents import Span

__tracebackhide__ = True

READ_BYTES = 1 << 20
"""How much is read from a partition at a time."""
RETRY_S = 0.002
"""The retry interval while a segment's index is being built, or another node is asked."""


async def span_of(node: Services, partition: Partition) -> Span:
    """Where a partition begins and ends."""
    gaps = gaps_of(node.image.partition(partition.topic_id, partition.index))
    return Span(partition.log_start_offset, partition.high_watermark, gaps)


async def records_in(partition: Partition) -> list[Record]:
    """Every committed record of a partition. Raises NotLeaderOrFollower if the partition moves meanwhile."""
    topic, index = partition.topic, partition.index
    offset, end = partition.log_start_offset, partition.high_watermark
    found = []
    while offset < end:
        if partition.is_gone:
            raise NotLeaderOrFollower(f"{partition} has moved")
        region = partition.read(max(offset, partition.log_start_offset), READ_BYTES, True)
        if region is None:
            if partition.log_start_offset >= end:
                break
            await asyncio.sleep(RETRY_S)
            continue
        for batch in decode_batches(_bytes_of(region)):
            records = [] if batch.header.is_control else batch.records
            for each in records:
                if offset <= each.offset < end:
                    found.append(Record(topic, index, each.offset, each.timestamp, each.key, each.value, each.headers))
            offset = batch.header.last_offset + 1
    return found


def _bytes_of(region: FileRegion | bytes) -> bytes:
    if isinstance(region, bytes):
        return region
    try:
        return os.pread(region.handle.fd, region.size, region.position)
    finally:
        region.handle.unpin()

"""Reads records straight from the broker's logs, so that no fault can affect the read."""

from __future__ import annotations

import asyncio

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.broker.overview.tails import Tail, is_aborted
from walrusmq.client.offsets.gaps import joined
from walrusmq.client.records import Record
from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.runtime.system import native
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_committed, read_records
from walrusmq.segments.reads.committed_reads import CommittedRead
from walrusmq.testing.state.contents import Span, View

__tracebackhide__ = True

READ_BYTES = 1 << 20
"""How much is read from a partition at a time."""
MAX_COUNTED_OFFSETS = 10_000
"""How many offsets at a partition's end are searched for markers and aborted records. Earlier ones count as lag."""
RETRY_S = 0.002
"""The retry interval while a segment's index is being built, or another node is asked."""


async def span_of(node: Services, partition: Partition) -> Span:
    """Where a partition begins and ends."""
    tail = Tail(MAX_COUNTED_OFFSETS, MAX_COUNTED_OFFSETS)
    while not await node.slicer.run(tail.advance(partition, node.store.files)):
        await _pause(partition)
    gaps = joined(gaps_of(node.image.partition(partition.topic_id, partition.index)), list(tail.hidden))
    return Span(partition.log_start_offset, partition.high_watermark, gaps)


async def records_in(partition: Partition, view: View) -> list[Record]:
    """A partition's records. Raises NotLeaderOrFollower if the partition moves meanwhile."""
    offset = partition.log_start_offset
    end = partition.high_watermark if view == "read_uncommitted" else partition.last_stable_offset
    found = []

    while (offset := max(offset, partition.log_start_offset)) < end:
        _check_is_here(partition)
        if view == "read_uncommitted":
            read = CommittedRead(read_records(partition, offset, READ_BYTES, True))
        else:
            read = read_committed(partition, offset, READ_BYTES, True)
        if read.records is None:
            await _pause(partition)
            continue

        for batch in decode_batches(_bytes_of(read.records)):
            if not batch.header.is_control and is_aborted(batch.header, read.aborts) == (view == "aborted"):
                found += [
                    Record(
                        partition.topic,
                        partition.index,
                        record.offset,
                        record.timestamp,
                        record.key,
                        record.value,
                        record.headers,
                    )
                    for record in batch.records
                    if offset <= record.offset < end
                ]
            offset = batch.header.last_offset + 1
    return found


async def _pause(partition: Partition) -> None:
    await asyncio.sleep(RETRY_S)
    _check_is_here(partition)


def _check_is_here(partition: Partition) -> None:
    if partition.is_gone:
        raise NotLeaderOrFollower(f"{partition} has moved")


def _bytes_of(region: FileRegion | bytes) -> bytes:
    if isinstance(region, bytes):
        return region
    try:
        return native.pread(region.handle.fd, region.size, region.position)
    finally:
        region.handle.unpin()

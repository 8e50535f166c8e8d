"""Reads records straight from the broker's logs, so that no fault can affect the read."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from walrusmq.broker.activity.hidden_offsets import MarkerScan, is_aborted
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.protocol.errors import NotLeaderOrFollower
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.gaps import joined
from walrusmq.protocol.records.batch import decode_batch
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header
from walrusmq.runtime.system import native
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_committed, read_records
from walrusmq.segments.reads.committed_reads import CommittedRead
from walrusmq.segments.segment import Abort
from walrusmq.testing.state.contents import Span, View

__tracebackhide__ = True

READ_BYTES = 1 << 20
"""How much is read from a partition at a time."""
MAX_COUNTED_OFFSETS = 10_000
"""How many offsets at a partition's end are searched for markers and aborted records. Earlier ones count as lag."""
RETRY_S = 0.002
"""The retry interval while a segment's index is being built, or another node is asked."""
MAX_BATCH_BYTES = 2**31 - 1
"""The largest size that the protocol can state. A stored batch may unpack to many times its size."""


class Read(NamedTuple):
    """Batches of one partition, still packed."""

    batches: list[tuple[BatchHeader, memoryview]]
    aborts: Sequence[Abort]
    offsets: range
    """The offsets that are wanted. A batch may have others too."""


async def span_of(node: Services, partition: Partition) -> Span:
    """Where a partition begins and ends."""
    scan = MarkerScan(MAX_COUNTED_OFFSETS, MAX_COUNTED_OFFSETS)
    while not await node.slicer.run(scan.advance(partition, node.store.files)):
        await _pause(partition)
    gaps = joined(gaps_of(node.image.partition(partition.topic_id, partition.index)), list(scan.hidden))
    return Span(partition.log_start_offset, partition.high_watermark, gaps)


async def count_offsets(node: Services, partition: Partition) -> int:
    """How many records a partition has at most."""
    return partition.high_watermark - partition.log_start_offset


async def read_partition(partition: Partition, view: View) -> list[Read]:
    """A partition's batches. Raises NotLeaderOrFollower if the partition moves meanwhile."""
    offset = partition.log_start_offset
    end = partition.high_watermark if view == "read_uncommitted" else partition.last_stable_offset
    reads = []

    while (offset := max(offset, partition.log_start_offset)) < end:
        _check_is_here(partition)
        if view == "read_uncommitted":
            read = CommittedRead(read_records(partition, offset, READ_BYTES, True))
        else:
            read = read_committed(partition, offset, READ_BYTES, True)
        if read.records is None:
            await _pause(partition)
            continue

        batches = list(_split_batches(_bytes_of(read.records)))
        reads.append(Read(batches, read.aborts, range(offset, end)))
        if batches:
            offset = batches[-1][0].last_offset + 1
        await asyncio.sleep(0)  # the node serves its clients between two reads
    return reads


def decode_reads(partition: TopicPartition, reads: list[Read], view: View) -> Iterator[Record]:
    """The records that a view shows. This takes long, so call it outside the node's thread."""
    for read in reads:
        for header, batch in read.batches:
            if header.is_control or is_aborted(header, read.aborts) != (view == "aborted"):
                continue
            for record in decode_batch(batch, MAX_BATCH_BYTES).records:
                if record.offset in read.offsets:
                    yield Record(*partition, record.offset, record.timestamp, record.key, record.value, record.headers)


def _split_batches(data: bytes) -> Iterator[tuple[BatchHeader, memoryview]]:
    """The whole batches of a read, which may end inside the next one."""
    rest = memoryview(data)
    while len(rest) >= HEADER_BYTES and (header := parse_header(rest)).size_bytes <= len(rest):
        size_bytes = max(header.size_bytes, HEADER_BYTES)
        yield header, rest[:size_bytes]
        rest = rest[size_bytes:]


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

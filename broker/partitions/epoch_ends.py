"""Finds where a leader epoch ends, for OffsetForLeaderEpoch, even if an upgrade has renumbered that epoch.

In the first release, an epoch was one less than the id of its first segment. The second release gave some of those
epochs higher numbers when it replayed the metadata log. But consumers commit the epochs that they find in the batches,
which still have the old numbers.
"""

import asyncio

from walrusmq.broker.metadata.image_parts import PartitionImage
from walrusmq.broker.partitions.pending_reads import read_when_ready
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import end_offset_for_epoch
from walrusmq.segments.segment import SealedSegment

READ_TIMEOUT_S = 0.2
"""The time limit for reading the batch that decides between two possible ends. On a timeout, the later end is used."""


async def end_of_epoch(partition: Partition, chain: PartitionImage, epoch: int) -> tuple[int, int] | None:
    """Like `end_offset_for_epoch`. Raises KafkaError."""
    found = end_offset_for_epoch(partition, epoch)
    if found is None:
        return None

    first = chain.segment_after(epoch)
    if isinstance(first, SealedSegment) and first.epochs:  # segments with renumbered epochs are never merged
        return found

    renumbered = end_offset_for_epoch(partition, first.leader_epoch)
    if first.id <= epoch or renumbered is None or renumbered[1] <= found[1]:
        return found

    following = await _epoch_at(partition, found[1])
    return found if following is not None and following > epoch else (epoch, renumbered[1])


async def _epoch_at(partition: Partition, offset: int) -> int | None:
    """The epoch of the first batch at or after this offset, or None if that can't be read now."""
    if offset >= partition.high_watermark:
        return None

    try:
        async with asyncio.timeout(READ_TIMEOUT_S):
            found = await read_when_ready(partition, offset, max_bytes=1)
        header = b"" if found is None else _header_in(partition, found)
    except TimeoutError, KafkaStorageError, OSError:
        return None
    return parse_header(header).partition_leader_epoch if len(header) >= HEADER_BYTES else None


def _header_in(partition: Partition, found: FileRegion | bytes) -> bytes:
    if isinstance(found, bytes):
        return found
    try:
        return partition.resources.files.pread(found.handle.fd, HEADER_BYTES, found.position)
    finally:
        found.handle.unpin()

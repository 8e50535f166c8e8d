"""Looks up when records were written. The node that holds a record reads its batch header, without unpacking."""

from bisect import bisect_right
from operator import attrgetter

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image_parts import PartitionImage
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.messages.internal.describe_record_times import (
    UNKNOWN_TIME,
    DescribeRecordTimesRequest,
    DescribeRecordTimesResponse,
)
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header
from walrusmq.runtime.disk.files import Files
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import SealedSegment
from walrusmq.segments.store import SegmentStore

MAX_HELD_READS = 64
"""The limit per request on reads from partitions that other nodes lead. Each uses a thread, and may open a file."""
MAX_SKIPPED_MARKERS = 8
"""The limit on transaction markers in a row that are read to find the record after them."""


async def describe_record_times(request: DescribeRecordTimesRequest, node: Services) -> DescribeRecordTimesResponse:
    """The largest timestamp of the batch at each offset."""
    response = DescribeRecordTimesResponse()
    held_reads = 0

    places = zip(request.topic_ids, request.indexes, request.offsets, strict=False)
    async for topic_id, index, offset in node.slicer.each(places):
        timestamp = UNKNOWN_TIME
        topic = node.image.topics.get(topic_id)
        if topic is not None and 0 <= index < len(topic.partitions):
            offset = max(offset, topic.partitions[index].log_start_offset)
            details = sealed_at(topic.partitions[index], offset)
            is_here = details is None or node.store.holds(details)
            if is_here and (partition := node.led.get(topic_id, index)) is not None:
                offset, timestamp = _find_in_led(partition, offset, node.store.files)
            elif is_here and details is not None and held_reads < MAX_HELD_READS:
                held_reads += 1
                timestamp = await _time_in_held(LocalSegment(topic.name, topic_id, index, details), offset, node.store)

        response.timestamps.append(timestamp)
        response.record_offsets.append(offset)

    return response


def sealed_at(partition: PartitionImage, offset: int) -> SealedSegment | None:
    """The sealed segment with the first record at or after an offset. None means the open segment."""
    place = bisect_right(partition.sealed, offset, key=attrgetter("end_offset"))
    return partition.sealed[place] if place < len(partition.sealed) else None


async def _time_in_held(held: LocalSegment, offset: int, store: SegmentStore) -> int:
    try:
        batch_range = await store.held.read(held, max(offset, held.segment.first_offset), 1)
        return parse_header(batch_range.records).max_timestamp
    except KafkaError, OSError:
        return UNKNOWN_TIME


def _find_in_led(partition: Partition, offset: int, files: Files) -> tuple[int, int]:
    """The next record's offset and time. A marker may be much older, so its time counts only if no record follows."""
    timestamp = UNKNOWN_TIME
    for _ in range(MAX_SKIPPED_MARKERS + 1):
        header = _header_at(partition, offset, files)
        if header is None:
            break

        timestamp = header.max_timestamp
        if not header.is_control:
            break
        offset = header.last_offset + 1

    return offset, timestamp


def _header_at(partition: Partition, offset: int, files: Files) -> BatchHeader | None:
    try:
        found = read_records(partition, offset, 1, minimum_one=True)
        if not isinstance(found, FileRegion):
            return None
        try:
            return parse_header(files.pread(found.handle.fd, HEADER_BYTES, found.position))
        finally:
            found.handle.unpin()
    except KafkaError, OSError:
        return None

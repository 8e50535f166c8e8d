"""ListOffsets: look up an offset by time, or a special one such as earliest, latest or largest timestamp."""

from bisect import bisect_right

from walrusmq.broker.forwarding.stale_clients import epoch_to_check, forward_refused
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, each_topic
from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidRequest, KafkaError, NotLeaderOrFollower, UnsupportedVersion
from walrusmq.protocol.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from walrusmq.runtime.timing.time_slicer import Steps, batches
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import offset_for_timestamp, offset_of_max_timestamp

LATEST = -1
EARLIEST = -2
MAX_TIMESTAMP = -3
EARLIEST_LOCAL = -4
LATEST_TIERED = -5
EARLIEST_PENDING_UPLOAD = -6
#: Negative timestamps with a special meaning, and the first version of each (KIP-734, KIP-405, KIP-1005, KIP-1023).
FIRST_VERSIONS = {
    LATEST: 1,
    EARLIEST: 1,
    MAX_TIMESTAMP: 7,
    EARLIEST_LOCAL: 8,
    LATEST_TIERED: 9,
    EARLIEST_PENDING_UPLOAD: 11,
}

FIRST_VERSION_WITH_EPOCHS = 4
CONSUMER = -1
READ_UNCOMMITTED = 0
READ_COMMITTED = 1
ISOLATION_LEVELS = (READ_UNCOMMITTED, READ_COMMITTED)
#: How many partitions are answered between two looks at the clock.
PARTITIONS_PER_STEP = 16

type OffsetResult = tuple[int, int, int]
"""The timestamp if the lookup was by time, the offset, and its leader epoch. -1 means none."""
NOTHING = (-1, -1, -1)


@handles(ListOffsetsRequest, needs=each_topic(DESCRIBE))
async def list_offsets(request: ListOffsetsRequest, context: Context) -> ListOffsetsResponse:
    """Answer each partition once; one that is asked for twice gets INVALID_REQUEST instead, as in Kafka."""
    topics: dict[str, ListOffsetsTopicResponse] = {}
    answered: dict[tuple[str, int], ListOffsetsPartitionResponse] = {}
    refused = []
    async for topic in context.slicer.each(request.topics):
        if topic.partitions and topic.name not in topics:
            topics[topic.name] = ListOffsetsTopicResponse(name=topic.name)

        async for some in context.slicer.each(batches(topic.partitions, PARTITIONS_PER_STEP)):
            for requested in some:
                key = (topic.name, requested.partition_index)
                if key in answered:
                    _fail(answered[key], InvalidRequest("the request has this partition twice"))
                    continue

                answer = answered[key] = ListOffsetsPartitionResponse(partition_index=requested.partition_index)
                topics[topic.name].partitions.append(answer)
                try:
                    answer.timestamp, answer.offset, epoch = await _find(request, topic.name, requested, context)
                except KafkaError as error:
                    _fail(answer, error)
                    refused.append(((key, requested), answer))
                else:
                    answer.leader_epoch = epoch if context.api_version >= FIRST_VERSION_WITH_EPOCHS else -1

    await forward_refused(request, refused, context)
    return ListOffsetsResponse(topics=list(topics.values()))


def _fail(answer: ListOffsetsPartitionResponse, error: KafkaError) -> None:
    answer.error_code = error.code
    answer.timestamp, answer.offset, answer.leader_epoch = NOTHING


async def _find(
    request: ListOffsetsRequest, topic: str, requested: ListOffsetsPartition, context: Context
) -> OffsetResult:
    if request.isolation_level not in ISOLATION_LEVELS:
        raise InvalidRequest(f"unknown isolation level {request.isolation_level}")
    timestamp = requested.timestamp
    if timestamp < 0 and context.api_version < FIRST_VERSIONS.get(timestamp, context.api_version + 1):
        raise UnsupportedVersion(f"timestamp {timestamp} isn't supported in version {context.api_version}")

    epoch = epoch_to_check(context, topic, requested.partition_index, requested.current_leader_epoch)
    partition = context.node.led.find(topic, requested.partition_index, epoch)
    if partition.may_have_moved and timestamp not in (EARLIEST, EARLIEST_LOCAL):
        raise NotLeaderOrFollower(f"the next leader of {partition} may have more records by now")

    end = partition.last_stable_offset if request.isolation_level == READ_COMMITTED else partition.high_watermark
    if request.replica_id != CONSUMER:
        end = partition.log_end_offset
    if timestamp == LATEST:
        return -1, end, partition.leader_epoch

    image = context.node.image.topics_by_name[topic].partitions[requested.partition_index]
    if timestamp == EARLIEST:
        return -1, partition.log_start_offset, _leader_epoch_at(partition.log_start_offset, image)
    if timestamp in (EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD):
        offset = await context.slicer.run(_tiered_offset(partition, timestamp, image))
        return NOTHING if offset < 0 else (-1, offset, _leader_epoch_at(offset, image))
    return await _find_record(partition, timestamp, end, image)


def _tiered_offset(partition: Partition, timestamp: int, image: PartitionImage) -> Steps[int]:
    """Return one of the special offsets of tiered storage, or -1.

    Uploads may finish out of order. So the local start is the offset from which the nodes hold every segment, and the
    tiered end is the offset up to which the object store holds every segment.
    """
    local_start = stored_end = start = partition.log_start_offset
    is_stored_so_far = True
    for segment in image.sealed[:]:
        if segment.size_bytes:
            if not segment.stored_key:
                is_stored_so_far = False
            if is_stored_so_far:
                stored_end = segment.end_offset
            if not segment.holders:
                local_start = segment.end_offset
        yield

    if timestamp == EARLIEST_LOCAL:
        return local_start
    if timestamp == LATEST_TIERED:
        return stored_end - 1 if stored_end > start else -1
    return stored_end if partition.config.is_stored else -1


async def _find_record(partition: Partition, timestamp: int, end: int, image: PartitionImage) -> OffsetResult:
    """The first record at or after that time, or the first with the largest timestamp, if it is below ``end``."""
    search = (
        offset_of_max_timestamp(partition) if timestamp == MAX_TIMESTAMP else offset_for_timestamp(partition, timestamp)
    )
    found = await search
    if found is None:
        return NOTHING
    record_timestamp, offset = found
    if offset >= end:
        return NOTHING
    return record_timestamp, offset, _leader_epoch_at(offset, image)


def _leader_epoch_at(offset: int, image: PartitionImage) -> int:
    """The leader epoch of the segment that the offset falls into."""
    if not image.sealed:
        return image.open.leader_epoch
    place = bisect_right(image.sealed, offset, key=lambda segment: segment.end_offset)
    return image.sealed[place].epoch_at(offset) if place < len(image.sealed) else image.open.leader_epoch

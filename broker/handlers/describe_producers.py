"""DescribeProducers: the idempotent producers that partitions remember (KIP-664)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.metadata.topics import missing_topic
from walrusmq.broker.partitions.led_partitions import NO_EPOCH
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidRequest, KafkaError
from walrusmq.protocol.messages.describe_producers import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)

if TYPE_CHECKING:
    pass

#: The limit on producers per response (about 5 MB). A request can list a partition with thousands of them any number of
#: times.
MAX_DESCRIBED_PRODUCERS = 100_000
#: There are no transactions, so no coordinator has written a transaction marker.
NO_EPOCH_OF_A_COORDINATOR = -1


@handles(DescribeProducersRequest)
async def describe_producers(request: DescribeProducersRequest, context: Context) -> DescribeProducersResponse:
    """Answer each partition in the request's order, including duplicates."""
    topics: list[TopicResponse] = []
    left = MAX_DESCRIBED_PRODUCERS
    async for topic in context.slicer.each(request.topics):
        described = TopicResponse(name=topic.name)
        topics.append(described)
        async for index in context.slicer.each(topic.partition_indexes):
            response = await _describe(context, topic.name, index, left)
            left -= len(response.active_producers)
            described.partitions.append(response)
    return DescribeProducersResponse(topics=topics)


async def _describe(context: Context, name: str, index: int, limit: int) -> PartitionResponse:
    response = PartitionResponse(partition_index=index)
    try:
        response.active_producers = await _producers(context, name, index, limit)
    except KafkaError as error:
        response.error_code, response.error_message = error.code, str(error)
    return response


async def _producers(context: Context, name: str, index: int, limit: int) -> list[ProducerState]:
    """A partition's producers.

    Raises InvalidTopic, InvalidRequest if there are more than ``limit``, and the errors of `LedPartitions.find` and
    `Partition.load`.
    """
    node = context.node
    if name not in node.image.topics_by_name:
        raise missing_topic(name)
    partition = node.led.find(name, index, NO_EPOCH)
    partition.load()
    if len(partition.producers) > limit:
        raise InvalidRequest(f"a response is limited to {MAX_DESCRIBED_PRODUCERS} producers: ask for fewer partitions")
    snapshot = partition.producers.snapshot(node.clock.now_ms())
    return [
        ProducerState(
            producer_id=producer_id,
            producer_epoch=epoch,
            last_sequence=batches[-1].last_sequence,
            last_timestamp=batches[-1].max_timestamp,
            coordinator_epoch=NO_EPOCH_OF_A_COORDINATOR,
        )
        async for producer_id, epoch, _, batches, _ in context.slicer.each(snapshot)
    ]

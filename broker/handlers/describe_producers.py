"""DescribeProducers: the producers that partitions remember, with their open transactions (KIP-664)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, each_topic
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
from walrusmq.segments.log.producers import ProducerSnapshot
from walrusmq.segments.segment import OpenTransaction

#: The limit on producers per response (about 5 MB). A request may repeat a partition that has thousands of producers.
MAX_DESCRIBED_PRODUCERS = 100_000
NONE = -1
#: WalrusMQ's transaction markers have no coordinator epoch. Kafka's tools only echo it when they abort a transaction.
COORDINATOR_EPOCH = 0


@handles(DescribeProducersRequest, needs=each_topic(READ))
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
        response.error_code = error.code
        response.error_message = str(error)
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
    opened = dict(partition.log.transactions.open)
    described = [
        _state(producer, opened.pop(producer.producer_id, None)) async for producer in context.slicer.each(snapshot)
    ]

    # an open transaction is known even if the producer state was lost
    described += [
        _state(ProducerSnapshot(key, max(transaction.epoch, NONE), NONE, ()), transaction)
        for key, transaction in opened.items()
    ]
    return described


def _state(producer: ProducerSnapshot, opened: OpenTransaction | None) -> ProducerState:
    last = producer.batches[-1] if producer.batches else None
    known = producer.transactions
    is_marker_last = last is None or last.end_offset < known.marker_end_offset
    return ProducerState(
        producer_id=producer.producer_id,
        producer_epoch=producer.epoch,
        last_sequence=NONE if last is None else last.last_sequence,
        last_timestamp=known.marker_ms if last is None or is_marker_last else last.max_timestamp,
        coordinator_epoch=COORDINATOR_EPOCH if known.marker_end_offset >= 0 else NONE,
        current_txn_start_offset=NONE if opened is None else opened.first_offset,
    )

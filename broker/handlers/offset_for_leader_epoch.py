"""OffsetForLeaderEpoch: where a leader epoch ended, for consumers that check for truncation (KIP-320)."""

from walrusmq.broker.forwarding.stale_clients import Entry, epoch_to_check, epoch_to_end, forward_refused
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import CLUSTER_ACTION, DESCRIBE, each_topic
from walrusmq.broker.handlers.records.subscription import PartitionKey
from walrusmq.broker.partitions.epoch_ends import end_of_epoch
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopicResult,
)


@handles(OffsetForLeaderEpochRequest, needs=each_topic(DESCRIBE, or_on_cluster=CLUSTER_ACTION))
async def offset_for_leader_epoch(
    request: OffsetForLeaderEpochRequest, context: Context
) -> OffsetForLeaderEpochResponse:
    """Answer each partition in the request's order, including duplicates."""
    response = OffsetForLeaderEpochResponse()
    refused: dict[PartitionKey, tuple[Entry, EpochEndOffset]] = {}  # a duplicate isn't forwarded
    async for topic in context.slicer.each(request.topics):
        result = OffsetForLeaderTopicResult(topic=topic.topic)
        response.topics.append(result)
        async for requested in context.slicer.each(topic.partitions):
            requested.leader_epoch = epoch_to_end(context, topic.topic, requested.partition, requested.leader_epoch)
            answer = await _answer(topic.topic, requested, context)
            result.partitions.append(answer)
            if answer.error_code:
                key = topic.topic, requested.partition
                refused.setdefault(key, ((key, requested), answer))

    await forward_refused(request, list(refused.values()), context)
    return response


async def _answer(topic: str, requested: OffsetForLeaderPartition, context: Context) -> EpochEndOffset:
    response = EpochEndOffset(partition=requested.partition)
    try:
        epoch = epoch_to_check(context, topic, requested.partition, requested.current_leader_epoch)
        partition = context.node.led.find(topic, requested.partition, epoch)
        chain = context.node.image.topics_by_name[topic].partitions[requested.partition]
        found = await end_of_epoch(partition, chain, requested.leader_epoch)
    except KafkaError as error:
        response.error_code = error.code
    else:
        if found is not None:
            response.leader_epoch, response.end_offset = found
    return response

"""AlterShareGroupOffsets: set the start offsets of a share group without members, creating it if needed (KIP-932)."""

from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.share.share_group import STATES_PER_REQUEST
from walrusmq.broker.groups.share.share_state import NO_OFFSET
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, each_topic, on_group
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidGroupId, InvalidRequest, KafkaError, UnknownTopicOrPartition
from walrusmq.protocol.messages.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
)
from walrusmq.runtime.timing.time_slicer import batches

type Accepted = tuple[PartitionId, int, AlterShareGroupOffsetsResponsePartition]
"""A partition, its new start offset, and its part of the response."""


@handles(AlterShareGroupOffsetsRequest, needs=(on_group(READ), each_topic(READ)))
async def alter_share_group_offsets(
    request: AlterShareGroupOffsetsRequest, context: Context
) -> AlterShareGroupOffsetsResponse:
    """Store the offsets in batches. If a batch fails, its partitions and those of all later batches get the error."""
    response, accepted = await _check(request, context)
    coordinator = context.node.groups()
    owner = f"/{context.connection.client_host}"

    stored = 0
    try:
        if not request.group_id:
            raise InvalidGroupId("a group's id can't be empty")

        await coordinator.wait_for_load(request.group_id)
        async for batch in context.slicer.each(batches(accepted, STATES_PER_REQUEST) if accepted else [[]]):
            await coordinator.shares.reset(request.group_id, {key: offset for key, offset, _ in batch}, owner)
            stored += len(batch)
    except KafkaError as error:
        if not stored:
            return AlterShareGroupOffsetsResponse(error_code=error.code, error_message=str(error))
        async for _, _, part in context.slicer.each(accepted[stored:]):
            _fail(part, error)

    if stored:
        audit(context, "reset share group", request.group_id, f"partitions: {stored}")
    return response


async def _check(
    request: AlterShareGroupOffsetsRequest, context: Context
) -> tuple[AlterShareGroupOffsetsResponse, list[Accepted]]:
    response = AlterShareGroupOffsetsResponse()
    accepted: list[Accepted] = []
    async for requested in context.slicer.each(request.topics):
        topic = context.node.image.topics_by_name.get(requested.topic_name)
        answered = AlterShareGroupOffsetsResponseTopic(topic_name=requested.topic_name)
        response.responses.append(answered)
        if topic is not None:
            answered.topic_id = topic.id

        async for partition in context.slicer.each(requested.partitions):
            part = AlterShareGroupOffsetsResponsePartition(partition_index=partition.partition_index)
            answered.partitions.append(part)
            if topic is None or not 0 <= partition.partition_index < len(topic.partitions):
                _fail(part, UnknownTopicOrPartition("there is no such partition"))
            elif partition.start_offset < NO_OFFSET:
                _fail(part, InvalidRequest("a start offset can't be below -1"))
            else:
                accepted.append(((topic.id, partition.partition_index), partition.start_offset, part))

    return response, accepted


def _fail(part: AlterShareGroupOffsetsResponsePartition, error: KafkaError) -> None:
    part.error_code = error.code
    part.error_message = str(error)

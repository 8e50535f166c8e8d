"""DeleteShareGroupOffsets: make a share group without members forget its progress in topics (KIP-932)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DELETE, READ, each_topic, on_group
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidGroupId, KafkaError, UnknownTopicOrPartition
from walrusmq.protocol.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
)


@handles(DeleteShareGroupOffsetsRequest, needs=(on_group(DELETE), each_topic(READ)))
async def delete_share_group_offsets(
    request: DeleteShareGroupOffsetsRequest, context: Context
) -> DeleteShareGroupOffsetsResponse:
    """Answer each topic. As in Kafka, a topic for which the group has no offsets is reported as unknown."""
    coordinator = context.node.groups()
    try:
        if not request.group_id:
            raise InvalidGroupId("a group's id can't be empty")
        await coordinator.wait_for_load(request.group_id)
        group = coordinator.shares.group(request.group_id)
        await coordinator.shares.run(group, group.check_no_members())
    except KafkaError as error:
        return DeleteShareGroupOffsetsResponse(error_code=error.code, error_message=str(error))

    names = context.slicer.each(topic.topic_name for topic in request.topics)
    return DeleteShareGroupOffsetsResponse(
        responses=[await _delete(request.group_id, name, context) async for name in names]
    )


async def _delete(group_id: str, name: str, context: Context) -> DeleteShareGroupOffsetsResponseTopic:
    answered = DeleteShareGroupOffsetsResponseTopic(topic_name=name)
    try:
        topic = context.node.image.topics_by_name.get(name)
        if topic is None:
            raise UnknownTopicOrPartition("there is no such topic")
        if not await context.node.groups().shares.remove_topic(group_id, topic.id):
            raise UnknownTopicOrPartition("There is no offset information to delete.")

        answered.topic_id = topic.id
        audit(context, "deleted offsets of group", group_id, f"topic {name}")
    except KafkaError as error:
        answered.error_code = error.code
        answered.error_message = str(error)
    return answered

"""OffsetDelete: delete a group's offsets for topics that it isn't subscribed to (KIP-496)."""

from walrusmq.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import DELETE, READ, each_topic, on_group
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode, GroupIdNotFound, KafkaError, NonEmptyGroup
from walrusmq.protocol.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)


@handles(OffsetDeleteRequest, needs=(on_group(DELETE), each_topic(READ)))
async def offset_delete(request: OffsetDeleteRequest, context: Context) -> OffsetDeleteResponse:
    """Answer each partition; an offset that isn't there counts as deleted."""
    node = context.node
    try:
        subscribed = _find_subscribed_topics(request.group_id, node)
    except KafkaError as error:
        return OffsetDeleteResponse(error_code=error.code)

    response = OffsetDeleteResponse()
    deletable = []
    parts = []
    async for topic in context.slicer.each(request.topics):
        known = node.image.topics_by_name.get(topic.name)
        if known is not None and not topic.partitions:
            continue  # as in Kafka, a topic without partitions is reported only if it doesn't exist
        answered = OffsetDeleteResponseTopic(name=topic.name)
        response.topics.append(answered)

        async for partition in context.slicer.each(topic.partitions):
            index = partition.partition_index
            part = OffsetDeleteResponsePartition(partition_index=index)
            answered.partitions.append(part)
            if known is None or not 0 <= index < len(known.partitions):
                part.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            elif subscribed is None or topic.name in subscribed:
                part.error_code = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
            else:
                deletable.append((topic.name, index))
                parts.append(part)

    try:
        await node.groups().committed.remove(request.group_id, deletable)
        if deletable:
            audit(context, "deleted offsets of group", request.group_id, f"partitions: {len(deletable)}")
    except KafkaError as error:
        for part in parts:
            part.error_code = error.code
    return response


def _find_subscribed_topics(group_id: str, node: Services) -> set[str] | None:
    """The topics whose offsets must stay. None means all, because a subscription can't be parsed.

    Raises a KafkaError if the group's offsets can't be deleted at all.
    """
    group = node.groups().group_of_members(group_id)
    if group is None:
        raise GroupIdNotFound(f"there is no group {group_id}")
    if isinstance(group, ShareGroup):
        raise GroupIdNotFound(f"{group_id} is a share group")
    if not group.has_members:
        return set()
    if group.protocol_type != CONSUMER_PROTOCOL_TYPE:
        raise NonEmptyGroup(f"group {group_id} has members whose topics aren't known")
    return group.subscribed_topics()

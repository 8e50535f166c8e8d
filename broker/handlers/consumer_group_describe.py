"""ConsumerGroupDescribe: state, members and assignments of groups with the consumer protocol (KIP-848)."""

from collections.abc import Awaitable, Callable

from walrusmq.broker.groups.consumer import consumer_requests
from walrusmq.broker.groups.consumer.consumer_requests import refused_description
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, GROUP, TOPIC, each_name
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InvalidGroupId, KafkaError, NotCoordinator
from walrusmq.protocol.messages.consumer_group_describe import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    DescribedGroup,
    Member,
)
from walrusmq.protocol.messages.share_group_describe import DescribedGroup as DescribedShareGroup
from walrusmq.protocol.messages.share_group_describe import ShareGroupDescribeRequest

#: The size of a partition index in the response.
INDEX_BYTES = 4


@handles(ConsumerGroupDescribeRequest, needs=each_name(DESCRIBE, GROUP))
async def consumer_group_describe(
    request: ConsumerGroupDescribeRequest, context: Context
) -> ConsumerGroupDescribeResponse:
    """Answer each group in the request's order.

    A classic group gets GROUP_ID_NOT_FOUND, which makes clients try DescribeGroups.
    """
    return ConsumerGroupDescribeResponse(groups=await describe_each(request, context, _describe, refused_description))


async def describe_each[Described: (DescribedGroup, DescribedShareGroup)](
    request: ConsumerGroupDescribeRequest | ShareGroupDescribeRequest,
    context: Context,
    describe: Callable[[str, Context, ResponseSize], Awaitable[Described]],
    refused: Callable[[str, KafkaError], Described],
) -> list[Described]:
    """A description or an error for each group of a request, within the limit on a response's size."""
    size = ResponseSize()
    groups = []
    async for group_id in size.each(request.group_ids, context.slicer):
        try:
            if not group_id:
                raise InvalidGroupId("a group's id can't be empty")
            size.check()
            group = await describe(group_id, context, size)
        except KafkaError as error:
            group = refused(group_id, error)

        if request.include_authorized_operations and not group.error_code:
            group.authorized_operations = context.access.operations(GROUP, group_id)
        groups.append(group)
    return groups


async def _describe(group_id: str, context: Context, size: ResponseSize) -> DescribedGroup:
    coordinator = context.node.groups()
    group = coordinator.consumer_group(group_id)

    dropped = refused_description(group_id, NotCoordinator("this node no longer coordinates the group"))
    to = coordinator.waiting(group_id, dropped)
    consumer_requests.describe(group, to, coordinator.now_ms())
    coordinator.run_effects(group)
    described: DescribedGroup = await to.wait()

    size.grow(1, 0)
    async for member in context.slicer.each(described.members):
        size.grow(*_size_of(member))
        for topic in member.assignment.topic_partitions + member.target_assignment.topic_partitions:
            context.access.require(DESCRIBE, TOPIC, topic.topic_name)
    return described


def _size_of(member: Member) -> tuple[int, int]:
    """Return how many elements, and about how many bytes, a member adds to the response."""
    topics = member.assignment.topic_partitions + member.target_assignment.topic_partitions
    texts = member.member_id, member.client_id, member.subscribed_topic_regex or "", *member.subscribed_topic_names
    topic_bytes = sum(len(topic.topic_name) + INDEX_BYTES * len(topic.partitions) for topic in topics)
    return 1 + len(topics) + len(member.subscribed_topic_names), sum(map(len, texts)) + topic_bytes

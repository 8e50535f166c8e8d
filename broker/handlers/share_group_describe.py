"""ShareGroupDescribe: state, members and assignments of share groups (KIP-932)."""

from walrusmq.broker.groups.share.share_requests import describe, refused_description
from walrusmq.broker.handlers.consumer_group_describe import INDEX_BYTES, describe_each
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, GROUP, TOPIC, each_name
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.messages.share_group_describe import (
    DescribedGroup,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
)


@handles(ShareGroupDescribeRequest, needs=each_name(DESCRIBE, GROUP))
async def share_group_describe(request: ShareGroupDescribeRequest, context: Context) -> ShareGroupDescribeResponse:
    """Answer each group in the request's order. A group of another type isn't found."""
    return ShareGroupDescribeResponse(groups=await describe_each(request, context, _describe, refused_description))


async def _describe(group_id: str, context: Context, size: ResponseSize) -> DescribedGroup:
    shares = context.node.groups().shares
    group = shares.group(group_id)
    described = await shares.run(group, describe(group))
    size.grow(1, 0)
    async for member in context.slicer.each(described.members):
        topics = member.assignment.topic_partitions
        names = member.subscribed_topic_names
        topic_bytes = sum(len(topic.topic_name) + INDEX_BYTES * len(topic.partitions) for topic in topics)
        size.grow(1 + len(topics) + len(names), len(member.client_id) + sum(map(len, names)) + topic_bytes)
        for topic in topics:
            context.access.require(DESCRIBE, TOPIC, topic.topic_name)
    return described

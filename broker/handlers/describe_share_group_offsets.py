"""DescribeShareGroupOffsets: where share groups stand in their partitions, and their lag (KIP-932, KIP-1226)."""

from collections.abc import Mapping

from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.broker.groups.share.share_state import NO_OFFSET, ShareState
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, GROUP, TOPIC, in_handler
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
)

FIRST_VERSION_WITH_LAG = 1

type States = Mapping[bytes, Mapping[int, ShareState]]


@handles(DescribeShareGroupOffsetsRequest, needs=in_handler("DESCRIBE on each group and each topic"))
async def describe_share_group_offsets(
    request: DescribeShareGroupOffsetsRequest, context: Context
) -> DescribeShareGroupOffsetsResponse:
    """Return -1 where a group has no start offset. An unknown group or topic isn't an error."""
    size = ResponseSize()
    response = DescribeShareGroupOffsetsResponse()
    async for requested in size.each(request.groups, context.slicer):
        group = DescribeShareGroupOffsetsResponseGroup(group_id=requested.group_id)
        response.groups.append(group)
        try:
            context.access.require(DESCRIBE, GROUP, requested.group_id)
            size.check()
            group.topics = await _topics(requested, context, size)
        except KafkaError as error:
            group.error_code = error.code
            group.error_message = str(error)
    return response


async def _topics(
    requested: DescribeShareGroupOffsetsRequestGroup, context: Context, size: ResponseSize
) -> list[DescribeShareGroupOffsetsResponseTopic]:
    coordinator = context.node.groups()
    await coordinator.wait_for_load(requested.group_id)
    group = coordinator.group(requested.group_id)
    states: States = await coordinator.shares.run(group, group.copy_states()) if isinstance(group, ShareGroup) else {}

    named = await _all_of(states, context) if requested.topics is None else requested.topics
    topics = []
    async for topic in size.each(named, context.slicer):
        size.grow(len(topic.partitions), 0)
        topics.append(await _topic(topic, states, context))

    if context.api_version >= FIRST_VERSION_WITH_LAG:
        await _add_lags(topics, states, requested.group_id if requested.include_in_flight else "", context)
    return topics


async def _all_of(states: States, context: Context) -> list[DescribeShareGroupOffsetsRequestTopic]:
    """List every partition that has a state, as if the request had named it."""
    return [
        DescribeShareGroupOffsetsRequestTopic(topic_name=topic.name, partitions=sorted(states[topic.id]))
        async for topic in context.slicer.each(map(context.node.image.topic, states))
        if topic is not None and context.access.allows(DESCRIBE, TOPIC, topic.name)
    ]


async def _topic(
    requested: DescribeShareGroupOffsetsRequestTopic, states: States, context: Context
) -> DescribeShareGroupOffsetsResponseTopic:
    answered = DescribeShareGroupOffsetsResponseTopic(topic_name=requested.topic_name)
    refusal = context.access.refusal(DESCRIBE, TOPIC, requested.topic_name)
    if refusal is None and (topic := context.node.image.topics_by_name.get(requested.topic_name)) is not None:
        answered.topic_id = topic.id

    held = states.get(answered.topic_id, {})
    async for index in context.slicer.each(requested.partitions):
        start_offset = held[index].start_offset if index in held else NO_OFFSET
        part = DescribeShareGroupOffsetsResponsePartition(partition_index=index, start_offset=start_offset)
        if refusal is not None:
            part.error_code = refusal.code
            part.error_message = str(refusal)
        answered.partitions.append(part)
    return answered


async def _add_lags(
    topics: list[DescribeShareGroupOffsetsResponseTopic], states: States, group_id: str, context: Context
) -> None:
    """Fill in each partition's lag, which stays -1 if its leader doesn't answer.

    If ``group_id`` isn't empty, also count the group's records in flight.
    """
    parts: list[tuple[PartitionId, DescribeShareGroupOffsetsResponsePartition]] = [
        ((topic.topic_id, part.partition_index), part)
        async for topic in context.slicer.each(topics)
        async for part in context.slicer.each(topic.partitions)
        if part.start_offset != NO_OFFSET
    ]
    ends = await context.node.share_store().ends((partition for partition, _ in parts), group_id)

    async for (topic_id, index), part in context.slicer.each(parts):
        if (topic_id, index) in ends and (topic := context.node.image.topics.get(topic_id)) is not None:
            log_start_offset, high_watermark, part.in_flight = ends[topic_id, index]
            gaps = gaps_of(topic.partitions[index], part.start_offset)
            part.lag = states[topic_id][index].lag(log_start_offset, high_watermark, gaps)

"""OffsetFetch: groups' committed offsets, for some partitions or all (KIP-709, KIP-848)."""

import asyncio
from collections.abc import Collection

from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.offsets import CommittedOffset, OffsetsByTopic, TopicPartition
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, GROUP, TOPIC, in_handler
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.server.handling import CLOSE_CONNECTION, Unanswered, handles
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)

FIRST_VERSION_WITH_GROUPS = 8
FIRST_VERSION_WITH_IDS = 10
#: Version 1 has no error for the group. aiokafka 0.14 ignores that error in versions 2 and 3, and concludes that the
#: group has no offsets. With its default ``auto_offset_reset``, it then skips all unread records.
LAST_VERSION_WITH_REPEATED_ERROR = 3
#: How long ``require_stable`` waits for transactions to end. librdkafka 2.16 resets its position if
#: UNSTABLE_OFFSET_COMMIT arrives during a rebalance.
STABLE_WAIT_S = 0.2
COORDINATOR_IS_ELSEWHERE = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE)
NO_OFFSET = -1
NOT_COMMITTED = CommittedOffset(NO_OFFSET)


@handles(OffsetFetchRequest, needs=in_handler("DESCRIBE on each group and each topic"))
async def offset_fetch(request: OffsetFetchRequest, context: Context) -> OffsetFetchResponse | Unanswered:
    """Return -1 if a group has no offset. An unknown group isn't an error."""
    size = ResponseSize()
    stable_by_s = asyncio.get_running_loop().time() + STABLE_WAIT_S if request.require_stable else None
    if context.api_version >= FIRST_VERSION_WITH_GROUPS:
        groups = context.slicer.each(request.groups)
        response = OffsetFetchResponse(
            groups=[await _group_response(group, context, size, stable_by_s) async for group in groups]
        )
    else:
        response = await _single_group_response(request, context, size, stable_by_s)
    return response_or_close(request, response, context)


def response_or_close(
    request: OffsetFetchRequest, response: OffsetFetchResponse, context: Context
) -> OffsetFetchResponse | Unanswered:
    """The response, or CLOSE_CONNECTION if it would stall the client.

    A librdkafka 2.16 consumer doesn't retry after NOT_COORDINATOR or COORDINATOR_NOT_AVAILABLE, and reads nothing until
    the next rebalance. It does retry after a lost connection. Unlike its admin client, a consumer has used its
    connection as a group's member, or sets ``require_stable``, which it does only with ``read_committed``.
    """
    error_code = response.groups[0].error_code if response.groups else response.error_code
    is_consumer = request.require_stable or bool(context.connection.activity.groups)
    if error_code in COORDINATOR_IS_ELSEWHERE and is_consumer and context.connection.is_librdkafka:
        return CLOSE_CONNECTION
    return response


async def _single_group_response(
    request: OffsetFetchRequest, context: Context, size: ResponseSize, stable_by_s: float | None
) -> OffsetFetchResponse:
    names = None
    if request.topics is not None:
        names = [
            OffsetFetchRequestTopics(name=topic.name, partition_indexes=topic.partition_indexes)
            for topic in request.topics
        ]

    found = await _group_response(
        OffsetFetchRequestGroup(group_id=request.group_id, topics=names), context, size, stable_by_s
    )
    if found.error_code:
        return await error_response(request, found.error_code, context)

    topics = [await _in_old_format(topic, context) async for topic in context.slicer.each(found.topics)]
    return OffsetFetchResponse(topics=topics)


async def error_response(request: OffsetFetchRequest, error_code: int, context: Context) -> OffsetFetchResponse:
    """Fail a request about a single group. Old versions repeat the error for each partition."""
    response = OffsetFetchResponse(error_code=error_code)
    if context.api_version > LAST_VERSION_WITH_REPEATED_ERROR:
        return response

    async for topic in context.slicer.each(request.topics or ()):
        failed = [
            OffsetFetchResponsePartition(partition_index=index, committed_offset=NO_OFFSET, error_code=error_code)
            async for index in context.slicer.each(topic.partition_indexes)
        ]
        response.topics.append(OffsetFetchResponseTopic(name=topic.name, partitions=failed))
    return response


async def _group_response(
    requested: OffsetFetchRequestGroup, context: Context, size: ResponseSize, stable_by_s: float | None
) -> OffsetFetchResponseGroup:
    """Fetch one group's offsets.

    ``stable_by_s`` is the deadline, in the event loop's time, for waiting on offsets in open transactions. If it is
    None, those offsets are ignored.
    """
    response = OffsetFetchResponseGroup(group_id=requested.group_id)
    try:
        context.access.require(DESCRIBE, GROUP, requested.group_id)
        size.check()
        group = context.node.groups().group(requested.group_id)
        # Java raises if it is refused, and a processor asks for its offsets right after its transaction has failed.
        was_reset = context.node.groups().was_removed_by_reset(requested.group_id, requested.member_id or "")
        if isinstance(group, ConsumerGroup) and not was_reset:
            group.check_fetch(requested.member_id, requested.member_epoch)

        committed = context.node.groups().committed
        unstable: Collection[TopicPartition] = ()
        if stable_by_s is not None and committed.pending(requested.group_id):
            await committed.wait_for_markers(
                requested.group_id, await _requested_partitions(requested, context), stable_by_s
            )
            unstable = set(committed.pending(requested.group_id))

        offsets = committed.of(requested.group_id)
        topics = _all_committed_topics(offsets, context) if requested.topics is None else requested.topics
        async for topic in size.each(topics, context.slicer):
            answered = await _topic_response(topic, context, offsets, requested)
            if unstable:
                await _mark_unstable(answered, unstable, context)
            size.grow(len(answered.partitions), sum(len(part.metadata or "") for part in answered.partitions))
            response.topics.append(answered)
    except KafkaError as error:
        response.topics = []
        response.error_code = error.code
    return response


async def _requested_partitions(requested: OffsetFetchRequestGroup, context: Context) -> set[TopicPartition] | None:
    """The partitions that a request names, or None if it asks for all."""
    if requested.topics is None:
        return None
    keys = set()
    async for topic in context.slicer.each(requested.topics):
        known = context.node.image.topic(topic.topic_id)
        async for index in context.slicer.each(topic.partition_indexes):
            keys.add((topic.name if known is None else known.name, index))
    return keys


async def _mark_unstable(
    topic: OffsetFetchResponseTopics, unstable: Collection[TopicPartition], context: Context
) -> None:
    """Report UNSTABLE_OFFSET_COMMIT for the offsets that an open transaction is about to change (KIP-447)."""
    async for at, part in context.slicer.each(enumerate(topic.partitions)):
        if (topic.name, part.partition_index) in unstable:
            topic.partitions[at] = _partition(part.partition_index, NOT_COMMITTED, ErrorCode.UNSTABLE_OFFSET_COMMIT)


def _all_committed_topics(offsets: OffsetsByTopic, context: Context) -> list[OffsetFetchRequestTopics]:
    """List every partition that has an offset, as if the request had named it."""
    image = context.node.image
    return [
        OffsetFetchRequestTopics(name=name, topic_id=image.topics_by_name[name].id, partition_indexes=list(partitions))
        for name, partitions in offsets.items()
        if name in image.topics_by_name and context.access.allows(DESCRIBE, TOPIC, name)
    ]


async def _topic_response(
    requested: OffsetFetchRequestTopics, context: Context, offsets: OffsetsByTopic, group: OffsetFetchRequestGroup
) -> OffsetFetchResponseTopics:
    name = requested.name
    error_code = ErrorCode.NONE
    if context.api_version >= FIRST_VERSION_WITH_IDS:
        topic = context.node.image.topic(requested.topic_id)
        if topic is None:
            offsets = {}
            error_code = ErrorCode.UNKNOWN_TOPIC_ID
        else:
            name = topic.name
    if not error_code and (refusal := context.access.refusal(DESCRIBE, TOPIC, name)):
        offsets = {}
        error_code = refusal.code

    by_partition = offsets.get(name, {})
    # An offset that was stored without a count has got today's, which may be higher than the others'.
    first_counts = (committed.first_partition_count for committed in by_partition.values())
    return OffsetFetchResponseTopics(
        name=name,
        topic_id=requested.topic_id,
        first_partition_count=min(first_counts, default=0) if group.include_first_counts else 0,
        partitions=[
            _partition(index, by_partition.get(index, NOT_COMMITTED), error_code)
            async for index in context.slicer.each(requested.partition_indexes)
        ],
    )


def _partition(index: int, committed: CommittedOffset, error_code: int) -> OffsetFetchResponsePartitions:
    return OffsetFetchResponsePartitions(
        partition_index=index,
        committed_offset=committed.offset,
        committed_leader_epoch=committed.leader_epoch,
        metadata=committed.metadata,
        error_code=error_code,
    )


async def _in_old_format(topic: OffsetFetchResponseTopics, context: Context) -> OffsetFetchResponseTopic:
    return OffsetFetchResponseTopic(
        name=topic.name,
        partitions=[
            OffsetFetchResponsePartition(
                partition_index=part.partition_index,
                committed_offset=part.committed_offset,
                committed_leader_epoch=part.committed_leader_epoch,
                metadata=part.metadata,
                error_code=part.error_code,
            )
            async for part in context.slicer.each(topic.partitions)
        ],
    )

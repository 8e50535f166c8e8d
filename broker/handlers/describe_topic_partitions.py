"""DescribeTopicPartitions: topics and their partitions by name, page by page (KIP-966)."""

from bisect import bisect_left
from operator import attrgetter

from walrusmq.broker.handlers.cluster_view.partition_placement import Placements
from walrusmq.broker.handlers.context import Context, NodeAddress
from walrusmq.broker.handlers.guards.needs import DESCRIBE, TOPIC, in_handler
from walrusmq.broker.metadata.holders import short_segments
from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.metadata.topics import is_internal, missing_topic
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
    SegmentDetails,
)
from walrusmq.segments.segment import SealedSegment

#: The limit on partitions per page, whatever a client asks for: Kafka's default of max.request.partition.size.limit.
MAX_PAGE_PARTITIONS = 2000
#: The limit on sealed segments per page: a few megabytes.
MAX_PAGE_SEGMENTS = 100_000


@handles(DescribeTopicPartitionsRequest, needs=in_handler("DESCRIBE on each topic"))
async def describe_topic_partitions(
    request: DescribeTopicPartitionsRequest, context: Context
) -> DescribeTopicPartitionsResponse:
    """Describe topics in the order of their names, starting at the cursor, until the page is full."""
    image = context.node.image
    names = sorted({topic.name for topic in request.topics or image.visible_topics()})
    refusal = _refusal(request, names)
    if refusal is not ErrorCode.NONE:
        refused = [
            DescribeTopicPartitionsResponseTopic(error_code=refusal, name=topic.name)
            async for topic in context.slicer.each(request.topics)
        ]
        return DescribeTopicPartitionsResponse(topics=refused)

    if request.cursor is not None:
        names = names[bisect_left(names, request.cursor.topic_name) :]
    names, hidden = await _split_by_permission(names, bool(request.topics), context)
    start = request.cursor if request.cursor and names[:1] == [request.cursor.topic_name] else Cursor()
    limit = min(max(request.response_partition_limit, 1), MAX_PAGE_PARTITIONS)

    # Segment details name real nodes, so report the partitions' real nodes too, even through a gateway.
    only_broker = None if request.include_segments or request.include_copies else context.only_broker()
    response = await _page(names, start.partition_index, limit, only_broker, context)

    if request.include_segments:
        await _add_segments(response, request, start, context)
    if request.include_copies:
        await _add_replicas(response, context)
    response.topics += hidden
    return response


async def _split_by_permission(
    names: list[str], were_named: bool, context: Context
) -> tuple[list[str], list[DescribeTopicPartitionsResponseTopic]]:
    """Return the topics that the client may describe, and an error for each forbidden topic that it named."""
    visible = []
    hidden = []
    async for name in context.slicer.each(names):
        if context.access.allows(DESCRIBE, TOPIC, name):
            visible.append(name)
        elif were_named and (error := context.access.refusal(DESCRIBE, TOPIC, name)):
            hidden.append(DescribeTopicPartitionsResponseTopic(error_code=error.code, name=name))
    return visible, hidden


def _refusal(request: DescribeTopicPartitionsRequest, names: list[str]) -> ErrorCode:
    """Return the error for an invalid request, or NONE. The caller reports it for each topic in the request."""
    cursor = request.cursor
    if cursor is not None and cursor.partition_index < 0:
        return ErrorCode.INVALID_REQUEST
    if "" in names:
        # An empty name causes an internal error in Kafka, so clients expect this code.
        return ErrorCode.UNKNOWN_SERVER_ERROR
    if cursor is not None and request.topics and cursor.topic_name not in names:
        return ErrorCode.INVALID_REQUEST
    return ErrorCode.NONE


async def _page(
    names: list[str], first: int, limit: int, only_broker: NodeAddress | None, context: Context
) -> DescribeTopicPartitionsResponse:
    """Describe up to ``limit`` partitions, starting at partition ``first`` of the first topic."""
    image = context.node.image
    response = DescribeTopicPartitionsResponse()
    left = limit
    placements = Placements(image, only_broker)

    async for name in context.slicer.each(names):
        if left == 0:
            response.next_cursor = Cursor(topic_name=name, partition_index=0)
            break

        topic = image.topics_by_name.get(name)
        if topic is None:
            response.topics.append(_describe_unknown_topic(name, context))
        else:
            end = min(first + left, len(topic.partitions))
            partitions = [
                _describe_partition(index, topic.partitions[index], placements)
                async for index in context.slicer.each(range(first, end))
            ]
            response.topics.append(_describe(topic, partitions, context))
            if end < len(topic.partitions):
                response.next_cursor = Cursor(topic_name=name, partition_index=end)
                break
            left -= max(end - first, 0)
        first = 0
    return response


async def _add_segments(
    response: DescribeTopicPartitionsResponse, request: DescribeTopicPartitionsRequest, start: Cursor, context: Context
) -> None:
    """List each partition's segments. If they reach the limit, cut the page short, and point its cursor at the rest."""
    may_split = request.sealed_segment_limit > 0
    room = limit = min(request.sealed_segment_limit, MAX_PAGE_SEGMENTS) if may_split else MAX_PAGE_SEGMENTS

    async for topic_place, topic in context.slicer.each(enumerate(response.topics)):
        known = context.node.image.topics.get(topic.topic_id)
        if known is None:
            continue

        async for place, described in context.slicer.each(enumerate(topic.partitions)):
            index = described.partition_index
            partition = known.partitions[index]
            is_at_cursor = known.name == start.topic_name and index == start.partition_index
            first_id = start.segment_id if is_at_cursor else 0
            first = bisect_left(partition.sealed, first_id, key=attrgetter("id"))
            count = len(partition.sealed) - first if request.sealed_segment_limit else 0

            if count > room and room < limit:
                _end_page(response, topic_place, place, Cursor(topic_name=known.name, partition_index=index))
                return
            if count > room and may_split:
                rest = Cursor(
                    topic_name=known.name, partition_index=index, segment_id=partition.sealed[first + room].id
                )
                _end_page(response, topic_place, place + 1, rest)
                described.segments = await _sealed_details(partition.sealed[first : first + room], context)
                return

            room = max(0, room - count)
            last = partition.open  # the segments may change during an await
            if request.include_gaps:
                gaps = partition.summary.gaps
                described.has_gap_lists = True
                described.gap_firsts = [first for first, _ in gaps]
                described.gap_ends = [end for _, end in gaps]
            described.segments = [
                *await _sealed_details(partition.sealed[first : first + count], context),
                SegmentDetails(
                    segment_id=last.id,
                    leader_id=last.leader,
                    first_offset=last.first_offset,
                    members=list(last.members),
                ),
            ]


def _end_page(response: DescribeTopicPartitionsResponse, topic_place: int, place: int, rest: Cursor) -> None:
    """Drop everything from that partition of that topic on."""
    del response.topics[topic_place].partitions[place:]
    kept_topics = topic_place + 1 if place else topic_place
    del response.topics[kept_topics:]
    response.next_cursor = rest


async def _sealed_details(sealed: list[SealedSegment], context: Context) -> list[SegmentDetails]:
    return [
        SegmentDetails(
            segment_id=segment.id,
            leader_id=segment.leader,
            first_offset=segment.first_offset,
            end_offset=segment.end_offset,
            size_bytes=segment.size_bytes,
            members=list(segment.holders),
            is_stored=bool(segment.stored_key),
        )
        async for segment in context.slicer.each(sealed)
    ]


async def _add_replicas(response: DescribeTopicPartitionsResponse, context: Context) -> None:
    image = context.node.image
    async for topic in context.slicer.each(response.topics):
        known = image.topics.get(topic.topic_id)
        async for described in context.slicer.each(topic.partitions if known is not None else []):
            assert known is not None, "only existing topics have partitions"
            partition = known.partitions[described.partition_index]
            described.copies = partition.copies
            described.segments_lacking_copies = short_segments(image, partition)


def _describe_unknown_topic(name: str, context: Context) -> DescribeTopicPartitionsResponseTopic:
    return DescribeTopicPartitionsResponseTopic(
        error_code=missing_topic(name).code,
        name=name,
        is_internal=is_internal(name),
        topic_authorized_operations=context.access.operations(TOPIC, name),
    )


def _describe(
    topic: TopicImage, partitions: list[DescribeTopicPartitionsResponsePartition], context: Context
) -> DescribeTopicPartitionsResponseTopic:
    return DescribeTopicPartitionsResponseTopic(
        name=topic.name,
        topic_id=topic.id,
        is_internal=is_internal(topic.name),
        partitions=partitions,
        topic_authorized_operations=context.access.operations(TOPIC, topic.name),
    )


def _describe_partition(
    index: int, partition: PartitionImage, placements: Placements
) -> DescribeTopicPartitionsResponsePartition:
    """Describe a partition. The eligible leader replicas of KIP-966 don't apply here, so their lists are empty."""
    placement = placements.of(partition)
    return DescribeTopicPartitionsResponsePartition(
        error_code=placement.error_code,
        partition_index=index,
        leader_id=placement.leader_id,
        leader_epoch=placements.leader_epoch(partition),
        replica_nodes=placement.replica_nodes,
        isr_nodes=placement.isr_nodes,
        eligible_leader_replicas=[],
        last_known_elr=[],
        offline_replicas=placement.offline_replicas,
    )

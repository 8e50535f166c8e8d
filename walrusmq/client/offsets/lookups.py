"""Finding offsets: where partitions and their segments begin and end, and where they were at a time."""

import asyncio
import datetime
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from walrusmq.client.errors import BrokerError, ClientError, ConnectError, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.gaps import Gaps
from walrusmq.protocol.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponsePartition,
    SegmentDetails,
    TopicRequest,
)
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.topic_pages import pages

LATEST = -1
EARLIEST = -2
CONSUMER = -1
"""The replica id that consumers send."""

type Moment = str | int | datetime.datetime
"""``"earliest"``, ``"latest"``, or a time: in ms since 1970, or as a datetime."""


class Segment(NamedTuple):
    """A part of a partition's log, as WalrusMQ stores it.

    Args:
        partition: The partition's number, counted from 0.
        number: The segment's id within its partition.
        leader: The id of the node that leads the segment, or led it until it was sealed.
        first_offset: The offset at which the segment begins.
        end_offset: The offset after the last record. None while the segment is still open for writes.
        size_bytes: The size of the segment's batches.
        nodes: The ids of the nodes that store the segment.
    """

    partition: int
    number: int
    leader: int
    first_offset: int
    end_offset: int | None
    size_bytes: int
    nodes: tuple[int, ...]


def timestamp_of(moment: Moment) -> int:
    """Convert a moment to a ListOffsets timestamp. Raises ValueError.

    >>> timestamp_of("earliest"), timestamp_of(datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC))
    (-2, 1704067200000)
    """
    if isinstance(moment, datetime.datetime):
        return max(int(moment.timestamp() * 1000), 0)  # negative timestamps have special meanings
    if isinstance(moment, int) and moment >= 0:
        return moment
    if moment in ("earliest", "latest"):
        return EARLIEST if moment == "earliest" else LATEST
    raise ValueError(f'{moment!r} is neither "earliest", "latest" nor a time (a datetime, or ms since 1970)')


async def find_offsets(
    cluster: Cluster, requested: Mapping[TopicPartition, int], isolation: int
) -> dict[TopicPartition, int]:
    """The first offset at or after a timestamp, for each partition; the end if there is none. Raises a ClientError.

    With ``read_committed``, a partition ends where its first open transaction begins.
    """
    backoff = RequestBackoff(cluster.request_timeout_s)
    found: dict[TopicPartition, int] = {}
    while True:
        some, problem = await find_some_offsets(
            cluster, {where: timestamp for where, timestamp in requested.items() if where not in found}, isolation
        )
        found.update(some)
        if problem is None:
            return found
        if not problem.is_retriable:
            raise problem
        await backoff.wait("finding offsets", problem)


async def find_some_offsets(
    cluster: Cluster, requested: Mapping[TopicPartition, int], isolation: int
) -> tuple[dict[TopicPartition, int], ClientError | None]:
    """Like `find_offsets`, but without retries.

    Returns the offsets that were found, and an error if some are missing. If a leader answers with an error that isn't
    retriable, that error is raised.
    """
    by_leader: dict[int, dict[TopicPartition, int]] = defaultdict(dict)
    codes: dict[str, int] = {}
    if unknown := {where.topic for where in requested if cluster.metadata.leader(*where) is None}:
        try:
            codes = await cluster.refresh(unknown)
        except ConnectError as error:
            return {}, error

    problem: ClientError | None = None
    for where, timestamp in requested.items():
        leader = cluster.metadata.leader(*where)
        if leader is None:
            code = codes.get(where.topic, ErrorCode.LEADER_NOT_AVAILABLE)
            problem = BrokerError(code, f"finding an offset of {where}")
        else:
            by_leader[leader][where] = timestamp

    found: dict[TopicPartition, int] = {}
    results = await asyncio.gather(
        *(_ask_leader(cluster, leader, part, isolation, found) for leader, part in by_leader.items()),
        return_exceptions=True,
    )
    for result in results:
        if isinstance(result, ClientError) and result.is_retriable:
            problem = result
        elif isinstance(result, BaseException):
            raise result

    if later_than_all := {where: LATEST for where, offset in found.items() if offset < 0}:
        ends, end_problem = await find_some_offsets(cluster, later_than_all, isolation)
        found = {where: offset for where, offset in found.items() if offset >= 0} | ends
        problem = problem or end_problem
    return found, problem


async def _ask_leader(
    cluster: Cluster,
    leader: int,
    requested: dict[TopicPartition, int],
    isolation: int,
    found: dict[TopicPartition, int],
) -> None:
    """Add what one leader knows to ``found``. Raises if anything is missing."""
    topics: dict[str, ListOffsetsTopic] = {}
    for (topic, partition), timestamp in requested.items():
        asked = ListOffsetsPartition(partition_index=partition, timestamp=timestamp)
        topics.setdefault(topic, ListOffsetsTopic(name=topic)).partitions.append(asked)
    request = ListOffsetsRequest(replica_id=CONSUMER, isolation_level=isolation, topics=[*topics.values()])

    try:
        response = await cluster.ask_node(leader, request)
    except ConnectError:
        for where in requested:
            cluster.metadata.lose_leader(*where)  # another node may have taken over
        raise

    results = {(topic.name, result.partition_index): result for topic in response.topics for result in topic.partitions}
    problem = None
    for where, timestamp in requested.items():
        result = results.get(where)
        what = f"finding an offset of {where}"
        if result is not None and result.error_code:
            cluster.metadata.lose_leader(*where)
            if problem is None or problem.is_retriable:
                problem = BrokerError(result.error_code, what)
        elif result is None or (result.offset < 0 and timestamp == LATEST):
            problem = BrokerError(ErrorCode.UNKNOWN_SERVER_ERROR, what, "the broker's answer has no offset")
        else:
            found[where] = result.offset

    if problem is not None:
        raise problem


async def find_segments(cluster: Cluster, topic: str) -> list[Segment]:
    """The segments of a topic. Empty with other brokers. Raises ClientError."""
    return [segment for segment, _ in await find_storage(cluster, topic)]


async def find_storage(cluster: Cluster, topic: str) -> list[tuple[Segment, bool]]:
    """The segments of a topic, and whether the object store has each."""
    request = DescribeTopicPartitionsRequest(
        topics=[TopicRequest(name=topic)], include_segments=True, include_copies=True
    )
    return [
        (described_segment(part.partition_index, segment), segment.is_stored)
        for part in await _describe(cluster, request)
        for segment in part.segments
    ]


async def find_gaps(cluster: Cluster, topics: Iterable[str]) -> dict[TopicPartition, Gaps]:
    """The gaps of each partition. Empty with other brokers, which don't describe segments."""

    async def of_topic(topic: str) -> dict[TopicPartition, Gaps]:
        request = DescribeTopicPartitionsRequest(
            topics=[TopicRequest(name=topic)], include_segments=True, sealed_segment_limit=0, include_gaps=True
        )
        try:
            described = await _describe(cluster, request)
        except BrokerError:  # the topic has just been deleted, or another kind of broker refuses the question
            return {}
        return {
            TopicPartition(topic, part.partition_index): list(zip(part.gap_firsts, part.gap_ends, strict=False))
            for part in described
            if part.has_gap_lists
        }

    return {where: gaps for found in await asyncio.gather(*map(of_topic, set(topics))) for where, gaps in found.items()}


async def _describe(
    cluster: Cluster, request: DescribeTopicPartitionsRequest
) -> list[DescribeTopicPartitionsResponsePartition]:
    backoff = RequestBackoff(cluster.request_timeout_s)
    what = f"topic {request.topics[0].name}"
    while True:
        try:
            topics = [topic async for topic in pages(request, cluster.ask)]
        except ConnectError as error:
            if error.reason == ConnectError.VERSION:
                return []
            await backoff.wait(f"describing {what}", error)
        else:
            for topic in topics:
                check(topic.error_code, what)
            return [partition for topic in topics for partition in topic.partitions]


def described_segment(partition: int, found: SegmentDetails) -> Segment:
    """A segment of a DescribeTopicPartitions response."""
    end_offset = None if found.end_offset < 0 else found.end_offset
    return Segment(
        partition,
        found.segment_id,
        found.leader_id,
        found.first_offset,
        end_offset,
        found.size_bytes,
        tuple(found.members),
    )

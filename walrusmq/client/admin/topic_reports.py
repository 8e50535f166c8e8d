"""Where a topic is stored, and where its settings come from, for our own commands. This isn't public API.

Each function asks once, and raises a ClientError.
"""

from collections.abc import Collection
from contextlib import aclosing
from typing import NamedTuple

from walrusmq.client.admin.admin import CLUSTER_DEFAULT, Admin
from walrusmq.client.configs import describe_request
from walrusmq.client.errors import BrokerError, ConnectError, check, the_one
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import Segment, described_segment
from walrusmq.protocol.gaps import Gaps
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResult
from walrusmq.protocol.messages.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponsePartition,
    TopicRequest,
)
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.topic_pages import SEALED_PER_PAGE, pages

MAX_INDEX = 2**31 - 1
COORDINATORS_TOPICS = ("__consumer_offsets", "__transaction_state")


class Placement(NamedTuple):
    """A partition with its real nodes, even through a gateway."""

    topic: str
    partition: int
    leader: int
    replicas: list[int]
    in_sync: list[int]
    offline: list[int]
    requested_replicas: int
    """0 for auto."""
    lacking_segments: int
    """How many sealed segments have too few replicas on live nodes."""
    gaps: Gaps
    segments: list[Segment]
    stored: set[int]
    """The numbers of the segments that the object store has."""


class Synonym(NamedTuple):
    """A value that applies unless an earlier one overrides it. ``source`` is Kafka's number (KIP-226)."""

    name: str
    value: str | None
    source: int


class Setting(NamedTuple):
    """The value in effect, and all values that it was chosen from."""

    name: str
    value: str | None
    source: int
    is_sensitive: bool
    synonyms: list[Synonym]


async def find_placements(admin: Admin, topics: Collection[str], *, with_gaps: bool = False) -> list[Placement]:
    """The partitions of those topics that can be described. Empty with other brokers."""
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=name) for name in topics], include_copies=True)
    if with_gaps:
        request.include_segments = request.include_gaps = True
        request.sealed_segment_limit = 0

    found: list[Placement] = []
    try:
        async for topic in pages(request, admin.ask):
            if any(partition.copies < 0 for partition in topic.partitions):
                break
            if topic.name is not None and topic.name in topics:
                found += [_placement(topic.name, partition) for partition in topic.partitions]
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
    return found


async def find_segments(admin: Admin, topic: str, only: int | None, *, with_sealed: bool) -> list[Placement]:
    """All partitions of a topic, or ``only`` one, with at least the last segment of each."""
    request = DescribeTopicPartitionsRequest(
        topics=[TopicRequest(name=topic)],
        include_segments=True,
        include_copies=True,
        sealed_segment_limit=SEALED_PER_PAGE if with_sealed else 0,
    )
    if only is not None:
        request.cursor = Cursor(topic_name=topic, partition_index=min(max(only, 0), MAX_INDEX))
        request.response_partition_limit = 1

    found: list[Placement] = []
    async with aclosing(pages(request, admin.ask)) as answers:
        async for described in answers:
            check(described.error_code, f"topic {topic}")
            found += [_placement(topic, partition) for partition in described.partitions]
            if found and only is not None:
                break
    return found


def _placement(topic: str, found: DescribeTopicPartitionsResponsePartition) -> Placement:
    return Placement(
        topic=topic,
        partition=found.partition_index,
        leader=found.leader_id,
        replicas=found.replica_nodes,
        in_sync=found.isr_nodes,
        offline=found.offline_replicas,
        requested_replicas=found.copies,
        lacking_segments=found.segments_lacking_copies,
        gaps=list(zip(found.gap_firsts, found.gap_ends, strict=False)),
        segments=[described_segment(found.partition_index, segment) for segment in found.segments],
        stored={segment.segment_id for segment in found.segments if segment.is_stored},
    )


async def find_led(admin: Admin, node: int) -> set[TopicPartition]:
    """The partitions that a node leads. A gateway reveals the real leaders only to a request for segments."""
    request = DescribeTopicPartitionsRequest(topics=[], include_segments=True, sealed_segment_limit=0)
    return {
        TopicPartition(topic.name or "", partition.partition_index)
        async for topic in pages(request, admin.ask)
        for partition in topic.partitions
        if partition.leader_id == node
    }


async def has_handed_over(admin: Admin, node: int) -> bool:
    """Whether the coordinators have all committed offsets and transaction states that a node has."""
    topics = [TopicRequest(name=name) for name in COORDINATORS_TOPICS]
    request = DescribeTopicPartitionsRequest(topics=topics, include_segments=True, include_copies=True)
    partitions = [partition async for topic in pages(request, admin.ask) for partition in topic.partitions]
    return all(
        partition.leader_id in segment.members
        for partition in partitions
        for segment in partition.segments
        if segment.size_bytes and node in segment.members
    )


async def find_settings(admin: Admin, kind: int, name: str, asked: int | None = None) -> list[Setting]:
    """The settings of a topic or a node, from the node ``asked`` or from any."""
    what = f"the settings of {name}"
    result = the_one((await admin.ask(settings_request(kind, name), node=asked)).results, what)
    check(result.error_code, what, result.error_message)
    return settings_in(result)


def settings_request(kind: int, name: str) -> DescribeConfigsRequest:
    """Ask for all settings of a resource, with their synonyms."""
    request = describe_request(kind, name)
    request.include_documentation = False
    request.include_synonyms = True
    return request


def settings_in(result: DescribeConfigsResult) -> list[Setting]:
    """The settings of one resource in a response."""
    settings = []
    for config in result.configs:
        synonyms = [Synonym(each.name, each.value, each.source) for each in config.synonyms]
        settings.append(Setting(config.name, config.value, config.config_source, config.is_sensitive, synonyms))
    return settings


async def find_defaults(admin: Admin, topic: str) -> tuple[int, dict[str, str]]:
    """The partition count and the settings that a new topic would get (KIP-525), if the broker tells them."""
    asked = CreatableTopic(name=topic, num_partitions=CLUSTER_DEFAULT, replication_factor=CLUSTER_DEFAULT)
    response = await admin.ask(CreateTopicsRequest(topics=[asked], validate_only=True))
    result = the_one(response.topics, f"the defaults of topic {topic}")
    if result.error_code:
        return 0, {}

    configs = {config.name: config.value for config in result.configs or () if config.value is not None}
    return max(result.num_partitions, 0), configs


async def create_as_producer(admin: Admin, topic: str) -> int:
    """Have a topic created if ``auto.create.topics.enable`` allows it. Returns its partition count, or 0 so far."""
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=True)
    found = (await admin.ask(request)).topics[0]
    if found.error_code and not found.partitions:
        error = BrokerError(found.error_code, f"creating topic {topic}")
        if not error.is_retriable:
            raise error
    return len(found.partitions)

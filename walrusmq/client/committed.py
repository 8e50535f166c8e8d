"""Fetches and commits a group's offsets, and decodes its members' assignments."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from struct import Struct

from walrusmq.client.cluster import Cluster
from walrusmq.client.errors import check, the_one
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolAssignment
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
)

_VERSION = Struct(">h")
LATEST_ASSIGNMENT = 3


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Group partitions by topic, as requests list them.

    >>> by_topic([TopicPartition("a", 0), TopicPartition("a", 1)])
    {'a': [0, 1]}
    """
    topics: dict[str, list[int]] = {}
    for topic, partition in partitions:
        topics.setdefault(topic, []).append(partition)
    return topics


async def fetch_committed(
    cluster: Cluster, group: str, partitions: Iterable[TopicPartition] | None, *, require_stable: bool = True
) -> dict[TopicPartition, int]:
    """The committed offsets of these partitions, or of all. Those without one are left out. Raises a ClientError."""
    topics = None
    if partitions is not None:
        topics = [
            OffsetFetchRequestTopics(name=name, partition_indexes=numbers)
            for name, numbers in by_topic(partitions).items()
        ]
    request = OffsetFetchRequest(
        groups=[OffsetFetchRequestGroup(group_id=group, topics=topics)], require_stable=require_stable
    )

    def codes(response: OffsetFetchResponse) -> list[int]:
        return [each.error_code for each in response.groups]

    response = await cluster.ask_coordinator(group, request, codes)
    answer = the_one(response.groups, f"the offsets of group {group}")
    check(answer.error_code, f"the offsets of group {group}")
    committed = {}
    for topic in answer.topics:
        for each in topic.partitions:
            check(each.error_code, f"the offset of group {group} in {topic.name}-{each.partition_index}")
            if each.committed_offset >= 0:
                committed[TopicPartition(topic.name, each.partition_index)] = each.committed_offset
    return committed


async def commit(
    cluster: Cluster,
    group: str,
    offsets: Mapping[TopicPartition, int],
    *,
    generation: int = -1,
    member_id: str = "",
    instance_id: str | None = None,
) -> None:
    """Commit offsets, as a member or from outside an empty group. Raises a ClientError."""
    topics: dict[str, OffsetCommitRequestTopic] = {}
    for (name, partition), offset in offsets.items():
        each = OffsetCommitRequestPartition(partition_index=partition, committed_offset=offset, committed_metadata="")
        topics.setdefault(name, OffsetCommitRequestTopic(name=name)).partitions.append(each)
    request = OffsetCommitRequest(
        group_id=group,
        generation_id_or_member_epoch=generation,
        member_id=member_id,
        group_instance_id=instance_id,
        topics=[*topics.values()],
    )

    def codes(response: OffsetCommitResponse) -> list[int]:
        return [each.error_code for topic in response.topics for each in topic.partitions]

    response = await cluster.ask_coordinator(group, request, codes)
    for topic in response.topics:
        for each in topic.partitions:
            check(each.error_code, f"committing for group {group} in {topic.name}-{each.partition_index}")


def decode_assignment(data: bytes) -> tuple[TopicPartition, ...]:
    """A member's partitions. Empty if the group uses another protocol, or the member has no assignment yet."""
    if len(data) < _VERSION.size:
        return ()
    version = min(_VERSION.unpack_from(data)[0], LATEST_ASSIGNMENT)
    assignment, _ = codec(ConsumerProtocolAssignment, version).decode(data, _VERSION.size)
    return tuple(
        TopicPartition(each.topic, number) for each in assignment.assigned_partitions for number in each.partitions
    )

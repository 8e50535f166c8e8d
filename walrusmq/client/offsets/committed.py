"""The requests that fetch and commit a group's offsets, for the consumer and the admin client.

It also decodes the assignments of a classic group's members.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from walrusmq.client.errors import BrokerError, check, the_one
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.member_data import VERSION_PREFIX, decode_member_data
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolAssignment
from walrusmq.protocol.messages.offset_commit import (
    NOT_LIVE,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from walrusmq.protocol.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
)
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
)
from walrusmq.protocol.topic_partition import by_topic

FIRST_VERSION_WITH_IDS = 10
"""The first version of OffsetCommit that identifies topics by id."""


class Commit(NamedTuple):
    """An offset of a group, and the text that was committed with it."""

    offset: int
    metadata: str


async def fetch_committed(
    cluster: Cluster, group: str, partitions: Collection[TopicPartition] | None, *, require_stable: bool = True
) -> dict[TopicPartition, int]:
    """The committed offsets of these partitions, or of all. Those without one are left out. Raises a ClientError."""
    backoff = RequestBackoff(cluster.request_timeout_s)
    while True:
        committed, pending = await fetch_some_committed(cluster, group, partitions, require_stable=require_stable)
        if not pending:
            return {where: found.offset for where, found in committed.items()}
        await backoff.wait("fetching offsets", pending[min(pending)])


async def fetch_some_committed(
    cluster: Cluster, group: str, partitions: Iterable[TopicPartition] | None, *, require_stable: bool = True
) -> tuple[dict[TopicPartition, Commit], dict[TopicPartition, BrokerError]]:
    """Send one OffsetFetch request.

    Returns the committed offsets, and the errors of the partitions that need a retry, for example because an open
    transaction has their offsets.
    """
    asked = OffsetFetchRequestGroup(group_id=group, topics=None if partitions is None else _as_topics(partitions))
    result = await _fetch(cluster, asked, require_stable=require_stable)

    committed = {}
    pending = {}
    for topic in result.topics:
        for partition in topic.partitions:
            where = TopicPartition(topic.name, partition.partition_index)
            if partition.error_code not in (ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
                pending[where] = BrokerError(partition.error_code, f"the offset of group {group} in {where}")
                if not pending[where].is_retriable:
                    raise pending[where]
            elif partition.committed_offset >= 0:
                committed[where] = Commit(partition.committed_offset, partition.metadata or "")

    return committed, pending


async def find_added_partitions(
    cluster: Cluster, group: str, partitions: Collection[TopicPartition]
) -> set[TopicPartition]:
    """Those of the partitions that were added after the group's first commit in their topic. Kafka names none."""
    asked = OffsetFetchRequestGroup(group_id=group, topics=_as_topics(partitions), include_first_counts=True)
    result = await _fetch(cluster, asked, require_stable=False)

    counts = {topic.name: topic.first_partition_count for topic in result.topics}
    return {where for where in partitions if 0 < counts.get(where.topic, 0) <= where.partition}


def _as_topics(partitions: Iterable[TopicPartition]) -> list[OffsetFetchRequestTopics]:
    return [
        OffsetFetchRequestTopics(name=name, partition_indexes=numbers) for name, numbers in by_topic(partitions).items()
    ]


async def _fetch(cluster: Cluster, asked: OffsetFetchRequestGroup, *, require_stable: bool) -> OffsetFetchResponseGroup:
    def codes(response: OffsetFetchResponse) -> list[int]:
        return [result.error_code for result in response.groups]

    request = OffsetFetchRequest(groups=[asked], require_stable=require_stable)
    response = await cluster.ask_coordinator(asked.group_id, request, codes)

    what = f"the offsets of group {asked.group_id}"
    result: OffsetFetchResponseGroup = the_one(response.groups, what)
    check(result.error_code, what)
    return result


async def commit(
    cluster: Cluster, group: str, offsets: Mapping[TopicPartition, int], text: str = "", *, is_reset: bool = True
) -> None:
    """Commit offsets for an empty group, without joining it. Raises a ClientError."""
    commits = [(where, NO_TOPIC_ID, offset) for where, offset in offsets.items()]
    codes = await send_commit(cluster, OffsetCommitRequest(group_id=group, is_reset=is_reset), commits, None, text)
    for where, code in zip(offsets, codes, strict=True):
        check(code, f"committing for group {group} in {TopicPartition(*where)}")


def deletion_request(group: str, partitions: Iterable[TopicPartition]) -> OffsetDeleteRequest:
    """Ask to delete a group's offsets of these partitions."""
    request = OffsetDeleteRequest(group_id=group)
    for name, numbers in by_topic(partitions).items():
        parts = [OffsetDeleteRequestPartition(partition_index=number) for number in numbers]
        request.topics.append(OffsetDeleteRequestTopic(name=name, partitions=parts))
    return request


async def delete_committed(cluster: Cluster, group: str, partitions: Iterable[TopicPartition]) -> None:
    """Delete a group's offsets of these partitions. Raises a ClientError."""

    def codes(response: OffsetDeleteResponse) -> list[int]:
        return [response.error_code, *(part.error_code for topic in response.topics for part in topic.partitions)]

    what = f"deleting offsets of group {group}"
    response = await cluster.ask_coordinator(group, deletion_request(group, partitions), codes)
    check(response.error_code, what)

    for topic in response.topics:
        for part in topic.partitions:
            is_read = part.error_code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
            check(part.error_code, f"{what} in {topic.name}", "a member still subscribes to it" if is_read else None)


async def reset_live(cluster: Cluster, group: str, offsets: Mapping[TopicPartition, int]) -> None:
    """Set the offsets of a group whose members may run. Without offsets, only check that. Raises a ClientError."""
    what = f"resetting group {group}"

    def codes(response: OffsetCommitResponse) -> list[int]:
        parts = (partition.error_code for topic in response.topics for partition in topic.partitions)
        return [code for code in (response.live_error_code, *parts) if code not in (NOT_LIVE, ErrorCode.NONE)]

    async def ask(topics: list[OffsetCommitRequestTopic]) -> OffsetCommitResponse:
        request = OffsetCommitRequest(group_id=group, topics=topics, is_reset=True, is_live=True)
        response: OffsetCommitResponse = await cluster.ask_coordinator(group, request, codes)
        for code in codes(response):
            check(code, what, response.live_error_message or None)
        return response

    # Other brokers ignore our fields, so ask first without offsets.
    if (await ask([])).live_error_code == NOT_LIVE:
        advice = "this broker can't reset a group while it runs: that needs WalrusMQ 0.6 or later"
        raise BrokerError(ErrorCode.UNSUPPORTED_VERSION, what, advice)

    topics = [
        OffsetCommitRequestTopic(
            name=name, partitions=[_part(number, offsets[TopicPartition(name, number)]) for number in own]
        )
        for name, own in by_topic(offsets).items()
    ]
    if topics and (await ask(topics)).live_error_code == NOT_LIVE:
        raise BrokerError(ErrorCode.UNSUPPORTED_VERSION, what, "the group has moved to a broker that can't do that")


def _part(number: int, offset: int) -> OffsetCommitRequestPartition:
    return OffsetCommitRequestPartition(partition_index=number, committed_offset=offset, committed_metadata="")


async def send_commit(
    cluster: Cluster,
    request: OffsetCommitRequest,
    commits: Iterable[tuple[TopicPartition, bytes, int]],
    version: int | None,
    metadata: str = "",
) -> list[int]:
    """Fill a request with (partition, topic id, offset) triples, and send it. Returns each triple's error code."""
    topics: dict[bytes | str, OffsetCommitRequestTopic] = {}
    keys = []
    for (name, number), topic_id, offset in commits:
        topic_key = topic_id if version == FIRST_VERSION_WITH_IDS else name
        if topic_key not in topics:
            topics[topic_key] = OffsetCommitRequestTopic(name=name, topic_id=topic_id)

        partition = OffsetCommitRequestPartition(
            partition_index=number, committed_offset=offset, committed_metadata=metadata
        )
        topics[topic_key].partitions.append(partition)
        keys.append((topic_key, number))

    request.topics = [*topics.values()]

    def codes(response: OffsetCommitResponse) -> dict[tuple[bytes | str, int], int]:
        return {
            (topic.name or topic.topic_id, partition.partition_index): partition.error_code
            for topic in response.topics
            for partition in topic.partitions
        }

    response = await cluster.ask_coordinator(
        request.group_id, request, lambda answer: codes(answer).values(), version=version
    )
    results = codes(response)
    return [results.get(key, ErrorCode.UNKNOWN_SERVER_ERROR) for key in keys]


def decode_assignment(data: bytes) -> tuple[TopicPartition, ...]:
    """A member's partitions. Empty if the group uses another protocol, or the member has no assignment yet."""
    if len(data) < VERSION_PREFIX.size:
        return ()

    assignment = decode_member_data(ConsumerProtocolAssignment, data)
    return tuple(
        TopicPartition(assigned.topic, number)
        for assigned in assignment.assigned_partitions
        for number in assigned.partitions
    )

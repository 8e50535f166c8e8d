"""The admin client's requests about the offsets of share groups."""

from collections.abc import Mapping
from typing import Any

from walrusmq.client.admin.descriptions import SharePosition
from walrusmq.client.errors import check, check_offset, the_one
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.messages.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
)
from walrusmq.protocol.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
)
from walrusmq.protocol.messages.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from walrusmq.protocol.topic_partition import by_topic


async def find_positions(cluster: Cluster, group: str) -> dict[TopicPartition, SharePosition]:
    """Ask a share group's coordinator where the group is. Raises a ClientError."""
    what = f"the offsets of share group {group}"
    response = await cluster.ask_coordinator(
        group,
        DescribeShareGroupOffsetsRequest(
            groups=[DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None, include_in_flight=True)]
        ),
        lambda answer: [result.error_code for result in answer.groups],
    )

    found = the_one(response.groups, what)
    check(found.error_code, what, found.error_message)

    positions = {}
    for topic in found.topics:
        for partition in topic.partitions:
            where = TopicPartition(topic.topic_name, partition.partition_index)
            check(partition.error_code, f"{what} in {where}", partition.error_message)
            positions[where] = SharePosition(
                _drop_unknown(partition.start_offset), _drop_unknown(partition.lag), _drop_unknown(partition.in_flight)
            )

    return dict(sorted(positions.items()))


def _drop_unknown(number: int) -> int | None:
    return None if number < 0 else number


async def reset_share_group(cluster: Cluster, group: str, requested: Mapping[TopicPartition, int]) -> None:
    """See `Admin.reset_share_group`."""
    what = f"resetting share group {group}"
    for offset in requested.values():
        check_offset(offset)
    request = AlterShareGroupOffsetsRequest(group_id=group)
    for name, numbers in by_topic(requested).items():
        partitions = [
            AlterShareGroupOffsetsRequestPartition(
                partition_index=number, start_offset=requested[TopicPartition(name, number)]
            )
            for number in numbers
        ]
        request.topics.append(AlterShareGroupOffsetsRequestTopic(topic_name=name, partitions=partitions))
    for topic in await _change(cluster, group, request, what):
        for partition in topic.partitions:
            check(
                partition.error_code,
                f"{what} in {topic.topic_name}-{partition.partition_index}",
                partition.error_message,
            )


async def delete_share_group_offsets(cluster: Cluster, group: str, *topics: str) -> None:
    """See `Admin.delete_share_group_offsets`."""
    if not topics:
        raise ValueError("name the topics to forget")
    what = f"deleting offsets of share group {group}"
    named = [DeleteShareGroupOffsetsRequestTopic(topic_name=name) for name in dict.fromkeys(topics)]
    for result in await _change(cluster, group, DeleteShareGroupOffsetsRequest(group_id=group, topics=named), what):
        check(result.error_code, f"{what} in {result.topic_name}", result.error_message)


async def _change(cluster: Cluster, group: str, request: Any, what: str) -> Any:
    response = await cluster.ask_coordinator(group, request, lambda answer: [answer.error_code])
    check(response.error_code, what, response.error_message)
    return response.responses

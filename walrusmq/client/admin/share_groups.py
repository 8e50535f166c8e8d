"""The admin client's calls for share groups and group configs. The functions with ``self`` are methods of `Admin`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from walrusmq.client import configs as config_requests
from walrusmq.client.admin.descriptions import Config, SharePosition
from walrusmq.client.errors import check, check_offset, the_one
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.offsets.committed import by_topic
from walrusmq.client.offsets.lookups import Moment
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


async def share_group_offsets(self: Any, group: str) -> dict[TopicPartition, SharePosition]:
    """Where a share group is in each of its partitions, and how many records it has left."""
    return await find_positions(self._cluster, group)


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
                _known(partition.start_offset), _known(partition.lag), _known(partition.in_flight)
            )

    return dict(sorted(positions.items()))


def _known(number: int) -> int | None:
    return None if number < 0 else number


async def reset_share_group(
    self: Any, group: str, offsets: Mapping[TopicPartition, int] | Moment, *topics: str
) -> None:
    """Reset an empty share group to these offsets, or to a point in time in these topics.

    All records from there on are delivered again. The group is created if it doesn't exist.

    >>> async with Admin("localhost:9092") as admin:
    ...     await admin.create_topic("thumbnails", partitions=1)
    ...     await admin.reset_share_group("resizers", "earliest", "thumbnails")
    ...     print([position.start_offset for position in (await admin.share_group_offsets("resizers")).values()])
    [0]
    """
    what = f"resetting share group {group}"
    requested = await self._offsets_at(offsets, topics)
    for offset in requested.values():
        check_offset(offset)
    request = AlterShareGroupOffsetsRequest(group_id=group)
    for name, numbers in by_topic(requested).items():
        partitions = [
            AlterShareGroupOffsetsRequestPartition(partition_index=number, start_offset=requested[name, number])
            for number in numbers
        ]
        request.topics.append(AlterShareGroupOffsetsRequestTopic(topic_name=name, partitions=partitions))
    for topic in await _change(self, group, request, what):
        for partition in topic.partitions:
            check(
                partition.error_code,
                f"{what} in {topic.topic_name}-{partition.partition_index}",
                partition.error_message,
            )


async def delete_share_group_offsets(self: Any, group: str, *topics: str) -> None:
    """Delete an empty share group's offsets for these topics. The group then reads them as a new group would."""
    if not topics:
        raise ValueError("name the topics to forget")
    what = f"deleting offsets of share group {group}"
    named = [DeleteShareGroupOffsetsRequestTopic(topic_name=name) for name in dict.fromkeys(topics)]
    for result in await _change(self, group, DeleteShareGroupOffsetsRequest(group_id=group, topics=named), what):
        check(result.error_code, f"{what} in {result.topic_name}", result.error_message)


async def _change(self: Any, group: str, request: Any, what: str) -> Any:
    response = await self._cluster.ask_coordinator(group, request, lambda answer: [answer.error_code])
    check(response.error_code, what, response.error_message)
    return response.responses


async def describe_group_configs(self: Any, group: str) -> dict[str, Config]:
    """A group's configs, by name. The group needn't exist."""
    what = f"the configs of group {group}"
    request = config_requests.describe_request(config_requests.GROUP, group)
    response = await self._cluster.retry(f"asking for {what}", lambda: self._cluster.ask(request))
    return config_requests.configs_in(response, what)


async def alter_group_configs(self: Any, group: str, configs: Mapping[str, str | None]) -> None:
    """Change configs of a group, which needn't exist yet. None resets one to its default.

    >>> async with Admin("localhost:9092") as admin:
    ...     await admin.alter_group_configs("mailers", {"share.delivery.count.limit": "3"})
    """
    request = config_requests.alter_request(config_requests.GROUP, group, configs)
    await self._change(f"changing group {group}", request, lambda response: response.responses)

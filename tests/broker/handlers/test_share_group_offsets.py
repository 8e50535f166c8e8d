"""Setting, describing and deleting a share group's start offsets: each partition gets its own answer."""

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.wire.group_members import loaded, make_coordinator

from walrusmq.broker.handlers import alter_share_group_offsets
from walrusmq.protocol.errors import ErrorCode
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
    DescribeShareGroupOffsetsRequestTopic,
)
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

UNKNOWN = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class Group:
    """Asks about the group ``g``. Each method returns the group's error, or else the answer for each item."""

    def __init__(self, wire, topic_ids):
        self.wire = wire
        self.topic_ids = topic_ids

    def name_of(self, topic):
        assert topic.topic_id == self.topic_ids.get(topic.topic_name, bytes(16))
        return topic.topic_name

    async def alter(self, group="g", **offsets):
        topics = [
            AlterShareGroupOffsetsRequestTopic(
                topic_name=name,
                partitions=[
                    AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=at)
                    for index, at in starts.items()
                ],
            )
            for name, starts in offsets.items()
        ]
        response = await self.wire.ask(AlterShareGroupOffsetsRequest(group_id=group, topics=topics), 0)
        parts = [(self.name_of(topic), part) for topic in response.responses for part in topic.partitions]
        assert all(
            bool(each.error_code) == bool(each.error_message) for each in (response, *(part for _, part in parts))
        )
        return response.error_code or {(name, part.partition_index): part.error_code for name, part in parts}

    async def describe(self, version=1, **indexes):
        topics = [
            DescribeShareGroupOffsetsRequestTopic(topic_name=name, partitions=some) for name, some in indexes.items()
        ]
        request = DescribeShareGroupOffsetsRequest(
            groups=[DescribeShareGroupOffsetsRequestGroup(group_id="g", topics=topics or None)]
        )
        (group,) = (await self.wire.ask(request, version)).groups
        return group.error_code or {
            (self.name_of(topic), part.partition_index): (part.start_offset, part.lag)
            for topic in group.topics
            for part in topic.partitions
        }

    async def delete(self, *names, group="g"):
        topics = [DeleteShareGroupOffsetsRequestTopic(topic_name=name) for name in names]
        response = await self.wire.ask(DeleteShareGroupOffsetsRequest(group_id=group, topics=topics), 0)
        assert all(bool(each.error_code) == bool(each.error_message) for each in (response, *response.responses))
        return response.error_code or [each.error_code or self.name_of(each) for each in response.responses]


@pytest.fixture
async def group(virtual_time, tmp_path):
    """The topics ``t`` and ``u`` have two partitions, and the first of ``t`` has five records."""
    async with running_node(tmp_path, offsets_topic_num_partitions=1) as node, await Wire.to(node) as wire:
        topic_ids = {name: await create_topic(wire, name, 2) for name in "tu"}
        await wire.ask(produce("t", batch_of(*[b"job"] * 5)), 9)
        await make_coordinator(wire)
        await loaded(node)
        yield Group(wire, topic_ids)


async def test_the_valid_offsets_of_a_request_are_stored_in_as_many_batches_as_it_takes(group, monkeypatch):
    monkeypatch.setattr(alter_share_group_offsets, "STATES_PER_REQUEST", 1)
    assert await group.describe() == {}

    assert await group.alter(t={0: 2, 1: 0, 2: 0, -1: 0}, u={0: -2, 1: 0}, gone={0: 0}) == {
        ("t", 0): 0,
        ("t", 1): 0,
        ("t", 2): UNKNOWN,
        ("t", -1): UNKNOWN,
        ("u", 0): ErrorCode.INVALID_REQUEST,
        ("u", 1): 0,
        ("gone", 0): UNKNOWN,
    }
    assert await group.describe() == {("t", 0): (2, 3), ("t", 1): (0, 0), ("u", 1): (0, 0)}
    assert await group.describe(u=[0], gone=[7]) == {("u", 0): (-1, -1), ("gone", 7): (-1, -1)}
    assert await group.describe(0, t=[0]) == {("t", 0): (2, -1)}

    assert await group.alter(t={0: -1}) == {("t", 0): 0}
    assert await group.describe(t=[0]) == {("t", 0): (-1, -1)}


async def test_only_a_topic_that_has_offsets_can_be_forgotten(group):
    assert await group.delete("t") == ErrorCode.GROUP_ID_NOT_FOUND

    await group.alter(t={0: 1}, u={0: 0})
    assert await group.delete("gone", "t", "t") == [UNKNOWN, "t", UNKNOWN]
    assert await group.describe() == {("u", 0): (0, 0)}


async def test_a_group_needs_a_name_and_no_members_for_a_change(group):
    assert [await group.alter("", t={0: 1}), await group.delete("t", group="")] == [ErrorCode.INVALID_GROUP_ID] * 2

    await group.alter(t={0: 1})
    joining = ShareGroupHeartbeatRequest(group_id="g", member_id="m", subscribed_topic_names=["t"])
    assert (await group.wire.ask(joining, 1)).error_code == 0

    assert [await group.alter(t={0: 2}), await group.delete("t")] == [ErrorCode.NON_EMPTY_GROUP] * 2
    assert await group.describe(t=[0]) == {("t", 0): (1, 4)}

"""What happens to groups and offsets when their node stops or their topics are deleted."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.waiting import until
from support.wire.group_members import (
    commit,
    committed,
    join_request,
    loaded,
    make_coordinator,
    stable_member,
    sync_request,
)

from walrusmq.broker.groups.offsets import CommittedOffset
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from walrusmq.protocol.messages.sync_group import SyncGroupRequest


async def delete_topic(wire: Wire, name: str) -> None:
    answer = await wire.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=10_000), 6)
    assert answer.responses[0].error_code == 0


@pytest.mark.direct
async def test_a_pending_join_gets_not_coordinator_when_the_node_stops(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as other:
        await make_coordinator(wire)
        await stable_member(wire, "g")
        request = join_request("g", group_instance_id="another")
        other.send(request, 9)
        group = node.coordinator.group("g")
        assert group is not None
        await until(lambda: len(group.members) == 2)
        stopping = asyncio.create_task(node.stop())
        assert (await other.receive(request, 9)).error_code == ErrorCode.NOT_COORDINATOR
        await stopping
        assert await other.is_closed_by_peer()


@pytest.mark.direct
async def test_a_pending_sync_gets_not_coordinator_when_the_node_stops(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as other:
        await make_coordinator(wire)
        member = await stable_member(wire, "g")
        joining = join_request("g", group_instance_id="another")
        other.send(joining, 9)
        group = node.coordinator.group("g")
        assert group is not None
        await until(lambda: len(group.members) == 2)
        leader = await wire.ask(join_request("g", group_instance_id="i", member_id=member.member_id), 9)
        assert leader.leader == member.member_id
        follower = await other.receive(joining, 9)
        request: SyncGroupRequest = sync_request(
            "g", follower.member_id, follower.generation_id, group_instance_id="another"
        )
        other.send(request, 5)
        await until(lambda: group._answers.are_awaited_by(follower.member_id))
        stopping = asyncio.create_task(node.stop())
        assert (await other.receive(request, 5)).error_code == ErrorCode.NOT_COORDINATOR
        await stopping


async def test_a_recreated_topic_has_no_committed_offsets(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await create_topic(wire, "u")
        for topic in ("t", "u"):
            assert await commit(wire, "g", 5, topic=topic) == 0
        await delete_topic(wire, "t")
        everything = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=None)])
        assert [topic.name for topic in (await wire.ask(everything, 9)).groups[0].topics] == ["u"]
        await create_topic(wire, "t")
        assert await committed(wire, "g") == (-1, "")
        assert await commit(wire, "new", 6) == 0
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert await committed(wire, "g") == (-1, "")
        assert await committed(wire, "g", "u") == (5, "")
        assert await committed(wire, "new") == (6, "")


async def test_deleting_a_topic_that_many_groups_use_does_not_block_the_event_loop(tmp_path: Path) -> None:
    groups = 2000

    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        topic_id = await create_topic(wire, "t")
        stored: list[object] = []
        for number in range(groups):
            offsets = {("t", 0): CommittedOffset(1, topic_id=topic_id)}
            node.coordinator.committed.commit(f"g{number}", offsets, stored.append)
        await until(lambda: len(stored) == groups)
        deleting = asyncio.create_task(delete_topic(wire, "t"))
        committed_offsets, iterations = node.coordinator.committed, 0
        while any(f"g{number}" in committed_offsets for number in range(groups)):
            if topic_id not in node.image.topics:
                assert not committed_offsets.of(f"g{groups - 1}"), "hidden at once"
                iterations += 1
            await asyncio.sleep(0)
        await deleting
        assert iterations >= 6


async def test_a_commit_that_races_with_a_deletion_does_not_apply_to_the_recreated_topic(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as other:
        await make_coordinator(wire)
        for offset in range(20):
            await create_topic(wire, "t")
            committing = asyncio.create_task(commit(other, "g", offset))
            await delete_topic(wire, "t")
            assert await committing in (0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            await create_topic(wire, "t")
            assert await committed(wire, "g") == (-1, "")
            await delete_topic(wire, "t")

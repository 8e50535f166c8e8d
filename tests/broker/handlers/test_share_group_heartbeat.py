"""Share groups over the wire: members, stored states, the calls for offsets, and the other types of groups."""

import asyncio

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.group_members import commit, join_request, loaded, make_coordinator

from walrusmq.broker.groups.share.share_group import STATES_PER_REQUEST
from walrusmq.broker.groups.share.share_state import RecordState, ShareKey, StoredRun
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.errors import ErrorCode, FencedLeaderEpoch, FencedStateEpoch, GroupIdNotFound
from walrusmq.protocol.messages import alter_share_group_offsets as alters
from walrusmq.protocol.messages import delete_share_group_offsets as deletes
from walrusmq.protocol.messages import describe_share_group_offsets as describes
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from walrusmq.protocol.messages.sync_group import SyncGroupRequest

RUNS = [StoredRun(1, 1, RecordState.AVAILABLE, 2), StoredRun(2, 3, RecordState.ACKNOWLEDGED, 1)]


async def beat(wire, epoch=0, group="g", member="m"):
    names = None if epoch else ["t"]
    request = ShareGroupHeartbeatRequest(
        group_id=group, member_id=member, member_epoch=epoch, subscribed_topic_names=names
    )
    return await wire.ask(request, 1)


async def listed(wire):
    response = await wire.ask(ListGroupsRequest(types_filter=["share"]), 5)
    return [(each.group_id, each.protocol_type, each.group_state) for each in response.groups]


async def delete_group(wire):
    return (await wire.ask(DeleteGroupsRequest(groups_names=["g"]), 2)).results[0].error_code


async def alter(wire, offset, count=1):
    parts = [
        alters.AlterShareGroupOffsetsRequestPartition(partition_index=at, start_offset=offset) for at in range(count)
    ]
    topics = [alters.AlterShareGroupOffsetsRequestTopic(topic_name="t", partitions=parts)]
    response = await wire.ask(alters.AlterShareGroupOffsetsRequest(group_id="g", topics=topics), 0)
    return response.error_code or max(each.error_code for each in response.responses[0].partitions)


async def delete_offsets(wire):
    topics = [deletes.DeleteShareGroupOffsetsRequestTopic(topic_name="t")]
    response = await wire.ask(deletes.DeleteShareGroupOffsetsRequest(group_id="g", topics=topics), 0)
    return response.error_code or response.responses[0].error_code


async def offsets(wire):
    """The start offset and the lag of each partition."""
    groups = [describes.DescribeShareGroupOffsetsRequestGroup(group_id="g", topics=None)]
    (group,) = (await wire.ask(describes.DescribeShareGroupOffsetsRequest(groups=groups), 1)).groups
    assert group.error_code == 0
    return [(each.start_offset, each.lag) for topic in group.topics for each in topic.partitions]


def write_share_state(node, key, state, start_offset, runs=()):
    outcome = asyncio.get_running_loop().create_future()
    node.services.share_store().write(key, state.state_epoch, start_offset, runs, outcome.set_result)
    return outcome


async def test_members_and_states_survive_a_restart_and_a_deleted_group_stays_deleted(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        key = ShareKey("g", await create_topic(wire, "t"), 0)
        await put([node], "t", *[b"job"] * 6)
        await make_coordinator(wire)
        first, second = await beat(wire), await beat(wire, member="other")
        assert [each.assignment.topic_partitions[0].partitions for each in (first, second)] == [[0], [0]]
        state = await node.services.share_store().claim(key, 3)
        assert (state.start_offset, state.runs, await offsets(wire)) == (-1, [], [(-1, -1)])
        assert await write_share_state(node, key, state, 1, RUNS) is None
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert (await listed(wire), await offsets(wire)) == ([("g", "share", "Stable")], [(1, 3)])
        again = await beat(wire, second.member_epoch, member="other")
        assert (again.error_code, again.assignment) == (0, None)
        (group,) = (await wire.ask(ShareGroupDescribeRequest(group_ids=["g"]), 1)).groups
        assert [each.assignment.topic_partitions[0].topic_name for each in group.members] == ["t", "t"]
        with pytest.raises(FencedLeaderEpoch):
            await node.services.share_store().claim(key, 2)
        assert (await node.services.share_store().claim(key, 3)).runs == RUNS
        assert isinstance(await write_share_state(node, key, state, 6), FencedStateEpoch)
        refusals = await delete_group(wire), await alter(wire, 0), await delete_offsets(wire)
        assert set(refusals) == {ErrorCode.NON_EMPTY_GROUP}
        await beat(wire, -1), await beat(wire, -1, member="other")
        await node.coordinator.expire_offsets()
        assert (await listed(wire), await delete_group(wire)) == ([("g", "share", "Empty")], 0)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert (await listed(wire), await offsets(wire)) == ([], [])
        with pytest.raises(GroupIdNotFound):
            await node.services.share_store().claim(key, 3)


async def test_writes_of_one_iteration_share_a_batch_and_a_deleted_topic_loses_its_states(tmp_path, monkeypatch):
    count = STATES_PER_REQUEST + 1
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t", count)
        await make_coordinator(wire)
        assert (await alter(wire, 0, count), await delete_offsets(wire), await offsets(wire)) == (0, 0, [])
        assert await delete_offsets(wire) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await alter(wire, 0, count) == 0
        keys = [ShareKey("g", topic_id, index) for index in range(20)]
        states = await asyncio.gather(*(node.services.share_store().claim(key, 0) for key in keys))
        log, sizes = node.coordinator.shards.log, []
        append = log.append
        monkeypatch.setattr(log, "append", lambda *given: (sizes.append(len(given[1].records)), append(*given)))
        assert not any(
            await asyncio.gather(*(write_share_state(node, *each, 5) for each in zip(keys, states, strict=True)))
        )
        assert sizes == [20]
        await wire.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=5000), 5)
        await until(lambda: node.coordinator.group("g").is_empty)
        assert sum(sizes) == 20 + count


async def test_an_id_belongs_to_one_type_of_group(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await make_coordinator(wire)
        await beat(wire), await beat(wire, -1)
        consumer = ConsumerGroupHeartbeatRequest(
            group_id="g", member_id="m", rebalance_timeout_ms=1, subscribed_topic_names=["t"], topic_partitions=[]
        )
        assert (await wire.ask(consumer, 1)).error_code == await commit(wire, "g", 1) == ErrorCode.GROUP_ID_NOT_FOUND
        assert (await wire.ask(join_request("g"), 3)).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        assert (await wire.ask(SyncGroupRequest(group_id="g"), 3)).error_code == ErrorCode.UNKNOWN_MEMBER_ID
        assert (await delete_group(wire), await commit(wire, "g", 1)) == (0, 0)
        assert (await beat(wire)).error_code == await alter(wire, 0) == ErrorCode.GROUP_ID_NOT_FOUND


async def test_a_leader_on_another_node_keeps_its_state_when_the_coordinator_moves(tmp_path):
    settings = {"gateway_listen": 0, **LONG_LEASES, "fsync": "never", "offsets_topic_num_partitions": 1}
    async with three_nodes(tmp_path, **settings) as nodes, await Wire.through(nodes[0]) as wire:
        key = ShareKey("g", await create_topic(wire, "t"), 0)
        await make_coordinator(wire)
        await put(nodes, "t", *[b"job"] * 6)
        leader = leading(nodes, "t")
        coordinators = [node for node in nodes if node is not leader]
        store, voided = leader.services.share_store(), []
        leader.services.shares().void = lambda *given: voided.append(given)

        async def move_to(node):
            await roll(nodes, OFFSETS_TOPIC, node.node_id)
            await until(lambda: node.coordinator.shards.find("g") is not None)

        await move_to(coordinators[0])
        await beat(wire)
        state = await store.claim(key, 1)
        assert await write_share_state(leader, key, state, 0) is None
        await move_to(coordinators[1])
        assert await write_share_state(leader, key, state, 1, RUNS) is None
        assert (await listed(wire), await offsets(wire)) == ([("g", "share", "Stable")], [(1, 3)])
        await beat(wire, -1)
        assert (await alter(wire, 4), voided) == (0, [(key, state.state_epoch)])
        assert isinstance(await write_share_state(leader, key, state, 6), FencedStateEpoch)
        state = await store.claim(key, 1)
        assert (state.start_offset, state.runs) == (4, [])
        assert (await delete_group(wire), voided[1:]) == (0, [(key, state.state_epoch)])

"""Groups with the consumer protocol, over the wire: the requests that they share with classic groups, and rights."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import known_to_all, three_nodes
from support.nodes.live_events import get
from support.timing.long_leases import LONG_LEASES
from support.wire.group_members import commit, committed, join_request, loaded, make_coordinator

from walrusmq import Acl
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.security.acl_changes import add_acls
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import offset_delete
from walrusmq.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.list_groups import ListGroupsRequest


async def beat(wire, epoch=0, group="g", version=1, **given):
    joining = {"rebalance_timeout_ms": 10_000, "subscribed_topic_names": ["t"], "topic_partitions": []}
    fields = {"group_id": group, "member_id": "m", "member_epoch": epoch, **({} if epoch else joining), **given}
    return await wire.ask(ConsumerGroupHeartbeatRequest(**fields), version)


async def listed(wire, *types):
    response = await wire.ask(ListGroupsRequest(types_filter=list(types)), 5)
    return [(each.group_id, each.group_type, each.group_state) for each in response.groups]


async def delete_group(wire):
    return (await wire.ask(DeleteGroupsRequest(groups_names=["g"]), 2)).results[0].error_code


async def delete_offset(wire):
    partitions = [offset_delete.OffsetDeleteRequestPartition(partition_index=0)]
    topics = [offset_delete.OffsetDeleteRequestTopic(name="t", partitions=partitions)]
    response = await wire.ask(offset_delete.OffsetDeleteRequest(group_id="g", topics=topics), 0)
    return response.topics[0].partitions[0].error_code


async def test_a_group_is_listed_protected_and_deleted_for_good(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await make_coordinator(wire)
        assert await commit(wire, "g", 1) == 0
        joined = await beat(wire, version=0, member_id="")
        named = {"member_id": joined.member_id, "generation_id_or_member_epoch": joined.member_epoch}
        assert await commit(wire, "g", 2, version=8, **named) == ErrorCode.UNSUPPORTED_VERSION
        assert await commit(wire, "g", 3, **named) == 0
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert await committed(wire, "g") == (3, "")
        assert (await listed(wire, "Consumer"), await listed(wire, "classic")) == ([("g", "consumer", "Stable")], [])
        (described,) = (await wire.ask(DescribeGroupsRequest(groups=["g"]), 6)).groups
        assert described.error_code == ErrorCode.GROUP_ID_NOT_FOUND
        *_, metrics = await get(node, "/metrics/kafka", "any.name")
        assert 'walrus_consumergroup_protocol{consumergroup="g",protocol="consumer"} 1' in metrics
        assert 'kafka_consumergroup_members{consumergroup="g"} 1' in metrics
        assert await delete_offset(wire) == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
        assert await delete_group(wire) == ErrorCode.NON_EMPTY_GROUP
        await beat(wire, -1, member_id=joined.member_id)
        assert (await delete_offset(wire), await delete_group(wire)) == (0, 0)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert await listed(wire) == []


async def test_an_empty_group_takes_either_protocol(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await beat(wire)
        await beat(wire, -1)
        assert (await wire.ask(join_request("g", protocol_type="connect"), 3)).error_code == 0
        refused = await beat(wire)
        assert (refused.error_code, "aren't consumers" in refused.error_message) == (ErrorCode.GROUP_ID_NOT_FOUND, True)
        assert await listed(wire) == [("g", "classic", "CompletingRebalance")]


async def test_a_pattern_follows_the_rights_of_its_member(tmp_path):
    settings = {"authorizer": "standard", "allow_everyone_if_no_acl_found": "true"}
    async with running_node(tmp_path, **settings) as node, await Wire.to(node) as wire:
        visible, hidden = await create_topic(wire, "t1"), await create_topic(wire, "t2")
        await make_coordinator(wire)
        await add_acls(node.proposer, [Acl.allow("alice", "read", topic="t2")])
        joined = await beat(wire, subscribed_topic_names=[], subscribed_topic_regex="t.")
        assert [each.topic_id for each in joined.assignment.topic_partitions] == [visible]
        await add_acls(node.proposer, [Acl.allow("ANONYMOUS", "read", topic="t2")])
        later = await beat(wire, joined.member_epoch)
        assert {each.topic_id for each in later.assignment.topic_partitions} == {visible, hidden}


@pytest.mark.slow
async def test_the_gateway_finds_each_groups_coordinator(tmp_path):
    settings = {"gateway_listen": "127.0.0.1:0", "offsets_topic_num_partitions": 3, **LONG_LEASES}
    async with three_nodes(tmp_path, **settings) as nodes, await Wire.through(nodes[0]) as wire:
        await create_topic(wire, "t")
        await make_coordinator(wire)
        await known_to_all(nodes, OFFSETS_TOPIC)
        assert [(await beat(wire, group=group)).member_epoch for group in "abc"] == [2, 2, 2]
        assert [node.coordinator.group_count for node in nodes] == [1, 1, 1]
        response = await wire.ask(ConsumerGroupDescribeRequest(group_ids=["c", "none", "a", "b"]), 1)
        found = [(each.group_id, each.group_state) for each in response.groups]
        assert found == [("c", "Stable"), ("none", ""), ("a", "Stable"), ("b", "Stable")]

"""Redirecting clients to the nodes that lead their partitions and groups (KIP-951)."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.wire.reading import ask_offset

from walrusmq.broker.coordination.records import partition_for
from walrusmq.broker.metadata.commands import CommandListener, CreateTopic, EndSession, NewPartition, RegisterNode
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup

OTHER = (7, "10.9.9.9", 1234, "b")
TOPIC_ID = bytes(range(16))
NOT_LED = ErrorCode.NOT_LEADER_OR_FOLLOWER


async def with_another(node: Node) -> int:
    """Register a second node that leads the topic ``theirs``, and return its incarnation."""
    node_id, host, port, rack = OTHER
    listener = CommandListener(name="CLIENT", host=host, port=port)
    incarnation: int = await node.proposer.propose(RegisterNode(node_id=node_id, rack=rack, listeners=[listener]))
    await node.proposer.propose(
        CreateTopic(topic_id=TOPIC_ID, name="theirs", partitions=[NewPartition(assigned=[node_id])])
    )
    return incarnation


def endpoints(answer: Any) -> list[tuple[Any, ...]]:
    return [(each.node_id, each.host, each.port, each.rack) for each in answer.node_endpoints]


@pytest.mark.parametrize(("version", "tells"), [(9, False), (10, True), (12, True), (13, True)])
async def test_a_producer_is_told_the_current_leader(tmp_path: Path, version: int, tells: bool) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await with_another(node)
        request = produce("theirs", batch_of(b"x"))
        request.topic_data[0].topic_id = TOPIC_ID
        answer = await wire.ask(request, version)
        (part,) = answer.responses[0].partition_responses
        assert (part.error_code, part.base_offset) == (NOT_LED, -1)
        assert (part.current_leader.leader_id, part.current_leader.leader_epoch) == ((7, 0) if tells else (-1, -1))
        assert endpoints(answer) == ([OTHER] if tells else [])


@pytest.mark.parametrize(("version", "tells"), [(12, False), (15, False), (16, True), (18, True)])
async def test_a_consumer_is_told_the_current_leader(tmp_path: Path, version: int, tells: bool) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await with_another(node)
        request = fetch("theirs", 0)
        request.topics[0].topic_id = TOPIC_ID
        answer = await wire.ask(request, version)
        (part,) = answer.responses[0].partitions
        assert part.error_code == NOT_LED
        assert (part.current_leader.leader_id, part.current_leader.leader_epoch) == ((7, 0) if tells else (-1, -1))
        assert endpoints(answer) == ([OTHER] if tells else [])


async def test_a_node_without_a_lease_names_no_leader(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await with_another(node)
        mine = CreateTopic(topic_id=b"m" * 16, name="mine", partitions=[NewPartition(assigned=[node.node_id])])
        await node.proposer.propose(mine)
        node.store.resources.lease.valid_until_s = 0
        (part,) = (await wire.ask(produce("mine", batch_of(b"x")), 12)).responses[0].partition_responses
        assert (part.error_code, part.current_leader.leader_id) == (NOT_LED, -1)
        request = fetch("theirs", 0)
        request.topics[0].topic_id = TOPIC_ID
        (part,) = (await wire.ask(request, 16)).responses[0].partitions
        assert (part.error_code, part.current_leader.leader_id) == (NOT_LED, -1)


async def test_clients_are_not_redirected_to_a_dead_leader(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        incarnation = await with_another(node)
        await node.proposer.propose(EndSession(node_id=7, incarnation=incarnation))
        answer = await wire.ask(produce("theirs", batch_of(b"x")), 12)
        (part,) = answer.responses[0].partition_responses
        assert (part.error_code, part.current_leader.leader_id, endpoints(answer)) == (NOT_LED, -1, [])
        answer = await wire.ask(MetadataRequest(topics=None), 12)
        assert [broker.node_id for broker in answer.brokers] == [1]
        assert [(each.name, each.partitions[0].leader_id) for each in answer.topics] == [("theirs", -1)]


async def test_an_unknown_partition_gets_no_leader_hint(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await with_another(node)
        beyond = await wire.ask(produce("theirs", batch_of(b"x"), partition=1), 12)
        assert beyond.responses[0].partition_responses[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        by_id = produce("", batch_of(b"x"))
        by_id.topic_data[0].topic_id = bytes(16)
        unknown = await wire.ask(by_id, 13)
        assert unknown.responses[0].partition_responses[0].error_code == ErrorCode.UNKNOWN_TOPIC_ID
        assert endpoints(beyond) == endpoints(unknown) == []


async def test_only_the_leader_answers_list_offsets(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await with_another(node)
        assert (await ask_offset(wire, -1, "theirs")).error_code == NOT_LED


async def test_metadata_names_every_live_node_and_each_partitions_leader(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await with_another(node)
        for number in range(4):
            await create_topic(wire, f"t{number}")
        answer = await wire.ask(MetadataRequest(topics=None), 12)
        mine = (1, *node.listen_address, None)
        assert [(each.node_id, each.host, each.port, each.rack) for each in answer.brokers] == [mine, OTHER]
        leaders = [topic.partitions[0].leader_id for topic in answer.topics]
        assert sorted((leaders.count(1), leaders.count(7))) == [2, 3]


async def test_a_group_is_coordinated_where_its_partition_is_led(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        incarnation = await with_another(node)
        groups = [f"group-{number}" for number in range(20)]
        request = FindCoordinatorRequest(key_type=0, coordinator_keys=groups)
        answer = await wire.ask(request, 4)
        topic = node.image.topics_by_name[OFFSETS_TOPIC]
        leaders = {group: topic.partitions[partition_for(group, 50)].open.leader for group in groups}
        assert {each.key: each.node_id for each in answer.coordinators} == leaders
        assert sorted(set(leaders.values())) == [1, 7]
        led = [partition.open.leader for partition in topic.partitions]
        assert abs(led.count(1) - led.count(7)) <= 1
        theirs = next(group for group in groups if leaders[group] == 7)
        (found,) = [each for each in answer.coordinators if each.key == theirs]
        assert (found.error_code, found.host, found.port) == (0, "10.9.9.9", 1234)
        beat = await wire.ask(HeartbeatRequest(group_id=theirs, generation_id=1, member_id="m"), 4)
        assert beat.error_code == ErrorCode.NOT_COORDINATOR
        await node.proposer.propose(EndSession(node_id=7, incarnation=incarnation))
        answer = await wire.ask(FindCoordinatorRequest(key_type=0, coordinator_keys=[theirs]), 4)
        assert answer.coordinators[0].error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE


async def test_a_librdkafka_consumer_that_asks_the_wrong_node_for_offsets_is_disconnected(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await with_another(node)
        found = await wire.ask(FindCoordinatorRequest(coordinator_keys=[f"g{number}" for number in range(20)]), 4)
        theirs = next(each.key for each in found.coordinators if each.node_id == 7)
        stable = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=theirs)], require_stable=True)
        assert (await wire.ask(stable, 9)).groups[0].error_code == ErrorCode.NOT_COORDINATOR
        await wire.ask(ApiVersionsRequest(client_software_name="librdkafka", client_software_version="2.16.0"), 3)
        by_an_admin = OffsetFetchRequest(groups=stable.groups)
        assert (await wire.ask(by_an_admin, 9)).groups[0].error_code == ErrorCode.NOT_COORDINATOR
        with pytest.raises(asyncio.IncompleteReadError):
            await wire.ask(stable, 9)

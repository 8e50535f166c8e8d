"""Reassignments, elections and changes of the number of replicas, on real nodes."""

from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.waiting import until

from walrusmq.broker.metadata.commands import AUTO_REPLICAS
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from walrusmq.protocol.messages.elect_leaders import PREFERRED, UNCLEAN, ElectLeadersRequest, TopicPartitions
from walrusmq.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow


async def ask(nodes: Nodes, request: Any, version: int, client_id: str = "test") -> Any:
    async with await Wire.to(nodes[min(nodes)]) as wire:
        wire.client_id = client_id
        return await wire.ask(request, version)


async def alter(
    nodes: Nodes, replicas: list[int] | None, version: int = 1, client_id: str = "test", **more: Any
) -> int:
    topics = [ReassignableTopic(name="t", partitions=[ReassignablePartition(partition_index=0, replicas=replicas)])]
    response = await ask(nodes, AlterPartitionReassignmentsRequest(topics=topics, **more), version, client_id)
    return response.responses[0].partitions[0].error_code


async def moving(nodes: Nodes) -> list[tuple[list[int], list[int], list[int]]]:
    topics = (await ask(nodes, ListPartitionReassignmentsRequest(), 0)).topics
    return [(each.replicas, each.adding_replicas, each.removing_replicas) for it in topics for each in it.partitions]


async def elect(nodes: Nodes, kind: int) -> int:
    request = ElectLeadersRequest(election_type=kind, topic_partitions=[TopicPartitions(topic="t", partitions=[0])])
    return (await ask(nodes, request, 2)).replica_election_results[0].partition_result[0].error_code


def places(nodes: Nodes) -> list[set[int]]:
    partition = nodes.partition()
    return [*(set(each.holders) for each in partition.sealed if each.size_bytes), set(partition.open.members)]


async def finished(nodes: Nodes) -> None:
    await until(
        lambda: not any(each.image.topics_by_name["t"].partitions[0].former_assigned for each in nodes.values())
    )


async def test_a_reassignment_moves_every_segment_and_changes_the_number_of_replicas(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(1, 2)
        await nodes.put(b"a")
        assert await alter(nodes, [3, 2, 1], allow_replication_factor_change=False) == 38
        for count, target in enumerate(([3, 2], [2, 1, 3], [1]), 2):
            assert await alter(nodes, target) == 0
            await finished(nodes)
            assert await moving(nodes) == []
            assert all(each == set(target) for each in places(nodes))
            (described,) = (await ask(nodes, MetadataRequest(topics=None), 12)).topics[0].partitions
            assert (described.leader_id, described.replica_nodes, described.isr_nodes) == (target[0], target, target)
            await nodes.put(b"a")
            assert len(await nodes.read()) == count


async def test_a_reassignment_is_listed_until_it_is_cancelled_and_rotation_never_is(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(1, 2)
        await nodes.put(b"a")
        for _ in range(3):
            assert await alter(nodes, None, to_next_node=True) == 0
            assert await moving(nodes) == []
        await nodes.kill(3)
        await until(lambda: not nodes[1].image.is_live(3))
        assert await alter(nodes, [2, 1, 3]) == 0
        await until(lambda: nodes.partition().open.leader == 2)
        assert await alter(nodes, None, to_next_node=True) == 0
        assert nodes.partition().open.leader == 2, "rotation pauses"
        assert await alter(nodes, [2, 3]) == 0
        assert await moving(nodes) == [([2, 3, 1], [3], [1])]
        assert ClusterImage.restore(nodes[1].image.snapshot()).topics_by_name["t"] == nodes[1].image.topics_by_name["t"]
        assert await alter(nodes, None) == 0
        assert (await moving(nodes), nodes.partition().assigned, nodes.partition().copies) == ([], (1, 2), 2)
        assert await alter(nodes, None) == ErrorCode.NO_REASSIGNMENT_IN_PROGRESS
        assert await nodes.read() == {0: b"a"}


async def test_the_rollover_command_moves_the_leader_and_keeps_the_replicas(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create()
        await nodes.put(b"a")
        for leader in (1, 2, 3):
            assert await alter(nodes, [leader], 0, "walrusmq") == 0
            partition = nodes.partition()
            assert (partition.open.leader, partition.copies, partition.former_assigned) == (leader, AUTO_REPLICAS, ())
        assert places(nodes) == [{1, 2, 3}] * 2


async def test_replicas_are_added_and_removed_without_naming_nodes(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(2)
        await nodes.put(b"a")
        assert await alter(nodes, [], copies=4) == await alter(nodes, [], copies=-2) == 38
        for copies, holders in ((AUTO_REPLICAS, {1, 2, 3}), (1, {2})):
            assert await alter(nodes, [], copies=copies) == 0
            await until(lambda holders=holders: places(nodes) == [holders] * 2)
        assert await nodes.read() == {0: b"a"}


async def test_a_preferred_election_needs_the_first_assigned_node_in_sync(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(3, 1, 2)
        await nodes.put(b"a")
        assert await elect(nodes, PREFERRED) == await elect(nodes, UNCLEAN) == ErrorCode.ELECTION_NOT_NEEDED
        assert await elect(nodes, 2) == ErrorCode.INVALID_REQUEST
        assert (await ask(nodes, ElectLeadersRequest(topic_partitions=None), 0)).replica_election_results == []
        await nodes.kill(3)
        await nodes.has_members(1, 2)
        assert await elect(nodes, PREFERRED) == ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
        await nodes.start(3)
        await nodes.has_members(1, 2, 3)
        assert await elect(nodes, PREFERRED) == 0
        assert (nodes.partition().open.leader, await nodes.read()) == (3, {0: b"a"})


async def test_an_unclean_election_goes_on_without_the_only_witness(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, fsync="never") as nodes:
        await nodes.create(2, 3)
        await nodes.put(b"a")
        await nodes.kill(2, 3, loses_power=True)
        await nodes.start(3)
        await until(lambda: not nodes[1].image.is_live(2))
        assert (await ask(nodes, MetadataRequest(topics=None), 12)).topics[0].partitions[0].leader_id == -1
        assert await elect(nodes, UNCLEAN) == 0
        assert nodes[1].image.has_leader(nodes[1].image.topics_by_name["t"].partitions[0])
        assert await nodes.put(b"b") >= 1


async def test_a_pinned_partition_returns_to_its_first_node_once_that_is_a_member_again(tmp_path: Path) -> None:
    async with replicated_topic(
        tmp_path, replica_rejoin_ms=1, auto_leader_rebalance_enable="true", monitor_check_ms=50
    ) as nodes:
        await nodes.create(3, 1, 2, cleanup_policy="compact")
        await nodes.kill(3)
        await nodes.has_members(1, 2)
        await nodes.start(3)
        await until(lambda: nodes.partition().open.leader == 3)
        await nodes.has_members(1, 2, 3)

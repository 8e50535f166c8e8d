"""DescribeQuorum: the members of the metadata log."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.metadata.handler_fakes import FakeNode, answer
from support.nodes.embedded import Wire, create_topic, running_node
from support.timing.clocks import MovedClock

from walrusmq.broker.handlers.describe_quorum import describe_quorum
from walrusmq.consensus.raft.configuration import QuorumMember
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_quorum import DescribeQuorumRequest, RequestedPartition, RequestedTopic
from walrusmq.protocol.messages.internal.describe_members import DescribeMembersResponse, MemberState

METADATA = "__cluster_metadata"


def asking(*topics: tuple[str, list[int]]) -> DescribeQuorumRequest:
    return DescribeQuorumRequest(
        topics=[
            RequestedTopic(topic_name=name, partitions=[RequestedPartition(partition_index=each) for each in indexes])
            for name, indexes in topics
        ]
    )


@pytest.mark.parametrize("version", range(3))
async def test_a_single_node_is_the_leader_and_only_voter(tmp_path: Path, version: int) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        response = await wire.ask(asking((METADATA, [0])), version)
        ((log,),) = [topic.partitions for topic in response.topics]
        assert (response.error_code, log.error_code) == (0, 0)
        assert (log.leader_id, log.leader_epoch) == (node.node_id, node.log.term)
        assert log.high_watermark == node.image.applied_index + 1
        (voter,) = log.current_voters
        assert (voter.replica_id, voter.log_end_offset, log.observers) == (node.node_id, log.high_watermark, [])
        assert (voter.last_fetch_timestamp > 0) == (version >= 1)
        assert [each.node_id for each in response.nodes] == ([node.node_id] if version >= 2 else [])


async def test_the_high_watermark_grows_with_each_command(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        before = (await wire.ask(asking((METADATA, [0])), 2)).topics[0].partitions[0].high_watermark
        await create_topic(wire, "t")
        after = (await wire.ask(asking((METADATA, [0])), 2)).topics[0].partitions[0].high_watermark
        assert after == before + 1


@pytest.mark.parametrize(
    "topics",
    [[("t", [0])], [(METADATA, [1])], [(METADATA, [0, 1])], [(METADATA, [0]), ("t", [0])], [(METADATA, [0, 0])]],
    ids=["other", "partition", "partitions", "topics", "twice"],
)
async def test_a_request_for_more_than_the_metadata_partition_is_rejected(
    tmp_path: Path, topics: list[tuple[str, list[int]]]
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        response = await wire.ask(asking(*topics), 2)
        told = [(topic.topic_name, [each.partition_index for each in topic.partitions]) for topic in response.topics]
        assert told == topics
        codes: set[Any] = {each.error_code for topic in response.topics for each in topic.partitions}
        assert codes == {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
        assert (response.error_code, response.nodes) == (0, [])


async def test_an_empty_request_gets_an_empty_response(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        response = await wire.ask(asking(), 2)
        assert (response.error_code, response.topics) == (0, [])


def test_members_are_described_with_their_role_their_address_and_when_they_last_caught_up() -> None:
    members = [
        MemberState(node_id=1, is_voter=True, log_end=9, heard_ms_ago=0, has_committed=True),
        MemberState(node_id=2, is_voter=True, log_end=7, heard_ms_ago=300),
        MemberState(node_id=3, has_committed=True),
    ]
    node = FakeNode()
    node.clock = MovedClock(1000)
    node.describe_members = lambda: asyncio.sleep(0, DescribeMembersResponse(members=members))
    configuration = SimpleNamespace(members=[QuorumMember(2, "two", 9093, True)])
    node.log = SimpleNamespace(is_alone=False, configuration=configuration)

    response = answer(describe_quorum, asking((METADATA, [0])), node, 2)

    (log,) = response.topics[0].partitions
    assert [
        [
            (each.replica_id, each.log_end_offset, each.last_fetch_timestamp, each.last_caught_up_timestamp)
            for each in role
        ]
        for role in (log.current_voters, log.observers)
    ] == [[(1, 9, 1000, 1000), (2, 7, 700, -1)], [(3, 0, -1, -1)]]
    assert [(each.node_id, at.host, at.port) for each in response.nodes for at in each.listeners] == [(2, "two", 9093)]

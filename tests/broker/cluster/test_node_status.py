"""What a node reports about the nodes in its cluster, including when some facts are unknown."""

from pathlib import Path

import pytest
from support.nodes.embedded import Wire
from support.nodes.embedded_clusters import members, others, three_nodes
from support.waiting import until

from walrusmq.broker.cluster.node_status import DescribedNodes
from walrusmq.broker.metadata.commands import UnregisterNode
from walrusmq.broker.node import Node
from walrusmq.consensus.raft.configuration import AddLearner
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.protocol.messages.metadata import MetadataRequest


async def described(node: Node) -> DescribedNodes:
    """The cluster description that the node gives to clients."""
    async with await Wire.to(node) as wire:
        await wire.ask(MetadataRequest(topics=[]), 12)
        registered = {each.id: each.listeners["CLIENT"] for each in node.image.nodes.values()}
        return await node.cluster.describe_nodes(registered.get)


async def test_all_nodes_describe_the_cluster_the_same_way(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        for node in nodes:
            told = await described(node)
            assert told.problems == []
            assert [(each.node_id, each.state, each.is_voter) for each in told.nodes] == [
                (node_id, "live", True) for node_id in (1, 2, 3)
            ]
            assert all(0 <= each.session_age_ms < 3_000 and each.entries == 0 for each in told.nodes)
            assert [(each.host, each.port) for each in told.nodes] == [each.listen_address for each in nodes]
            assert [(each.internal_host, each.internal_port) for each in told.nodes] == [
                each.internal_address for each in nodes
            ]


async def test_a_stopped_node_is_reported_as_dead_but_not_as_a_problem(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, _):
        await one.stop()
        await until(lambda: two.log.leader in (2, 3) and not two.image.is_live(1))
        told = await described(two)
        assert told.problems == []
        assert (told.nodes[0].state, told.nodes[0].session_age_ms) == ("dead", -1)
        assert [each.entries for each in told.nodes] == [-1, 0, 0]


async def test_an_unreachable_controller_is_reported_as_a_problem(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cut_off(*_: object) -> None:
        raise PeerUnreachable("cut off")

    async with three_nodes(tmp_path) as (_, two, _):
        monkeypatch.setattr(others(two).peers, "request", cut_off)
        told = await described(two)
        assert told.problems == [
            "node 1 didn't report its status: cut off",
            "node 3 didn't report its status: cut off",
            "the controller, node 1, doesn't answer: heartbeat times are unknown",
        ]
        assert [each.session_age_ms for each in told.nodes] == [-1] * 3
        assert [each.state for each in told.nodes] == ["silent", "live", "silent"]
        assert [each.segments_led for each in told.nodes] == [0, 0, 0], "facts from the image are still reported"


async def test_joining_and_leaving_nodes_show_their_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        await one.log.change_members(AddLearner(7, "127.0.0.1", 1))
        await until(lambda: 7 in members(two))
        joining = (await described(two)).nodes[-1]
        assert (joining.node_id, joining.state, joining.is_voter) == (7, "joining", False)
        assert (joining.session_age_ms, joining.segments_led, joining.entries, joining.version) == (-1, -1, -1, "")
        assert (await one.cluster.remove_node(7)).message == ""
        monkeypatch.setattr(others(one).removal, "on_change", lambda: None)
        await one.proposer.propose(UnregisterNode(node_id=3, incarnation=three.me.incarnation))
        leaving = (await described(one)).nodes[-1]
        assert (leaving.node_id, leaving.state, leaving.is_voter) == (3, "leaving", True)

"""A single node keeps running, and can restart, after a second node joins and vanishes."""

from pathlib import Path

from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import members, voters
from support.waiting import until
from support.wire.producing import put

from walrusmq.broker.metadata.commands import RegisterNode
from walrusmq.broker.node import Node
from walrusmq.consensus.raft.configuration import AddLearner

GUEST = 2


async def creates_and_takes_records(node: Node, topic: str) -> None:
    async with await Wire.to(node) as wire:
        await create_topic(wire, topic, walrus_rotation="off")
        await until(lambda: topic in node.image.topics_by_name)
        leader = node.image.topics_by_name[topic].partitions[0].open.leader
        assert leader == node.node_id, "nothing is placed on a dead node"
        await put(wire, b"x", topic=topic)


async def test_the_first_node_keeps_working_after_the_second_vanishes(tmp_path: Path) -> None:
    async with running_node(tmp_path, lease_ms=500) as node:
        await node.cluster.describe_members()  # this starts its cluster transport
        await node.log.change_members(AddLearner(GUEST, "127.0.0.1", 1))
        await node.proposer.propose(RegisterNode(node_id=GUEST))
        await until(lambda: not node.image.is_live(GUEST))
        await creates_and_takes_records(node, "while-it-is-gone")
    async with running_node(tmp_path, lease_ms=500) as node:
        assert (members(node), voters(node)) == ({1, GUEST}, {1})
        await creates_and_takes_records(node, "after-a-restart")

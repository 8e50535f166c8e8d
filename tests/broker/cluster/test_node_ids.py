"""The ids of nodes that join without one."""

from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import members, three_nodes
from support.waiting import until

from walrusmq.broker.cluster.errors import JoinRefused
from walrusmq.broker.cluster.joins import MAX_NODE_ID
from walrusmq.broker.cluster.removal import DONE
from walrusmq.broker.node import Node


def at(node: Node) -> str:
    """The node's join address."""
    assert node.internal_address is not None
    return "{}:{}".format(*node.internal_address)


async def test_a_new_id_is_higher_than_all_current_and_former_ids(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, _, three):
        assert await one.cluster.remove_node(3) == DONE
        await until(three.has_failed.is_set)
        async with running_node(tmp_path / "new", join=at(one)) as new:
            assert new.node_id == 4
            await until(lambda: members(new) == {1, 2, 4})


async def test_a_node_cannot_join_with_the_id_of_a_removed_node(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, _, _):
        assert await one.cluster.remove_node(3) == DONE
        with pytest.raises(JoinRefused, match="node id 3 belonged to a node that has been removed"):
            async with running_node(tmp_path / "new", join=at(one), node_id=3):
                raise AssertionError("it has joined")


async def test_a_lower_id_is_used_if_the_highest_possible_id_is_taken(tmp_path: Path) -> None:
    async with (
        running_node(tmp_path / "founder", node_id=MAX_NODE_ID) as founder,
        running_node(tmp_path / "second", join=at(founder)) as second,
    ):
        assert second.node_id == 1
        await until(lambda: members(second) == {1, MAX_NODE_ID})

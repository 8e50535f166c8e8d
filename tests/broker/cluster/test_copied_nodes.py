"""A copy of a node's folder is started while that node runs."""

import shutil

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import three_nodes

from walrusmq.broker.cluster.errors import JoinRefused


@pytest.mark.medium
@pytest.mark.parametrize("node_id", [1, 2], ids=["the controller", "another node"])
async def test_a_node_whose_id_is_live_elsewhere_exits_and_changes_nothing(tmp_path, node_id):
    async with three_nodes(tmp_path) as nodes:
        members, incarnation = nodes[0].log.configuration, nodes[0].image.nodes[node_id].incarnation
        shutil.copytree(tmp_path / str(node_id), tmp_path / "copy", ignore=shutil.ignore_patterns("lock", "*.new"))
        with pytest.raises(JoinRefused, match=f"node {node_id} is already running at 127.0.0.1"):
            async with running_node(tmp_path / "copy"):
                raise AssertionError("it serves")
        assert all(node.log.configuration == members for node in nodes)
        assert all(node.image.is_current(node_id, incarnation) for node in nodes)

"""Who may refuse a command that another node forwards."""

from pathlib import Path
from unittest.mock import patch

import pytest
from support.nodes.embedded_clusters import others, three_nodes

from walrusmq.broker.metadata.command_encoding import encode_command
from walrusmq.broker.metadata.commands import FIRST_FEATURE_LEVEL, MarkLeaving
from walrusmq.broker.metadata.features import Feature
from walrusmq.consensus.errors import ProposalRefused
from walrusmq.consensus.raft.errors import NotLeader


async def test_only_the_controller_refuses_a_command_for_its_feature_level(tmp_path: Path) -> None:
    """A former controller that has just restarted has an old image, and others may still take it for the controller."""
    command = encode_command(MarkLeaving(node_id=3, is_leaving=False), Feature.REPLICATION.level)
    async with three_nodes(tmp_path) as (controller, behind, sender):
        for receiver, error in ((behind, NotLeader), (controller, ProposalRefused)):
            with patch.object(receiver.image, "feature_level", FIRST_FEATURE_LEVEL), pytest.raises(error):
                await others(sender).peers.forward(receiver.node_id, command, 10)

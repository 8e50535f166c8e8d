"""Three nodes whose coordinators move only when the test says so."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from support.nodes.embedded_clusters import known_to_all, leading, roll
from support.nodes.replicated_topic import Nodes, replicated_topic

from walrusmq import Admin, TopicPartition
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC

GROUPS = ["b", "a"]
"""The groups in the shards 0 and 1."""
SETTINGS = {
    "offsets_topic_num_partitions": 2,
    "transaction_state_log_num_partitions": 1,
    "group_initial_rebalance_delay_ms": 0,
    "auto_leader_rebalance_enable": False,
}


async def move(nodes: Nodes, to: int, topic: str = OFFSETS_TOPIC, index: int = 0) -> None:
    """Let a node lead a partition."""
    running = list(nodes.values())
    await known_to_all(running, topic)
    if leading(running, topic, index).node_id != to:
        await roll(running, topic, to, index)


@asynccontextmanager
async def moving_groups(folder: Path, **given: Any) -> AsyncIterator[tuple[Nodes, Admin]]:
    """Node 1 leads both partitions of ``t``, and coordinates both `GROUPS`, which are at offset 1 in the first."""
    async with replicated_topic(folder, **SETTINGS | given) as nodes, Admin(nodes[1].bootstrap_servers) as admin:
        await nodes.create(1, 2, 3, partitions=2)
        for index, group in enumerate(GROUPS):
            await admin.reset_group(group, {TopicPartition("t", 0): 1})
            await move(nodes, 1, index=index)
        assert sorted(await admin.list_groups()) == sorted(GROUPS)
        yield nodes, admin

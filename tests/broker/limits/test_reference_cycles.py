"""Partitions and groups are freed without the garbage collector, which skips old objects in a broker."""

import gc
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, fetch
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.waiting import until
from support.wire.group_members import commit, loaded, make_coordinator, stable_member

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.node import Node
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest

LONG_LIVED = ("walrusmq.segments", "walrusmq.broker.groups", "walrusmq.broker.metadata")


async def use_and_delete_a_topic(nodes: Sequence[Node]) -> None:
    async with await Wire.to(nodes[0]) as admin:
        await create_topic(admin, "t")
        await make_coordinator(admin)
        for number, leader in enumerate((1, 1, 2, 3)):
            await put(nodes, "t", b"x")
            await roll(nodes, "t", leader)
            await roll(nodes, OFFSETS_TOPIC, leader)
            await loaded(leading(nodes, OFFSETS_TOPIC))
            async with await Wire.to(leading(nodes, "t")) as wire:
                await wire.ask(fetch("t", 0, max_wait_ms=1000), 12)
                await wire.ask(fetch("t", number + 1, max_wait_ms=1), 12)
                await stable_member(wire, f"group-{number}")
                assert await commit(wire, "simple", number) == 0
        await admin.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=10_000), 5)
    await until(lambda: not any(node.listener.connections or node.partitions.batch_forwarder._queues for node in nodes))


@pytest.mark.medium
async def test_closed_partitions_and_groups_leave_no_reference_cycles(tmp_path: Path) -> None:
    async def scenario() -> Counter[str]:
        async with three_nodes(tmp_path, offsets_topic_num_partitions=1) as nodes:
            gc.collect()
            gc.set_debug(gc.DEBUG_SAVEALL)
            try:
                await use_and_delete_a_topic(nodes)
                gc.collect()
                return Counter(
                    type(each).__name__ for each in gc.garbage if type(each).__module__.startswith(LONG_LIVED)
                )
            finally:
                gc.set_debug(0)
                gc.garbage.clear()

    assert await scenario() == {}

"""A bit flips in a log while its node runs. Clients lose only that batch, wherever its segment is."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from pathlib import Path

import pytest
import pytest_asyncio
from support.nodes.embedded import Wire, create_topic, fetch
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S, until
from support.wire.reading import Found, found_in, only_partition

from walrusmq.broker.node import Node
from walrusmq.protocol.errors import CorruptMessage, KafkaStorageError
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import offset_for_timestamp

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.parametrize("where", ["open", "sealed", "remote"])]

POSITIONS = {"length": 8, "value": 100}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Sequence[Node]]:
    folder = tmp_path_factory.mktemp("nodes")
    async with three_nodes(folder, **LONG_LEASES, auto_leader_rebalance_enable="false") as up:
        yield up


def partition_of(nodes: Sequence[Node], topic: str) -> Partition:
    partition = leading(nodes, topic).led.get(topic, 0)
    assert partition is not None
    return partition


def flip(path: Path, position: int) -> None:
    data = bytearray(path.read_bytes())
    data[position] ^= 1
    with path.open("r+b") as log:  # never truncated, because the node removes empty logs
        log.write(data)


async def damage_batch(nodes: Sequence[Node], topic: str, where: str, field: str, offset: int = 0) -> None:
    async with await Wire.to(nodes[0]) as wire:
        await create_topic(wire, topic)
    await until(lambda: all(topic in node.image.topics_by_name for node in nodes))
    position = 0
    for _ in range(offset):
        await put(nodes, topic, b"earlier")
        position = partition_of(nodes, topic).log.position
    await put(nodes, topic, b"damaged" * 10_000)
    await put(nodes, topic, b"intact")
    path, holder = Path(partition_of(nodes, topic).log.file.path), leading(nodes, topic).node_id
    if where != "open":
        await roll(nodes, topic, holder if where == "sealed" else holder % 3 + 1)
    flip(path, position + POSITIONS[field])


@pytest.mark.parametrize("field", POSITIONS)
async def test_a_consumer_gets_past_the_damage(nodes: Sequence[Node], where: str, field: str) -> None:
    topic = f"{where}-{field}"
    await damage_batch(nodes, topic, where, field)
    found: Found = []
    async with asyncio.timeout(PATIENCE_S), await Wire.to(leading(nodes, topic)) as wire:
        while not found:
            with suppress(CorruptMessage):
                found = found_in(only_partition(await wire.ask(fetch(topic, 0, max_wait_ms=100), 12)))
    assert found == [(1, b"intact")]


async def test_a_search_by_time_gets_past_the_damage(nodes: Sequence[Node], where: str) -> None:
    await damage_batch(nodes, where, where, "length")
    found = None
    async with asyncio.timeout(PATIENCE_S):
        while found is None:
            with suppress(KafkaStorageError):
                found = await offset_for_timestamp(partition_of(nodes, where), 0)
            await asyncio.sleep(0)
    assert found[1] == 1


async def test_damage_in_the_middle_of_a_response_is_repaired(nodes: Sequence[Node], where: str) -> None:
    """A wrong length sends librdkafka out of range. It then starts over, perhaps on a new connection."""
    topic = f"{where}-middle"
    await damage_batch(nodes, topic, where, "length", offset=1)
    found: Found = []
    async with asyncio.timeout(PATIENCE_S):
        while len(found) < 2:
            async with await Wire.to(leading(nodes, topic)) as wire:
                found = found_in(only_partition(await wire.ask(fetch(topic, 0, max_wait_ms=100), 12)))
                await wire.ask(fetch(topic, 1 << 40), 12)
    assert found == [(0, b"earlier"), (2, b"intact")]

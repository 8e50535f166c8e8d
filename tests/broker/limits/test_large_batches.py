"""A batch that was acknowledged can be read, whatever its size and wherever it goes."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, fetch, running_node
from support.nodes.embedded_clusters import leading, roll, three_nodes
from support.nodes.restores import next_snapshot, restored_node, url_of
from support.nodes.sealed_replicas import copied, create, holders, sealed
from support.nodes.tiered import QUICK, configure, only_stored
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S, until
from support.wire.producing import put_batch
from support.wire.reading import found_in, only_partition

from walrusmq.client import Consumer
from walrusmq.protocol.frames import MAX_FRAME_BYTES

SIZES = [
    pytest.param(17 << 20, marks=pytest.mark.slow, id="17 MB"),
    pytest.param(MAX_FRAME_BYTES, marks=pytest.mark.alone, id="the default socket.request.max.bytes"),
]
ENVELOPE_BYTES = 200
"""What a Produce request has besides the value."""


def allowing(size_bytes: int) -> dict[str, Any]:
    limits = {"socket_request_max_bytes": size_bytes, "message_max_bytes": size_bytes}
    return {**QUICK, **LONG_LEASES, **limits, "max_buffered_bytes": 3 * size_bytes}


async def put_and_close(wire: Wire, value: bytes, key: bytes = b"large") -> None:
    async with wire:
        await put_batch(wire, batch_of(value, key=key), timeout_ms=60_000)


async def first_size(address: str) -> int:
    """The size of the first value in topic ``t``."""
    async with asyncio.timeout(PATIENCE_S), Consumer(address, "t") as consumer:
        return len((await anext(aiter(consumer))).value)


@pytest.mark.parametrize("size_bytes", SIZES)
async def test_the_largest_batch_survives_forwarding_rotation_repair_and_failover(
    tmp_path: Path, size_bytes: int
) -> None:
    value = bytes(size_bytes - ENVELOPE_BYTES)
    async with three_nodes(tmp_path, **allowing(size_bytes), gateway_listen="127.0.0.1:0") as nodes:
        one, two, three = nodes
        await create(nodes)
        await put_and_close(await Wire.through(two), value)
        await roll(nodes, "t", 2)
        assert holders(two) == [{1}]
        assert await first_size("{}:{}".format(*three.gateway_address)) == len(value)

        await copied(nodes, 3)
        await until(lambda: all(len(node.image.topics_by_name["t"].partitions[0].open.members) == 3 for node in nodes))
        await put_and_close(await Wire.to(leading(nodes, "t")), value)
        await roll(nodes, "t", 3)
        await put_and_close(await Wire.to(three), value)
        await three.kill()
        await until(lambda: all(len(sealed(node)) == 3 for node in (one, two)))
        async with asyncio.timeout(PATIENCE_S), Consumer(one.bootstrap_servers, "t") as consumer:
            assert [len(each.value) async for each in consumer.read(until="end")] == [len(value)] * 3


@pytest.mark.parametrize("size_bytes", SIZES)
async def test_the_largest_batch_survives_compaction_the_store_and_a_restore(tmp_path: Path, size_bytes: int) -> None:
    value = bytes(size_bytes - ENVELOPE_BYTES)
    given = {**allowing(size_bytes), "remote_storage_url": url_of(tmp_path), "remote_snapshot_interval_ms": 200}
    async with running_node(tmp_path / "old", **given) as node:
        await create([node], cleanup_policy="compact", min_cleanable_dirty_ratio="0")
        for each in (b"replaced", value):
            await put_and_close(await Wire.to(node), each)
        await roll([node], "t", 1)
        await until(lambda: sealed(node)[0].generation and sealed(node)[0].stored_key)
        await configure(node, cleanup_policy="delete", local_retention_ms="0")
        await only_stored([node])
        assert await first_size(node.bootstrap_servers) == len(value)
        await next_snapshot(node)
    async with restored_node(tmp_path) as node:  # which has the default limits
        assert await first_size(node.bootstrap_servers) == len(value)


@pytest.mark.slow
async def test_a_batch_from_another_node_may_be_larger_than_the_memory_for_responses(tmp_path: Path) -> None:
    value = bytes(17 << 20)
    async with three_nodes(tmp_path, **allowing(2 * len(value))) as nodes:
        await create(nodes)
        await put_and_close(await Wire.to(nodes[0]), value)
        await roll(nodes, "t", 2)
        listener = nodes[1].listener
        listener.limits = replace(listener.limits, buffered_bytes=1 << 20)
        async with await Wire.to(nodes[1]) as wire:
            wire.writer.transport.pause_reading()
            wire.send(request := fetch("t", 0, max_wait_ms=60_000), 12)
            await until(lambda: any(each.outgoing.is_paused for each in listener.connections))
            listener._drop_unread(listener.limits.buffered_bytes)
            wire.writer.transport.resume_reading()
            assert found_in(only_partition(await wire.receive(request, 12))) == [(0, value)]

"""A node also runs on uvloop, which ``uvicorn[standard]`` installs."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import uvloop
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import three_nodes

LARGE = b"x" * 1_000_000
#: More than a socket holds: the rest of the answer goes out as the client reads.
LARGE_BATCHES = 20


async def produce_and_fetch(folder: Path) -> None:
    async with running_node(folder) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        for value in [b"small", *[LARGE] * LARGE_BATCHES]:
            produced = await wire.ask(produce("t", batch_of(value)), 9)
            assert produced.responses[0].partition_responses[0].error_code == 0
        request = fetch("t", 0, partition_max_bytes=1 << 26)
        request.max_bytes = 1 << 26
        fetched = await wire.ask(request, 11)
        records = bytes(fetched.responses[0].partitions[0].records)
        assert records.count(b"small") == 1
        assert len(records) > LARGE_BATCHES * len(LARGE)


async def read_a_page(folder: Path) -> None:
    async with running_node(folder) as node:
        reader, writer = await asyncio.open_connection(*node.http_address)
        writer.write(b"GET /readyz HTTP/1.0\r\n\r\n")
        assert (await reader.read()).startswith(b"HTTP/1.1 200 OK")
        writer.close()


async def run_a_cluster(folder: Path) -> None:
    async with three_nodes(folder) as nodes, await Wire.to(nodes[2]) as wire:
        await create_topic(wire, "t", partitions=3)
        assert all("t" in node.image.topics_by_name for node in nodes)


@pytest.mark.parametrize("story", [produce_and_fetch, read_a_page, run_a_cluster])
@pytest.mark.usefixtures("large_responses")
def test_a_node_serves_on_uvloop(story: Callable[[Path], Awaitable[None]], tmp_path: Path) -> None:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(story(tmp_path))  # type: ignore[arg-type]

"""A link trusts no size until the node has confirmed its identity."""

import asyncio

import pytest
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq.broker.gateway.link import MAX_GREETING_BYTES, NOT_THE_NODE, Link, Upstream


@pytest.mark.parametrize("greeting", [MAX_GREETING_BYTES.to_bytes(4), b"\0\0\0\1?"], ids=["too long", "malformed"])
async def test_a_link_gives_up_on_a_server_that_is_no_node(tmp_path, greeting):
    async def greet(reader, writer):
        writer.write(greeting)
        await reader.read()
        writer.close()

    async with running_node(tmp_path) as node, await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        link = Link(Upstream(2, node.services))
        link.open(server.sockets[0].getsockname())
        await until(lambda: link.failure)
        assert link.failure.endswith(NOT_THE_NODE)

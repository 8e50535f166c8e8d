"""The events that a browser receives from a node's overview page."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from support.waiting import PATIENCE_S

from walrusmq.broker.node import Node


async def get(node: Node, path: str, host: str = "127.0.0.1", headers: str = "") -> tuple[int, str, str]:
    """Status, head and body of a page. Each of the ``headers`` ends with CR LF."""
    reader, writer = await asyncio.open_connection(*node.http_address)
    writer.write(f"GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n".encode())
    async with asyncio.timeout(PATIENCE_S):
        answer = (await reader.read()).decode()
    writer.close()
    head, _, body = answer.partition("\r\n\r\n")
    return int(head.split()[1]), head, body


class Events:
    """The events of one open page."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader

    async def next(self) -> tuple[str, Any]:
        """The next event: its name, and its data."""
        async with asyncio.timeout(PATIENCE_S):
            name, data = (await self._reader.readuntil(b"\n\n")).decode().rstrip("\n").split("\n")
        return name.removeprefix("event: "), json.loads(data.removeprefix("data: "))


@asynccontextmanager
async def watching(node: Node, headers: str = "") -> AsyncIterator[Events]:
    """Keep a node's page open."""
    reader, writer = await asyncio.open_connection(*node.http_address, limit=1 << 24)
    writer.write(f"GET /live HTTP/1.1\r\nHost: localhost:9094\r\n{headers}\r\n".encode())
    async with asyncio.timeout(PATIENCE_S):
        head = await reader.readuntil(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200 "), head
    assert b"text/event-stream" in head
    try:
        yield Events(reader)
    finally:
        writer.close()

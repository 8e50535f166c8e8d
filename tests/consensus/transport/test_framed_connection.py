"""How a connection between nodes behaves when it is closed."""

import asyncio
import socket
import struct

import pytest
from support.waiting import PATIENCE_S

from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.framed_connection import FramedConnection


class Plain(FramedConnection):
    """Handles no frames, and signals when it is closed."""

    def __init__(self) -> None:
        super().__init__(1 << 20, TransportCounters())
        self.has_ended = asyncio.Event()

    def ended(self, error: Exception | None) -> None:
        self.has_ended.set()


def test_frames_for_a_peer_that_has_reset_its_connection_are_dropped(caplog: pytest.LogCaptureFixture) -> None:
    async def story() -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:
            _, connection = await asyncio.get_running_loop().create_connection(Plain, *server.getsockname())
            peer, _ = server.accept()
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        peer.close()
        for _ in range(20):  # all in one iteration, before the loop sees the reset
            connection.write(b"\0" * 100)
        await asyncio.wait_for(connection.has_ended.wait(), PATIENCE_S)

    asyncio.run(story())
    assert "socket.send() raised" not in caplog.text

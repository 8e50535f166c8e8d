"""Peers of a transport that do only what a test tells them, on real sockets."""

import asyncio
import contextlib
import struct
from collections.abc import AsyncIterator
from enum import Enum

from support.consensus.hellos import PREFIX_BYTES, Acceptor, dialer, identity
from support.waiting import PATIENCE_S

from walrusmq.consensus.transport.framing import request_frame
from walrusmq.consensus.transport.hello import DialerHello, HelloIdentity
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.network.address import Address


class RawDialer:
    """A connection to a node, with any identity that the test chooses."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self.sent: list[bytes] = []

    @classmethod
    @contextlib.asynccontextmanager
    async def to(cls, address: Address) -> AsyncIterator[RawDialer]:
        reader, writer = await asyncio.open_connection(*address)
        try:
            yield cls(reader, writer)
        finally:
            writer.transport.abort()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    def send(self, data: bytes) -> None:
        self.sent.append(data)
        self._writer.write(data)

    async def drain(self) -> None:
        await self._writer.drain()

    def request(self, correlation_id: int, request: object) -> None:
        cls = type(request)
        self.send(request_frame(schema_of(cls).api_key or 0, 0, correlation_id, codec(cls, 0).encode(request)))

    async def frame(self) -> bytes:
        """The next frame, without its size; b"" if the connection is closed instead."""
        async with asyncio.timeout(PATIENCE_S):
            try:
                (size,) = struct.unpack(">i", await self._reader.readexactly(PREFIX_BYTES))
                return await self._reader.readexactly(size)
            except asyncio.IncompleteReadError, ConnectionError:
                return b""

    async def is_closed(self) -> bool:
        """Wait until the node has closed the connection; False if it sends something instead."""
        return await self.frame() == b""

    async def greet(
        self, me: HelloIdentity | None = None, *, purpose: Purpose = Purpose.CONTROL, secret: str | None = None
    ) -> DialerHello:
        """Say hello to the listening node. Raises HelloRefused."""
        hello = dialer(me or identity(1), purpose=purpose, expected=-1, secret=secret)
        frame: bytes | None = hello.start()
        while frame is not None:
            self.send(frame)
            frame = hello.received(await self.frame())
        return hello


class Manner(Enum):
    """How a raw acceptor treats incoming connections."""

    MUTE = "never says anything"
    GREETS = "answers hellos, reads on, and says nothing more"
    DEAF = "answers hellos, and reads nothing more"
    LEAVES = "answers hellos and closes"


class RawAcceptor:
    """A stand-in for node 2 that can misbehave."""

    def __init__(self, manner: Manner) -> None:
        self.manner = manner
        self.hellos = 0
        self.taken_bytes = 0
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> Address:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        host, port = self._server.sockets[0].getsockname()
        return Address(host, port)

    async def stop(self) -> None:
        assert self._server is not None
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            if self.manner is not Manner.MUTE:
                await self._greet(reader, writer)
            if self.manner is Manner.LEAVES:
                writer.close()
                return
            if self.manner is Manner.DEAF:
                writer.transport.pause_reading()  # type: ignore[attr-defined]
                await asyncio.Event().wait()
            while data := await reader.read(1 << 16):
                self.taken_bytes += len(data)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            if self.manner is not Manner.LEAVES:
                writer.transport.abort()
            self._tasks.discard(task)

    async def _greet(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        hello = Acceptor()
        (size,) = struct.unpack(">i", await reader.readexactly(PREFIX_BYTES))
        writer.write(hello.received(await reader.readexactly(size)))
        self.hellos += 1

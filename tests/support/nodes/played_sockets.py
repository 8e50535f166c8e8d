"""A real `Listener` with real connections, in virtual time. The test plays the sockets, the files and the handlers.

So it decides how the bytes are split, how much a socket takes, and when each response is ready.
"""

import asyncio
import math
from collections.abc import AsyncIterator
from dataclasses import replace
from struct import Struct
from types import SimpleNamespace
from typing import Any

import pytest
from support.nodes.scripted_gateway import limits
from support.timing.virtual_time import VirtualTime

from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.broker.server import client_socket, connection, response_writer
from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.handling import API_VERSIONS_KEY, PRODUCE_KEY
from walrusmq.broker.server.listener import Listener
from walrusmq.broker.server.ports import Port
from walrusmq.broker.server.refused_clients import RefusedClients
from walrusmq.broker.server.response_writer import Slot
from walrusmq.protocol.frames import FileRegion
from walrusmq.runtime.system import system
from walrusmq.runtime.timing.awake_clock import AwakeClock
from walrusmq.runtime.timing.clocks import SystemClock
from walrusmq.runtime.timing.time_slicer import TimeSlicer

MAX_FRAME_BYTES = 1 << 24
_HEAD = Struct(">h?i")


def request(number: int = 0, key: int = API_VERSIONS_KEY, *, waits: bool = False, size: int = 10) -> bytes:
    """A frame for the played handlers. If it ``waits``, the test answers it."""
    return size.to_bytes(4) + _HEAD.pack(key, waits, number).ljust(size, bytes([number % 256]))


def write(number: int = 0, *, size: int = 10) -> bytes:
    """A Produce request that waits."""
    return request(number, PRODUCE_KEY, waits=True, size=size)


def responses(*numbers: int) -> bytes:
    return b"".join(b"<%d>" % number for number in numbers)


async def settled() -> None:
    """Return once the event loop has no more work. That takes a microsecond."""
    await asyncio.sleep(1e-6)


class PlayedFile:
    """It is its own descriptor."""

    def __init__(self, content: bytes) -> None:
        self.fd = self
        self.content = content
        self.pins = 0
        self.has_failed = False
        self.error: OSError | None = None

    def region(self, position: int, size: int) -> FileRegion:
        self.pins += 1
        return FileRegion(self, position, size)

    def unpin(self) -> None:
        self.pins -= 1

    def pread(self, size: int, position: int) -> bytes:
        if self.error is not None:
            raise self.error
        return self.content[position : position + size]


class PlayedSocket:
    """A client, its socket, that socket's descriptor and its transport in one."""

    def __init__(self, port: PlayedPort, peer: tuple[str, int], *, is_encrypted: bool) -> None:
        self._port = port
        self._loop = asyncio.get_running_loop()
        self._facts = {"peername": peer, "sockname": ("192.0.2.100", 9092), "socket": self}
        self._facts["sslcontext"] = self if is_encrypted else None
        self.connection = Connection(port.listener, port.listener.dispatcher, Port("CLIENT", "PLAINTEXT", "CLIENT"))

        self.unread = bytearray()
        """What the client has sent, and the node hasn't read."""
        self.is_reading = True
        self.low_water = 1
        self.has_hung_up = False
        self.begun: list[bytes] = []
        self.waiting: dict[int, Slot] = {}

        self.received = bytearray()
        self.room: float = math.inf
        """How much more the socket takes."""
        self.calls: list[tuple[str, int]] = []
        """How each piece was sent, and its size."""
        self.error: OSError | None = None
        self._buffered = bytearray()
        self.end: tuple[str, float] | None = None
        """Whether the node has closed or aborted the connection, and after how many seconds of the test."""

    def send(self, *pieces: bytes) -> None:
        """Let these bytes arrive together. The node reads them at once, if it can."""
        self.unread += b"".join(pieces)
        while self.is_reading and self.end is None and len(self.unread) >= self.low_water:
            buffer = self.connection.get_buffer(-1)
            count = min(len(buffer), len(self.unread))
            assert count, "the connection reads, but offers no room"

            buffer[:count] = self.unread[:count]
            del self.unread[:count], buffer
            self.connection.buffer_updated(count)

    def answer(self, number: int, *parts: Any) -> None:
        self.connection.outgoing.add(list(parts) or [responses(number)], self.waiting.pop(number))

    def stall(self, size_bytes: int) -> None:
        """Ask for a response of this size, and don't read it."""
        self.room = 0
        self.send(request(waits=True))
        self.answer(0, bytes(size_bytes))
        self.connection.outgoing.flush()

    def read(self, size_bytes: float = math.inf) -> None:
        """Make room in the socket."""
        self.room += size_bytes
        if self._buffered:
            del self._buffered[: self._take(self._buffered)]
            if not self._buffered:
                self.connection.resume_writing()

    def _take(self, data: bytes | bytearray) -> int:
        count = int(min(len(data), self.room))
        self.room -= count
        self.received += data[:count]
        return count

    def write_directly(self, data: bytes, call: str = "write") -> int:
        assert not self._buffered, "these bytes would overtake those in the transport"
        assert self._facts["sslcontext"] is None, "these bytes wouldn't be encrypted"
        if self.error is not None:
            raise self.error
        if not self.room:
            raise BlockingIOError

        self.calls.append((call, count := self._take(data)))
        return count

    def sendfile(self, file: PlayedFile, position: int, size: int) -> int:
        return self.write_directly(file.pread(size, position), "sendfile")

    def write(self, data: bytes) -> None:
        assert not self._buffered, "writing is paused"
        self.calls.append(("transport", len(data)))
        self._buffered += data[self._take(data) :]
        if self._buffered:
            self.connection.pause_writing()

    def get_write_buffer_size(self) -> int:
        return len(self._buffered)

    def set_write_buffer_limits(self, high: int, low: int = 0) -> None:
        self.write_limits = high, low

    def get_extra_info(self, name: str) -> Any:
        return self._facts[name]

    def fileno(self) -> PlayedSocket:
        return self

    def shutdown(self, how: int) -> None:
        self.has_hung_up = True

    def pause_reading(self) -> None:
        assert self.is_reading
        self.is_reading = False

    def resume_reading(self) -> None:
        assert not self.is_reading
        self.is_reading = True
        self._loop.call_soon(self.send)

    def close(self) -> None:
        if self.end is None:
            self.end = "closed", round(self._port.time.elapsed_s, 3)
            if not self._buffered:
                self._loop.call_soon(self.connection.connection_lost, None)

    def abort(self) -> None:
        if self.end is None or self._buffered:
            self.end = "aborted", round(self._port.time.elapsed_s, 3)
            self._buffered.clear()
            self._loop.call_soon(self.connection.connection_lost, None)


class PlayedPort:
    """The listener, and the handlers behind it."""

    def __init__(self, time: VirtualTime) -> None:
        clock = SystemClock()
        self.time = time
        self.awake = AwakeClock(clock.monotonic)
        self.slicer = TimeSlicer()
        self.metrics = new_metrics()
        self.closed: list[Connection] = []
        self.listener = Listener(
            dispatcher=self,
            limits=limits(),
            max_frame_bytes=MAX_FRAME_BYTES,
            clock=clock,
            metrics=self.metrics,
            slicer=self.slicer,
            awake=self.awake,
            logins=None,
            refused=RefusedClients(clock.monotonic),
            on_closed=self.closed.append,
        )

        self.sockets: dict[Connection, PlayedSocket] = {}
        self.order: list[int] = []
        """The numbers of all requests that have begun."""
        self.handling_s = 0.0

    def limit(self, **given: Any) -> None:
        self.listener.change_limits(replace(self.listener.limits, **given))

    def connect(self, host: str = "192.0.2.1", *, is_encrypted: bool = False) -> PlayedSocket:
        """The clients' ports count from 1."""
        socket = PlayedSocket(self, (host, len(self.sockets) + 1), is_encrypted=is_encrypted)
        self.sockets[socket.connection] = socket
        socket.connection.connection_made(socket)
        return socket

    def handle(self, connection: Connection, view: memoryview, start: int, end: int) -> None:
        connection.last_request_at = self.listener.clock.monotonic()
        connection.context = SimpleNamespace()
        self.time.block(self.handling_s)

        socket = self.sockets[connection]
        socket.begun.append((end - start).to_bytes(4) + view[start:end])
        key, waits, number = _HEAD.unpack_from(view, start)
        self.order.append(number)

        if waits:
            socket.waiting[number] = connection.outgoing.reserve(end - start, key == PRODUCE_KEY)
        else:
            connection.outgoing.add([responses(number)])


@pytest.fixture
async def port(virtual_time: VirtualTime, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[PlayedPort]:
    """Idle connections are checked only after ``await port.listener.accept()``."""
    played = SimpleNamespace(write=PlayedSocket.write_directly, pread=PlayedFile.pread, sendfile=PlayedSocket.sendfile)
    monkeypatch.setattr(response_writer, "native", played)
    monkeypatch.setattr(response_writer, "os", played)
    monkeypatch.setattr(system, "has_sendfile", True)
    monkeypatch.setattr(system, "arrived_bytes", lambda socket: len(socket.unread))
    monkeypatch.setattr(connection, "set_low_water", lambda socket, size: setattr(socket, "low_water", size))
    monkeypatch.setattr(client_socket, "has_hung_up", lambda socket: socket.has_hung_up)

    port = PlayedPort(virtual_time)
    port.listener.loop = asyncio.get_running_loop()
    yield port

    port.awake.stop()
    await port.listener.stop(0)
    assert (port.listener.connections, port.listener.memory.used_bytes) == (set(), 0)

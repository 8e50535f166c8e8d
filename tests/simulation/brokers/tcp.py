"""TCP between machines, under asyncio's transports. Bytes arrive late, in pieces or never, but always in order."""

import asyncio
import errno
import os
import socket
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from enum import Enum
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any

from simulation.brokers.process import Killed, Process, Running

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

type Address = tuple[str, int]
type Way = tuple[str, str]
"""One direction of a link: the source host and the target host."""

RETRANSMIT_US = 200_000
FIRST_PORT = 30_000
PIECE_BYTES = 4_096
"""On a link with a limited rate, the connections take turns to send this much."""
SMALL_MTU_BYTES = 1_400


class Flag(Enum):
    """A packet without data."""

    FIN = "fin"
    RST = "rst"


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


class Network:
    """The links between hosts, and their faults."""

    def __init__(self, world: BrokerWorld) -> None:
        self.world = world
        self.cut: list[Way] = []
        """The directions in which packets are dropped. TCP retransmits them, so they arrive once the link is back."""
        self.rejected: list[Way] = []
        """The directions in which a firewall refuses new connections."""
        self.slow: list[Way] = []
        self.rates: dict[Way, int] = {}
        """The directions with a limited rate, in bytes a second. All connections in a direction share it."""
        self.small_mtu: list[Way] = []
        """The directions that drop each packet above `SMALL_MTU_BYTES`, and with it all that follows."""
        self._free_at_us: dict[Way, int] = {}
        self.retransmit_us = RETRANSMIT_US
        self.listening: dict[Address, Socket] = {}
        self.numbers = count(FIRST_PORT)

    def delay_us(self, way: Way) -> int:
        """How long the next packet takes."""
        chance = self.world.timing.random()
        if self.slow and way in self.slow:
            return int(chance * 300_000)
        return 50 + int(chance * 400) if chance < 0.99 else int((1 - chance) * 3_000_000)

    def occupy(self, way: Way, size_bytes: int) -> int:
        """Queue bytes for a link, and return when they will have crossed it."""
        now_us = self.world.events.now_us
        if way not in self.rates:
            return now_us

        begins_us = max(now_us, self._free_at_us.get(way, 0))
        self._free_at_us[way] = begins_us + size_bytes * 1_000_000 // self.rates[way]
        return self._free_at_us[way]

    def forget(self, host: str) -> None:
        """Drop all further packets of a host's open connections, as a NAT does. New connections work."""
        for end in self.world.machine_at(host).process.sockets.values():
            if isinstance(end, Connection):
                end.is_forgotten = end.peer.is_forgotten = True

    def reset(self, way: Way) -> None:
        """Reset both ends of each connection that was opened in this direction."""
        for end in list(self.world.machine_at(way[0]).process.sockets.values()):
            if isinstance(end, Connection) and end.has_dialed and end.way == way:
                for each in (end, end.peer):
                    each.receive(Flag.RST)

    def server(self, process: Process, factory: Callable[[], Any], where: Socket | Address) -> Server:
        if not isinstance(where, Socket):
            address, where = where, Socket()
            where.bind(address)
        return Server(process, factory, where)

    async def connect(self, process: Process, factory: Callable[[], Any], address: Address) -> tuple[Connection, Any]:
        """Raises ConnectionRefusedError. Waits for as long as the host can't be reached."""
        way = process.machine.host, address[0]
        await asyncio.sleep(self.delay_us(way) / 1e6)
        while way not in self.rejected and not self._answers(way):  # noqa: ASYNC110 (the kernel sends SYN again)
            await asyncio.sleep(1)
        listening = None if way in self.rejected else self.listening.get(address)
        if listening is None:
            await asyncio.sleep(self.delay_us(way) / 1e6)
            raise _error(errno.ECONNREFUSED)
        local = way[0], next(self.numbers)
        near, far = Connection(process, local, address), Connection(listening.process, address, local)
        near.peer, far.peer, near.has_dialed = far, near, True
        listening.queue(far)
        try:
            await asyncio.sleep(self.delay_us(way) / 1e6)
        except asyncio.CancelledError:
            near.abort()
            raise
        protocol = factory()
        near.attach(protocol)
        return near, protocol

    def _answers(self, way: Way) -> bool:
        return way not in self.cut and way[::-1] not in self.cut and self.world.machine_at(way[1]).has_power


class Socket:
    """A listening socket."""

    def __init__(self, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM, protocol: int = 0) -> None:
        assert kind == socket.SOCK_STREAM, "only TCP is simulated"
        self.process = Running.process
        self.backlog: deque[Connection] = deque()
        self._network = self.process.world.network
        self._fd = next(self._network.numbers)
        self._address: Address = ("", 0)
        self._reader: Callable[[], None] | None = None
        self.process.sockets[self._fd] = self

    def fileno(self) -> int:
        return self._fd

    def setsockopt(self, *_: object) -> None:
        pass

    def setblocking(self, is_blocking: bool) -> None:
        pass

    def bind(self, address: Address) -> None:
        self._address = address[0], address[1]

    def getsockname(self) -> Address:
        return self._address

    def listen(self, backlog: int = 0) -> None:
        if not self.process.is_dead:
            self._network.listening[self._address] = self

    def dup(self) -> nullcontext[Socket]:
        """Imitate a duplicate for use in a ``with`` block: leaving the block doesn't close this socket."""
        return nullcontext(self)

    def watch(self, reader: Callable[[], None] | None) -> None:
        """Call back while connections wait to be accepted."""
        self._reader = reader
        self.process.arrive(self._read)

    def queue(self, connection: Connection) -> None:
        self.backlog.append(connection)
        self.process.arrive(self._read)

    def _read(self) -> None:
        if self._reader is not None and self.backlog:
            self._reader()

    def close(self) -> None:
        if self._network.listening.get(self._address) is self:
            del self._network.listening[self._address]
        while self.backlog:
            self.backlog.popleft().release(Flag.RST)

    def process_ended(self, *, has_power: bool) -> None:
        self.backlog.clear()
        self.close()


class Server:
    """Like ``asyncio.Server``."""

    def __init__(self, process: Process, factory: Callable[[], Any], listening: Socket) -> None:
        self._process = process
        self._factory = factory
        self.sockets: tuple[Socket, ...] = (listening,)

    def get_loop(self) -> Process:
        return self._process

    async def start_serving(self) -> None:
        self.sockets[0].listen()
        self.sockets[0].watch(self._accept)
        await asyncio.sleep(0)

    def _accept(self) -> None:
        backlog = self.sockets[0].backlog
        while backlog:
            self._process.call_soon(backlog.popleft().attach, self._factory())

    def close(self) -> None:
        for listening in self.sockets:
            listening.close()
        self.sockets = ()

    async def wait_closed(self) -> None:
        pass


class Connection(asyncio.Transport):
    """One end of a connection: its socket and its transport. Buffers have no limit, so writing never pauses."""

    peer: Connection

    def __init__(self, process: Process, local: Address, remote: Address) -> None:
        super().__init__({"sockname": local, "peername": remote, "socket": self})
        self.way = local[0], remote[0]
        self.has_dialed = False
        self._process = process
        self._world = process.world
        self._fd = next(self._world.network.numbers)
        self._protocol: Any = None
        self._in_flight: deque[bytes | Flag] = deque()
        self._retransmissions = 0
        self._unsent: deque[bytes | Flag] = deque()
        """The pieces that wait for a link with a limited rate."""
        self.is_forgotten = False
        """Whether a NAT drops all packets of this end."""
        self._last_arrival_us = 0
        self._is_stalled = False
        self._received = bytearray()
        self._ending: Flag | None = None
        self._is_reading = True
        self._is_read_due = False
        self._is_closed = False
        process.sockets[self._fd] = self

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def pop_received(self) -> bytes | None:
        """Read without a protocol. None if nothing has arrived yet."""
        data, self._received = bytes(self._received), bytearray()
        return data if data or self._ending else None

    def attach(self, protocol: Any) -> None:
        self._protocol = protocol
        protocol.connection_made(self)
        self._read_soon()

    def fileno(self) -> int:
        return self._fd

    def setsockopt(self, *_: object) -> None:
        pass

    def getsockopt(self, level: int, option: int, size: int = 0) -> Any:
        """The pending error, or the first bytes of TCP_INFO."""
        if size:
            return bytes([self._ending is None, 0, self._retransmissions])[:size]
        return int(self._ending is Flag.RST)

    def get_protocol(self) -> Any:
        return self._protocol

    def set_protocol(self, protocol: Any) -> None:
        self._protocol = protocol

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0

    def undelivered_bytes(self) -> int:
        return sum(len(packet) for packet in (*self._in_flight, *self._unsent) if type(packet) is bytes)

    def is_closing(self) -> bool:
        return self._is_closed

    def is_reading(self) -> bool:
        return self._is_reading and not self._is_closed

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._read_soon()

    def write(self, data: Any) -> None:
        if self._process.is_dead:
            raise Killed
        if data and not self._is_closed and self._ending is not Flag.RST:
            self._send(bytes(data))

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def send(self, data: Any) -> int:
        self.write(data)
        return len(data)

    def sendmsg(self, buffers: Iterable[Any]) -> int:
        return self.send(b"".join(buffers))

    def close(self) -> None:
        self._lose(None)

    abort = close

    def release(self, flag: Flag | None) -> None:
        """Close the socket, and tell the peer."""
        if not self._is_closed:
            self._is_closed = True
            self._process.sockets.pop(self._fd)
            if flag is not None:
                self._send(flag)

    def process_ended(self, *, has_power: bool) -> None:
        """Bytes that haven't left the machine are lost with its power, or with a reset."""
        is_reset = bool(self._received) or self._world.timing.random() < 0.3
        if is_reset or not has_power:
            self._unsent.clear()
            for _ in range(self._world.timing.randint(0, len(self._in_flight))):
                self._in_flight.pop()
        self.release(None if not has_power else Flag.RST if is_reset else Flag.FIN)

    def _lose(self, error: OSError | None) -> None:
        if not self._is_closed:
            self.release(None if error else Flag.RST if self._received else Flag.FIN)
            if self._protocol is not None:
                self._process.call_soon(self._protocol.connection_lost, error)

    def _send(self, packet: bytes | Flag) -> None:
        was_idle = not self._unsent
        if was_idle and self.way not in self._world.network.rates:
            self._transmit(packet)
            return

        if isinstance(packet, Flag):
            self._unsent.append(packet)
        else:
            if len(self._unsent) > 1 and type(self._unsent[-1]) is bytes:  # small writes share a piece
                packet = self._unsent.pop() + packet
            self._unsent += (packet[start : start + PIECE_BYTES] for start in range(0, len(packet), PIECE_BYTES))
        if was_idle:
            self._wait_for_link()

    def _wait_for_link(self) -> None:
        piece = self._unsent[0]
        size_bytes = 0 if isinstance(piece, Flag) else len(piece)
        self._world.events.at(self._world.network.occupy(self.way, size_bytes), self._transmit_piece)

    def _transmit_piece(self) -> None:
        if self._unsent:
            self._transmit(self._unsent.popleft())
        if self._unsent:
            self._wait_for_link()

    def _transmit(self, packet: bytes | Flag) -> None:
        world = self._world
        if type(packet) is bytes and len(packet) > 1 and world.timing.random() < 0.02:
            place = world.timing.randrange(1, len(packet))
            self._transmit(packet[:place])
            packet = packet[place:]
        self._in_flight.append(packet)
        self._last_arrival_us = max(self._last_arrival_us, world.events.now_us + world.network.delay_us(self.way))
        world.events.at(self._last_arrival_us, self._deliver)

    def _deliver(self) -> None:
        if self._is_stalled or not self._in_flight:
            return
        if self._is_blocked():
            self._is_stalled = True
            self._retransmit(self._world.network.retransmit_us)
        else:
            self.peer.receive(self._in_flight.popleft())

    def _is_blocked(self) -> bool:
        network = self._world.network
        if self.way in network.small_mtu and self._in_flight:
            packet = self._in_flight[0]
            if type(packet) is bytes and len(packet) > SMALL_MTU_BYTES:
                return True

        return self.is_forgotten or self.way in network.cut or not self.peer._process.machine.has_power

    def _retransmit(self, waited_us: int) -> None:
        if not self._process.machine.has_power or waited_us > 64 * RETRANSMIT_US:
            self._in_flight.clear()
            self._unsent.clear()
            self.receive(Flag.RST)  # the kernel gives up
        elif self._is_blocked():
            self._retransmissions = (waited_us // RETRANSMIT_US // 2).bit_length()  # each one doubles the wait
            self._world.events.after(waited_us, partial(self._retransmit, 2 * waited_us))
        else:
            self._is_stalled = False
            self._retransmissions = 0
            while self._in_flight:
                self.peer.receive(self._in_flight.popleft())

    def receive(self, packet: bytes | Flag) -> None:
        """A packet reaches this end's kernel."""
        if self._is_closed:
            if type(packet) is bytes and not self._in_flight:
                self._send(Flag.RST)
        elif self._ending is not Flag.RST:
            if isinstance(packet, Flag):
                self._ending = packet
            else:
                self._received += packet
            self._read_soon()

    def _read_soon(self) -> None:
        if (self._received or self._ending) and self._protocol is not None and not self._is_read_due:
            self._is_read_due = True
            self._process.arrive(self._read)

    def _read(self) -> None:
        self._is_read_due = False
        if not self.is_reading():
            return
        protocol, received = self._protocol, self._received
        if not received:
            if self._ending is Flag.RST:
                self._lose(_error(errno.ECONNRESET))
            elif not protocol.eof_received():
                self.close()
            return
        if isinstance(protocol, asyncio.BufferedProtocol):
            buffer = protocol.get_buffer(-1)
            size = min(len(buffer), len(received))
            buffer[:size] = received[:size]
            del buffer, received[:size]
            protocol.buffer_updated(size)
        else:
            data, self._received = bytes(received), bytearray()
            protocol.data_received(data)
        self._read_soon()

"""The socket of a client's connection: who is at its other end, whether it is read, and how it is closed."""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Mapping

from walrusmq.broker.server.client_activity import ClientActivity
from walrusmq.broker.server.ports import Port
from walrusmq.broker.server.vicinity import Vicinity, locate_client
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.network.address import address_text, is_loopback
from walrusmq.runtime.network.sockets import has_hung_up, without_twin
from walrusmq.runtime.system import system
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.runtime.tls import channel_binding
from walrusmq.segments.log.producers import UNKNOWN_SENDER, sender_id

LINGER_S = 0.5
"""kafka-python drops the bytes that it reads together with the end of the stream, such as why its login has failed."""

logger = logging.getLogger("walrusmq.connection")
_NO_SHARDS: Mapping[int, float] = {}


class ClientSocket(asyncio.BufferedProtocol):
    """The part of `Connection` that doesn't deal with frames. A base class saves an indirection on each request."""

    __slots__ = (
        "_clock",
        "_closing_lines",
        "_is_ending",
        "_is_reading",
        "_transport",
        "_vicinity",
        "activity",
        "client_host",
        "client_id",
        "is_closing",
        "is_from_gateway",
        "is_librdkafka",
        "linger_s",
        "listener_name",
        "local_host",
        "local_port",
        "peer",
        "peer_host",
        "peer_port",
        "port",
        "principal",
        "refused_shards",
        "sender",
        "software",
        "software_version",
        "stalled_commit_s",
        "stalls_at_new_leader",
    )

    def __init__(self, port: Port, clock: Clock, closing_lines: LogBudget) -> None:
        self._clock = clock
        self._closing_lines = closing_lines
        self._transport: asyncio.Transport | None = None

        self.peer = ""
        self.peer_host = ""
        self.peer_port = 0
        #: The address that ACLs and memory limits apply to. On a connection from a gateway, this is the address of the
        #: client behind the gateway.
        self.client_host = ""
        self.is_from_gateway = False
        #: The partitions of ``__consumer_offsets`` for which the client has last got NOT_COORDINATOR here, and when.
        self.refused_shards = _NO_SHARDS
        #: When the client was last told to repeat a commit, because the new coordinator hadn't answered in time.
        self.stalled_commit_s: float | None = None

        self.is_librdkafka = False
        #: Whether the client is a librdkafka release whose consumer pauses for up to a second after a leader change.
        self.stalls_at_new_leader = False
        #: The client's software name from ApiVersions, truncated.
        self.software = ""
        self.software_version = ""
        #: The client id of the last request, truncated.
        self.client_id = ""

        self.activity = ClientActivity()
        self._vicinity: Vicinity | None = None
        #: Identifies this client in the memory budgets that clients share.
        self.sender = UNKNOWN_SENDER

        self.local_host = ""
        self.local_port = 0
        self.port = port
        self.listener_name = port.key
        #: Who the client is, by its certificate or its login.
        self.principal = port.anonymous

        self.is_closing = False
        #: Whether no further request is handled: the connection is closed, or will be once earlier answers are sent.
        self._is_ending = False
        self._is_reading = True
        self.linger_s = LINGER_S

    def _attach(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        peer = transport.get_extra_info("peername") or ("?", 0)
        local = transport.get_extra_info("sockname") or ("127.0.0.1", 0)

        self.peer_host = self.client_host = without_twin(peer[0], self.port.address[0])
        self.peer_port = peer[1]
        self.sender = sender_id(*peer[:2])
        self.peer = address_text(peer[0], peer[1])
        self.local_host = without_twin(local[0], self.port.address[0])
        self.local_port = local[1]

        if is_loopback(self.peer_host):
            system.send_unpaced(transport.get_extra_info("socket"))

    @property
    def vicinity(self) -> Vicinity:
        """Where the client is. It is looked up once, and only if a loopback address is to be advertised."""
        if self._vicinity is None:
            self._vicinity = locate_client((self.peer_host, self.peer_port), (self.local_host, self.local_port))
        return self._vicinity

    def _pause_reading(self) -> None:
        if self._is_reading and self._transport is not None and not self.is_closing:
            self._is_reading = False
            self._transport.pause_reading()

    @property
    def channel_binding(self) -> bytes:
        """The TLS channel binding. Both ends see the same value, unless a proxy between them terminates TLS."""
        return b"" if self._transport is None else channel_binding(self._transport)

    @property
    def is_abandoned(self) -> bool:
        """Whether the client has disconnected. Only needed while reading is paused, since a read would detect it."""
        if self._is_reading or self._transport is None:
            return False
        return has_hung_up(self._transport.get_extra_info("socket"))

    def hang_up(self) -> None:
        """Shut the socket down, so that the client sees a disconnect. Any thread may call this."""
        if (transport := self._transport) is not None and (own := transport.get_extra_info("socket")) is not None:
            with contextlib.suppress(OSError):  # the socket is already closed
                own.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection once everything handed to the socket has been sent."""
        if not self.is_closing:
            self.is_closing = self._is_ending = True
            if self._transport is not None:
                self._transport.close()

    def close_after_pause(self) -> None:
        """Like `close`, but the end of the stream follows the last answer only after ``linger_s``."""
        if self.is_closing:
            return

        self.is_closing = self._is_ending = True
        if self._transport is not None:
            asyncio.get_running_loop().call_later(self.linger_s, self._transport.close)

    def report(self, what: str) -> None:
        """Log that the client asked for something that isn't supported. The number of such lines is limited."""
        more = self._closing_lines.admit(self._clock.monotonic())
        if more is not None:
            logger.warning("refused a request from %s: %s%s", self.peer, what, more)

    def _log_close(self, level: int, done: str, why: str) -> None:
        more = self._closing_lines.admit(self._clock.monotonic())
        if more is not None:
            logger.log(level, "%s the connection from %s: %s%s", done, self.peer, why, more)

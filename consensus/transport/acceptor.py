"""Accepts connections from other nodes, within limits, and decides who may connect."""

import asyncio
import logging
import secrets
import socket
from collections.abc import Callable

from walrusmq.consensus.transport.accepted_connection import AcceptedConnection
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.errors import IdTaken, SecretNeeded, StaleIncarnation, TooManyJoining
from walrusmq.consensus.transport.hello import AcceptorHello, HelloIdentity, Peer
from walrusmq.consensus.transport.limits import TransportLimits, TransportTimes
from walrusmq.consensus.transport.receiver import Receiver
from walrusmq.consensus.transport.secret import NONCE_BYTES, Secret
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.hello import HelloError
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.network.address import Address, is_loopback
from walrusmq.runtime.network.sockets import bound_socket, close_soon, has_closed
from walrusmq.runtime.tls.credentials import Credentials
from walrusmq.runtime.tls.handshakes import Plaintext, TlsAcceptor

logger = logging.getLogger("walrusmq.transport")

ACCEPT_BACKLOG = 256
#: Refused connections are logged at most this often, so that a flood doesn't fill the log.
REFUSAL_LINES_PER_S = 1
#: Aborted connections are gone after one or two iterations of the event loop. We wait this many.
ABORT_ITERATIONS = 10
PLAINTEXT = Plaintext(
    "it doesn't speak TLS: set the same security.inter.broker.protocol on all nodes, as in "
    "docs/guides/security.md#the-other-ports"
)


class Acceptor:
    """A listening address. ``stop`` closes it and all its connections."""

    def __init__(
        self,
        identity: HelloIdentity,
        secret: Secret | None,
        receiver: Receiver,
        limits: TransportLimits,
        times: TransportTimes,
        counters: TransportCounters,
        now_ms: Callable[[], float],
        on_handshake: Callable[[Peer], None],
        credentials: Credentials | None = None,
    ) -> None:
        """``on_handshake`` is called after each handshake (*hello*), so that the transport can connect back at once."""
        self.identity = identity
        self.now_ms = now_ms
        self.connections: set[AcceptedConnection] = set()

        self._secret = secret
        self._receiver = receiver
        self._limits = limits
        self._times = times
        self._counters = counters
        self._on_handshake = on_handshake
        self._credentials = credentials

        self._tls: TlsAcceptor | None = None
        self._server: asyncio.Server | None = None
        # The connections that haven't finished their handshake, oldest first.
        self._unproven: dict[AcceptedConnection, None] = {}
        self._by_peer: dict[int, dict[Purpose, AcceptedConnection]] = {}
        self._joining: set[AcceptedConnection] = set()
        self._refusal_lines = LogBudget(REFUSAL_LINES_PER_S)

    async def start(self, host: str, port: int, listening: socket.socket | None = None) -> tuple[str, int]:
        """Listen, or use a socket that already does. Returns the address with the real port.

        Raises OSError, and SecretNeeded if other machines can connect but ``cluster.secret`` isn't set.
        """
        if (self._secret is None or self._secret.path is not None) and not is_loopback(host):
            raise SecretNeeded(
                f"other machines can reach internal.listen ({host}), and there is no cluster.secret:"
                " set the same one on all nodes, or listen on 127.0.0.1"
            )

        listening = listening or bound_socket(host, port)
        address = listening.getsockname()
        loop = asyncio.get_running_loop()
        if self._credentials is not None:
            self._tls = TlsAcceptor(
                self._credentials,
                self._new_connection,
                self._handshake_failed,
                PLAINTEXT,
                max_handshakes=self._limits.unproven_connections,
            )

        try:
            # start serving separately: otherwise a caller that is cancelled here could never close the server
            self._server = await loop.create_server(
                self._new_connection if self._tls is None else self._tls.connection,
                sock=listening,
                backlog=ACCEPT_BACKLOG,
                start_serving=False,
            )
        except BaseException:
            listening.close()
            raise

        await self._server.start_serving()
        return address[0], address[1]

    async def stop(self) -> None:
        """Close the address and all connections. Requests in progress are cancelled."""
        if self._tls is not None:
            self._tls.stop()
        if self._server is not None:
            close_soon(self._server)
            await has_closed()

        connections = list(self.connections)
        for connection in connections:
            connection.abort()
        for _ in range(ABORT_ITERATIONS):
            if not self.connections:
                break
            await asyncio.sleep(0)

        for connection in connections:
            await connection.finish()

    def _new_connection(self) -> AcceptedConnection:
        return AcceptedConnection(self, self._hello_for, self._receiver, self._limits, self._counters)

    def _handshake_failed(self, peer_address: str, why: str) -> None:
        self._counters.connections_refused["tls"] += 1
        self._log_refusal(peer_address, why)

    def _hello_for(self, connection: AcceptedConnection) -> AcceptorHello:
        def admit(peer: Peer) -> None:
            self._admit(connection, peer)

        return AcceptorHello(self.identity, self._secret, secrets.token_bytes(NONCE_BYTES), admit)

    def is_connected(self, node_id: int) -> bool:
        """Whether the given peer has a connection to this node."""
        return node_id in self._by_peer

    def announced_by(self, node_id: int) -> list[Address | None]:
        """The addresses that a node has given for itself on its open connections."""
        connections = self._by_peer.get(node_id, {}).values()
        return [connection.peer.says_reached_at for connection in connections if connection.peer is not None]

    def drop_unproven(self) -> None:
        """Close the connections that were let in without a proof of the secret."""
        for connection in list(self.connections):
            if connection.peer is not None and not connection.peer.is_proven:
                connection.abort()

    def opened(self, connection: AcceptedConnection) -> None:
        """Add a new connection, or drop one if there are too many."""
        self.connections.add(connection)
        self._unproven[connection] = None
        if len(self._unproven) > self._limits.unproven_connections:
            # Drop the oldest: a real node's hello takes milliseconds, and a flood mustn't lock it out. Closing takes an
            # iteration of the event loop, so forget the connection now, or the next arrival would evict it again.
            oldest = next(iter(self._unproven))
            del self._unproven[oldest]
            self._reject(oldest, "unproven_connections", self._limits.unproven_connections)
        elif len(self.connections) > self._limits.connections:
            self._reject(connection, "connections", self._limits.connections)

    def greeted(self, connection: AcceptedConnection, peer: Peer) -> None:
        """The hello is done, and ``_admit`` has accepted the peer."""
        self._unproven.pop(connection, None)
        self._on_handshake(peer)

    def closed(self, connection: AcceptedConnection) -> None:
        """Remove a closed connection."""
        self.connections.discard(connection)
        self._unproven.pop(connection, None)
        self._joining.discard(connection)
        peer = connection.peer
        if peer is not None and self._by_peer.get(peer.node_id, {}).get(peer.purpose) is connection:
            del self._by_peer[peer.node_id][peer.purpose]
            if not self._by_peer[peer.node_id]:
                del self._by_peer[peer.node_id]

    def refused(self, connection: AcceptedConnection, reason: str, why: str) -> None:
        """Count a refused connection, and log it with rate limiting.

        Two refusals aren't logged. While this node is still joining, early connections are normal. And a dialer that
        expects a different node at this address logs the error itself.
        """
        self._counters.connections_refused[reason] += 1
        if reason in (HelloError.NOT_JOINED.name.lower(), HelloError.OTHER_NODE.name.lower()):
            return
        self._log_refusal(connection.peer_address, why)

    def _log_refusal(self, peer_address: str, why: str) -> None:
        more = self._refusal_lines.admit(self.now_ms() / 1000)
        if more is not None:
            logger.warning("closed a connection to internal.listen from %s: %s%s", peer_address, why, more)

    def _admit(self, connection: AcceptedConnection, peer: Peer) -> None:
        """Accept the peer. An older connection of the same node and purpose is closed. Raises HelloRefused."""
        if peer.purpose is Purpose.JOIN:
            if len(self._joining) >= self._limits.join_connections:
                raise TooManyJoining("too many nodes are joining at the same time: retry later")
            self._joining.add(connection)
            return
        self._close_older(peer)
        self._by_peer.setdefault(peer.node_id, {})[peer.purpose] = connection

    def _close_older(self, peer: Peer) -> None:
        """Close older connections of the same node. Raises IdTaken, StaleIncarnation."""
        by_purpose = self._by_peer.get(peer.node_id, {})
        others = [older for older in by_purpose.values() if older.peer and older.peer.start_id != peer.start_id]
        for other in others:
            assert other.peer is not None
            if peer.incarnation and other.peer.incarnation > peer.incarnation:
                raise StaleIncarnation(f"node {peer.node_id} has restarted as incarnation {other.peer.incarnation}")
            is_newer = other.peer.incarnation and peer.incarnation > other.peer.incarnation
            if not is_newer and self.now_ms() - other.heard_ms < self._times.id_taken_ms:
                raise IdTaken(f"another live process at {other.peer_address} is node {peer.node_id}")

        same = by_purpose.get(peer.purpose)
        for other in others:
            other.abort()
        if same is not None:
            same.abort()

    def check(self) -> None:
        """Close stalled connections. Call this regularly."""
        now_ms = self.now_ms()
        for connection in list(self.connections):
            if connection.peer is None:
                if now_ms - connection.opened_ms >= self._times.handshake_ms:
                    self._drop(connection, "slow_hello", f"there was no hello within {self._times.handshake_ms} ms")
            elif now_ms - connection.heard_ms >= self._times.accepted_idle_ms:
                self._drop(connection, "silent", f"node {connection.peer.node_id} was silent for too long")

    def _reject(self, connection: AcceptedConnection, limit_name: str, limit: int) -> None:
        self._drop(connection, limit_name, f"{limit_name} is {limit}")

    def _drop(self, connection: AcceptedConnection, reason: str, why: str) -> None:
        if not connection.is_closing:
            self.refused(connection, reason, why)
            connection.abort()

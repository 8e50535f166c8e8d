"""A node's connections to its peers. It sends Raft messages and requests, and reconnects after failures.

There is one `Link` to each peer for each `Purpose`, so that large transfers don't delay heartbeats. Each connection
begins with a handshake, the *hello*. A *named* peer is dialed by its DNS name instead of its stored address.
"""

import asyncio
import logging
import random
import secrets
import socket
from collections.abc import Callable, Mapping
from dataclasses import replace

from walrusmq.consensus.raft.types import Message
from walrusmq.consensus.transport.acceptor import ABORT_ITERATIONS, Acceptor
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.dialed_connection import DialedConnection
from walrusmq.consensus.transport.errors import (
    ConnectTimedOut,
    OtherCluster,
    OtherNode,
    PeerUnreachable,
    PortClosed,
    ResponseTimedOut,
    TransportError,
    WrongSecret,
)
from walrusmq.consensus.transport.hello import NO_NODE, DialerHello, HelloIdentity, Peer
from walrusmq.consensus.transport.limits import TransportLimits, TransportTimes
from walrusmq.consensus.transport.link import Directory, Link
from walrusmq.consensus.transport.raft_messages import purpose_of
from walrusmq.consensus.transport.receiver import Receiver
from walrusmq.consensus.transport.secret import NONCE_BYTES, Secret
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY, Purpose
from walrusmq.protocol.schema import Request, schema_of
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.dialing import dial
from walrusmq.runtime.network.resolver import resolve
from walrusmq.runtime.system import native
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.awake_clock import AwakeClock
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.tls.credentials import Credentials
from walrusmq.runtime.tls.handshakes import HandshakeAbandoned, TlsDialer
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.transport")

LINKED = (Purpose.CONTROL, Purpose.REPLICATION, Purpose.BULK, Purpose.STREAM)
"""The purposes of the connections to each peer."""


class Transport:
    """All connections of a node with other nodes. Use it on one event loop, and ``start`` it once."""

    def __init__(
        self,
        identity: HelloIdentity,
        listen: Address,
        receiver: Receiver,
        *,
        secret: Secret | None = None,
        credentials: Credentials | None = None,
        limits: TransportLimits | None = None,
        times: TransportTimes | None = None,
        counters: TransportCounters | None = None,
        awake: AwakeClock | None = None,
        jitter: Callable[[], float] = random.random,
        directory: Directory | None = None,
    ) -> None:
        """``credentials`` turn TLS on, and ``directory`` resolves named peers.

        ``awake`` is the clock for timeouts, which skips stalls of this process. ``jitter`` returns numbers from 0 to 1.
        """
        self.counters = counters or TransportCounters()
        self.directory = directory
        self._identity = identity
        self._listen = listen
        self._receiver = receiver
        self._secret = secret
        self._limits = limits or TransportLimits()
        self._times = times or TransportTimes()
        self._awake = awake or AwakeClock(clocks.steady_s)
        self._jitter = jitter

        self._acceptor = Acceptor(
            identity=identity,
            secret=secret,
            receiver=receiver,
            limits=self._limits,
            times=self._times,
            counters=self.counters,
            now_ms=self._now_ms,
            on_handshake=self._heard_of,
            credentials=credentials,
        )
        self._tls = None if credentials is None else TlsDialer(credentials)
        self._credentials = credentials

        self._links: dict[int, dict[Purpose, Link]] = {}
        self._up: set[Link] = set()
        self._ending = Tasks(logger)
        self._dialed: set[DialedConnection] = set()
        self._ticker = Tasks(logger)
        self._is_stopping = False

    async def start(self, listening: socket.socket | None = None) -> Address:
        """Listen, or use a socket that already does. Returns the address with the real port.

        Raises OSError, SecretNeeded.
        """
        address = Address(*await self._acceptor.start(*self._listen, listening))
        self._ticker.every(self._check_pause_s, self._check, "checking the connections to other nodes")
        return address

    async def stop(self) -> None:
        """Close all connections, and don't reconnect. Unanswered requests fail."""
        self.set_peers({})
        self._is_stopping = True
        await self._ticker.end()
        await self._ending.wait()
        for connection in list(self._dialed):
            connection.fail(PeerUnreachable("this node is stopping"))
        for _ in range(ABORT_ITERATIONS):
            if not self._dialed:
                break
            await asyncio.sleep(0)
        await self._acceptor.stop()

    @property
    def identity(self) -> HelloIdentity:
        """The identity that this node gives in its hellos. A change doesn't affect existing connections."""
        return self._identity

    @identity.setter
    def identity(self, identity: HelloIdentity) -> None:
        self._identity = self._acceptor.identity = identity

    def is_reached_at(self, address: Address) -> None:
        """Set the address that this node gives in further hellos."""
        self.identity = replace(self._identity, reached_at=address)

    def set_incarnation(self, incarnation: int) -> None:
        """Set the incarnation that this node gives in further hellos."""
        self.identity = replace(self._identity, incarnation=incarnation)

    def set_peers(self, peers: Mapping[int, Address], *, are_current: bool = False) -> None:
        """Stay connected to these nodes, and to no others. The node's own id is ignored.

        ``are_current`` means that the addresses are up to date, and don't come from replaying an old log. A changed
        address is then dialed even if cached DNS still gives another. A stopping transport makes no new connections.
        """
        if self._is_stopping:
            return

        requested = {node_id: address for node_id, address in peers.items() if node_id != self._identity.node_id}
        for node_id, links in list(self._links.items()):
            if node_id not in requested:
                del self._links[node_id]
                for link in links.values():
                    self._end(link)
            elif requested[node_id] != links[Purpose.CONTROL].address:
                self._move(node_id, requested[node_id], is_current=are_current)

        for node_id, address in requested.items():
            if node_id not in self._links:
                self._links[node_id] = {purpose: self._begin(node_id, address, purpose) for purpose in LINKED}

    def _move(self, node_id: int, address: Address, *, is_current: bool) -> None:
        """Keep the links that are connected at a node's new address already, and replace the others."""
        links = self._links[node_id]
        is_there = is_current or self.is_at(node_id, address.host)
        for purpose, link in links.items():
            if link.connection is not None and link.last_address == address:
                link.address = address
                continue

            self._end(link)
            links[purpose] = self._begin(node_id, address, purpose)
            if is_there:
                links[purpose].heard_of(address)

    def drop_unproven(self) -> None:
        """Close the connections whose peer hasn't proven the secret. Real members reconnect with a proof."""
        self._acceptor.drop_unproven()
        for connection in list(self._dialed):
            greeted = connection.greeted
            if (
                greeted.done()
                and not greeted.cancelled()
                and not greeted.exception()
                and not greeted.result().is_proven
            ):
                connection.abort()

    def drop_plaintext(self) -> None:
        """Close the connections without TLS. Real members reconnect with it."""
        for connection in [*self._acceptor.connections, *self._dialed]:
            if connection.is_plaintext:
                connection.abort()

    @property
    def addresses(self) -> list[Address]:
        """The known addresses of the other nodes. A named node's address is known only while it is up."""
        controls = (links[Purpose.CONTROL] for links in self._links.values())
        return [link.last_address for link in controls if link.connection is not None or not link.is_named]

    def connected_at(self, node_id: int) -> Address | None:
        """The address at which a node is connected now."""
        return self._links[node_id][Purpose.CONTROL].last_address if self.is_up(node_id) else None

    def is_at(self, node_id: int, host: str) -> bool:
        """Whether an open connection, in either direction, shows that a node has this host now."""
        found = (self.connected_at(node_id), *self._acceptor.announced_by(node_id))
        return any(address is not None and address.host == host for address in found)

    def _begin(self, node_id: int, address: Address, purpose: Purpose) -> Link:
        backoff = Backoff(self._times.reconnect_min_ms / 1000, self._times.reconnect_max_ms / 1000, self._jitter)
        link = Link(
            node_id=node_id,
            address=address,
            purpose=purpose,
            dial=self._dial,
            backoff=backoff,
            when_changed=self._link_changed,
            is_expected=self._is_expected,
            directory=self.directory,
        )
        link.start()
        return link

    def _end(self, link: Link) -> None:
        link.stop()
        self._ending.run(link.wait_closed(), f"ending the link to node {link.node_id}")

    def is_up(self, node_id: int, purpose: Purpose = Purpose.CONTROL) -> bool:
        """Whether the node is connected now."""
        return self._connection(node_id, purpose) is not None

    def start_id_of(self, node_id: int) -> bytes | None:
        """The random id of the peer's current process, or None if the peer isn't connected."""
        connection = self._connection(node_id, Purpose.CONTROL)
        return None if connection is None else connection.greeted.result().start_id

    @property
    def peers_up(self) -> list[int]:
        """The connected nodes."""
        return [node_id for node_id in self._links if self.is_up(node_id)]

    @property
    def peers_down(self) -> list[int]:
        """The nodes that should be connected, and aren't."""
        return [node_id for node_id in self._links if not self.is_up(node_id)]

    @property
    def peers_impaired(self) -> list[int]:
        """The nodes to which any connection is missing. A wrong MTU, for example, breaks only those with records."""
        return [
            node_id for node_id, links in self._links.items() if any(link.connection is None for link in links.values())
        ]

    async def is_gone(self, node_id: int) -> bool:
        """Whether the node's process has ended: no connection is left, and its port is closed or is another node's."""
        links = self._links.get(node_id)
        if links is None or self.is_up(node_id):
            return False
        try:
            address = await links[Purpose.CONTROL].locate(links[Purpose.CONTROL].last_address)
            (await self._dial(address, Purpose.JOIN, node_id, self._times.probe_ms)).abort()
        except PortClosed, OtherNode, OtherCluster:
            return not self.is_up(node_id) and not self._acceptor.is_connected(node_id)
        except TransportError as error:
            logger.debug("probing node %d: %s", node_id, error)
        return False

    def send(self, node_id: int, message: Message) -> bool:
        """Send a Raft message. It may get lost. Returns False if it was dropped at once."""
        connection = self._connection(node_id, purpose_of(message))
        if connection is None:
            self.counters.raft_messages_dropped["not_connected"] += 1
            return False
        return connection.send(message)

    async def request[R](self, node_id: int, request: Request[R], timeout_ms: float) -> R:
        """Send a request to a node. Returns the response. The caller checks its error code.

        The timeout doesn't run while the request or its response waits for a full link.
        Raises NotSent, or OutcomeUnknown if the request was sent but not answered.
        """
        purpose = INTERNAL_API_BY_KEY[schema_of(type(request)).api_key or 0].purpose
        connection = self._connection(node_id, purpose)
        if connection is None:
            raise PeerUnreachable(f"there is no connection to node {node_id} now")
        return await self._call(connection, request, timeout_ms)

    def stream_to(self, node_id: int) -> DialedConnection | None:
        """The connection that replicates batches to a node, if it is up. Don't keep it across an ``await``."""
        return self._connection(node_id, Purpose.STREAM)

    def steady_s(self, node_id: int) -> float | None:
        """How long batches could have been sent to a node without a break. None if they can't now."""
        opened_ms = []
        for purpose in Purpose.CONTROL, Purpose.STREAM:
            connection = self._connection(node_id, purpose)
            if connection is None:
                return None
            opened_ms.append(connection.opened_ms)

        return (self._now_ms() - max(opened_ms)) / 1000

    async def ask[R](self, address: Address, request: Request[R], timeout_ms: float) -> R:
        """Send a single request to an address, to join a cluster or to look for other nodes.

        If a known peer answers, its link also tries that address from then on. Raises PeerUnreachable, HelloRefused,
        NotSent, OutcomeUnknown.
        """
        connection = await self._dial(address, Purpose.JOIN, NO_NODE)
        self._heard_at(connection.greeted.result().node_id, address)
        try:
            return await self._call(connection, request, timeout_ms)
        finally:
            connection.abort()

    async def greet(self, address: Address) -> Peer:
        """Find out who listens at an address. Raises TransportError."""
        connection = await self._dial(address, Purpose.JOIN, NO_NODE)
        connection.abort()
        return connection.greeted.result()

    def _connection(self, node_id: int, purpose: Purpose) -> DialedConnection | None:
        link = self._links.get(node_id, {}).get(purpose)
        return None if link is None else link.connection

    async def _dial(self, address: Address, purpose: Purpose, node_id: int, connect_ms: int = 0) -> DialedConnection:
        """Connect and say hello. Raises TransportError."""
        try:
            return await self._dial_with(self._secret, address, purpose, node_id, connect_ms)
        except WrongSecret:
            if self._secret is None or self._secret.previous is None:
                raise
        return await self._dial_with(self._secret.previous, address, purpose, node_id, connect_ms)

    async def _dial_with(
        self, secret: Secret | None, address: Address, purpose: Purpose, node_id: int, connect_ms: int
    ) -> DialedConnection:
        if self._is_stopping:
            raise PeerUnreachable("this node is stopping")

        hello = DialerHello(self._identity, purpose, node_id, secret, secrets.token_bytes(NONCE_BYTES))
        connection = DialedConnection(hello, purpose, self._limits, self._times, self.counters, self._now_ms())
        self._dialed.add(connection)
        connection.lost.add_done_callback(lambda _: self._dialed.discard(connection))

        connect_s = (connect_ms or self._times.connect_ms) / 1000
        try:
            await self._connect(connection, address, connect_s)
            async with self._awake.timeout(self._times.handshake_ms / 1000):
                await connection.greeted
        except BaseException as error:
            connection.give_up_hello()
            if isinstance(error, TimeoutError):
                if connection.is_connected:
                    raise PeerUnreachable("the hello took too long") from None
                raise ConnectTimedOut("the connection took too long") from None
            if isinstance(error, OSError):
                kind = PortClosed if isinstance(error, ConnectionRefusedError) else PeerUnreachable
                raise kind(_in_words(error)) from None
            raise

        return connection

    async def _connect(self, connection: DialedConnection, address: Address, connect_s: float) -> None:
        """A refused certificate never leads to plaintext, so that it is noticed before TLS becomes mandatory."""
        if self._tls is not None:
            try:
                await self._tls.connect(connection, *address, connect_s)
                return
            except HandshakeAbandoned:
                if self._credentials is not None and not self._credentials.allows_plaintext:
                    raise

        addresses = await resolve(address.host)
        async with self._awake.timeout(connect_s):
            await dial(connection, address.host, address.port, addresses=addresses)

    def _is_expected(self, link: Link) -> bool:
        """Whether a failing link is worth a warning. If the whole node is down, only its control link warns."""
        is_control = link.purpose is Purpose.CONTROL
        return (is_control or self.is_up(link.node_id)) and self._receiver.is_expected(link.node_id)

    def _link_changed(self, link: Link) -> None:
        if link.purpose is not Purpose.CONTROL:
            return
        connection = link.connection
        if connection is not None:
            logger.info("connected to node %d at %s", link.node_id, connection.peer_address)
            self._up.add(link)
            self._distrust(link.node_id)
            self._receiver.peer_up(connection.greeted.result())
        elif link in self._up:
            self._up.discard(link)
            self._receiver.peer_down(link.node_id)

    def _heard_of(self, peer: Peer) -> None:
        self._heard_at(peer.node_id, None if peer.purpose is Purpose.JOIN else peer.says_reached_at)
        if peer.purpose is Purpose.STREAM:
            self._distrust(peer.node_id)

    def _distrust(self, node_id: int) -> None:
        """Test the connections with long timeouts, because another one with this node had to be replaced."""
        for purpose in (Purpose.STREAM, Purpose.BULK):
            if (connection := self._connection(node_id, purpose)) is not None:
                connection.distrust(self._now_ms())

    def _heard_at(self, node_id: int, address: Address | None) -> None:
        for link in self._links.get(node_id, {}).values():
            link.heard_of(address)

    def _now_ms(self) -> float:
        return self._awake.monotonic() * 1000

    def _check_pause_s(self) -> float:
        if any(connection.is_late for connection in self._dialed):
            return self._times.check_ms / 1000
        return self._times.idle_check_ms / 1000

    async def _check(self) -> None:
        now_ms = self._now_ms()
        are_all_up = len(self._up) == len(self._links)
        for connection in list(self._dialed):
            connection.check(now_ms, may_rest=are_all_up and connection.purpose is not Purpose.CONTROL)
        self._acceptor.check()

    async def _call[R](self, connection: DialedConnection, request: Request[R], timeout_ms: float) -> R:
        response: asyncio.Future[R] = connection.call(request)
        try:
            async with self._awake.timeout(timeout_ms / 1000, connection.advanced_s):
                return await response
        except TimeoutError:
            raise ResponseTimedOut(f"{connection.peer_address} didn't answer in {timeout_ms:.0f} ms") from None


def _in_words(error: OSError) -> str:
    """The reason for an OSError, without the address."""
    number = error.errno or 0
    return native.strerror(number) if number > 0 else error.strerror or str(error)

"""Calls other nodes over this node's connections, and checks who may send it messages."""

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Any

import walrusmq
from walrusmq.broker.cluster.membership import Joining, JoinResult
from walrusmq.broker.cluster.peer_handlers import PeerHandlers
from walrusmq.broker.cluster.peer_names import PeerNames, is_name
from walrusmq.broker.cluster.relays import CALL_TIMEOUT_MS, Relays
from walrusmq.broker.data_folder import FORMAT_VERSION
from walrusmq.broker.metadata.feature_levels import highest_level
from walrusmq.broker.metadata.own_profile import absent_protections
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.errors import ProposalRefused, ProposalUncertain
from walrusmq.consensus.raft.configuration import Configuration
from walrusmq.consensus.raft.errors import InvalidRaftMessage, NotLeader
from walrusmq.consensus.raft.types import NOBODY, Message
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown, TransportError
from walrusmq.consensus.transport.hello import HelloIdentity as TransportIdentity
from walrusmq.consensus.transport.hello import Peer
from walrusmq.consensus.transport.secret import Secret
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.errors import ErrorCode, InvalidRequest
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY, STREAM_KEY
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse
from walrusmq.protocol.messages.internal.relay import RelayRequest
from walrusmq.runtime.network.address import Address, HostPort
from walrusmq.runtime.network.sockets import farthest, is_wildcard, naming_setting, reachable

logger = logging.getLogger("walrusmq.cluster")

START_ID_BYTES = 16
MAX_STRANGERS_LOGGED = 64
"""The maximum number of non-members that get a log line."""


class Peers:
    """Handles ``internal.listen``. It acts as the transport's `Receiver`, and as the metadata log's `Peers`."""

    def __init__(
        self,
        parts: NodeParts,
        handlers: PeerHandlers,
        counters: TransportCounters,
        *,
        when_moved: Callable[[], None],
        when_lost: Callable[[int], None],
        when_connected: Callable[[int], None],
        drops: Callable[[Message], bool],
        secret: Secret | None,
    ) -> None:
        """``when_moved`` is called if this machine's address may have changed, ``when_lost`` if a peer may be down."""
        self._me = parts.me
        self._settings = parts.settings
        self._image = parts.image
        self._lifecycle = parts.lifecycle
        self._proposer = parts.proposer
        self._handlers = handlers
        self._when_moved = when_moved
        self._when_lost = when_lost
        self._when_connected = when_connected
        self._drops = drops

        self._bound: HostPort = ("", 0)
        self._towards: HostPort | None = None
        """The address of another machine. The route to it determines this node's advertised address."""
        if parts.settings.join and not is_name(parts.settings.join[0].host):  # a lookup would block the event loop
            self._towards = parts.settings.join[0].host, parts.settings.join[0].port

        self._start_id = os.urandom(START_ID_BYTES)
        self._names = PeerNames(parts, lambda: self.transport, self._dialing)
        # before it has joined, a node has neither id nor cluster
        self.transport: Transport = Transport(
            TransportIdentity(parts.me.cluster_id or None, parts.me.node_id, self._start_id),
            Address(parts.settings.internal_listen.host, parts.settings.internal_listen.port),
            self,
            secret=secret,
            credentials=parts.encryption.between_nodes,
            counters=counters,
            awake=parts.awake,
            directory=self._names,
        )

        self._relays = Relays(self.transport, self.serve, self.received)
        handlers.add({RelayRequest: self._relays.answer})

        self._members: Configuration | None = None
        self._introduced: dict[int, Address] = {}
        """The controller's member list, used until the local log includes the leader."""
        self._strangers: set[int] = set()
        """The ignored nodes that have already been logged."""
        self._is_open = False

    async def listen(self, listening: socket.socket | None) -> HostPort:
        """Accept peers on the given socket, or on the configured address. Returns the bound address.

        Raises OSError, SecretNeeded.
        """
        with naming_setting("internal.listen", self._settings.internal_listen):
            bound = await self.transport.start(listening)
        self._bound = bound.host, bound.port
        self._advertise()
        return self._bound

    @property
    def bound_address(self) -> HostPort:
        """The address on which this node listens for other nodes."""
        return self._bound

    async def join(self, node_id: int | None, seeds: Sequence[HostPort]) -> JoinResult:
        """Join with an empty data folder. Waits until the cluster is available. Raises as `Joining.join`."""
        self.transport.identity = replace(self.transport.identity, shunned_cluster_id=self._settings.rescued_cluster_id)
        joined = await self._ask_to_join(-1 if node_id is None else node_id, None, seeds)
        self.set_ids(joined.node_id, joined.cluster_id)
        self._introduced = joined.members
        self._names.adopt(joined.names)
        return joined

    async def greet(self, addresses: Collection[Address]) -> list[Peer]:
        """See `Cluster.greet`."""
        found = []

        async def greet(address: Address) -> None:
            with contextlib.suppress(TransportError, TimeoutError):
                found.append(await asyncio.wait_for(self.transport.greet(address), CALL_TIMEOUT_MS / 1000))

        await asyncio.gather(*map(greet, addresses))
        return found

    def set_ids(self, node_id: int, cluster_id: str) -> None:
        """Use these ids in future handshakes."""
        self.transport.identity = replace(self.transport.identity, cluster_id=cluster_id, node_id=node_id)

    async def rediscover(self, seeds: Sequence[HostPort]) -> None:
        """Ask for the other members' addresses, if the log doesn't have them yet. Raises JoinRefused."""
        self._introduced = (await self._ask_to_join(self._me.node_id, self._me.cluster_id, seeds)).members

    async def _ask_to_join(self, node_id: int, cluster_id: str | None, seeds: Sequence[HostPort]) -> JoinResult:
        async def request_for(seed: HostPort) -> JoinClusterRequest:
            # This node finds its own address from the route to a seed. A container's name resolves only once it runs.
            if is_wildcard(self._bound):
                own = await asyncio.to_thread(reachable, self._bound, seed)
                if not is_wildcard(own):
                    self.find_own_address([own if is_name(seed[0]) else seed])
            return self._join_request(node_id, cluster_id)

        may_found = cluster_id is None and self._settings.join_or_found
        return await Joining(self.transport, request_for, seeds).join(may_found=may_found)

    def open(self) -> None:
        """Start handling peer messages, now that the metadata log is open."""
        self._is_open = True
        self._names.start()

    async def stop(self) -> None:
        """Close every connection."""
        await self._relays.stop()
        await self.transport.stop()
        await self._names.stop()

    @property
    def has_met(self) -> bool:
        """Whether this node has learned the addresses of others."""
        return bool(self._introduced)

    def introduce(self, members: dict[int, Address]) -> None:
        """Accept the controller's member list, which may be ahead of the local log."""
        self._introduced = members
        self._members = None  # Make the next `follow_members` connect to them.

    def follow_members(self) -> None:
        """Update the connections to match the members in the metadata log."""
        if self._me.incarnation > self.transport.identity.incarnation:
            self.transport.set_incarnation(self._me.incarnation)

        core = self._proposer.log.core
        members = core.configuration
        if self._introduced and members.member(core.leader) is not None:
            self._introduced = {}
            self._members = None

        if members is not self._members:
            before = self._members
            self._members = members
            known = {member.node_id: Address(member.host, member.port) for member in members.members}
            self.transport.set_peers(self._introduced | known, are_current=self._lifecycle.is_serving)

            # Check the DNS name of each peer whose address in the log has changed.
            for node_id in self.transport.peers_up:
                if before is None or before.member(node_id) != members.member(node_id):
                    self._names.connected(node_id)

            others = (node_id for node_id in known if node_id != self._me.node_id)
            # Skip peers that are dialed by DNS name, because their stored addresses may be in a network that is gone.
            self.find_own_address([known[node_id] for node_id in others if not self._names.is_named(node_id)])

    def _is_member(self, node_id: int) -> bool:
        """Whether the node belongs to the cluster, according to the log or a controller."""
        return self._proposer.log.is_member(node_id) or node_id in self._introduced

    def reached_at(self, listen: HostPort) -> HostPort:
        """Translate a listen address into a reachable one. A wildcard becomes the address that routes to the peers."""
        return reachable(listen, self._towards)

    def find_own_address(self, others: Sequence[HostPort]) -> None:
        """If this node listens on all interfaces, find the address that routes to these peers."""
        before = self._towards
        self._towards = farthest(others) or self._towards
        self._advertise()
        if self._towards != before:
            self._when_moved()

    def _dialing(self, address: Address) -> None:
        """If this node has no address to advertise yet, use the local address that routes to this peer."""
        if self._towards is None or is_wildcard(self.reached_at(self._bound)):
            self.find_own_address([address])

    def may_have_moved(self, node_id: int) -> bool:
        """Whether a peer with a DNS name isn't connected at its stored address.

        Its client addresses may be stale too.
        """
        if not self._names.is_named(node_id):
            return False
        member = self._proposer.log.configuration.member(node_id)
        return member is None or not (self.transport.is_up(node_id) and self.transport.is_at(node_id, member.host))

    def with_names(self, response: JoinClusterResponse) -> JoinClusterResponse:
        """Add the members' DNS names.

        If the controller has a name, redirect only to an address that is connected now.
        """
        for member in response.members:
            member.name = self._names.names.get(member.node_id, "")
            is_other_controller = member.node_id == response.controller_id and member.node_id != self._me.node_id
            if is_other_controller and self._names.is_named(member.node_id):
                if (address := self.transport.connected_at(member.node_id)) is None:
                    response.controller_id = NOBODY
                else:
                    member.host, member.port = address
        return response

    def _advertise(self) -> None:
        host, port = self.reached_at(self._bound)
        if not is_wildcard((host, port)):
            self.transport.is_reached_at(Address(host, port))

    def own_request(self) -> JoinClusterRequest:
        """The request that a member sends to report its address and check its membership."""
        return self._join_request(self._me.node_id, self._me.cluster_id)

    def _join_request(self, node_id: int, cluster_id: str | None) -> JoinClusterRequest:
        host, port = self.reached_at(self._bound)
        advertised_host, advertised_port = self._settings.advertised_listener or ("", 0)
        return JoinClusterRequest(
            node_id=node_id,
            cluster_id=cluster_id,
            start_id=self._start_id,
            host=host,
            port=port,
            version=walrusmq.__version__,
            format_version=FORMAT_VERSION,
            feature_level=highest_level(self._settings.feature_level_max),
            advertised_host=advertised_host,
            advertised_port=advertised_port,
            absent_protections=absent_protections(self._settings) if cluster_id is None else [],
        )

    def received(self, node_id: int, message: Message) -> None:
        """Handle a Raft message, if it is valid and comes from a member."""
        if not self._is_open or self._drops(message):
            return
        if not self._is_member(node_id):
            self._ignore(node_id, "it isn't a member of the cluster")
            return

        try:
            self._proposer.log.received(message)
        except InvalidRaftMessage as error:
            self._ignore(node_id, str(error))

    def _ignore(self, node_id: int, why: str) -> None:
        """Log an ignored node once, up to a limit. Removed nodes aren't logged, since their messages are expected."""
        if node_id in self._image.removed_nodes or node_id in self._strangers:
            return
        if len(self._strangers) < MAX_STRANGERS_LOGGED:
            self._strangers.add(node_id)
            logger.warning("ignoring Raft messages from node %d: %s", node_id, why)

    async def serve(self, request: Any, peer: Peer) -> Any:
        """Answer another node's request. A non-member may only ask to join."""
        if why := self._refusal(request, peer):
            raise InvalidRequest(why)
        return await self._handlers.handle(request, peer)

    def streamed(self, request: Any, peer: Peer, answer: Callable[[Any], None]) -> None:
        """Pass a member's batches on."""
        if why := self._refusal(request, peer):
            answer(INTERNAL_API_BY_KEY[STREAM_KEY].response(error_code=InvalidRequest.code, error_message=why))
        else:
            self._handlers.streamed(request, peer, answer)

    def _refusal(self, request: Any, peer: Peer) -> str | None:
        if not self._is_open:
            return "this node is starting, and isn't a member of its cluster yet"
        if not isinstance(request, JoinClusterRequest) and not self._is_member(peer.node_id):
            return f"node {peer.node_id} isn't a member of the cluster"
        return None

    def is_expected(self, node_id: int) -> bool:
        """Whether the cluster considers the node live, or it hasn't registered yet."""
        registered = self._image.nodes.get(node_id)
        return registered is None or (registered.is_live and not registered.is_stopping)

    def steady_links_s(self) -> dict[int, float | None]:
        """`Transport.steady_s` for each other live node."""
        others = (node.id for node in self._image.live_nodes if node.id != self._me.node_id)
        return {node_id: self.transport.steady_s(node_id) for node_id in others}

    def cannot_replicate(self) -> bool:
        """Whether small messages get through, but batches reach none of several live nodes. The fault is then here."""
        links_s = self.steady_links_s()
        reaches_none = all(steady_s is None for steady_s in links_s.values())
        return len(links_s) > 1 and reaches_none and any(map(self.transport.is_up, links_s))

    def peer_up(self, peer: Peer) -> None:
        """Report that the peer is connected."""
        self._names.connected(peer.node_id)
        self._when_connected(peer.node_id)

    def peer_down(self, node_id: int) -> None:
        """Report that the peer may be down."""
        self._when_lost(node_id)

    async def request(self, node_id: int, request: Any, timeout_ms: float) -> Any:
        """Send a request to another node. Raises NotSent, OutcomeUnknown."""
        return await self._relays.request(node_id, request, timeout_ms)

    def send(self, node_id: int, message: Message) -> None:
        """Send a Raft message. It may be lost."""
        if not self._drops(message):
            self._relays.send(node_id, message)

    async def forward(self, node_id: int, command: bytes, timeout_s: float) -> tuple[int, int]:
        """Forward a command to the leader, and return its position in the log.

        Raises NotLeader, ProposalUncertain, ProposalRefused.
        """
        timeout_ms = min(int(timeout_s * 1000), CALL_TIMEOUT_MS)
        request = ForwardProposeRequest(timeout_ms=timeout_ms, command=command)
        try:
            response: ForwardProposeResponse = await self.request(node_id, request, timeout_ms)
        except NotSent as error:
            raise NotLeader(NOBODY) from error
        except OutcomeUnknown as error:
            raise ProposalUncertain(f"the controller, node {node_id}, didn't answer: the outcome is unknown") from error

        if response.error_code == ErrorCode.NOT_CONTROLLER:
            raise NotLeader(response.controller_id)
        if response.error_code != ErrorCode.NONE:
            raise ProposalRefused(f"the controller, node {node_id}, refused: {response.error_message}")
        return response.index, response.term

"""This node's connections to the others: what it sends them, and who of them is listened to."""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import walrusmq
from walrusmq.broker.cluster.answers import Answers
from walrusmq.broker.cluster.membership import Joined, Joining
from walrusmq.broker.cluster.relays import CALL_TIMEOUT_MS, Relays
from walrusmq.broker.data_folder import FORMAT_VERSION, Identity
from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.runtime.sockets import HostPort, farthest, is_wildcard, naming_setting, reachable
from walrusmq.broker.settings import Settings
from walrusmq.consensus.errors import ProposalRefused, ProposalUncertain
from walrusmq.consensus.raft.configuration import Configuration
from walrusmq.consensus.raft.errors import NotLeader, UnsoundMessage
from walrusmq.consensus.raft.types import NOBODY, Message
from walrusmq.consensus.transport.address import Address
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown
from walrusmq.consensus.transport.hello import Identity as TransportIdentity
from walrusmq.consensus.transport.hello import Peer
from walrusmq.consensus.transport.secret import Secret
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.errors import ErrorCode, InvalidRequest
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest
from walrusmq.protocol.messages.internal.relay import RelayRequest

logger = logging.getLogger("walrusmq.cluster")

START_ID_BYTES = 16
MAX_STRANGERS_TOLD = 64
"""Nodes that aren't members get a line each in the log, up to so many."""


class Peers:
    """The node's side of ``internal.listen``: Receiver of its transport, and the Peers of its metadata log."""

    def __init__(
        self, me: Identity, settings: Settings, image: ClusterImage, proposer: Proposer, answers: Answers,
        counters: TransportCounters, *, when_moved: Callable[[], None], when_lost: Callable[[int], None],
    ) -> None:  # fmt: skip
        """``when_moved``: others may reach this machine at another address; ``when_lost``: a node may have ended."""
        self._me = me
        self._settings = settings
        self._image = image
        self._proposer = proposer
        self._answers = answers
        self._when_moved = when_moved
        self._when_lost = when_lost
        self._bound: HostPort = ("", 0)
        self._towards: HostPort | None = None
        """Where another machine is: it decides under which address others know this one."""
        if settings.join:
            self._towards = settings.join[0].host, settings.join[0].port
        self._start_id = os.urandom(START_ID_BYTES)
        secret = None if settings.cluster_secret is None else Secret(settings.cluster_secret.text)
        # before it has joined, a node has neither id nor cluster
        self.transport = Transport(
            TransportIdentity(me.cluster_id or None, me.node_id, self._start_id),
            Address(settings.internal_listen.host, settings.internal_listen.port),
            self,
            secret=secret,
            counters=counters,
        )
        self._relays = Relays(self.transport, self.serve, self.received)
        answers.add({RelayRequest: self._relays.answer})
        self._members: Configuration | None = None
        self._introduced: dict[int, Address] = {}
        """The members by a controller's word, until the log here names the leader among them."""
        self._strangers: set[int] = set()
        """Nodes of which the log has told that they aren't listened to."""
        self._is_open = False

    async def listen(self, listening: socket.socket | None) -> HostPort:
        """Let others connect, at a socket that listens already or where the setting says; gives the real address.

        Raises OSError, SecretNeeded.
        """
        with naming_setting("internal.listen", self._settings.internal_listen):
            bound = await self.transport.start(listening)
        self._bound = bound.host, bound.port
        self._say_where()
        return self._bound

    async def join(self, node_id: int | None, seeds: Sequence[HostPort]) -> Joined:
        """Become a member, with an empty data folder; waits until there is a cluster. Raises JoinRefused."""
        request = self._join_request(-1 if node_id is None else node_id, None)
        joined = await Joining(self.transport, request, seeds).join()
        self.transport.identity = replace(self.transport.identity, cluster_id=joined.cluster_id, node_id=joined.node_id)
        self._introduced = joined.members
        return joined

    async def meet_again(self, seeds: Sequence[HostPort]) -> None:
        """Ask where the others are, for a member whose log doesn't say so yet. Raises JoinRefused."""
        self._introduced = (await Joining(self.transport, self.own_request(), seeds).join()).members

    def open(self) -> None:
        """Act on what others send from now on: the metadata log is there."""
        self._is_open = True

    async def stop(self) -> None:
        """Close every connection."""
        await self._relays.stop()
        await self.transport.stop()

    @property
    def has_met(self) -> bool:
        """Whether this node was told where others are."""
        return bool(self._introduced)

    def introduce(self, members: dict[int, Address]) -> None:
        """A controller says who the members are: the log here may be behind that."""
        self._introduced = members
        self._members = None  # so that the next turn connects to them

    def follow_members(self) -> None:
        """The metadata log has moved on: keep connections to its members."""
        if self._me.incarnation > self.transport.identity.incarnation:
            self.transport.registered(self._me.incarnation)
        core = self._proposer.log.core
        members = core.configuration
        if self._introduced and members.member(core.leader) is not None:
            self._introduced, self._members = {}, None
        if members is not self._members:
            self._members = members
            known = {member.node_id: Address(member.host, member.port) for member in members.members}
            self.transport.set_peers(self._introduced | known)
            self.look_around([each for node_id, each in known.items() if node_id != self._me.node_id])

    def _is_member(self, node_id: int) -> bool:
        """Whether the node belongs to the cluster, by the log or by a controller's word."""
        return self._proposer.log.core.is_member(node_id) or node_id in self._introduced

    def reached_at(self, listen: HostPort) -> HostPort:
        """Where other machines reach this node if it listens there: for a wildcard, by its way to the others."""
        return reachable(listen, self._towards)

    def look_around(self, others: Sequence[HostPort]) -> None:
        """Where this node listens at all addresses of its machine, find the one by which these others reach it."""
        before, self._towards = self._towards, farthest(others) or self._towards
        self._say_where()
        if self._towards != before:
            self._when_moved()

    def _say_where(self) -> None:
        host, port = self.reached_at(self._bound)
        if not is_wildcard((host, port)):
            self.transport.is_reached_at(Address(host, port))

    def own_request(self) -> JoinClusterRequest:
        """A member's, by which it says where it is, and hears whether it is one."""
        return self._join_request(self._me.node_id, self._me.cluster_id)

    def _join_request(self, node_id: int, cluster_id: str | None) -> JoinClusterRequest:
        host, port = self.reached_at(self._bound)
        return JoinClusterRequest(
            node_id=node_id, cluster_id=cluster_id, start_id=self._start_id, host=host, port=port,
            version=walrusmq.__version__, format_version=FORMAT_VERSION, feature_level=FEATURE_LEVEL,
        )  # fmt: skip

    def received(self, node_id: int, message: Message) -> None:
        """A message of Raft's has come. It counts only if it is a member's, and sound."""
        if not self._is_open:
            return
        if not self._is_member(node_id):
            self._ignore(node_id, "it isn't a member of the cluster")
            return
        try:
            self._proposer.log.received(message)
        except UnsoundMessage as error:
            self._ignore(node_id, str(error))

    def _ignore(self, node_id: int, why: str) -> None:
        """Log it once for each node, and for a limited number of them. One that was removed learns that by asking."""
        if node_id in self._image.removed_nodes or node_id in self._strangers:
            return
        if len(self._strangers) < MAX_STRANGERS_TOLD:
            self._strangers.add(node_id)
            logger.warning("ignoring what node %d sends about the metadata log: %s", node_id, why)

    async def serve(self, request: Any, peer: Peer) -> Any:
        """Answer another node's request. Who isn't a member may only ask to become one."""
        if not self._is_open:
            raise InvalidRequest("this node is starting, and isn't a member of its cluster yet")
        if not isinstance(request, JoinClusterRequest) and not self._is_member(peer.node_id):
            raise InvalidRequest(f"node {peer.node_id} isn't a member of the cluster")
        return await self._answers.answer(request, peer)

    def is_expected(self, node_id: int) -> bool:
        """Whether the cluster takes the node for live, or it hasn't registered yet."""
        registered = self._image.nodes.get(node_id)
        return registered is None or registered.is_live

    def peer_up(self, peer: Peer) -> None:
        """Nothing waits for that: what is to be sent is sent again."""

    def peer_down(self, node_id: int) -> None:
        """It may have ended."""
        self._when_lost(node_id)

    async def request(self, node_id: int, request: Any, timeout_ms: float) -> Any:
        """Have another node answer a request. Raises NotSent, OutcomeUnknown."""
        return await self._relays.request(node_id, request, timeout_ms)

    def send(self, node_id: int, message: Message) -> None:
        """Have a message of Raft's go out; it may be lost."""
        self._relays.send(node_id, message)

    async def forward(self, node_id: int, command: bytes, timeout_s: float) -> tuple[int, int]:
        """Have the leader take a command; gives where it stands in the log.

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

"""Minimal nodes on real sockets: each is a transport that records what it receives."""

import asyncio
from collections.abc import Callable
from typing import Any

from support.consensus.hellos import identity
from support.processes.broker_process import free_port
from support.timing.clocks import MAX_TIMER_GAP_S
from support.waiting import until

from walrusmq.consensus.raft.types import Message
from walrusmq.consensus.transport.hello import HelloIdentity, Peer
from walrusmq.consensus.transport.limits import TransportLimits, TransportTimes
from walrusmq.consensus.transport.secret import Secret
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeResponse
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatResponse
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.awake_clock import AwakeClock

QUICK = TransportTimes(
    control_silence_ms=300,
    replication_silence_ms=300,
    bulk_silence_ms=300,
    idle_ping_ms=100,
    check_ms=10,
    reconnect_min_ms=5,
    reconnect_max_ms=50,
    id_taken_ms=500,
)
"""Short timeouts. Connecting and the handshake keep their real limits."""


class Node:
    """A transport with its receiver. ``serve`` handles requests."""

    def __init__(
        self,
        node_id: int,
        *,
        me: HelloIdentity | None = None,
        secret: str | None = None,
        limits: TransportLimits | None = None,
        times: TransportTimes = QUICK,
    ) -> None:
        self.id = node_id
        self.messages: list[tuple[int, Message]] = []
        self.requests: list[tuple[Any, Peer]] = []
        self.events: list[tuple[str, int]] = []
        self.answer: Callable[[Any, Peer], Any] = default_answer
        self.address = Address("127.0.0.1", free_port())
        self._peers: dict[int, Address] = {}
        self._me = me or identity(node_id)
        self._secret = None if secret is None else Secret(secret)
        self._limits = limits
        self._times = times
        self.transport = self._make(self.address)

    def _make(self, listen: Address) -> Transport:
        return Transport(
            self._me,
            listen,
            self,
            secret=self._secret,
            limits=self._limits,
            times=self._times,
            awake=AwakeClock(clocks.steady_s, MAX_TIMER_GAP_S),
        )

    async def start(self) -> Node:
        self.address = await self.transport.start()
        return self

    async def stop(self) -> None:
        await self.transport.stop()

    async def restart(self, *, start_id: bytes) -> None:
        """Stop, then start again at the same address, as a new process would."""
        await self.stop()
        self._me = identity(self.id, start_id=start_id)
        self.transport = self._make(self.address)
        await self.start()
        self.meet(self._peers)

    def meet(self, peers: dict[int, Address]) -> None:
        """Dial these nodes, now and after restarts."""
        self._peers = peers
        self.transport.set_peers(peers)

    def received(self, node_id: int, message: Message) -> None:
        self.messages.append((node_id, message))

    async def serve(self, request: Any, peer: Peer) -> Any:
        self.requests.append((request, peer))
        answer = self.answer(request, peer)
        return await answer if asyncio.iscoroutine(answer) else answer

    def streamed(self, request: Any, peer: Peer, answer: Callable[[Any], None]) -> None:
        self.requests.append((request, peer))
        answer(self.answer(request, peer))

    def is_expected(self, node_id: int) -> bool:
        return True

    def peer_up(self, peer: Peer) -> None:
        self.events.append(("up", peer.node_id))

    def peer_down(self, node_id: int) -> None:
        self.events.append(("down", node_id))


def default_answer(request: Any, peer: Peer) -> Any:
    match type(request).__name__:
        case "NodeHeartbeatRequest":
            return NodeHeartbeatResponse(controller_id=peer.node_id, term=7)
        case "ForwardProposeRequest":
            return ForwardProposeResponse(index=len(request.command), term=7)
    raise NotImplementedError(type(request).__name__)


def acquaint(*nodes: Node) -> None:
    """Have each node dial all others."""
    addresses = {node.id: node.address for node in nodes}
    for node in nodes:
        node.meet(addresses)


def are_linked(*nodes: Node) -> bool:
    """Whether all connections between the nodes are up."""
    return all(
        one.transport.is_up(other.id, purpose)
        for one in nodes
        for other in nodes
        if one is not other
        for purpose in (Purpose.CONTROL, Purpose.REPLICATION, Purpose.BULK)
    )


async def cluster(count: int, **options: Any) -> list[Node]:
    """Nodes 1 to ``count``, all connected."""
    nodes = [await Node(node_id, **options).start() for node_id in range(1, count + 1)]
    acquaint(*nodes)
    await until(lambda: are_linked(*nodes))
    return nodes


async def stop_all(nodes: list[Node]) -> None:
    for node in nodes:
        await node.stop()

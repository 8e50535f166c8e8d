"""Two nodes that can't reach each other talk through a third one that reaches both.

A failed link therefore isolates neither node: Raft messages, heartbeats and commands are routed around it. Snapshot
chunks aren't, because they would delay the third node's other work.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from walrusmq.consensus.raft.types import Message
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown, PeerUnreachable, TransportError
from walrusmq.consensus.transport.hello import Peer
from walrusmq.consensus.transport.raft_messages import from_wire, purpose_of, to_wire
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, MalformedMessage
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY, LAST_VERSION, RAFT_MESSAGES_KEY, RELAY_KEY, Purpose
from walrusmq.protocol.messages.internal.relay import RelayRequest, RelayResponse
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.cluster")

CALL_TIMEOUT_MS = 2_000
"""How long a node waits for a response before it retries or asks another node."""
MAX_MESSAGES_IN_FLIGHT = 64
"""The limit on Raft messages being relayed. More are dropped, and Raft resends what it needs."""

type Serve = Callable[[Any, Peer], Awaitable[Any]]


class Relays:
    """Routes this node's traffic around failed links, and relays traffic for other nodes."""

    def __init__(self, transport: Transport, serve: Serve, received: Callable[[int, Message], None]) -> None:
        """``serve`` and ``received`` take what was relayed to this node, as if it had come from its sender."""
        self._transport = transport
        self._serve = serve
        self._received = received
        self._relay_to: dict[int, int] = {}
        """The relay in use for each destination. It is kept until it disconnects or reports an error."""
        self._tasks = Tasks(logger)
        self._messages_in_flight = 0

    async def stop(self) -> None:
        """Cancel all tasks."""
        await self._tasks.end()

    async def request(self, node_id: int, request: Any, timeout_ms: float) -> Any:
        """Send a request to a node, through another one if it can't be reached. Raises NotSent, OutcomeUnknown."""
        is_small = Purpose.CONTROL in INTERNAL_API_BY_KEY[schema_of(type(request)).api_key or 0].purposes
        if not is_small or self._transport.is_up(node_id) or not self._others(node_id):
            return await self._transport.request(node_id, request, timeout_ms)
        return await self._relay_request(node_id, request, timeout_ms)

    def send(self, node_id: int, message: Message) -> None:
        """Send a Raft message. It may be lost."""
        # Only control messages are relayed. The others go to the transport even if the link is down.
        is_reached = self._transport.is_up(node_id) or purpose_of(message) is not Purpose.CONTROL
        if is_reached or not self._others(node_id):
            self._transport.send(node_id, message)
        elif self._messages_in_flight < MAX_MESSAGES_IN_FLIGHT:
            self._messages_in_flight += 1
            self._tasks.run(self._send(node_id, message), f"relaying to node {node_id}")

    async def _send(self, node_id: int, message: Message) -> None:
        try:
            await self._relay_request(node_id, to_wire([message]), CALL_TIMEOUT_MS)
        except TransportError as error:
            logger.debug("a Raft message to node %d couldn't be relayed: %s", node_id, error)
        finally:
            self._messages_in_flight -= 1

    def _others(self, node_id: int) -> list[int]:
        return [peer_id for peer_id in self._transport.peers_up if peer_id != node_id]

    async def _relay_request(self, node_id: int, request: Any, timeout_ms: float) -> Any:
        """Send a request through a third node, and return the response. Raises NotSent, OutcomeUnknown."""
        others = self._others(node_id)
        if not others:  # the last connection has closed since the caller looked
            raise PeerUnreachable(f"there is no connection to node {node_id}, or to a node that could relay")

        relay = self._relay_to.get(node_id, -1)
        if relay not in others:
            relay = self._relay_to[node_id] = others[0]

        api = INTERNAL_API_BY_KEY[schema_of(type(request)).api_key or 0]
        relayed = RelayRequest(
            sender=self._transport.identity.node_id,
            to=node_id,
            timeout_ms=int(timeout_ms),
            api_key=api.key,
            version=LAST_VERSION,
            body=codec(api.request, LAST_VERSION).encode(request),
        )

        response: RelayResponse = await self._transport.request(relay, relayed, timeout_ms)
        if not response.error_code:
            reply, _ = codec(api.response, LAST_VERSION).decode(response.body)
            return reply

        # rotate the relay, since another one may reach the node
        self._relay_to[node_id] = others[(others.index(relay) + 1) % len(others)]
        reported = f"node {relay} couldn't relay a request to node {node_id}: {response.error_message}"
        if response.error_code == ErrorCode.BROKER_NOT_AVAILABLE:
            raise PeerUnreachable(reported)
        raise OutcomeUnknown(reported)

    async def answer(self, request: RelayRequest, peer: Peer) -> RelayResponse:
        """Handle a relay request, as the relay or as its destination. Raises KafkaErrors."""
        if request.to == self._transport.identity.node_id:
            return await self._deliver(request, peer)
        if request.sender != peer.node_id:
            raise InvalidRequest(f"node {peer.node_id} can't relay a request on behalf of node {request.sender}")

        timeout_ms = min(request.timeout_ms, CALL_TIMEOUT_MS)
        try:
            response: RelayResponse = await self._transport.request(request.to, request, timeout_ms)
        except NotSent as error:
            return RelayResponse(error_code=ErrorCode.BROKER_NOT_AVAILABLE, error_message=str(error))
        except OutcomeUnknown as error:
            return RelayResponse(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message=str(error))
        return response

    async def _deliver(self, request: RelayRequest, peer: Peer) -> RelayResponse:
        api = INTERNAL_API_BY_KEY.get(request.api_key)
        is_served = api is not None and Purpose.CONTROL in api.purposes and api.key != RELAY_KEY
        if api is None or not is_served or request.version != LAST_VERSION:
            raise InvalidRequest(f"API {request.api_key} v{request.version} can't be relayed to this node")

        try:
            inner, _ = codec(api.request, request.version).decode(request.body)
        except MalformedMessage as error:
            raise InvalidRequest(f"node {request.sender} sent a malformed {api.name} request: {error}") from error

        if api.key == RAFT_MESSAGES_KEY:
            for message in from_wire(inner, request.sender, request.to):
                self._received(request.sender, message)
            response = api.response()
        else:
            response = await self._serve(inner, replace(peer, node_id=request.sender))
        return RelayResponse(body=codec(api.response, request.version).encode(response))

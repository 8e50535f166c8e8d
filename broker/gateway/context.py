"""What handlers know about a client of the gateway: the one broker that it sees, and how to ask nodes on its behalf."""

import asyncio
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.gateway.link import Link, NoResponse, PendingResponse, format_of, header
from walrusmq.broker.gateway.newest_connections import NewestConnections
from walrusmq.broker.gateway.response_memory import Account
from walrusmq.broker.gateway.upstreams import Links
from walrusmq.broker.handlers.cluster_view.loopback import choose_address, report_guess
from walrusmq.broker.handlers.context import Context, NodeAddress
from walrusmq.broker.server.handling import FETCH_KEY, SHARE_FETCH_KEY, SHORT_ELEMENTS
from walrusmq.broker.server.request_memory import LARGEST_POOLED_BYTES
from walrusmq.broker.server.vicinity import Vicinity
from walrusmq.broker.shares.sessions import OPENING_EPOCH, PartitionKey, Sessions
from walrusmq.protocol.errors import LongMessage, TooManyElements
from walrusmq.runtime.network.address import MAX_PORT, HostPort, is_loopback

#: A large response is dropped while more than this fraction of max.buffered.bytes is in use. Decoding multiplies its
#: size.
LARGE_RESPONSES_FRACTION = 0.25
#: Requests don't say which address the client dialed. A client can add it to its id: ``app,via=localhost:4711``.
_VIA = re.compile(r"\bvia=(?:([\w.-]{1,253})|\[([0-9a-fA-F:.]{2,45})\]):(\d{1,5})\Z", re.ASCII)


@dataclass(slots=True)
class NodeSession:
    """The gateway's share session with one node, on behalf of one client."""

    link: Link
    epoch: int = OPENING_EPOCH
    partitions: set[PartitionKey] = field(default_factory=set)


@dataclass(slots=True)
class RelayedSessions:
    """The gateway's sessions with the nodes, for one client's share session.

    ``shift`` rotates which node is asked first.
    """

    nodes: dict[int, NodeSession] = field(default_factory=dict)
    shift: int = 0


@dataclass(slots=True, kw_only=True)
class ForwardingContext(Context):
    """The context of a request that other nodes have to answer."""

    links: Links
    account: Account
    bytes_per_client: Callable[[], int]
    """How much memory one client may take now."""

    async def ask(self, node_id: int, request: Any) -> Any:
        """Send a node a request in the client's version. Returns the response, or a `NoResponse`."""
        api_key = request.SCHEMA.api_key
        form = format_of(api_key, self.api_version)
        is_fetch = api_key in (FETCH_KEY, SHARE_FETCH_KEY)
        parts = [header(api_key, self.api_version, GATEWAY_CLIENT_ID if is_fetch else self.client_id)]
        try:
            form.request.encode_parts(request, parts, SHORT_ELEMENTS)
        except LongMessage:
            await self.slicer.run(form.request.encode_in_steps(request, parts))
            parts = [b"".join(parts)]

        pending = PendingResponse(self.account)
        self.links.to(node_id).send(parts, pending)
        frame = await pending
        if isinstance(frame, NoResponse):
            return frame

        try:
            return form.response.decode(frame, form.body_at, SHORT_ELEMENTS)[0]
        except TooManyElements:
            steps = form.response.decode_in_steps(frame, form.body_at)
        if is_fetch or len(frame) <= LARGEST_POOLED_BYTES:  # a fetch has already limited its response with max_bytes
            return (await self.slicer.run(steps))[0]

        memory = self.connection.memory
        if memory.used_bytes > memory.max_bytes * LARGE_RESPONSES_FRACTION:
            return NoResponse("the gateway has no memory for such a large response now", was_sent=True)
        kept = memory.keep(frame)
        try:
            return (await self.slicer.run(steps))[0]
        finally:
            memory.let_go(kept)

    async def ask_each(self, requests: dict[int, Any]) -> dict[int, Any]:
        """Ask several nodes at once. Both dictionaries have node ids as keys."""
        if len(requests) == 1:
            return {node_id: await self.ask(node_id, request) for node_id, request in requests.items()}
        responses = await asyncio.gather(*(self.ask(node_id, request) for node_id, request in requests.items()))
        return dict(zip(requests, responses, strict=True))


@dataclass(slots=True, kw_only=True)
class GatewayContext(ForwardingContext):
    """The context of a request that came in through the gateway."""

    share_sessions: Sessions[RelayedSessions]
    newest_connections: NewestConnections
    is_gateway = True

    def only_broker(self) -> NodeAddress:
        """The cluster as one broker. It has the lowest node id, so gateways behind a load balancer all agree."""
        return NodeAddress(min(self.node.image.nodes), *self._address(), rack=None)

    def _address(self) -> HostPort:
        via = _VIA.search(self.client_id or "")
        if via and 0 < int(via[3]) <= MAX_PORT:
            return via[1] or via[2], int(via[3])

        connection = self.connection
        settings = self.node.settings
        advertised = settings.gateway_advertised_listener
        of_node = settings.advertised_listener
        reached_at = connection.local_host, connection.local_port
        if advertised is not None:
            return choose_address(self, (advertised.host, advertised.port), reached_at)

        if of_node is None or not is_loopback(of_node.host) or not settings.advertised_loopback_adapt:
            return reached_at

        if not is_loopback(connection.peer_host) and connection.vicinity is Vicinity.HOST:
            published = of_node.host, connection.local_port
            report_guess(self, published, instead_of=reached_at, reason="seems to come through a published port")
            return published
        return reached_at


def replace_fields(message: Any, **fields: Any) -> Any:
    """A copy of a message with other values in some fields."""
    return type(message)(**{name: getattr(message, name) for name in message.__slots__} | fields)

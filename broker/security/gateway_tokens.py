"""Tells a node which client a gateway's connection belongs to, so that the client's ACLs apply.

The gateway begins each *link* (its connection to a node, on behalf of one client) with a random token. The node asks
the gateway who the token stands for, on their internal connection, which only the cluster's nodes can use. A token
works once, and only for the node that it was made for. So no client can pose as a gateway, and a gateway has no
permissions of its own.
"""

import asyncio
import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.protocol.errors import ClusterAuthorizationFailed

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.consensus.transport.hello import Peer

TOKEN_BYTES = 16
#: Used in place of a node id if the node at the other end of the link isn't known yet.
ANY_NODE = -1
#: The limit on concurrent token checks. Anybody can present a token, and the checks mustn't crowd out other traffic
#: between nodes.
MAX_CHECKS = 32


class Client(NamedTuple):
    """A client of the gateway."""

    principal: str
    host: str


class GatewayTokens:
    """The tokens of this node's gateway: one for each link that is being opened."""

    def __init__(self) -> None:
        self._issued: dict[bytes, tuple[int, bytes, Client]] = {}
        self.checks = asyncio.Semaphore(MAX_CHECKS)
        """Held while this node asks another node's gateway about a token."""

    def issue(self, node_id: int, binding: bytes, client: Client) -> bytes:
        """Issue a token for a link to ``node_id``.

        The TLS channel ``binding`` makes it useless on other connections.
        """
        token = os.urandom(TOKEN_BYTES)
        self._issued[token] = node_id, binding, client
        return token

    def withdraw(self, token: bytes) -> bool:
        """Make a token useless. Returns whether it was still unused."""
        return self._issued.pop(token, None) is not None

    def redeem(self, token: bytes, node_id: int, binding: bytes) -> Client | None:
        """Use up a token and return its client. None if the token wasn't issued for this node and connection."""
        for_node, for_binding, client = self._issued.get(token, (None, None, None))
        return client if for_node in (node_id, ANY_NODE) and for_binding == binding and self.withdraw(token) else None

    def peer_handlers(self) -> Mapping[type, PeerHandler]:
        """The handlers, by request type."""
        from walrusmq.protocol.messages.internal.identify_client import IdentifyClientRequest, IdentifyClientResponse

        async def identify(request: Any, peer: Peer) -> IdentifyClientResponse:
            client = self.redeem(bytes(request.token), peer.node_id, bytes(request.binding))
            if client is None:
                raise ClusterAuthorizationFailed("the gateway hasn't issued this token")
            return IdentifyClientResponse(principal=client.principal, host=client.host)

        return {IdentifyClientRequest: identify}

"""Holds the *links* (connections to nodes) and the memory for forwarding clients' requests.

The gateway has one `LinkPool`. Another serves the clients of the ordinary ports that still ask a former leader.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from walrusmq.broker.gateway.context import ForwardingContext
from walrusmq.broker.gateway.response_memory import Account, ResponseMemory
from walrusmq.broker.gateway.upstreams import Links, Upstreams
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.server.ports import Port
from walrusmq.broker.server.request_memory import ConnectionLimits
from walrusmq.runtime.work.tasks import end_task, start_task


class LinkPool:
    """The links and the response memory of one listener's clients. Both are released when a client disconnects."""

    serves_all_listeners = False
    """Whether the clients come from the node's ordinary ports, where they may use TLS even if the gateway doesn't."""

    def __init__(
        self, node: Services, node_ports: list[Port], encryption: Encryption, limits: ConnectionLimits
    ) -> None:
        """``node_ports`` are this node's ordinary client ports, through which it forwards requests to itself."""
        prefers_tls = self.serves_all_listeners and node.settings.has_node_tls
        self.upstreams = Upstreams(node, node_ports, encryption, prefers_tls=prefers_tls)
        self.response_memory = ResponseMemory(limits.buffered_bytes, node.awake)
        self.clients: dict[Connection, tuple[Links, Account]] = {}
        self._node = node
        self._limits = limits
        self._watching: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin to watch the nodes."""
        self._watching = start_task(self.upstreams.watch(), name="forwarder")

    async def stop(self) -> None:
        """Close every link."""
        for links, _ in self.clients.values():
            links.close()
        self.response_memory.stop()
        await end_task(self._watching)

    def change_limits(self, limits: ConnectionLimits) -> None:
        """Apply the node's limits."""
        self._limits = limits
        self.response_memory.max_bytes = limits.buffered_bytes

    @property
    def max_clients(self) -> int | None:
        """How many clients may have links. Together they use at most half of the connections' file descriptors."""
        files = self._limits.connections_for_files
        # a link per node, the client's socket, and our end of the local link
        files_per_client = len(self._node.image.nodes) + 2
        return None if files is None else max(1, files // 2 // files_per_client)

    def bytes_per_client(self) -> int:
        """How much memory one client may take now."""
        return self._limits.buffered_bytes // (len(self.clients) + 1)

    def admit(self, connection: Connection) -> tuple[Links, Account]:
        """The client's links and memory. No link is opened before it is needed."""
        if connection not in self.clients:
            self.clients[connection] = Links(self.upstreams, connection), Account(self.response_memory, connection)
        return self.clients[connection]

    def forget(self, connection: Connection) -> None:
        """Close the links and release the memory of a client that has disconnected."""
        if connection in self.clients:
            links, account = self.clients.pop(connection)
            links.close()
            account.release()


async def collect(forward: Callable[[Any], Awaitable[Any]], context: ForwardingContext) -> Any:
    """Forward a request, and count the nodes' responses as its client's memory."""
    account = context.account
    account.release()  # the previous response has been sent
    account.is_collecting = True
    try:
        return await forward(context)
    finally:
        account.is_collecting = False

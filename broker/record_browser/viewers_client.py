"""The Kafka client that reads records and groups for the overview page. The viewer's ACLs apply to it.

It needs no password: this node identifies the viewer with a token, as a gateway does (``security/gateway_tokens.py``).
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from threading import Thread
from typing import TYPE_CHECKING

from walrusmq.broker.cluster.registration import advertised_addresses, listener_keys
from walrusmq.broker.handlers.api_versions import FIRST_VERSION_WITH_EXPECTATIONS
from walrusmq.broker.security.gateway_tokens import ANY_NODE, Client
from walrusmq.broker.settings.listeners import protocol_of_key
from walrusmq.client.admin.admin import Admin
from walrusmq.client.errors import BrokerError, ClientError, ConnectError, Timeout, check
from walrusmq.client.network.cluster import CONNECT_TIMEOUT_S
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.tls import channel_binding

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.server.encryption import Encryption


CLIENT_ID = "walrusmq-page"
REQUEST_TIMEOUT_MS = 5_000
TIMEOUT_S = 15.0
"""The time limit for waiting for the thread, and again for the work itself."""


def is_unanswered(error: ClientError) -> bool:
    """Whether an error only says that a node or a leader is away. Its advice is for clients, and would mislead."""
    if isinstance(error, ConnectError):
        return error.reason not in (error.TLS, error.LOGIN, error.NOT_KAFKA, error.VERSION)
    if isinstance(error, BrokerError):
        return error.code in (ErrorCode.LEADER_NOT_AVAILABLE, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    return isinstance(error, Timeout)


class Viewer:
    """Connects to the cluster as one viewer. Create it on the node's event loop, and run it on any one thread."""

    def __init__(self, node: Services, encryption: Encryption, client: Client) -> None:
        me = node.image.nodes[node.me.node_id]
        main = listener_keys(me)[0]
        self._bootstrap = [str(Address(*address)) for address in advertised_addresses(me, [main])]
        self._node = node
        self._client = client
        is_encrypted = protocol_of_key(main).endswith("SSL")
        self._tls = encryption.dialer([node.settings.client_listeners[0].name]) if is_encrypted else None

    async def run[T](self, work: Callable[[Admin], Awaitable[T]]) -> T:
        """Connect, do the work, and disconnect."""
        admin = Admin(self._bootstrap, request_timeout_ms=REQUEST_TIMEOUT_MS)
        admin._cluster.connect_with(self._connect)
        async with asyncio.timeout(TIMEOUT_S), admin:
            return await work(admin)

    async def _connect(self, host: str, port: int) -> Connection:
        tls = self._tls
        node = self._node
        client = self._client

        class Vouched(Connection):
            async def _connect(self, host: str, port: int, ssl_context: ssl.SSLContext | None) -> None:
                await (super()._connect(host, port, None) if tls is None else tls.connect(self, host, port))

            async def _learn_versions(self, timeout_s: float, *, has_tls: bool) -> None:
                await super()._learn_versions(timeout_s, has_tls=tls is not None)
                if node.knows_clients and self._transport is not None:
                    token = node.gateway_tokens.issue(ANY_NODE, channel_binding(self._transport), client)
                    request = ApiVersionsRequest(client_software_name=CLIENT_ID, client_software_version="1")
                    request.gateway_id = node.me.node_id
                    request.gateway_token = token
                    try:
                        response = await self.send(request, timeout_s, version=FIRST_VERSION_WITH_EXPECTATIONS)
                    finally:
                        node.gateway_tokens.withdraw(token)
                    check(response.error_code, f"connecting to {self.address}")

        return await Vouched.open(host, port, client_id=CLIENT_ID, timeout_s=CONNECT_TIMEOUT_S)


class ViewersThread:
    """Runs one viewer's work at a time on a thread, since even a small batch may decompress to 100 MB."""

    def __init__(self) -> None:
        self._one_by_one = asyncio.Lock()
        """Makes the calls of `run` take turns, since each starts a thread."""

    async def run[T](self, viewer: Viewer, work: Callable[[Admin], Awaitable[T]]) -> T:
        """Run ``work`` with a client for the viewer. Raises TimeoutError, ClientError or KafkaError."""
        outcome: Future[T] = Future()
        outcome.set_running_or_notify_cancel()

        def run() -> None:
            try:
                outcome.set_result(asyncio.run(viewer.run(work)))
            except BaseException as error:
                outcome.set_exception(error)

        async with asyncio.timeout(TIMEOUT_S):
            await self._one_by_one.acquire()
        try:
            Thread(target=run, name="walrus-page", daemon=True).start()  # it never stops the process from exiting
            return await asyncio.wrap_future(outcome)
        finally:
            self._one_by_one.release()

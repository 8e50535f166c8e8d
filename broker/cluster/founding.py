"""Keeps a node that has lost its data folder from founding a second cluster.

The node that founded a cluster has no ``join`` setting, so with an empty folder it looks like a new node. But its peers
keep dialing its address. So a node with an empty folder and an explicit ``internal.listen`` first listens for a moment,
and joins the cluster of any peer that connects.
"""

import asyncio
import contextlib
import logging
import socket
from typing import TYPE_CHECKING

from walrusmq.broker.settings import Settings
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.system import system

if TYPE_CHECKING:
    from walrusmq.runtime.tls.credentials import Credentials

logger = logging.getLogger("walrusmq.cluster")

TLS_WAIT_S = 0.35
"""Extra listening time for TLS handshakes."""
SLOW_REFUSAL_WAIT_S = 1.2
"""Extra listening time on systems that refuse connections slowly, where a peer redials only after a timeout."""
LOCAL_WAIT_S = 0.15
"""The listening time for a cluster on one machine. Peers retry a closed port several times within it."""
NETWORK_WAIT_S = 1.5
"""The listening time across a network. Peers find a container's new address through ``join``, once a second."""


def listening_time_s(settings: Settings) -> float:
    """How long a node listens for its cluster. It doesn't wait unless ``internal.listen`` is set to a fixed port."""
    if not settings.is_given("internal.listen") or not settings.internal_listen.port:
        return 0.0
    handshakes_s = TLS_WAIT_S if settings.has_node_tls else 0.0
    refusal_s = SLOW_REFUSAL_WAIT_S if system.refuses_slowly else 0.0
    return handshakes_s + refusal_s + (LOCAL_WAIT_S if settings.cluster_secret is None else NETWORK_WAIT_S)


async def wait_for_cluster(
    listening: socket.socket, settings: Settings, credentials: Credentials | None = None
) -> Address | None:
    """The address of a node that expects a member of its cluster here, if one connects in time.

    The caller isn't authenticated yet: the secret is checked when this node joins. Other connections are closed.
    """
    caller = await wait_for_member(listening, settings.cluster_id, credentials, listening_time_s(settings))
    if caller is not None:
        logger.warning(
            "the data folder is empty, and the node at %s expects a member of its cluster here: joining that cluster. "
            "To found a new one instead, stop its nodes, or choose another internal.listen",
            caller,
        )
    return caller


async def wait_for_member(
    listening: socket.socket, cluster_id: str | None, credentials: Credentials | None, wait_s: float
) -> Address | None:
    """The address of a member of ``cluster_id`` (of any cluster, for None), if a member connects in time."""
    loop = asyncio.get_running_loop()
    listening.setblocking(False)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(wait_s):
            while True:
                connection, _ = await loop.sock_accept(listening)
                with connection:
                    if (caller := await _member_calling(connection, cluster_id, credentials)) is not None:
                        return caller
    return None


async def _member_calling(
    connection: socket.socket, cluster_id: str | None, credentials: Credentials | None
) -> Address | None:
    from walrusmq.consensus.transport.framing import PREFIX_BYTES
    from walrusmq.consensus.transport.hello import read_hello
    from walrusmq.consensus.transport.limits import UNPROVEN_FRAME_BYTES

    try:
        if credentials is None:
            received = await asyncio.get_running_loop().sock_recv(connection, UNPROVEN_FRAME_BYTES)
        else:
            received = await _receive_encrypted(connection, credentials, UNPROVEN_FRAME_BYTES)
        hello = read_hello(received[PREFIX_BYTES:])
    except (MalformedMessage, OSError) as error:
        logger.debug("a connection to internal.listen began without a hello: %s", error)
        return None

    caller = Address(hello.listen_host or "", hello.listen_port)
    if hello.cluster_id is None or cluster_id not in (None, hello.cluster_id) or not caller.is_possible:
        return None
    return caller


async def _receive_encrypted(connection: socket.socket, credentials: Credentials, max_bytes: int) -> bytes:
    """The first bytes after the handshake. Raises OSError."""
    from walrusmq.consensus.transport.acceptor import PLAINTEXT
    from walrusmq.runtime.tls.handshakes import TlsAcceptor

    def refused(peer: str, why: str) -> None:
        logger.warning("closed a connection to internal.listen from %s: %s", peer, why)
        reader.feed_eof()

    reader = asyncio.StreamReader()
    acceptor = TlsAcceptor(credentials, lambda: asyncio.StreamReaderProtocol(reader), refused, PLAINTEXT)
    # The socket is duplicated, because the caller and the transport each close their own.
    transport, _ = await asyncio.get_running_loop().connect_accepted_socket(acceptor.connection, connection.dup())
    try:
        return await reader.read(max_bytes)
    finally:
        acceptor.stop()
        transport.abort()

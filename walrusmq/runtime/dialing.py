"""Opens TCP connections, and avoids the two seconds that Windows takes to report a closed port.

``localhost`` is tried as 127.0.0.1 first, since many servers have only IPv4. On Windows, a socket that connects to this
machine also asks the system to give up at the first refusal.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from walrusmq.runtime.address import is_loopback
from walrusmq.runtime.system import system

if TYPE_CHECKING:
    from ssl import SSLContext

#: The errors for an address of ``localhost`` whose port is closed, or whose IP version the machine lacks.
NOBODY_THERE = (errno.ECONNREFUSED, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.ENETUNREACH)


async def dial(
    protocol: asyncio.BaseProtocol, host: str, port: int, context: SSLContext | None = None
) -> asyncio.Transport:
    """Connect a protocol, with TLS if there is a context. Raises what ``loop.create_connection`` raises."""
    loop = asyncio.get_running_loop()
    tls: dict[str, Any] = {} if context is None else {"ssl": context, "server_hostname": host}
    refusals: list[OSError] = []
    for address in _addresses(host):
        with _collecting(refusals):
            if not _needs_own_socket(address):
                return (await loop.create_connection(lambda: protocol, address, port, **tls))[0]
            with _impatient_socket(address, 0) as connection:
                # Windows' default loop recognises an IPv6 address only by its four parts.
                await loop.sock_connect(connection, (address, port, 0, 0) if ":" in address else (address, port))
            return (await loop.create_connection(lambda: protocol, sock=connection, **tls))[0]
    raise refusals[0]


def dial_blocking(host: str, port: int, timeout_s: float) -> socket.socket:
    """A connected socket with this timeout. Raises what ``socket.create_connection`` raises."""
    refusals: list[OSError] = []
    for address in _addresses(host):
        with _collecting(refusals):
            if not _needs_own_socket(address):
                return socket.create_connection((address, port), timeout_s)
            with _impatient_socket(address, timeout_s) as connection:
                connection.connect((address, port))
            return connection
    raise refusals[0]


def _addresses(host: str) -> tuple[str, ...]:
    """The addresses to try, in order. RFC 6761, 6.3, lets a program resolve ``localhost`` by itself."""
    return ("127.0.0.1", "::1") if host.lower() == "localhost" else (host,)


def _needs_own_socket(address: str) -> bool:
    return system.refuses_slowly and is_loopback(address)


@contextmanager
def _collecting(refusals: list[OSError]) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if not isinstance(error, ConnectionRefusedError) and error.errno not in NOBODY_THERE:
            raise
        refusals.append(error)


@contextmanager
def _impatient_socket(address: str, timeout_s: float) -> Iterator[socket.socket]:
    """A socket that fails at the first refusal. It is closed only if the block raises.

    IPPROTO_TCP must be explicit, or asyncio doesn't set TCP_NODELAY.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    connection = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        connection.settimeout(timeout_s)
        system.hasten_refusal(connection)
        yield connection
    except BaseException:
        connection.close()
        raise

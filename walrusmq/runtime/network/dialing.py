"""Opens TCP connections. All addresses of a name are tried, and a silent one doesn't hold up the others.

Windows takes two seconds to report a closed port. So there, a socket that connects to this machine asks the system to
give up at the first refusal.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from walrusmq.runtime.network.address import is_loopback
from walrusmq.runtime.network.resolver import resolve, resolve_blocking
from walrusmq.runtime.system import system
from walrusmq.runtime.work.tasks import start_task

if TYPE_CHECKING:
    from ssl import SSLContext

HEAD_START_S = 0.25
"""How long the first address is tried before the others (RFC 8305, 5)."""
NO_SUCH_NETWORK = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.ENETUNREACH)
"""The errors for an address whose IP version this machine lacks."""


class Closable(Protocol):
    """A socket, or a connection of a higher layer."""

    def close(self) -> None: ...


async def dial(
    protocol: asyncio.BaseProtocol,
    host: str,
    port: int,
    context: SSLContext | None = None,
    *,
    addresses: Sequence[str] = (),
) -> asyncio.Transport:
    """Connect a protocol, with TLS if there is a context. Raises what ``loop.create_connection`` raises.

    A caller with a short timeout should `resolve` the host first, and pass its ``addresses``. Otherwise a slow name
    server uses up that timeout on every attempt.
    """
    loop = asyncio.get_running_loop()
    addresses = addresses or await resolve(host)
    tls: dict[str, Any] = {} if context is None else {"ssl": context, "server_hostname": host}

    if len(addresses) == 1 and not _refuses_slowly(addresses[0]):
        transport, _ = await loop.create_connection(lambda: protocol, addresses[0], port, **tls)
        return transport

    connected = await first_to_connect(addresses, partial(_connect, port=port), most_telling)
    transport, _ = await loop.create_connection(lambda: protocol, sock=connected, **tls)
    return transport


def dial_blocking(host: str, port: int, timeout_s: float) -> socket.socket:
    """A connected socket with this timeout, which also limits the attempt at each address. Raises OSError."""
    errors: list[BaseException] = []
    for address in resolve_blocking(host):
        try:
            with _new_socket(address, timeout_s) as connection:
                connection.connect(_socket_address(address, port))
        except OSError as error:
            errors.append(error)
        else:
            return connection
    raise most_telling(errors)


async def first_to_connect[Target, Opened: Closable](
    targets: Sequence[Target],
    connect: Callable[[Target], Coroutine[Any, Any, Opened]],
    combine: Callable[[list[BaseException]], BaseException],
) -> Opened:
    """Try the first target, and soon the rest in parallel, so that the timeouts of dead ones don't add up.

    Returns the first connection, and closes any others. If all attempts fail, ``combine`` makes one error of theirs.
    """
    if len(targets) == 1:
        return await connect(targets[0])

    first = start_task(connect(targets[0]))
    attempts = [first]
    try:
        await asyncio.wait(attempts, timeout=HEAD_START_S)
        if not _has_succeeded(first):
            attempts += [start_task(connect(target)) for target in targets[1:]]

        while (winner := next(filter(_has_succeeded, attempts), None)) is None:
            pending = [attempt for attempt in attempts if not attempt.done()]
            if not pending:
                raise combine([error for attempt in attempts if (error := attempt.exception())])
            await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)

        attempts.remove(winner)
        return winner.result()
    finally:
        for loser in attempts:
            loser.cancel()
            loser.add_done_callback(_close_unused)


def most_telling(errors: list[BaseException]) -> BaseException:
    """Choose among the errors of a name's addresses. A refusal proves that nobody is there only if all refuse."""
    routed = [error for error in errors if getattr(error, "errno", None) not in NO_SUCH_NETWORK]
    not_refused = [error for error in routed if not isinstance(error, ConnectionRefusedError)]
    return (not_refused or routed or errors)[0]


def _has_succeeded(attempt: asyncio.Task[Any]) -> bool:
    return attempt.done() and not attempt.cancelled() and attempt.exception() is None


def _close_unused[Opened: Closable](attempt: asyncio.Task[Opened]) -> None:
    if _has_succeeded(attempt):
        attempt.result().close()


async def _connect(address: str, port: int) -> socket.socket:
    with _new_socket(address, timeout_s=0) as connection:
        await asyncio.get_running_loop().sock_connect(connection, _socket_address(address, port))
    return connection


def _socket_address(address: str, port: int) -> tuple[Any, ...]:
    if "%" in address:  # only the system can translate an IPv6 scope; this asks no name server
        *_, scoped = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]
        return scoped

    # Windows' default loop recognises an IPv6 address only by its four parts.
    return (address, port, 0, 0) if ":" in address else (address, port)


def _refuses_slowly(address: str) -> bool:
    return system.refuses_slowly and is_loopback(address)


@contextmanager
def _new_socket(address: str, timeout_s: float) -> Iterator[socket.socket]:
    """A socket that fails at the first refusal. It is closed only if the block raises.

    IPPROTO_TCP must be explicit, or asyncio doesn't set TCP_NODELAY.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    connection = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        connection.settimeout(timeout_s)
        if _refuses_slowly(address):
            system.fail_fast_if_refused(connection)
        yield connection
    except BaseException:
        connection.close()
        raise

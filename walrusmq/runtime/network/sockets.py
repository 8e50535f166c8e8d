"""Binds and closes listening sockets, finds this machine's address, and detects closed connections.

A socket's *twin* listens on the same port with IPv6: on ::1, so that ``localhost`` works, or on all interfaces.
"""

import asyncio
import contextlib
import errno
import ipaddress
import logging
import socket
from collections.abc import Iterable, Iterator
from typing import Any

from walrusmq.runtime.network.address import HostPort, is_ip_address, is_loopback
from walrusmq.runtime.system import native, system

logger = logging.getLogger("walrusmq.runtime.sockets")

IPV4_LOOPBACK = "127.0.0.1"
IPV6_LOOPBACK = "::1"
IPV6_WILDCARD = "::"
MAPPED_PREFIX = "::ffff:"
"""A socket for both address families reports an IPv4 address with this prefix."""
LOCALHOST_IN_IPV4 = (IPV4_LOOPBACK, "0.0.0.0", "localhost")
"""The hosts to listen on that clients reach as ``localhost``, but only with IPv4."""
MAX_PORT_PICKS = 32
"""How often the system may pick a port that turns out to be taken on ::1. Even twice is rare."""
ACCEPT_ITERATIONS = 5
"""How many event loop iterations to allow for asyncio to set up an accepted socket. It needs two or three."""
KEEPALIVE_PROBES = 3
"""The kernel closes an idle connection after this many unanswered probes."""
MAX_COMMAND_CHARACTERS = 120
"""How much of another process's command line an error shows. More would bury the advice."""


def keep_alive(connection: socket.socket, *, idle_s: int, interval_s: int, send_timeout_s: int = 0) -> None:
    """Have the kernel probe an idle connection, so that it notices a dead peer, and a NAT keeps its entry.

    With ``send_timeout_s``, Linux also closes the connection if the peer takes no data for that long.
    """
    options = {
        "TCP_KEEPIDLE": idle_s,
        "TCP_KEEPALIVE": idle_s,  # macOS's name for it
        "TCP_KEEPINTVL": interval_s,
        "TCP_KEEPCNT": KEEPALIVE_PROBES,
        "TCP_USER_TIMEOUT": 1000 * send_timeout_s,
    }

    with contextlib.suppress(OSError):  # some address families and systems lack some of these options
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in options.items():
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def set_low_water(connection: socket.socket, size_bytes: int) -> None:
    """Make a socket readable only once this much has arrived, or it is closed. This works only on Linux."""
    if system.has_low_water:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size_bytes)


@contextlib.contextmanager
def naming_setting(name: str, address: HostPort) -> Iterator[None]:
    """Add the setting's name to an OSError from listening on its address."""
    try:
        yield
    except OSError as error:
        host, port = address
        # asyncio's own text repeats the address; a gaierror has numbers of its own
        reason = error.strerror if isinstance(error, socket.gaierror) else native.strerror(error.errno or 0)
        is_taken = error.errno == errno.EADDRINUSE
        advice = f"{by_holder(port)}; port 0 takes a free one" if is_taken else ""
        reported = f"can't listen on {host}:{port} (setting {name}): {reason}{advice}"
        raise type(error)(error.errno, reported) from error


def by_holder(port: int) -> str:
    """Who listens on a port: ``" by process 12 (…)"``, or an empty string if the system doesn't say."""
    if (holder := system.port_holder(port)) is None:
        return ""
    pid, command = holder
    words = "".join(character if character.isprintable() else " " for character in command).strip()
    if len(words) > MAX_COMMAND_CHARACTERS:
        words = words[:MAX_COMMAND_CHARACTERS] + "…"
    return f" by process {pid} ({words})"


def is_wildcard(address: HostPort) -> bool:
    """Whether an address means all interfaces, like 0.0.0.0. Such an address can't be advertised."""
    try:
        return ipaddress.ip_address(address[0]).is_unspecified
    except ValueError:
        return not address[0]


def farthest(others: Iterable[HostPort]) -> HostPort | None:
    """Choose the peer whose route determines this machine's address. A remote one is preferred."""
    known = [address for address in others if not is_wildcard(address)]
    return min(known, key=lambda address: is_loopback(address[0]), default=None)


def reachable(listen: HostPort, towards: HostPort | None) -> HostPort:
    """Make a listen address reachable: a wildcard becomes the local address on the route to a peer."""
    if not is_wildcard(listen) or towards is None:
        return listen
    family = socket.AF_INET6 if ":" in towards[0] else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(towards)  # connecting a datagram socket sends nothing
        return probe.getsockname()[0], listen[1]
    return listen


def bound_socket(host: str, port: int, *, buffer_bytes: int = 0, is_twin: bool = False) -> socket.socket:
    """A socket bound to the address, with buffers of this size if the kernel allows them. Raises OSError.

    As in Java, a socket on :: accepts IPv4 too, unless it is a twin.
    """
    family, address = _resolve_own(host, port)
    if port and system.lets_ports_overlap:
        _refuse_overlap(address[0], port, is_twin=is_twin)

    # The protocol must be given: asyncio sets TCP_NODELAY only on sockets that name it, and accepted ones inherit it.
    server_socket = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        if system.needs_reuse_address:
            server_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            server_socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, is_twin)
        if buffer_bytes and system.allows_socket_buffers(buffer_bytes):
            server_socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
            server_socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, buffer_bytes)
        server_socket.bind(address)
        server_socket.setblocking(False)
    except BaseException:
        server_socket.close()
        raise
    return server_socket


def _resolve_own(host: str, port: int) -> tuple[socket.AddressFamily, tuple[Any, ...]]:
    """The family and the address to bind. As in Java, a name stands for its first address, and IPv4 comes first."""
    needs_lookup = "%" in host if is_ip_address(host) else host not in ("", "localhost")  # % names an interface
    if not needs_lookup:
        return socket.AF_INET6 if ":" in host else socket.AF_INET, (host, port)

    # As bytes, the name needs no IDNA codec, which is slow to import.
    found = socket.getaddrinfo(host.encode(), port, type=socket.SOCK_STREAM)
    family, _, _, _, address = min(found, key=lambda entry: entry[0] != socket.AF_INET)
    return family, address


def _refuse_overlap(host: str, port: int, *, is_twin: bool) -> None:
    """Raise OSError, as Linux does, if another server has the port on an address that overlaps with this one.

    Otherwise a node on 127.0.0.1 would take the clients of a Kafka that Docker Desktop publishes on 0.0.0.0. Every
    system refuses to bind exactly the same address twice. So this checks each overlapping address by binding it for a
    moment, without listening.
    """
    if is_twin and host == IPV6_WILDCARD:  # this process holds the port for IPv4
        overlapping = [IPV6_LOOPBACK]
    elif is_wildcard((host, port)):  # a server on :: may accept IPv4 too, as Java's do
        overlapping = [IPV6_LOOPBACK, IPV4_LOOPBACK, "0.0.0.0"] if ":" in host else [IPV4_LOOPBACK, "::"]
    else:
        overlapping = ["::"] if ":" in host else ["0.0.0.0", "::"]

    for other in overlapping:
        try:
            with socket.socket(socket.AF_INET6 if ":" in other else socket.AF_INET) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, system.needs_reuse_address)
                if ":" in other:
                    probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                probe.bind((other, port))
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise
            logger.debug("can't check whether port %d is free on %s: %s", port, other, error)


def bound_sockets(host: str, port: int, *, buffer_bytes: int = 0, twin: str = IPV6_LOOPBACK) -> list[socket.socket]:
    """A `bound_socket`, and then its twin on ``twin`` if clients may call the host ``localhost``. Raises OSError.

    ``localhost`` resolves to both addresses, and many clients try ::1 first. Port 0 picks a port that is free on both.
    There is no twin if the machine lacks IPv6, or if another server has the requested port there.
    """
    picks_left = MAX_PORT_PICKS if port == 0 else 1
    while True:
        picks_left -= 1
        first = bound_socket(host, port, buffer_bytes=buffer_bytes)
        if host not in LOCALHOST_IN_IPV4:
            return [first]

        real_port = first.getsockname()[1]
        try:
            return [first, bound_socket(twin, real_port, buffer_bytes=buffer_bytes, is_twin=True)]
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                logger.debug("not listening on [%s]:%d: %s", twin, real_port, error)
                return [first]

        if not picks_left:
            logger.warning(
                "[%s]:%d is in use%s, so clients that connect to localhost may not reach this node: use 127.0.0.1",
                twin,
                real_port,
                by_holder(real_port),
            )
            return [first]
        first.close()


def without_twin(host: str, listen_host: str) -> str:
    """The host at one end of an accepted connection. A connection to a twin on ::1 counts as one to 127.0.0.1.

    So ACLs, limits and advertised addresses don't depend on which address a client picks for ``localhost``. Likewise,
    an IPv4 client of a socket on :: keeps its IPv4 address.
    """
    if host.startswith(MAPPED_PREFIX) and "." in host:
        return host.removeprefix(MAPPED_PREFIX)
    return IPV4_LOOPBACK if host == IPV6_LOOPBACK and listen_host in LOCALHOST_IN_IPV4 else host


def has_hung_up(connection: socket.socket) -> bool:
    """Whether the peer has closed or reset the connection. Outside Linux, only a reset is detected."""
    if connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        return True
    return not system.is_established(connection)


def close_soon(server: asyncio.Server) -> None:
    """Stop accepting at once, and close the server a few event loop iterations later. You can call this again.

    An accepted socket becomes a connection in a separate task. That task fails if the server is closed by then
    (``Server._attach``). The socket would stay open, and the client would wait forever.
    """
    loop = server.get_loop()
    for listening in server.sockets:
        loop.remove_reader(listening.fileno())
    _close_after(server, ACCEPT_ITERATIONS)


async def has_closed() -> None:
    """Wait until a server from ``close_soon`` is closed and each socket that it accepted has become a connection."""
    for _ in range(ACCEPT_ITERATIONS + 1):
        await asyncio.sleep(0)


def _close_after(server: asyncio.Server, iterations: int) -> None:
    if iterations == 0:
        server.close()
    else:
        server.get_loop().call_soon(_close_after, server, iterations - 1)

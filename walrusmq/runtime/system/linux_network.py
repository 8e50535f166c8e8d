"""Reads Linux's tables of routes and TCP sockets in /proc/net, and finds the process that holds a socket."""

import contextlib
import os
import sys
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, IPv6Network, ip_address, ip_network
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from walrusmq.runtime.system.interface import Routes

LISTENING = "0A"
"""The state of a listening socket in /proc/net/tcp."""
MAX_DESCRIPTORS = 2048
"""How many open files are examined to find a socket's process. That takes about 10 ms."""


class SocketRow(NamedTuple):
    """A line of /proc/net/tcp. Each end is written as ``ADDRESS:PORT``, in hexadecimal."""

    local: str
    remote: str
    state: str
    uid: int
    link: str
    """What the socket's entry in /proc/PID/fd points to."""


def read_routes() -> Routes | None:
    """The routes of both address families. None if this system has no /proc."""
    if not os.path.exists("/proc/net/route"):
        return None

    table = []
    for columns in islice(_read_table("route"), 1, None):
        network = ip_network((_parse_address(columns[1]), int(columns[7], 16).bit_count()), strict=False)
        table.append((network, _parse_address(columns[2])))
    for columns in _read_table("ipv6_route"):
        network = IPv6Network((int(columns[0], 16), int(columns[1], 16)), strict=False)
        table.append((network, IPv6Address(int(columns[4], 16))))

    return Routes(
        default_gateways=[via for network, via in table if not network.prefixlen and not via.is_unspecified],
        attached_networks=[network for network, via in table if network.prefixlen and via.is_unspecified],
    )


def read_sockets() -> Iterator[SocketRow]:
    """The TCP sockets of this network namespace."""
    for name in ("tcp", "tcp6"):
        for columns in islice(_read_table(name), 1, None):
            yield SocketRow(columns[1], columns[2], columns[3], int(columns[7]), f"socket:[{columns[9]}]")


def find_client(client_port: int, server_port: int) -> SocketRow | None:
    """The client's end of a connection from one of this namespace's addresses to itself."""
    client_end = f":{client_port:04X}"
    server_end = f":{server_port:04X}"

    # Linux gives the same port to connections with different destinations, such as the other nodes.
    from_port = (row for row in read_sockets() if row.local.endswith(client_end))
    matching = (row for row in from_port if row.remote == row.local.replace(client_end, server_end))
    return next(matching, None)


def is_held_inside(client_port: int, server_port: int) -> bool:
    """Whether a process of this container holds the client's end of a connection from an address to itself."""
    row = find_client(client_port, server_port)
    if row is None:
        return False

    try:
        return row.link in islice(_list_open_files(row.uid), MAX_DESCRIPTORS)
    except PermissionError:  # its user has a process in this container, as after `docker exec -u root`
        return True


def _list_open_files(uid: int) -> Iterator[str]:
    """What this user's processes in our network namespace have open, the newest first. Raises PermissionError."""
    # Unlike /proc/PID/ns/net, this identifies the namespace of another user's process too.
    namespace = os.stat("/proc/self/net/tcp").st_ino

    for pid in sorted(filter(str.isdecimal, os.listdir("/proc")), key=int, reverse=True):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            if os.stat(f"/proc/{pid}").st_uid != uid or os.stat(f"/proc/{pid}/net/tcp").st_ino != namespace:
                continue
            for descriptor in reversed(os.listdir(f"/proc/{pid}/fd")):
                with contextlib.suppress(FileNotFoundError):  # it has just been closed
                    yield os.readlink(f"/proc/{pid}/fd/{descriptor}")


def _read_table(name: str) -> Iterator[list[str]]:
    with contextlib.suppress(OSError), Path("/proc/net", name).open() as table:  # there is no /proc, or no IPv6
        yield from map(str.split, table)


def _parse_address(text: str) -> IPv4Address | IPv6Address:
    """An IPv4 address in /proc/net/route, which is written as a number in this machine's byte order."""
    return ip_address(int(text, 16).to_bytes(4, sys.byteorder))

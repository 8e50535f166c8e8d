"""Listening addresses: who can reach one, and how to close it without losing a connection that is being accepted.

An accepted socket becomes a connection a few turns of the loop later, in a separate task. That task fails if the server
is closed by then (``Server._attach``). The socket would stay open, and the client would wait forever.
"""

from __future__ import annotations

import asyncio
import ipaddress

ACCEPT_TURNS = 5
"""The turns of the event loop after which an accepted socket is a connection. It takes two or three."""


def is_loopback(host: str) -> bool:
    """Whether only this machine can connect to the host. Names aren't resolved: only ``localhost`` counts."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host.lower() in ("localhost", "localhost.")
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback


def close_soon(server: asyncio.Server) -> None:
    """Stop accepting at once, and close the address a few turns later. You can call this again."""
    loop = server.get_loop()
    for listening in server.sockets:
        loop.remove_reader(listening.fileno())
    _close_after(server, ACCEPT_TURNS)


async def has_closed() -> None:
    """Wait until a server from ``close_soon`` is closed, and all accepted sockets are connections."""
    for _ in range(ACCEPT_TURNS + 1):
        await asyncio.sleep(0)


def _close_after(server: asyncio.Server, turns: int) -> None:
    if turns == 0:
        server.close()
    else:
        server.get_loop().call_soon(_close_after, server, turns - 1)

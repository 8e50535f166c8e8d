"""DNS lookups that block neither the event loop, nor its executor, nor the exit of the process."""

import asyncio
import os
import socket
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager
from typing import Any

from walrusmq.runtime.network.address import is_ip_address

LOOKUP_TIMEOUT_S = 12.0
"""glibc waits 5 s for each name server, so this lets a lookup get past two dead ones."""
MAX_ADDRESSES = 32
"""The most addresses of one name that are dialed. They may all be dialed at once."""

type Timeout = Callable[[float], AbstractAsyncContextManager[object]]

_running: dict[Hashable, Future[Any]] = {}
"""The lookups in progress. Callers share them, so a hanging name server costs only one thread for each name."""


async def resolve(host: str, limit: Timeout = asyncio.timeout) -> list[str]:
    """The IP addresses of a host, in the order in which to try them. Raises OSError, usually ``socket.gaierror``."""
    return _without_lookup(host) or await look_up(resolve_blocking, host, limit)


def resolve_blocking(host: str) -> list[str]:
    """Like `resolve`, but in the caller's thread, and with the system's own timeout."""
    if addresses := _without_lookup(host):
        return addresses

    try:
        entries = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except ValueError:  # such as a..b
        raise socket.gaierror(socket.EAI_NONAME, "that isn't a valid host name") from None

    distinct = dict.fromkeys(_with_scope(address) for *_, address in entries)
    return list(distinct)[:MAX_ADDRESSES]


def is_dns_outage(error: OSError) -> bool:
    """Whether a lookup failed for lack of an answer, and not because the name doesn't exist."""
    return not isinstance(error, socket.gaierror) or error.errno == socket.EAI_AGAIN


async def look_up[T](ask: Callable[[str], T], host: str, limit: Timeout = asyncio.timeout) -> T:
    """Run a blocking lookup on a daemon thread, for at most `LOOKUP_TIMEOUT_S`. Raises OSError."""
    try:
        async with limit(LOOKUP_TIMEOUT_S):
            return await asyncio.wrap_future(_join_or_start(ask, host))
    except TimeoutError:
        raise socket.gaierror(socket.EAI_AGAIN, "the name server doesn't answer") from None


def _join_or_start[T](ask: Callable[[str], T], host: str) -> Future[T]:
    key = os.getpid(), ask, host  # a forked child doesn't inherit the threads
    answer = Future[T]()
    answer.set_running_or_notify_cancel()  # now no caller can cancel it for the others
    shared = _running.setdefault(key, answer)
    if shared is not answer:
        return shared

    def run() -> None:
        try:
            answer.set_result(ask(host))
        except Exception as error:
            answer.set_exception(error)

    answer.add_done_callback(lambda _: _running.pop(key))
    try:
        threading.Thread(target=run, name="lookup", daemon=True).start()
    except RuntimeError as error:  # the process is out of threads
        answer.set_exception(OSError(f"can't look up {host}: {error}"))
    return answer


def _without_lookup(host: str) -> list[str]:
    # RFC 6761, 6.3, lets a program resolve localhost by itself. IPv4 comes first, since many servers lack IPv6.
    if host.lower() == "localhost":
        return ["127.0.0.1", "::1"]

    return [host] if is_ip_address(host) else []


def _with_scope(address: tuple[Any, ...]) -> str:
    """The host of a socket address. A link-local IPv6 address keeps the number of its interface."""
    match address:
        case (host, _, _, scope_id) if scope_id:
            return f"{host}%{scope_id}"
        case _:
            return str(address[0])

"""Brokers' addresses: the many ways to write ``bootstrap_servers``, and which address to try first. No I/O."""

import re
from collections.abc import Iterable, Mapping
from itertools import count
from typing import NamedTuple

from walrusmq.runtime.network.address import address_text

DEFAULT_PORT = 9092
THIS_MACHINE = "127.0.0.1"
PORTS = range(1, 1 << 16)
_HOST = re.compile(r"[^\s/@;:=\[\]\"']+")
_SECURE_WORDS = frozenset({"ssl", "tls", "kafkas", "https"})

MAX_ADDRESSES = 1000
"""The most failures that are remembered. A long-lived client may meet ever new addresses."""
NEVER_FAILED = 0


class Address(NamedTuple):
    """Where a broker listens. ``scheme`` is what stood before ``://``, if anything."""

    host: str
    port: int
    scheme: str = ""

    @property
    def needs_tls(self) -> bool:
        """Whether the scheme asks for TLS, as ``SSL`` and ``SASL_SSL`` do."""
        return not _SECURE_WORDS.isdisjoint(re.split("[^a-z]", self.scheme.lower()))

    @property
    def needs_login(self) -> bool:
        """Whether the scheme asks for SASL authentication, as ``SASL_PLAINTEXT`` does."""
        return "sasl" in self.scheme.lower()

    def __str__(self) -> str:
        return (f"{self.scheme}://" if self.scheme else "") + address_text(self.host, self.port)


def parse_addresses(servers: str | Iterable[str]) -> list[Address]:
    """Parse ``"host:port,host:port"`` or a list of addresses. A bare port means this machine. Raises ValueError.

    >>> [str(address) for address in parse_addresses("localhost, PLAINTEXT://[::1]:19092,9192,")]
    ['localhost:9092', 'PLAINTEXT://[::1]:19092', '127.0.0.1:9192']
    """
    is_list = isinstance(servers, Iterable) and not isinstance(servers, (str, bytes, Mapping))
    addresses: list[Address] = []
    for given in servers if is_list else [servers]:
        if not isinstance(given, str):
            raise TypeError(f'the first argument must be an address like "localhost:9092", not {type(given).__name__}')
        for text in given.split(","):
            words = text.split()
            addresses += map(_parse, words if all(":" in word for word in words) else [text.strip()])
    if not addresses:
        raise ValueError(f"{servers!r} isn't an address like localhost:{DEFAULT_PORT}")
    return addresses


def plain_addresses(servers: str) -> str:
    """Normalize addresses to ``host:port,host:port``. Raises ValueError if one needs TLS or authentication.

    >>> plain_addresses("PLAINTEXT://[::1]:19092, 9192,")
    '[::1]:19092,127.0.0.1:9192'
    """
    addresses = parse_addresses(servers)
    for address in addresses:
        if address.needs_tls or address.needs_login:
            raise ValueError(f"{address} needs TLS or a login, which this tool doesn't support")
    return ",".join(address_text(address.host, address.port) for address in addresses)


def _parse(text: str) -> Address:
    if "@" in text:  # the error must not quote the address, which may hold a password
        raise ValueError("an address can't hold a user name or password: give only host:port")
    scheme, _, rest = text.strip("\"'").rpartition("://")
    host, port = _split(rest.removesuffix("/"))
    is_port = port.isdecimal() and len(port) <= len(str(PORTS.stop)) and int(port) in PORTS
    if not is_port or not (_HOST.fullmatch(host) or _is_ipv6(host)) or not re.fullmatch(r"[\w+.-]*", scheme):
        raise ValueError(f"{text!r} isn't an address like localhost:{DEFAULT_PORT}")
    return Address(host, int(port), scheme)


def _split(text: str) -> tuple[str, str]:
    host, colon, port = text.rpartition(":")
    if not host and port.isdecimal():  # as in the broker's setting `listen`
        return THIS_MACHINE, port
    if not colon or text.endswith("]") or (_is_ipv6(text) and not _is_ipv6(host)):
        host = text
        port = str(DEFAULT_PORT)
    return host.removeprefix("[").removesuffix("]"), port


def _is_ipv6(text: str) -> bool:
    import ipaddress

    try:
        ipaddress.IPv6Address(text)
    except ValueError:
        return False
    return True


class FailedPaths:
    """Ranks addresses by their last failure. No address is ruled out, so if all fail, they take turns."""

    def __init__(self) -> None:
        self._ranks: dict[str, int] = {}
        self._numbers = count(NEVER_FAILED + 1)

    def add(self, address: str) -> None:
        """Put an address behind all others."""
        self._ranks.pop(address, None)
        self._ranks[address] = next(self._numbers)

        if len(self._ranks) > MAX_ADDRESSES:
            oldest, *_ = self._ranks.copy()  # the registry's client adds addresses from several threads
            self._ranks.pop(oldest, None)

    def rank(self, address: str) -> int:
        """A sort key. The address that has failed last has the highest."""
        return self._ranks.get(address, NEVER_FAILED)

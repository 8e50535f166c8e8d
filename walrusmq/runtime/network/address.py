"""Network addresses: how they are written, and whether they are loopback addresses."""

import ipaddress
from typing import NamedTuple

#: The longest DNS name (RFC 1035).
MAX_HOST_LENGTH = 255
MAX_PORT = 65_535
#: The port on which clients expect a schema registry.
REGISTRY_PORT = 8081

type HostPort = tuple[str, int]
#: The variables in which programs usually look for their brokers.
BOOTSTRAP_VARIABLES = (
    "KAFKA_BOOTSTRAP_SERVERS",
    "KAFKA_BROKERS",
    "BOOTSTRAP_SERVERS",
    "SPRING_KAFKA_BOOTSTRAP_SERVERS",
    "WALRUS_BOOTSTRAP",
)


class Address(NamedTuple):
    """A host and a port. IPv6 addresses have no brackets here."""

    host: str
    port: int

    def __str__(self) -> str:
        return address_text(self.host, self.port)

    @property
    def is_possible(self) -> bool:
        """Whether the host has a valid length, and the port is above 0."""
        return 0 < len(self.host) <= MAX_HOST_LENGTH and self.port > 0


def address_text(host: str, port: int) -> str:
    """``host:port``, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_ip_address(host: str) -> bool:
    """Whether the host is an address, rather than a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Whether only this machine can connect to the host. Names aren't resolved: only ``localhost`` counts."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host.lower() in ("localhost", "localhost.")
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback

"""The brokers that a command talks to, together with the way to log in there."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import ssl

    from walrusmq.client.login import Login


@dataclass(frozen=True, slots=True)
class Servers:
    """Each client takes this as its ``bootstrap_servers``, and then uses the TLS context and the login too."""

    addresses: str
    """``host:port``, with commas between several."""
    ssl_context: ssl.SSLContext | None = None
    login: Login | None = None

    def __iter__(self) -> Iterator[str]:
        return iter(self.addresses.split(","))

    def __str__(self) -> str:
        return self.addresses

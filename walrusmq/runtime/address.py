"""The address of a node's ``internal.listen``."""

from __future__ import annotations

from typing import NamedTuple

#: The longest DNS name (RFC 1035).
MAX_HOST_LENGTH = 255


class Address(NamedTuple):
    """A host and a port. IPv6 addresses have no brackets here."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_possible(self) -> bool:
        """Whether the address is valid."""
        return 0 < len(self.host) <= MAX_HOST_LENGTH and self.port > 0

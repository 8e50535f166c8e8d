"""Remembers which addresses have failed, so that a retry can prefer another. No I/O and no clock."""

from itertools import count

MAX_ADDRESSES = 1000
"""The most failures that are remembered. A long-lived client may meet ever new addresses."""
NEVER_FAILED = 0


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

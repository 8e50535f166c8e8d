"""A line for each event. Lines are hashed for comparison, and only kept if someone will read them."""

import hashlib
from collections.abc import Callable

from simulation.events import US_PER_S, EventQueue


class Trace:
    """The trace of one world. Equal hashes mean equal traces."""

    def __init__(self, events: EventQueue, show: Callable[[str], None] | None = None) -> None:
        self._events = events
        self._show = show
        self._hash = hashlib.blake2b(digest_size=16)

    def note(self, who: str, what: str) -> None:
        """Add a line that says ``what`` just happened at ``who``."""
        now_us = self._events.now_us
        line = f"{now_us // US_PER_S:4d}.{now_us % US_PER_S:06d}  {who:<8} {what}"
        self._hash.update(line.encode())
        if self._show is not None:
            self._show(line)

    def digest(self) -> str:
        """The hash of all lines so far."""
        return self._hash.hexdigest()

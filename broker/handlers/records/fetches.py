"""What a node remembers of its consumers' fetches: those that wait now, and what earlier ones have left."""

from dataclasses import dataclass
from typing import Protocol

from walrusmq.broker.handlers.records.fetch_sessions import FetchSessions, KeptSubscriptions


@dataclass(frozen=True, slots=True)
class FailedFetch:
    """A connection's last failed fetch."""

    digest: int
    at_s: float
    next_hold_ms: int


class WaitingFetch(Protocol):
    """A fetch that waits for records."""

    def end(self) -> None: ...


class Fetches:
    """The state that a node's Fetch and ShareFetch requests have in common."""

    __slots__ = ("failed", "is_ending_waits", "kept_subscriptions", "sessions", "waiting")

    def __init__(self, max_sessions: int) -> None:
        self.sessions = FetchSessions(max_sessions)
        self.kept_subscriptions = KeptSubscriptions()
        self.waiting: set[WaitingFetch] = set()
        self.failed: dict[int, FailedFetch] = {}
        """The last failed fetch of each connection, keyed by the connection's ``sender``."""
        self.is_ending_waits = False
        """The node is stopping, so fetches are answered without waiting."""

    def end_waits(self) -> None:
        """Answer all waiting fetches with the available records, and stop new ones from waiting."""
        self.is_ending_waits = True
        for fetch in list(self.waiting):
            fetch.end()

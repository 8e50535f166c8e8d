"""Keeps a producer's delayed request from affecting its next transaction (KAFKA-17754).

Before KIP-890, consecutive transactions have the same epoch. So a coordinator recognizes a delayed request only by its
connection: the producer has since used a newer one. Behind the gateway, the coordinator sees the gateway's connections,
which may have been opened in another order. So the gateway applies the same rule to its clients' connections.
"""

from collections.abc import Hashable

from walrusmq.runtime.limits.bounded_dict import BoundedDict

#: The limit on producers whose newest connection is remembered. Each takes about 200 bytes.
MAX_KEPT = 10_000


class NewestConnections:
    """When the newest connection of each producer was opened. The least recently used producers are forgotten."""

    def __init__(self) -> None:
        self._opened_at: BoundedDict[Hashable, float] = BoundedDict(MAX_KEPT)

    def is_old(self, producer: Hashable, opened_at: float) -> bool:
        """Whether the producer has used a newer connection, and so has given this one up."""
        return opened_at < self._opened_at.get(producer, opened_at)

    def record(self, producer: Hashable, opened_at: float) -> None:
        """Record that a coordinator has accepted a request from the connection that was opened at ``opened_at``."""
        self._opened_at[producer] = max(opened_at, self._opened_at.pop(producer, opened_at))

"""The replicas that brokers have told a consumer with a rack to read from, in place of the leaders (KIP-392)."""

import asyncio
from collections.abc import Callable

from walrusmq.client.consumer.positions import Position

RECHECK_S = 300.0
"""How often the leaders choose again, as for Kafka's clients. Kafka's followers don't tell when they fall behind."""


class PreferredReplicas:
    """The preferred replica of each position that has one. ``on_expired`` gets the positions that lose theirs."""

    def __init__(self, on_expired: Callable[[Position], None]) -> None:
        self._on_expired = on_expired
        self._node_ids: dict[Position, int] = {}
        self._timer: asyncio.TimerHandle | None = None

    def get(self, position: Position, leader: int) -> int:
        """The node to read a position from."""
        return self._node_ids.get(position, leader)

    def set(self, position: Position, node_id: int) -> None:
        """Read a position from this node, for `RECHECK_S` at most."""
        self._node_ids[position] = node_id
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(RECHECK_S, self._expire)

    def forget(self, position: Position) -> bool:
        """Read a position from its leader again. Returns whether it had a preferred replica."""
        return self._node_ids.pop(position, None) is not None

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _expire(self) -> None:
        self._timer = None
        while self._node_ids:
            self._on_expired(self._node_ids.popitem()[0])

"""How long this node waits for another member's disk, before it continues without that member."""

from collections.abc import Callable
from math import inf

from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.replication.rejoins import Rejoins
from walrusmq.consensus.transport.dialed_connection import DialedConnection

SHORTEST_LAG_MS = 100


class ReplicaTimeout:
    """The one timeout for batches, holds and offers.

    It is ``replica.lag.time.max.ms``, or longer while this node's own disk is slow. It also grows for a node that has
    timed out, and is asked again because no other node can replace it.
    """

    def __init__(
        self, parts: NodeParts, rejoins: Rejoins, connection_to: Callable[[int], DialedConnection | None]
    ) -> None:
        self._connection_to = connection_to
        self._parts = parts
        self._rejoins = rejoins

    @property
    def usual_s(self) -> float:
        """The timeout on fast disks."""
        return max(SHORTEST_LAG_MS, self._parts.settings.replica_lag_time_max_ms) / 1000

    def limit_s(self, node_id: int) -> float:
        """The present timeout for this node."""
        return self._parts.disk.scaled_timeout_s(self.usual_s) + self._rejoins.extra_s(
            node_id, self._parts.clock.monotonic()
        )

    def link_advanced_s(self, node_id: int) -> float:
        """When the link to this node last worked off a backlog. A request behind that backlog isn't late yet."""
        connection = self._connection_to(node_id)
        return -inf if connection is None else connection.advanced_s()

    def ran_out(self, node_id: int, waited_s: float) -> None:
        """Record that the node hasn't answered in time."""
        self._rejoins.timed_out(node_id, waited_s)

"""Sets up the communication between partition leaders and transaction coordinators, in both directions.

Leaders ask for *tickets*, which let a transaction write to a partition. Coordinators send the *markers* that end it.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from walrusmq.broker.transactions.markers import AppendMarker, Markers
from walrusmq.broker.transactions.overdue import HangingTransactions
from walrusmq.broker.transactions.tickets import Tickets
from walrusmq.protocol.errors import CoordinatorNotAvailable
from walrusmq.protocol.messages.internal.claim_transactions import ClaimTransactionsRequest
from walrusmq.protocol.messages.internal.issue_tickets import IssueTicketsRequest
from walrusmq.protocol.messages.internal.write_markers import WriteMarkersRequest

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.lifecycle import Lifecycle
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator


class TransactionPeers:
    """Owns a node's tickets, markers and search for hanging transactions. It is created on first use."""

    def __init__(
        self,
        parts: NodeParts,
        led: LedPartitions,
        cluster: Cluster,
        coordinator: Callable[[], TransactionCoordinator],
        append_to_offsets: AppendMarker,
    ) -> None:
        self.tickets = Tickets(parts, cluster, coordinator)
        self.markers = Markers(parts, led, cluster, append_to_offsets)
        self.overdue = HangingTransactions(parts, led, cluster, self.markers, coordinator)
        self.overdue.start()

    async def stop(self) -> None:
        """Cancel all work in progress."""
        await self.overdue.stop()
        await self.tickets.stop()
        await self.markers.stop()


def peer_handlers(lifecycle: Lifecycle, peers: Callable[[], TransactionPeers]) -> Mapping[type, PeerHandler]:
    """The handlers for other nodes' requests. They start the node's `TransactionPeers` on first use."""

    def serving() -> TransactionPeers:
        if not lifecycle.is_serving:
            raise CoordinatorNotAvailable("the node is starting or stopping")
        return peers()

    return {
        IssueTicketsRequest: lambda request, peer: serving().tickets.issue(request, peer),
        WriteMarkersRequest: lambda request, peer: serving().markers.write(request, peer),
        ClaimTransactionsRequest: lambda request, peer: serving().overdue.claim(request),
    }

"""Builds the components that repair and move sealed segments. A one-node cluster imports them only when needed."""

from typing import TYPE_CHECKING

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.repair.holder_changes import HolderChanges
from walrusmq.broker.repair.inventory import Inventory
from walrusmq.broker.repair.reconciler import Reconciler
from walrusmq.broker.repair.repair_space import RepairSpace
from walrusmq.broker.repair.replica_reads import ReplicaReads
from walrusmq.broker.repair.takers import Takers
from walrusmq.broker.repair.transfers import Transfers
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from walrusmq.broker.cluster.peer_handlers import CallPeer, PeerHandler
    from walrusmq.broker.metadata.image import TopicImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.segments.log_config import LogConfig
    from walrusmq.segments.store import SegmentStore


class RepairServices:
    """Owns the repair components, and passes each applied metadata command to them. It can't be restarted."""

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        call_peer: CallPeer,
        log_config: Callable[[TopicImage], LogConfig],
    ) -> None:
        self._image = parts.image
        replica_reads = ReplicaReads(store, call_peer)
        self.transfers = Transfers(parts, store, replica_reads, RepairSpace(parts, store, log_config).check)
        self.changes = HolderChanges(parts, self.transfers, call_peer, log_config)
        self.reconciler = Reconciler(parts, self.changes, Takers(parts, call_peer), log_config)
        self.inventory = Inventory(parts, store, self.changes, replica_reads, log_config)
        self._was_started = False

    def peer_handlers(self) -> dict[type, PeerHandler]:
        """The handlers, by request type."""
        return {HoldSegmentRequest: self.transfers.answer}

    def start(self) -> None:
        """Start repairs, after the node has registered and recovered its partitions. A second call does nothing."""
        if self._was_started:
            return
        self._was_started = True
        self.transfers.is_serving = True
        self._image.subscribe(self._follow)
        self.check_all()

    def check_all(self) -> None:
        """Compare all local files with the metadata, and check that each segment is on the right nodes."""
        self.inventory.catch_up()
        self.reconciler.catch_up()

    async def stop(self) -> None:
        """Abandon all work."""
        if self.transfers.is_serving:
            self._image.unsubscribe(self._follow)
        self._was_started = True
        for part in (self.reconciler, self.inventory, self.transfers):
            await part.stop()

    def _follow(self, change: MetadataChange) -> None:
        if change.affects_everything:
            self.check_all()
        self.inventory.follow(change)
        self.reconciler.follow(change)

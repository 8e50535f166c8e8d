"""Builds and starts a node's partitions, replication, repair and compaction.

`Node` calls the start methods in order. Each registers its cleanup on the exit stack ``opened``, so the parts stop in
reverse order. The *image* is this node's view of the cluster metadata.
"""

import logging
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.cluster.cluster import Cluster
from walrusmq.broker.compaction.cleaner import Cleaner
from walrusmq.broker.data_folder import DataFolder
from walrusmq.broker.forwarding.batch_forwarder import BatchForwarder, IsFailingOver
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.topics import is_compacted
from walrusmq.broker.node_parts import NodeParts, PartitionCallbacks
from walrusmq.broker.on_demand import OnDemand
from walrusmq.broker.partitions.deletion_log import DeletionLog
from walrusmq.broker.partitions.earlier_batches import EarlierBatches
from walrusmq.broker.partitions.found_segments import StartupRepair
from walrusmq.broker.partitions.leases import Leases
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.monitor import Monitor
from walrusmq.broker.partitions.partition_sizes import led_segments, total_replica_size
from walrusmq.broker.partitions.point_keeper import PointKeeper
from walrusmq.broker.partitions.rebalancing import Rebalancing
from walrusmq.broker.partitions.remote_reads import RemoteReads
from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
from walrusmq.broker.partitions.retention import Retention
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.placement.holders import nearest_first
from walrusmq.broker.repair.read_errors import ReadErrors
from walrusmq.broker.repair.scrubber import Scrubber
from walrusmq.segments.resources import NodeCallbacks
from walrusmq.segments.restarts.log_ends import LogEnds
from walrusmq.segments.restarts.verdict import Action, FolderVerdict
from walrusmq.segments.store import SegmentStore

if TYPE_CHECKING:
    from collections.abc import Mapping
    from contextlib import AsyncExitStack

    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.repair.assembly import RepairServices
    from walrusmq.broker.replication.assembly import ReplicationServices
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.log.partition_folder import PartitionFolder
    from walrusmq.segments.reads.readable_partition import ReadablePartition
    from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.node")


class PartitionServices:
    """Owns the components that work on partitions. Those that only a cluster needs are imported on first use."""

    def __init__(self, parts: NodeParts, store: SegmentStore, cluster: Cluster, is_failing_over: IsFailingOver) -> None:
        self._parts = parts
        self._store = store
        self._cluster = cluster

        self.replication = OnDemand(self._new_replication)
        """The components that replicate open segments."""
        self.repair = OnDemand(self._new_repair)
        """The components that repair and move sealed segments."""

        self.leases = Leases(parts.me, parts.image, store.resources.lease, parts.metrics, parts.lifecycle)
        self.leases.on_lapsed = self._answer_waiting_requests

        self.rollovers = Rollovers(parts, store.appends, cluster.call, seals=lambda: self.replication().seals)
        earlier = EarlierBatches(parts.image, parts.settings, parts.clock, cluster.request, parts.awake)
        self.batch_forwarder = BatchForwarder(parts.image, cluster.request, earlier, is_failing_over, parts.awake)
        self.led = LedPartitions(
            me=parts.me,
            image=parts.image,
            settings=parts.settings,
            store=store,
            rollovers=self.rollovers,
            slicer=parts.slicer,
            batch_forwarder=self.batch_forwarder,
            replicate=self._replicate,
        )

        self.remote_reads = RemoteReads(cluster.call, parts.image.is_live, self._nearest_holders)
        self.requested_rollovers = RequestedRollovers(
            parts=parts,
            led=self.led,
            rollovers=self.rollovers,
            call_peer=cluster.call,
            unreachable_nodes=cluster.unreachable_nodes,
            failover=lambda: self.replication().failover,
        )

        deletions = DeletionLog(parts.image, parts.settings)
        self.points = PointKeeper(parts, self.led, store)
        self.retention = Retention(
            clock=parts.clock,
            proposer=parts.proposer,
            led=self.led,
            rollovers=self.rollovers,
            metrics=parts.metrics,
            slicer=parts.slicer,
            deletions=deletions,
            image=parts.image,
            points=self.points,
        )
        self._monitor = Monitor(parts, self.led, self.rollovers, self.retention, store)
        self._rebalancing = Rebalancing(
            parts,
            self.requested_rollovers,
            cluster.call,
            move_replica=lambda move: self.repair().changes.move(move),
            files=store.files,
        )
        self.cleaner = Cleaner(parts, lambda: self.repair().changes, store, self.led)
        self._scrubber = Scrubber(parts, store, lambda: self.repair().transfers.local)

        self._follows_image = self._may_repair = False
        self.lacks_store: list[str] = []
        """A warning for operators, if segments are in an object store that this node isn't configured for."""

        cluster.register_handlers(self._peer_handlers)
        cluster.partitions = PartitionCallbacks(
            total_replica_size=partial(total_replica_size, parts.image, store, parts.slicer),
            led_segments=partial(led_segments, store, parts.slicer),
            balance_progress=lambda: self._rebalancing.progress,
            live_until=self.leases.lasts_until,
            stream_handler=lambda: self.replication().streamed,
        )
        store.appends.ask_about_earlier = earlier.ask_nodes
        store.resources.callbacks = NodeCallbacks(
            remote_reader=self.remote_reads,
            on_corruption=self._report_corruption,
            report_loss=cluster.report_loss,
            on_failed_sync=lambda: self.replication().report_failed_sync(),
        )

    def start_store(self, verdict: FolderVerdict, opened: AsyncExitStack) -> bool:
        """Start the local segment store, before the metadata log is open. Returns as `LogOpener.start`."""
        self.led.defer_opening()
        self._store.node_id = self._parts.me.node_id
        has_lost_journal = self._store.opener.start(self._store.folder, verdict)
        for stop in (
            self._store.stop,
            self.remote_reads.stop,
            self.batch_forwarder.cancel,
            self._stop_replication_parts,
        ):
            opened.push_async_callback(stop)
        return has_lost_journal

    async def open(self, verdict: FolderVerdict, folder: DataFolder, opened: AsyncExitStack) -> None:
        """Repair and open the partitions that this node leads, once it has registered."""
        repair = StartupRepair(self._parts, self._store)
        await repair.run(verdict, self.led)
        if verdict.demands(Action.SKIP_OFFSETS):
            folder.stamps.renew(verdict)
        opened.push_async_callback(self._store.background.run, partial(folder.stamps.renew, verdict))

        self.led.open_all()
        opened.push_async_callback(self.led.stop)

    def follow_image(self) -> None:
        """Open and close partitions as the image changes.

        Call this before subscribing anything that uses partitions.
        """
        self._parts.image.subscribe(self.led.follow)
        self._parts.image.subscribe(self.leases.follow)
        self._parts.disk.on_unreadable = ReadErrors(self._parts.image, self._parts.clock, self._store).found
        self._follows_image = True

        image = self._parts.image
        if self.replication.started is not None or len(image.nodes) > 1 or image.removed_nodes:
            self.replication().start()

    def _answer_waiting_requests(self) -> None:
        """Send producers on to the new leaders. Without a lease, this node may never learn its batches' outcomes."""
        partitions = list(self._store)

        def answer_next() -> bool:
            if partitions and self._must_give_way(partition := partitions.pop()):
                self._store.appends.fail_on_lease_expiry(partition)
            return bool(partitions)

        self._parts.slicer.work_off(answer_next)

    def _must_give_way(self, partition: Partition) -> bool:
        """Batches that all members store are acknowledged without a lease. After an error, they would be sent twice."""
        followers = partition.followers
        if followers is None or not partition.may_be_deposed:
            return False

        has_pending_batches = partition.high_watermark < partition.log_end_offset
        is_advancing = followers.are_advancing() and not self._parts.disk.fault
        return not (has_pending_batches and is_advancing)

    def _nearest_holders(self, partition: ReadablePartition, segment: SealedSegment) -> list[int]:
        return nearest_first(
            self._parts.image, self._parts.me.node_id, segment.holders, turn=partition.index + segment.id
        )

    def _replicate(self, partition: Partition) -> None:
        self.replication().stream.replicate(partition)

    def _new_replication(self) -> ReplicationServices:
        from walrusmq.broker.replication.assembly import ReplicationServices

        replication = ReplicationServices(self._parts, self._store, self._cluster, self.led, self.rollovers)
        if self._follows_image:
            replication.start()
        return replication

    async def _stop_replication_parts(self) -> None:
        self._follows_image = False
        if self.replication.started is not None:
            await self.replication.started.stop()

    def start_background_work(self, opened: AsyncExitStack) -> None:
        """Start the periodic checks. Repair starts as soon as there is another node, an object store or corruption."""
        self._parts.image.subscribe(self._start_repair)
        opened.push_async_callback(self._stop_repair)
        self._may_repair = True
        self._start_repair()
        if len(self._parts.image.nodes) == 1 and self._has_salvaged():  # a backup's file may have been put back
            self.repair().start()

        self._check_store_setting()
        for work in (self._monitor, self._rebalancing, self.cleaner, self._scrubber):
            work.start()
            opened.push_async_callback(work.stop)

    async def note_log_ends(self, opened: AsyncExitStack) -> None:
        """From now on, each backup says how long its open logs must be."""
        store = self._store
        notes_ends = partial(self._parts.image.supports, Feature.LOG_ENDS)
        log_ends = LogEnds(store.resources, store.folder, store.open_logs, self._parts.slicer, notes_ends)
        await log_ends.start()
        opened.push_async_callback(log_ends.stop)

    def _has_salvaged(self) -> bool:
        """Whether a segment has a later generation that compaction doesn't explain."""
        topics = [topic for topic in self._parts.image.topics.values() if not is_compacted(topic, self._parts.settings)]
        segments = (segment for topic in topics for partition in topic.partitions for segment in partition.sealed)
        return any(segment.generation and segment.size_bytes for segment in segments)

    def _report_corruption(self, folder: PartitionFolder, segment: SealedSegment, why: str) -> bool:
        """See `StoreResources.report_corruption`. While the node starts, readers wait, and then report it again."""
        if not self._may_repair:
            return True
        self.repair().start()
        return self.repair().inventory.report_corruption(folder, segment, why)

    def _check_store_setting(self) -> None:
        image = self._parts.image
        if not image.store.owner or self._parts.settings.remote_storage_url is not None:
            return
        if any(tally.is_stored for _, _, partition in image.partitions() for tally in partition.summary.tallies):
            self.lacks_store = [
                "segments are in the object store, and this node has no remote.storage.url: set it again. To do "
                "without the store, first set log.remote.storage.enable=false and remote.snapshot.interval.ms=0 for "
                "all nodes, and let them come back"
            ]
            logger.error("%s", self.lacks_store[0])

    def follower_backlogs(self) -> dict[int, tuple[int, float]]:
        """See `Stream.backlogs`."""
        replication = self.replication.started
        return {} if replication is None else replication.stream.backlogs()

    def _new_repair(self) -> RepairServices:
        from walrusmq.broker.repair.assembly import RepairServices

        return RepairServices(self._parts, self._store, self._cluster.call, self.led.log_config)

    def _start_repair(self, *_: object) -> None:
        image = self._parts.image
        if len(image.nodes) > 1 or image.removed_nodes or image.store.owner:
            self.repair().start()

    async def _stop_repair(self) -> None:
        self._may_repair = False
        self._parts.image.unsubscribe(self._start_repair)
        if self.repair.started is not None:
            await self.repair.started.stop()

    def _peer_handlers(self) -> Mapping[type, PeerHandler]:
        from walrusmq.broker.partitions.peer_requests import PeerRequests
        from walrusmq.broker.repair.replica_reads import ReplicaReads
        from walrusmq.protocol.messages.internal.read_copy import ReadCopyRequest

        reads = PeerRequests(self._parts, self._store, self.led, self._cluster.has_applied)
        handlers = {
            **reads.peer_handlers(),
            **self.requested_rollovers.peer_handlers(),
            **self.repair().peer_handlers(),
        }
        handlers |= self.replication().peer_handlers()
        replica_reads = ReplicaReads(self._store, self._cluster.call)
        return {**handlers, ReadCopyRequest: replica_reads.answer}

"""Builds the components for replication and failover, and passes each applied metadata command to them.

A one-node cluster never imports this.
"""

import asyncio
import logging

from walrusmq.broker.cluster.cluster import Cluster
from walrusmq.broker.cluster.peer_handlers import PeerHandler
from walrusmq.broker.metadata.changes import ImageReplaced, MetadataChange
from walrusmq.broker.metadata.command_encoding import COMMAND_TYPES
from walrusmq.broker.metadata.commands import (
    AssignPartition,
    CommandBatch,
    CreatePartitions,
    CreateTopic,
    DropFollowers,
    EndSession,
    Loss,
    MarkLeaving,
    MarkStopping,
    RegisterNode,
    RolloverSegment,
    SetConfigs,
    SetFeatureLevel,
    UnregisterNode,
)
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.repair.replica_reads import ReplicaReads
from walrusmq.broker.replication.close_requests import CloseHandler, CloseRequests
from walrusmq.broker.replication.drops import STOPPING_TOGETHER_S, Drops
from walrusmq.broker.replication.failover import Failover
from walrusmq.broker.replication.followed_partitions import FollowedPartitions
from walrusmq.broker.replication.followers import Followers
from walrusmq.broker.replication.member_changes import CHECK_AGAIN_S, MemberChanges
from walrusmq.broker.replication.rejoins import Rejoins
from walrusmq.broker.replication.replica_timeout import ReplicaTimeout
from walrusmq.broker.replication.seals import Seals
from walrusmq.broker.replication.stream import ReplicatedSegment, Stream
from walrusmq.broker.replication.watermarks import Watermarks
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages.internal.close_segments import CloseSegmentsRequest, CloseSegmentsResponse
from walrusmq.protocol.messages.internal.probe_node import ProbeNodeRequest, ProbeNodeResponse
from walrusmq.protocol.messages.internal.watch_watermarks import WatchWatermarksRequest
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.runtime.work.work_queue import WorkQueue
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.replication")

MESSAGES = (ProbeNodeRequest, ProbeNodeResponse, CloseSegmentsRequest, CloseSegmentsResponse)
"""The messages that nodes exchange in a failover. Each has only version 0."""
COMMANDS = (EndSession, DropFollowers, RolloverSegment, CommandBatch)


class ReplicationServices:
    """Owns the stream, the followers, the seals and the failover. It answers other nodes once `start` is called."""

    def __init__(
        self, parts: NodeParts, store: SegmentStore, cluster: Cluster, led: LedPartitions, rollovers: Rollovers
    ) -> None:
        self._parts = parts
        self._store = store
        self._cluster = cluster
        self._rollovers = rollovers
        self._tasks = Tasks(logger)
        self._warming_up = Tasks(logger)
        self._has_opened = has_opened = asyncio.Event()

        self.rejoins = Rejoins(lambda: parts.settings.replica_rejoin_ms / 1000, cluster.steady_links_s)
        replica_timeout = ReplicaTimeout(parts, self.rejoins, cluster.stream_to)
        self.stream = Stream(
            parts.image,
            parts.metrics,
            store.appends,
            cluster.stream_to,
            replica_timeout,
            on_lost=self._lost,
            on_failed_sync=self.report_failed_sync,
        )
        self._watermarks = Watermarks(parts.image, parts.slicer, led, cluster)
        self.followed = FollowedPartitions(parts, store, cluster.call, led.log_config)
        self._followers = Followers(parts, store, led.log_config, has_opened, self.followed.raise_high_watermarks)

        self.close_handler = CloseHandler(parts, store, ReplicaReads(store, cluster.call), led.log_config, has_opened)
        requests = CloseRequests(parts, cluster.call, self.close_handler, replica_timeout)
        self.seals = Seals(parts, requests, self.rejoins, led.moves)
        self.failover = Failover(
            parts=parts,
            store=store,
            led=led,
            requests=requests,
            handler=self.close_handler,
            seals=self.seals,
            slots=rollovers.slots,
            is_copy=cluster.is_copy,
        )

        self._drops = Drops(parts, led, rollovers, cluster.is_connected)
        self._member_changes = MemberChanges(parts, led, rollovers, self._drops, self.rejoins)
        self._postponed_losses = WorkQueue(self._reconsider_loss, 1, logger, "checking lost followers")
        self.streamed = self._followers.streamed

    def peer_handlers(self) -> dict[type, PeerHandler]:
        """The handlers, by request type."""
        return {CloseSegmentsRequest: self.close_handler.answer_all, WatchWatermarksRequest: self._watermarks.answer}

    def start(self) -> None:
        """Start reacting to metadata changes. Call this after the node has registered and opened its partitions."""
        if not self._has_opened.is_set():
            self._has_opened.set()
            self._parts.image.subscribe(self._follow)
            self.followed.start()
            self._member_changes.start()
            self.failover.check_soon()
            self._warming_up.run(self._warm_up(), "compiling a failover's codecs")

    async def _warm_up(self) -> None:
        await self._parts.slicer.run(compile_codecs())

    async def stop(self) -> None:
        """Cancel all work, and take no more batches."""
        if self._has_opened.is_set():
            self._has_opened.clear()
            self._parts.image.unsubscribe(self._follow)
        self.stream.stop()
        await self._postponed_losses.stop()
        await self._drops.stop()
        await self.followed.stop()
        for part in (self.failover, self._member_changes, self._followers, self.close_handler, self._store.followed):
            await part.stop()
        await self._tasks.end()
        await self._warming_up.end()

    def _follow(self, change: MetadataChange) -> None:
        self.followed.follow(change)

        command = change.command
        if isinstance(command, ImageReplaced):
            self._drops.catch_up()

        match command:
            case RolloverSegment():
                self._rolled_over(command)
            case DropFollowers():
                self._drops.stop_counting(change.result_as(list))
                self._member_changes.check_soon()
            case MarkStopping():
                self._member_changes.check_later(STOPPING_TOGETHER_S)
            case RegisterNode() | EndSession() | UnregisterNode():
                self._node_changed(command)
            case _ if change.affects_everything or isinstance(command, SetConfigs):
                self._followers.catch_up()
                self.failover.check_soon()
                self._member_changes.check_soon()
            case CreateTopic() | CreatePartitions():
                self.failover.check_soon()
                self._member_changes.check_later()
            case AssignPartition() | MarkLeaving() | SetFeatureLevel():
                self._member_changes.check_soon()

    def _rolled_over(self, command: RolloverSegment) -> None:
        key = (command.topic_id, command.partition)
        me = self._parts.me.node_id
        if command.confirmed_by and (command.leader != me or command.reason == RolloverReason.LEADER_LOST):
            self._store.end_replica(self._parts.image.topics[command.topic_id].name, key, command.segment_id)
        else:
            self._store.followed.end(key)

        if command.reason == RolloverReason.LEADER_LOST:
            self.failover.restart_wait()
        if command.next_leader == me:
            self._member_changes.check_new_segment(*key)

    def _node_changed(self, command: RegisterNode | EndSession | UnregisterNode) -> None:
        self._followers.node_changed(command.node_id)
        self.stream.node_ended(command.node_id)

        if isinstance(command, RegisterNode):
            self.rejoins.record_start(command.node_id, self._parts.clock.monotonic())
            if command.node_id == self._parts.me.node_id:
                self.rejoins.forget_failures()
            elif command.loss == Loss.ANY and any(self._parts.image.nodes[command.node_id].losses):
                # A node whose syncs keep failing reports one loss after another, so avoid it as a follower for a while.
                # This doesn't affect a new node, which has no recorded losses.
                self._back_off_from(command.node_id)

        self.failover.check_soon()
        self._member_changes.check_soon()

    def _lost(self, partition: Partition, node_id: int) -> None:
        parts = self._parts
        topic = parts.image.topics.get(partition.topic_id)
        if topic is None or partition.is_gone:
            return

        has_stopped = parts.image.is_stopping(node_id) or not parts.image.is_live(node_id)
        if has_stopped and parts.lifecycle.keeps_lost_members:
            self._member_changes.check_later()
            return

        # It may have stopped without a mark. If it only reconnects, no command shows that, so the loss is kept here.
        if not self._cluster.is_connected(node_id) and parts.lifecycle.keeps_lost_members:
            self._postponed_losses.add_later((partition, node_id), CHECK_AGAIN_S)
            return

        if node_id in parts.image.current_members(topic.partitions[partition.index]):
            self._back_off_from(node_id)
        if not self._drops.request((partition.topic_id, partition.index)):
            self._rollovers.begin(partition, RolloverReason.REPLICA_LOST)

    async def _reconsider_loss(self, loss: tuple[Partition, int]) -> None:
        partition, node_id = loss
        if isinstance(segment := partition.followers, ReplicatedSegment) and node_id in segment.lost:
            self._lost(partition, node_id)

    def _back_off_from(self, node_id: int) -> None:
        self.rejoins.record_failure(node_id, self._parts.clock.monotonic())

    def report_failed_sync(self) -> None:
        """Tell the cluster, in the background, that this node may have lost records."""
        if not self._tasks:
            self._tasks.run(self._cluster.report_loss(), "reporting a failed sync")


def compile_codecs() -> Steps[None]:
    """Compile the codecs of a failover's messages. On first use, that would delay each step while producers wait.

    Each step compiles one function, in a few milliseconds.
    """
    versions: dict[type, int] = dict.fromkeys(MESSAGES, 0)
    versions |= {kind.command: len(kind.levels) - 1 for kind in COMMAND_TYPES if kind.command in COMMANDS}

    for message, version in versions.items():
        yield
        _ = codec(message, version).decode
        yield
        _ = codec(message, version).encode_parts

"""The follower's side of reads from followers: the partitions that consumers read here, although other nodes lead them.

A partition is opened for its first reader, and closed when it has none. In between, this node keeps asking the leader
for its *watermarks* (see ``watermarks``). If the leader doesn't confirm the segment, the readers are sent to it. So no
reader waits long on a follower that was left behind.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from walrusmq.broker.cluster.peer_handlers import CallPeer
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    CompactSegment,
    DeleteTopic,
    DropFollowers,
    MoveLogStart,
    MoveSegment,
    RolloverSegment,
    SetConfigs,
    SetHolders,
)
from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.replication.watermarks import MAX_WATERMARKS, WATCH_S
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.internal.stream_batches import Watermark
from walrusmq.protocol.messages.internal.watch_watermarks import WatchedPartition, WatchWatermarksRequest
from walrusmq.runtime.timing.time_slicer import batches
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.follower.consumer_reads import FollowedPartition
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import PartitionKey
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.replication")

RENEW_S = WATCH_S / 3
"""How often the leaders are asked again. Partitions without readers are closed then, and doubted ones get a new try."""
ASK_TIMEOUT_MS = 2_000
"""How long readers wait for a leader that doesn't tell its watermarks."""


class FollowedPartitions:
    """Opens a `FollowedPartition` on demand, and keeps it in step with the leader and the metadata."""

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        call_peer: CallPeer,
        log_config: Callable[[TopicImage], LogConfig],
    ) -> None:
        self._me = parts.me
        self._image = parts.image
        self._slicer = parts.slicer
        self._store = store
        self._call_peer = call_peer
        self._log_config = log_config
        self._tasks = Tasks(logger)

        self._partitions: dict[PartitionKey, FollowedPartition] = {}
        self._unasked: dict[int, dict[FollowedPartition, None]] = {}
        """By leader, the partitions for its next request. A leader is listed for as long as a task asks it."""
        self._is_renewing = False
        self._is_started = False

    def start(self) -> None:
        """Begin to serve readers. The caller passes each change of the metadata to `follow` from now on."""
        self._is_started = True

    async def stop(self) -> None:
        """Close all partitions."""
        self._is_started = False
        await self._tasks.end()
        while self._partitions:
            self._partitions.popitem()[1].close()

    def get(self, topic: TopicImage, index: int) -> FollowedPartition | None:
        """The partition, if consumers may read it here."""
        key = (topic.id, index)
        if not self._may_serve(topic.partitions[index]):
            return None

        partition = self._partitions.get(key) or self._open(topic, index)
        partition.was_read = True
        partition.use_replica(self._store.followed.get(key))
        return None if partition.is_doubted else partition

    def _may_serve(self, partition: PartitionImage) -> bool:
        """Without a lease, this node may not learn that the partition has gone on without it."""
        if not (self._is_started and self._store.resources.lease.is_valid and self._image.has_leader(partition)):
            return False
        return self._me.node_id in self._image.current_members(partition)[1:]

    def _open(self, topic: TopicImage, index: int) -> FollowedPartition:
        image = topic.partitions[index]
        partition = self._partitions[topic.id, index] = self._store.open_followed(
            topic=topic.name,
            key=(topic.id, index),
            config=self._log_config(topic),
            sealed=image.sealed,
            segment=image.open,
            log_start_offset=image.log_start_offset,
        )

        self._ask_soon(partition)
        if not self._is_renewing:
            self._is_renewing = True
            self._tasks.run(self._keep_renewing(), "asking leaders for their high watermarks")
        return partition

    def raise_high_watermarks(self, watermarks: Iterable[Watermark]) -> None:
        """Let the readers go on to the offsets that a leader has sent."""
        for told in watermarks:
            key = (told.topic_id, told.partition)
            partition = self._partitions.get(key)
            if partition is not None and partition.log.segment.id == told.segment_id:
                partition.use_replica(self._store.followed.get(key))
                partition.raise_high_watermark(told.high_watermark, told.position, told.last_stable_offset)

    def follow(self, change: MetadataChange) -> None:
        """Close the partitions that an applied command has outdated. Their readers open them again."""
        if not self._partitions:
            return

        match command := change.command:
            case RolloverSegment() | MoveLogStart() | CompactSegment() | MoveSegment() | SetHolders():
                if (partition := self._partitions.get((command.topic_id, command.partition))) is not None:
                    self._close(partition)
            case _ if change.affects_everything or isinstance(command, DeleteTopic | DropFollowers | SetConfigs):
                self._close_all()

    def _close(self, partition: FollowedPartition) -> None:
        del self._partitions[partition.topic_id, partition.index]
        partition.close()

    def _close_all(self) -> None:
        outdated = self._partitions
        self._partitions = {}

        def close_next() -> bool:
            outdated.popitem()[1].close()
            return bool(outdated)

        self._slicer.work_off(close_next)

    async def _keep_renewing(self) -> None:
        try:
            while self._partitions:
                await asyncio.sleep(RENEW_S)
                async for key in self._slicer.each(list(self._partitions)):
                    if (partition := self._partitions.get(key)) is not None:
                        self._renew(partition)
        finally:
            self._is_renewing = False

    def _renew(self, partition: FollowedPartition) -> None:
        if partition.is_doubted or not partition.has_readers:
            self._close(partition)
        else:
            partition.was_read = False
            self._ask_soon(partition)

    def _ask_soon(self, partition: FollowedPartition) -> None:
        leader = partition.log.segment.leader
        if leader not in self._unasked:
            self._unasked[leader] = {}
            self._tasks.run(self._ask_for_all(leader), f"asking node {leader} for its high watermarks")
        self._unasked[leader][partition] = None

    async def _ask_for_all(self, leader: int) -> None:
        try:
            while unasked := list(self._unasked[leader]):
                self._unasked[leader].clear()
                await asyncio.gather(*map(partial(self._ask, leader), batches(unasked, MAX_WATERMARKS)))
        finally:
            del self._unasked[leader]

    async def _ask(self, leader: int, partitions: Sequence[FollowedPartition]) -> None:
        await self._slicer.next()
        watched = [WatchedPartition(topic_id=partition.topic_id, partition=partition.index) for partition in partitions]
        request = WatchWatermarksRequest(applied_index=self._image.applied_index, partitions=watched)
        try:
            watermarks: list[Watermark] = (await self._call_peer(leader, request, ASK_TIMEOUT_MS)).watermarks
        except (KafkaError, TransportError) as error:
            logger.debug("node %d doesn't tell its high watermarks, so their readers are sent there: %s", leader, error)
            watermarks = []

        self.raise_high_watermarks(watermarks)
        confirmed = {(told.topic_id, told.partition, told.segment_id) for told in watermarks}
        for partition in partitions:
            if (partition.topic_id, partition.index, partition.log.segment.id) not in confirmed:
                partition.doubt()

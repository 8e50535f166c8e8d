"""Opens, updates and closes the partitions that this node leads, as metadata commands are applied.

The *image* is this node's view of the cluster metadata. A replicated segment is *fenced* once its leader's session has
ended: it accepts no more records, and waits for a failover.
"""

import errno
import logging
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from operator import attrgetter
from typing import Any, NamedTuple

from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.forwarding.batch_forwarder import BatchForwarder
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    ALL_NODES,
    CompactSegment,
    CreateTopic,
    DeleteTopic,
    EndSession,
    HideTopic,
    MoveLogStart,
    MoveSegment,
    RegisterNode,
    ResourceType,
    RestoreTopic,
    RolloverSegment,
    SetConfigs,
    SetHolders,
    UnregisterNode,
)
from walrusmq.broker.metadata.image import ClusterImage, TopicKey
from walrusmq.broker.metadata.image_parts import HoldersChanged, PartitionImage, RolledOver, TopicImage
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.metadata.restore_points import former_name
from walrusmq.broker.metadata.topics import SCHEMAS_TOPIC, configs_in_effect, is_internal
from walrusmq.broker.partitions.earlier_batches import EarlierBatches
from walrusmq.broker.partitions.move_waits import MOVE_WAIT_S
from walrusmq.broker.partitions.moves import Moves
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.partitions.topic_traffic import TopicTraffic
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.topic_configs import log_config
from walrusmq.protocol.errors import (
    FencedLeaderEpoch,
    KafkaError,
    KafkaStorageError,
    NotLeaderOrFollower,
    UnknownTopicId,
    UnknownTopicOrPartition,
)
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue
from walrusmq.segments.leader.append_queue import AppendQueue
from walrusmq.segments.leader.chain_changes import move_log_start, switch_generation, switch_holders
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.opening import OpenedLog
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenSegment, PartitionKey, SealedSegment, place_of
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.partitions")

#: How many created topics are logged one by one in a period of `LogBudget.summed`, and how many deleted ones.
TOPIC_LINES = 50


NO_EPOCH = -1
"""Sent by a client that doesn't know the leader epoch."""
PARTITIONS_AT_ONCE = 200
"""Partitions that are closed or configured before other work gets its turn."""
MAX_SHARED_CONFIGS = 1000
OPEN_RETRY_POLICY = RetryPolicy(1.0, 30.0)
"""The pauses between attempts to open a partition. They don't grow while it only waits for disk space."""

type Topic = dict[int, Partition]


class _Opening(NamedTuple):
    """A partition that couldn't be opened. See `LedPartitions.open_later`."""

    key: PartitionKey
    lacks_space: bool
    prepare: Callable[[], Awaitable[None]] | None


class LedPartitions:
    """The open partitions that this node leads. Produce and Fetch look them up in `by_name` and `by_id`.

    A partition without files is opened, and added to the tables, when it is first used (`get`). A topic of 10,000
    partitions is created in a moment, and those that nobody uses cost next to nothing.
    """

    __slots__ = (
        "_configs",
        "_has_registry",
        "_image",
        "_me",
        "_openings",
        "_replicate",
        "_rollovers",
        "_settings",
        "_slicer",
        "_store",
        "_tasks",
        "_topic_lines",
        "batch_forwarder",
        "by_id",
        "by_name",
        "is_starting",
        "moves",
        "traffic",
        "unopened",
    )

    def __init__(
        self,
        me: NodeIdentity,
        image: ClusterImage,
        settings: Settings,
        store: SegmentStore,
        rollovers: Rollovers,
        slicer: TimeSlicer,
        batch_forwarder: BatchForwarder,
        replicate: Callable[[Partition], None],
    ) -> None:
        self._me = me
        self._image = image
        self._settings = settings
        self._store = store
        self._rollovers = rollovers
        self.batch_forwarder = batch_forwarder
        self.moves = Moves()
        self._slicer = slicer

        self._tasks = Tasks(logger)
        self._openings = WorkQueue(
            self._try_opening, PARTITIONS_AT_ONCE, logger, "opening a partition", OPEN_RETRY_POLICY
        )
        self._topic_lines = LogBudget.summed(logger, "topics", lines=2 * TOPIC_LINES, per_source=TOPIC_LINES)
        self._has_registry = False
        self._configs: dict[tuple[bool, bool, frozenset[tuple[str, str]]], LogConfig] = {}
        """Keyed by a topic's overrides, so that topics with the same overrides share one object."""

        self.by_id: dict[bytes, Topic] = {}
        self.by_name: dict[str, Topic] = {}
        self.traffic = TopicTraffic()
        self._replicate = replicate
        """Begins to stream a new open segment to its followers."""
        self.is_starting = False
        """While this is set, `get` opens no partition. See `defer_opening`."""
        self.unopened: dict[PartitionKey, str] = {}
        """The partitions that stay closed until their files can be used, and why."""

    @property
    def appends(self) -> AppendQueue:
        """The queue that all appends go through."""
        return self._store.appends

    @property
    def node_id(self) -> int:
        """This node's id."""
        return self._me.node_id

    def get(self, topic: TopicKey, index: int) -> Partition | None:
        """The partition if this node leads it.

        Never raises: a partition without files is opened without creating any. Only its id finds a hidden topic.
        """
        known = self._image.topics.get(topic) if isinstance(topic, bytes) else self._image.topic(topic)
        if known is None:
            return None

        opened = self.by_id.get(known.id)
        if opened is not None and index in opened:
            return opened[index]

        if not 0 <= index < len(known.partitions) or not self.leads(known.partitions[index]):
            return None
        return None if self.is_starting or (known.id, index) in self.unopened else self._open(known, index)

    def is_changing_leader(self, topic: TopicKey, index: int) -> bool:
        """Whether a rollover may be about to take a partition from this node, or to bring it here."""
        known = self._image.topic(topic)
        if known is None or not 0 <= index < len(known.partitions) or len(self._image.nodes) == 1:
            return False

        partition = self.by_id.get(known.id, {}).get(index)
        if partition is not None:
            return not partition.is_open
        return self._store.offers.has_recent((known.id, index), known.partitions[index].open.id + 1, MOVE_WAIT_S)

    def leads(self, partition: PartitionImage) -> bool:
        """Whether this node leads the open segment, and the segment isn't fenced."""
        return partition.open.leader == self._me.node_id and not self._image.is_fenced(partition)

    @property
    def earlier(self) -> EarlierBatches:
        """The batches that this node has forwarded or refused."""
        return self.batch_forwarder.earlier

    def must_wait(self, sender: int) -> bool:
        """Whether the next batches of a sender (a client connection) must wait for its forwarded batches to finish.

        If this node leads the partition again, new batches could overtake the forwarded ones. Senders also wait while
        forwarded batches use too much memory.
        """
        forwarded = self.batch_forwarder.forwarded.get(sender)
        if forwarded is None:
            return False

        if forwarded.checked_index != self._image.applied_index:  # only the metadata log brings a partition back
            if any(self.get(*key) is not None for key in forwarded.counts):
                return True
            forwarded.checked_index = self._image.applied_index
        return self.batch_forwarder.is_full

    def find(self, topic: str, index: int, current_leader_epoch: int) -> Partition:
        """The partition, if this node leads it and the client's leader epoch is current or unset.

        Raises NotLeaderOrFollower, UnknownTopicOrPartition, FencedLeaderEpoch or UnknownLeaderEpoch.
        """
        partition = self.by_name.get(topic, {}).get(index) or self.get(topic, index)
        if partition is None or partition.is_hidden:
            raise self.why_not_led(topic, index)
        if partition.may_be_deposed:
            raise NotLeaderOrFollower(f"no controller answers, so another node may lead {partition} by now")

        if current_leader_epoch < NO_EPOCH:
            # Check this here, because `check_leader_epoch` treats any negative epoch as unset, as Kafka's Fetch does.
            raise FencedLeaderEpoch(f"{current_leader_epoch} isn't a valid leader epoch")
        partition.check_leader_epoch(current_leader_epoch)
        return partition

    def why_not_led(self, topic: TopicKey, index: int) -> KafkaError:
        """The error for a partition that this node doesn't lead."""
        known = self._image.topic(topic)
        if known is None:
            if isinstance(topic, bytes):
                return UnknownTopicId(f"there is no topic with id {topic.hex()}")
            return UnknownTopicOrPartition(f"there is no topic {topic}")

        if not 0 <= index < len(known.partitions):
            return UnknownTopicOrPartition(
                f"topic {known.name} has {len(known.partitions)} partitions, and no partition {index}"
            )
        if (known.id, index) in self.unopened:
            return KafkaStorageError(f"{known.name}/{index} can't be opened: the log of its node says why")
        return NotLeaderOrFollower(f"node {self._me.node_id} doesn't lead {known.name}/{index}")

    def defer_opening(self) -> None:
        """Open no partition until `open_all`. At startup, the metadata may not match the files yet."""
        self.is_starting = True

    def open_all(self) -> None:
        """At startup, open partitions with files, set aside unknown ones, and seal segments after a crash."""
        self.is_starting = False
        self._set_configs(self._image.topics.values())  # they may have changed during the start
        self._open_with_files()
        self._settle_losses()

        known = {(topic.id, index) for topic, index, _ in self._image.partitions()}
        self._store.folders.clear_strays(known, self._image.deleted_topics)
        for partition in self:
            self._seal_after_crash(partition)

    def _seal_after_crash(self, partition: Partition) -> None:
        if partition.recovery is not None and partition.recovery.needs_rollover:
            self._rollovers.begin(partition, RolloverReason.RECOVERY)

    async def stop(self) -> None:
        """Abandon background work. The next start finishes it."""
        await self._openings.stop()
        await self._tasks.end()
        self._topic_lines.flush()

    def __iter__(self) -> Any:
        for partitions in list(self.by_id.values()):
            yield from list(partitions.values())

    def _catch_up(self) -> None:
        """Bring all partitions in line with the image, as if any skipped commands had been applied."""
        self.moves.image_replaced(set(self._image.topics))

        held = [key for key in self._store.found_of(self._image.deleted_topics) if self._store.get(*key) is None]
        self._for_each(held, lambda key: self._store.remove(*key), "removing the segments of deleted topics")
        for topic_id in self.by_id.keys() - self._image.topics.keys():
            self._close_topic(topic_id)

        self._follow_names(list(self._image.topics.values()))
        self._set_configs(self._image.topics.values())
        for topic in self._image.topics.values():
            for index, partition in list(self.by_id.get(topic.id, {}).items()):
                self._catch_up_with(partition, topic.partitions[index])
        self._open_with_files()

    def _catch_up_with(self, partition: Partition, image: PartitionImage) -> None:
        """Catch up one partition. If more than its open segment was sealed, other nodes must have led it meanwhile."""
        last = partition.log.segment
        if image.open.id == last.id and self._image.is_fenced(image):
            self._step_down(partition)
            return
        if image.open.leader != self._me.node_id and not last.is_replicated:
            self._hand_over(partition)
            return

        is_next = image.open.id == last.id + 1 and not last.is_replicated and self.leads(image)
        if image.open.id != last.id and not is_next:
            self._leave(partition)  # and reopen it with the previous leader's producer state
            self._reject(partition, f"{partition} has had other segments meanwhile")
            return
        if is_next:
            self._opened_next(
                partition, image.open, next((segment for segment in image.sealed if segment.id == last.id), None)
            )

        self._follow_log_start(partition, image)
        known = {segment.id: segment for segment in image.sealed}
        for segment in partition.chain.sealed[::-1]:  # a merged segment comes before its other pieces
            self._replace_sealed(partition, segment, known.get(segment.id))

    def follow(self, change: MetadataChange) -> None:
        """Update this node's files for an applied command."""
        command = change.command

        match command:
            case RolloverSegment():
                self._rolled_over(command, change.result_as(RolledOver))

            case CreateTopic():
                self._log_topic("created", change.result_as(TopicImage))
            case DeleteTopic():
                self._log_topic("erased" if command.deleted_ms else "deleted", change.result_as(TopicImage))
                self._delete_topic(change.result_as(TopicImage))
            case HideTopic():
                self._log_topic("deleted", change.result_as(TopicImage))
                self._follow_names([change.result_as(TopicImage)])
            case RestoreTopic():
                self._log_topic("restored", change.result_as(TopicImage))
                self._restore(command, change.result_as(TopicImage))

            case MoveLogStart() if (partition := self._named_by(command)) is not None:
                self._follow_log_start(partition, self._image.partition(command.topic_id, command.partition))
            case CompactSegment() if (partition := self._named_by(command)) is not None:
                switch_generation(partition, command.segment_id, change.optional_result_as(SealedSegment))
                self._update_previous_segment(partition, command.segment_id)
            case MoveSegment() if (partition := self._named_by(command)) is not None:
                switch_holders(partition, change.result_as(SealedSegment))
            case SetHolders() if (partition := self._named_by(command)) is not None:
                changed = change.result_as(HoldersChanged)
                self._replace_sealed(partition, changed.old, changed.new)
                self._update_previous_segment(partition, command.segment_id)

            case RegisterNode() | EndSession() | UnregisterNode() if command.node_id == self._me.node_id:
                self.moves.stop_serving_moved()
                for partition in self:
                    if partition.followers is not None:
                        self._step_down(partition)

            case SetConfigs():
                self._configure(command)
            case _ if change.affects_everything:
                self._catch_up()

    def _log_topic(self, did: str, topic: TopicImage) -> None:
        if self._topic_lines.admits(did):
            logger.info("%s topic %s (partitions: %d)", did, former_name(topic.name), len(topic.partitions))

    def _follow_names(self, topics: list[TopicImage]) -> None:
        """Rename the partitions of the topics that were hidden or restored. One may have taken another's name."""
        renamed = [(topic, opened) for topic in topics if (opened := self.by_id.get(topic.id))]
        renamed = [(topic, opened) for topic, opened in renamed if self.by_name.get(topic.name) is not opened]
        for _, opened in renamed:
            old_name = next(iter(opened.values())).topic
            del self.by_name[old_name]
            self.traffic.forget(old_name)

        for topic, opened in renamed:
            self.by_name[topic.name] = opened
            for partition in opened.values():
                partition.topic = topic.name
            self._for_each(list(opened.values()), self._announce_name, "renaming a topic")

    def _announce_name(self, partition: Partition) -> None:
        if self.by_id.get(partition.topic_id, {}).get(partition.index) is partition:
            self._configure_one(partition)
            self.traffic.stop_counting(partition)
            self.traffic.start_counting(partition, self._settings.metrics_partitions)
            partition.notify()  # a waiting reader must learn that the topic is gone

    def _restore(self, command: RestoreTopic, topic: TopicImage) -> None:
        self._follow_names([topic])
        for start in command.starts:
            if (partition := self.by_id.get(topic.id, {}).get(start.partition)) is not None:
                partition.log_start_offset = start.offset

    def _follow_log_start(self, partition: Partition, image: PartitionImage) -> None:
        """Take over the log start, which a restore may have lowered, and drop what the image has dropped."""
        kept = {segment.id: segment for segment in image.deleted_segments()}
        partition.log_start_offset = min(partition.log_start_offset, image.log_start_offset)
        dropped = move_log_start(partition, image.log_start_offset, kept)
        if kept:
            for segment in dropped:
                self._update_previous_segment(partition, segment.id)

    def _open_with_files(self) -> None:
        for topic, index, image in self._image.partitions():
            has_files = bool(image.sealed) or self._store.opener.has_files((topic.id, index))
            if not has_files or index in self.by_id.get(topic.id, ()):
                continue
            if self.leads(image) and (topic.id, index) not in self.unopened:
                try:
                    self._open(topic, index)
                except OSError as error:
                    self.open_later(topic, index, error)

    def open_later(
        self, topic: TopicImage, index: int, error: Exception, prepare: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        """Keep a partition closed because its files can't be used, and keep trying to open it.

        ``prepare`` must succeed first. It may raise OSError or KafkaError.
        """
        folder = self._store.folder_of(topic.name, topic.id, index).path
        why = self.unopened[topic.id, index] = f"{topic.name}-{index} can't be opened from {folder}: {error}"
        logger.error("%s. The node continues without it, and keeps trying", why)

        lacks_space = isinstance(error, OSError) and error.errno == errno.ENOSPC
        self._open_again(_Opening((topic.id, index), lacks_space, prepare))

    def _open_again(self, opening: _Opening) -> None:
        if opening.lacks_space:
            self._openings.add_later(opening, OPEN_RETRY_POLICY.first_s)
        else:
            self._openings.retry(opening)

    async def _try_opening(self, opening: _Opening) -> None:
        if opening.key not in self.unopened:
            return
        if self.is_starting:
            self._open_again(opening)
            return

        topic_id, index = opening.key
        try:
            if opening.prepare is not None and self._led_topic(topic_id, index):
                await opening.prepare()
            scanned = await self._scan_ahead(topic_id, index)
            if (topic := self._led_topic(topic_id, index)) is not None:
                self._seal_after_crash(self._open(topic, index, scanned))
                logger.info("%s-%d is open now", topic.name, index)
        except (OSError, KafkaError) as error:
            logger.debug("a partition still can't be opened: %s", error)
            self._open_again(opening)
        else:
            del self.unopened[opening.key]
            self._settle_losses()

    async def _scan_ahead(self, topic_id: bytes, index: int) -> OpenedLog | None:
        if (topic := self._led_topic(topic_id, index)) is None:
            return None
        key = (topic_id, index)
        image = topic.partitions[index]
        return await self._store.opener.scan_ahead(topic.name, key, image.sealed, image.open, image.log_start_offset)

    def _settle_losses(self) -> None:
        if not self.unopened:  # otherwise the next start needs the same evidence
            self._store.opener.settle_losses()

    def _led_topic(self, topic_id: bytes, index: int) -> TopicImage | None:
        topic = self._image.topics.get(topic_id)
        return topic if topic is not None and self.leads(topic.partitions[index]) else None

    def _open(self, topic: TopicImage, index: int, scanned: OpenedLog | None = None) -> Partition:
        image = topic.partitions[index]
        partition = self._store.open_partition(
            topic=topic.name,
            topic_id=topic.id,
            index=index,
            config=self.log_config(topic),
            sealed=image.sealed,
            open_segment=image.open,
            log_start_offset=image.log_start_offset,
            request_rollover=self._rollovers.begin,
            scanned=scanned,
        )
        self.traffic.start_counting(partition, self._settings.metrics_partitions)

        partitions = self.by_id.get(topic.id)
        if partitions is None:
            partitions = self.by_id[topic.id] = self.by_name[topic.name] = {}
        partitions[index] = partition

        if image.open.is_replicated:
            self._replicate(partition)
        if image.copies != 1 and len(image.open.members) < min_insync(self._image, image, partition.config):
            self._rollovers.begin(partition, RolloverReason.REPLICA_GAINED)
        return partition

    def _delete_topic(self, topic: TopicImage) -> None:
        opened = self.by_id.get(topic.id, {})
        elsewhere = [index for index in range(len(topic.partitions)) if index not in opened]
        self._close_topic(topic.id)
        self.traffic.forget(topic.name)
        self.moves.forget(topic.id)

        # This node may also hold segments of the partitions that aren't open here.
        self._for_each(elsewhere, lambda index: self._store.remove(topic.id, index), "removing a topic's segments")

    def _close_topic(self, topic_id: bytes) -> None:
        partitions = list(self.by_id.pop(topic_id, {}).values())
        if partitions:
            self.by_name.pop(partitions[0].topic, None)

        store = self._store
        # Delete files only if the metadata records a deletion. A topic may also be missing because the metadata was
        # restored from an older backup.
        let_go = store.remove if topic_id in self._image.deleted_topics else store.set_aside

        def close(partition: Partition) -> None:
            self.traffic.stop_counting(partition)
            let_go(topic_id, partition.index)

        self._for_each(partitions, close, "closing a topic")

    def _for_each[T](self, partitions: list[T], do: Callable[[T], None], name: str) -> None:
        """Process the first partitions now, and the rest in slices: there may be thousands."""
        for partition in partitions[:PARTITIONS_AT_ONCE]:
            do(partition)
        if len(partitions) > PARTITIONS_AT_ONCE:
            self._tasks.run(self._in_slices(partitions[PARTITIONS_AT_ONCE:], do), name)

    async def _in_slices[T](self, partitions: list[T], do: Callable[[T], None]) -> None:
        async for partition in self._slicer.each(partitions):
            do(partition)

    def _named_by(
        self, command: RolloverSegment | MoveLogStart | CompactSegment | MoveSegment | SetHolders
    ) -> Partition | None:
        return self.by_id.get(command.topic_id, {}).get(command.partition)

    def _rolled_over(self, command: RolloverSegment, rolled: RolledOver) -> None:
        self.moves.rolled_over(command.topic_id, command.partition, command.reason, rolled)
        self.batch_forwarder.resume_forwarding((command.topic_id, command.partition))

        partition = self._named_by(command)
        if partition is not None and command.is_discard:  # its unacknowledged batches are dropped, so it starts afresh
            self._reject(partition, f"{partition} has discarded its deleted records")
            self._leave(partition)
            partition = None

        leader = rolled.open.leader
        if partition is None:
            if leader == self._me.node_id and self._image.partition(command.topic_id, command.partition).sealed:
                self.get(command.topic_id, command.partition)  # for retention and compaction, even if no client uses it
            return

        partition.was_sealed(rolled.sealed)
        if leader == self._me.node_id:
            is_in_chain = self._image.partition(command.topic_id, command.partition).sealed[-1:] == [rolled.sealed]
            self._opened_next(partition, rolled.open, rolled.sealed if is_in_chain else None)
        else:
            self._hand_over(partition)

    def _hand_over(self, partition: Partition) -> None:
        """Forward the queued batches to the node that leads the partition now."""
        self.moves.handed_over(partition.topic_id, partition.index)
        self._leave(partition)
        waiting = self._store.appends.hand_over(partition)

        # Batches of internal topics aren't forwarded: the new coordinator loads the log once, and would miss them.
        if partition.config.is_reserved:
            for queued in waiting:
                queued.done(partition.gone_error())
        else:
            self.batch_forwarder.begin(partition, waiting)

    def _leave(self, partition: Partition) -> None:
        """Close a partition that another node now leads."""
        self._forget(partition)
        self._store.release(partition.topic_id, partition.index)

    def _step_down(self, partition: Partition) -> None:
        """Close a partition whose open segment is fenced.

        Its queued batches are refused instead of forwarded, because the failover may drop the batches before them.
        """
        self._forget(partition)
        self._reject(partition, f"node {self._me.node_id} no longer leads {partition}")
        self._store.step_down(partition)

    def _reject(self, partition: Partition, why: str) -> None:
        partition.stop()
        self.earlier.remember_refusals(partition)
        for waiting in self._store.appends.hand_over(partition):
            self.earlier.remember(partition.topic_id, partition.index, waiting.batch)
            waiting.done(NotLeaderOrFollower(f"{why}: nothing was written"))

    def _forget(self, partition: Partition) -> None:
        partitions = self.by_id[partition.topic_id]
        del partitions[partition.index]
        self.batch_forwarder.forget_gaps((partition.topic_id, partition.index))
        self.traffic.stop_counting(partition)
        if not partitions:
            del self.by_id[partition.topic_id], self.by_name[partition.topic]

    def _opened_next(self, partition: Partition, segment: OpenSegment, sealed: SealedSegment | None) -> None:
        self.traffic.stop_counting(partition)
        partition.open_next(segment, sealed)
        if segment.is_replicated:
            self._replicate(partition)
        self.traffic.start_counting(partition, self._settings.metrics_partitions)
        self._store.appends.resume(partition)

    def _replace_sealed(self, partition: Partition, old: SealedSegment, new: SealedSegment | None) -> None:
        if new is None or new.generation != old.generation:
            switch_generation(partition, old.id, new)
        elif new != old:
            switch_holders(partition, new)
        if new != old:
            partition.notify()  # a reader may wait for a corrupt replica to be repaired

    def _update_previous_segment(self, partition: Partition, segment_id: int) -> None:
        """Update the segment before a removed segment. It may have inherited the removed one's aborted transactions."""
        sealed = self._image.partition(partition.topic_id, partition.index).sealed
        place = bisect_left(sealed, segment_id, key=attrgetter("id"))
        if not place:
            return

        previous = sealed[place - 1]
        known = place_of(partition.chain.sealed, previous.id)
        if known is not None and partition.chain.sealed[known].crossing_aborts != previous.crossing_aborts:
            self._replace_sealed(partition, partition.chain.sealed[known], previous)

    def _configure(self, command: SetConfigs) -> None:
        topics = self._image.topics_by_name
        if command.resource_type == ResourceType.TOPIC:
            self._set_configs((topics[command.name],))
        elif command.resource_type == ResourceType.BROKER and command.name in (ALL_NODES, str(self._me.node_id)):
            self._set_configs(topics.values())

    def _set_configs(self, topics: Iterable[TopicImage]) -> None:
        """Apply the image's configs to these topics' partitions."""
        self._configs.clear()
        partitions = [partition for topic in topics for partition in self.by_id.get(topic.id, {}).values()]
        self._for_each(partitions, self._configure_one, "changing configs")

    def _configure_one(self, partition: Partition) -> None:
        topic = self._image.topics.get(partition.topic_id)
        if topic is not None:
            partition.config = self.log_config(topic)

    def is_reserved(self, name: str) -> bool:
        """Whether only a coordinator may write this topic."""
        return is_internal(name) or (name == SCHEMAS_TOPIC and (self._has_registry or self._settings.schema_registry))

    def reserve_schemas(self) -> None:
        """From now on, the schema registry owns its topic on this node, even without the setting."""
        self._has_registry = True
        if (topic := self._image.topics_by_name.get(SCHEMAS_TOPIC)) is not None:
            for partition in self.by_id.get(topic.id, {}).values():
                self._configure_one(partition)

    def log_config(self, topic: TopicImage) -> LogConfig:
        """The settings of a topic's partitions, whoever leads them."""
        configs = configs_in_effect(topic.name, topic.configs, self._settings)
        if topic.name == SCHEMAS_TOPIC and self.is_reserved(topic.name):
            configs = {**configs, "cleanup.policy": "compact"}  # retention would delete schemas
            if self._settings.store_within_ms:
                # Seal segments by age, so that new schemas reach the object store. The controller, which stores the
                # metadata snapshots, doesn't request that seal unless it runs the registry too.
                configs = {"segment.ms": str(self._settings.store_within_ms), **configs}

        is_reserved = self.is_reserved(topic.name)
        key = (is_reserved, topic.is_hidden, frozenset(configs.items()))
        config = self._configs.get(key)
        if config is None:
            if len(self._configs) >= MAX_SHARED_CONFIGS:
                self._configs.clear()
            config = log_config(configs, self._settings, is_reserved=is_reserved)
            config = self._configs[key] = replace(config, is_hidden=True) if topic.is_hidden else config
        return config

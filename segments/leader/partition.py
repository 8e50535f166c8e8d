"""One partition on the node that leads it: its state, its appends and their acknowledgements.

A partition is a *chain* of sealed (immutable) segments, followed by one open segment. A *rollover* seals the open
segment and opens the next, possibly on another node. The leader may append only while it has a valid
*lease* from the controller.

An append has three steps:

1. ``validation`` checks the batch and assigns its offsets.
2. The batch is written behind the log's end, where no reader looks.
3. `finish_append` moves the log's end, records the producer's sequence number, and sends the batch to the followers.

Only the first two steps can fail, so a refused batch never becomes part of the log. The high watermark passes a batch
once all members have it, and have synced it if the topic requires that.

Everything here runs on the event loop. Reads are in ``partition_reads``.
"""

import logging
from collections.abc import Callable, Container
from enum import Enum
from functools import partial
from typing import Protocol

from walrusmq.protocol.errors import (
    KafkaError,
    KafkaStorageError,
    NotEnoughReplicasAfterAppend,
    NotLeaderOrFollower,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.records.header import (
    CODEC_AT,
    CONTROL,
    HEADER_BYTES,
    MAX_SEQUENCE,
    PLACED,
    TRANSACTIONAL,
    parse_header,
)
from walrusmq.protocol.records.markers import read_marker
from walrusmq.runtime.timing import clocks
from walrusmq.segments.chain import Chain
from walrusmq.segments.leader.rollover_thresholds import IMMEDIATELY, MAX_ENTRIES, Thresholds
from walrusmq.segments.leader.transaction_admission import Origin
from walrusmq.segments.leader.validation import Appended, ValidatedBatch, validate
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import CHECKPOINT
from walrusmq.segments.log.producers import UNKNOWN_SENDER, ProducerBatch, Producers, Snapshot
from walrusmq.segments.log.recovery import LogRecovery, Recovery
from walrusmq.segments.log.verification import FreshOffsets
from walrusmq.segments.log_config import FOREVER, Durability, LogConfig, TimestampType
from walrusmq.segments.reads.readable_partition import ReadablePartition
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import NO_TIMESTAMP, OpenSegment, SealedSegment
from walrusmq.segments.sync.commit import Acknowledged, Acknowledgements, LogSync
from walrusmq.segments.sync_policy import begin_checkpoint, sync_later, syncs_each

logger = logging.getLogger("walrusmq.segments")


SLOW_WRITE_S = 0.05
"""A write that takes longer than this counts as slow, and moves later writes to a thread. See ``slow_writes``."""

_new_tuple = tuple.__new__
"""Makes an `Appended` at half the cost of its own constructor."""


class SegmentStopped(NotLeaderOrFollower):
    """The open segment no longer accepts appends, so nothing was written. The next segment opens shortly."""


type RequestRollover = Callable[[Partition, RolloverReason], object]
"""Starts the rollover of a partition. The second argument is the reason."""

type Boundary = tuple[int, int, int]
"""A place between two batches of the open log: its offset, its position, and the largest timestamp before it."""


class PartitionState(Enum):
    """A rollover leads from OPEN to STOPPED. From there it leads back, or through MOVING to GONE.

    GONE and DELETED are final.
    """

    OPEN = "its open segment takes appends"
    STOPPED = "its open segment is being sealed, and never takes another append"
    MOVING = "it is stopped, and another leader has been proposed, which may be appending already"
    GONE = "another node leads it, or this one is shutting down"
    DELETED = "its topic was deleted"


OPEN = PartitionState.OPEN
STOPPED = PartitionState.STOPPED
MOVING = PartitionState.MOVING
GONE = PartitionState.GONE
DELETED = PartitionState.DELETED


class Intake(Enum):
    """The way of the next batch into the log. Whatever could make it wait must call `Partition.queue_appends`."""

    DIRECT = "straight to `append_fields`, because the segment is open, and no queued batch must go first"
    QUEUED = "through `AppendQueue`, which finds out whether it must wait"
    HELD = "it waits in `AppendQueue`, because a follower is far behind"


DIRECT = Intake.DIRECT
QUEUED = Intake.QUEUED
HELD = Intake.HELD


class Followers(Protocol):
    """The other members of a replicated segment, as its leader sees them."""

    copied: Boundary
    """How far all followers have acknowledged the log. `Partition.raise_high_watermark` is called when it advances."""
    written_s: float
    """When the last batch was sent, by `clocks.steady_s`."""

    def send(self, batch: memoryview) -> None:
        """Send the followers the batch that was just appended."""

    def are_advancing(self) -> bool:
        """Whether no follower is lost or has stalled, so that the batches that were sent will probably arrive."""

    def report_failed_sync(self) -> None:
        """Start a failover, because the followers may have batches that the leader's disk has lost."""

    def close(self) -> None:
        """Stop replicating, because the segment was sealed or has lost its leader."""


class Partition(ReadablePartition):
    """Appends batches to the open segment, and decides when they are acknowledged and visible to consumers.

    These invariants always hold:

    - ``log.segment.first_offset <= high_watermark <= log.end_offset``.
    - A segment that has stopped never accepts another append.
    - Other modules read the fields, but change them only through methods and the `config` property.

    `SegmentStore.open_partition` creates it. The constructor's arguments are described at the fields of the same names.
    """

    __slots__ = (
        "_for_followers",
        "_never_syncs",
        "_syncs_each",
        "_why_gone",
        "acknowledgements",
        "after_max_ms",
        "before_max_ms",
        "cannot_load",
        "followers",
        "high_timestamp",
        "intake",
        "is_hidden",
        "is_mirror",
        "is_reserved",
        "lease",
        "max_message_bytes",
        "next_producers",
        "producers",
        "recovery",
        "request_rollover",
        "saved_state",
        "sealed",
        "share_groups",
        "state",
        "thresholds",
        "uses_log_append_time",
    )

    def __init__(
        self,
        resources: StoreResources,
        topic: str,
        topic_id: bytes,
        index: int,
        config: LogConfig,
        chain: Chain,
        log: OpenLog,
        producers: Producers,
        log_start_offset: int,
        *,
        request_rollover: RequestRollover | None,
        recovery: Recovery | None,
        saved_state: RecoveryPoint | None,
        cannot_load: bool,
    ) -> None:
        super().__init__(resources, topic, topic_id, index, config, chain, log, log_start_offset)
        self.producers = producers
        """The sequence numbers of idempotent producers at the log's end, including unacknowledged batches."""
        self.high_timestamp = log.indexes.max_timestamp
        """The open log's largest timestamp below the high watermark.

        It is valid only while the high watermark is behind the log's end.
        """

        self.saved_state = saved_state
        """The state saved by a clean shutdown, or sent by the previous leader.

        While it is set, `producers` and the log's indexes are empty. `load` fills them on first use, which keeps
        startup fast.
        """
        self.cannot_load = cannot_load
        """Whether the open segment's files were found missing or unreadable, so that it couldn't be loaded."""

        self.state = OPEN
        self.intake = QUEUED
        self._why_gone: type[KafkaError] = UnknownTopicOrPartition

        self.followers: Followers | None = None
        """The open segment's followers. None if the segment has a single member, or the partition is gone."""

        self.acknowledgements = Acknowledgements()
        """The callbacks that wait for this node's own sync."""
        self._for_followers = Acknowledgements()
        """The callbacks that wait for the high watermark of a replicated segment."""
        self._syncs_each = False

        self.lease = resources.lease
        self.request_rollover = request_rollover
        """Called with the reason when a rollover can't wait for the periodic check.

        That happens when the segment reaches twice a configured limit, or when its file fails or is corrupt.
        """
        self.recovery = recovery
        """The result of recovery at startup, or None for a partition that had no files."""

        self.sealed: SealedSegment | None = None
        """The stopped segment's final metadata. It is set from `finish_seal` until `open_next`."""
        self.next_producers: Snapshot | None = None
        """The producer state at the next segment's first offset, if sealing couldn't write it to disk."""
        self.share_groups = 0
        """How many share groups are reading this partition."""
        self.config = config

    @property
    def rotates_leader(self) -> bool:
        """Whether the next segment opens on another node.

        It doesn't while share groups read the partition, because their consumers would lose their acquired records.
        """
        return self._config.rotates_leader and not self.share_groups

    def add_share_group(self) -> None:
        """Count a share group that has begun to read the partition. This suspends rotation: see `rotates_leader`."""
        self.share_groups += 1

    def remove_share_group(self) -> None:
        """Stop counting a share group that no longer reads the partition."""
        self.share_groups -= 1

    @property
    def config(self) -> LogConfig:
        """The log's settings; assign to change them while the partition is in use."""
        return self._config

    @config.setter
    def config(self, config: LogConfig) -> None:
        self._config = config
        self.queue_appends()

        # `validate` reads these for each batch. Fields are faster than this property.
        self.max_message_bytes = config.max_message_bytes
        self.is_reserved = config.is_reserved
        self.is_mirror = config.is_mirror
        self.is_hidden = config.is_hidden
        self.uses_log_append_time = config.timestamp_type is TimestampType.LOG_APPEND_TIME
        self.before_max_ms = config.timestamp_before_max_ms
        self.after_max_ms = config.timestamp_after_max_ms

        never_flushes = config.flush_messages == FOREVER and config.flush_ms == FOREVER
        self._never_syncs = config.durability is Durability.NEVER and never_flushes
        self._syncs_each = syncs_each(config, self.log.segment)

        self.thresholds = Thresholds(config, self.log)
        if self in self.resources.refused_writes:
            self.thresholds.ms = IMMEDIATELY

    def append(
        self, batch: memoryview, now_ms: int, sender: int = UNKNOWN_SENDER, origin: Origin | None = None
    ) -> Appended:
        """Append a producer's batch. Its base offset and leader epoch are set in the caller's buffer.

        `sender` names the client's connection (see `sender_id`), so that one client can't evict the producers of
        others. `origin` describes the request's transaction, if it has one. Raises SegmentStopped while the segment is
        being sealed, KafkaStorageError when the disk refuses, and the errors of `check_batch`, `check_ticket` and the
        topic's limits. Whatever is raised, nothing was written.
        """
        if not self.is_open:
            raise self._stopped_error()
        return _new_tuple(Appended, self.append_fields(batch, now_ms, sender, origin))

    def append_fields(
        self, batch: memoryview, now_ms: int, sender: int, origin: Origin | None
    ) -> tuple[int, int, int, bool]:
        """Like `append`, for the hot path. Returns a plain tuple. The `intake` must be DIRECT."""
        validated = validate(self, batch, now_ms, origin)
        if type(validated) is Appended:
            return validated
        started = clocks.steady_s()
        try:
            self.log.write(batch)
        except OSError as error:
            raise self.write_failed(validated, error, now_ms) from error
        if clocks.steady_s() - started > SLOW_WRITE_S:
            self.resources.slow_writes.report_slow(self, clocks.steady_s() - started)
        return self.finish_append(batch, validated, now_ms, sender)

    def finish_append(
        self, batch: memoryview, validated: ValidatedBatch, now_ms: int, sender: int
    ) -> tuple[int, int, int, bool]:
        """Make a written batch part of the log, and return the fields of `Appended`."""
        size, entries, max_timestamp, append_time_ms, producer_id, epoch, sequence = validated
        log = self.log
        base_offset = log.end_offset
        log.advance(size, entries, max_timestamp)
        log.written_ms = now_ms
        log.indexes.offsets.add_bytes(batch)
        end_offset = log.end_offset

        if producer_id >= 0:
            last_sequence = (sequence + entries - 1) & MAX_SEQUENCE
            produced = _new_tuple(ProducerBatch, (sequence, last_sequence, base_offset, end_offset, max_timestamp))
            if batch[CODEC_AT] & TRANSACTIONAL:
                self._track_transaction(batch, producer_id, epoch, produced, now_ms, sender)
            else:
                self.producers.record(producer_id, epoch, produced, now_ms, sender)
        elif sequence == PLACED:
            log.count_unused(parse_header(batch))

        # The producer state is updated first, because a checkpoint that begins here takes a snapshot of it.
        thresholds = self.thresholds
        if end_offset >= thresholds.offset or log.position >= thresholds.position or now_ms >= thresholds.ms:
            self._passed_threshold(now_ms)

        if self.followers is not None:
            # Send without waiting for the local sync, so that all members sync in parallel.
            self.followers.send(batch)
            if not self._syncs_each:
                sync_later(self.resources.commit, log, self._config, self._synced)
                return base_offset, end_offset, append_time_ms, False

        if self._syncs_each:
            self.resources.commit.request(log, self._synced)
            return base_offset, end_offset, append_time_ms, False

        self.high_watermark = end_offset
        self.high_position = log.position
        if self._watchers:
            self.notify()

        is_acknowledged = self._never_syncs or sync_later(self.resources.commit, log, self._config, self._synced)
        return base_offset, end_offset, append_time_ms, is_acknowledged

    def _track_transaction(
        self, batch: memoryview, producer_id: int, epoch: int, produced: ProducerBatch, now_ms: int, sender: int
    ) -> None:
        if batch[CODEC_AT] & CONTROL:
            marker = read_marker(batch)
            self.log.transactions.end(marker, produced.base_offset, self.high_watermark)
            self.producers.record_marker(marker, produced.end_offset, now_ms)
        else:
            self.log.transactions.write(producer_id, epoch, produced.base_offset)
            self.producers.record(producer_id, epoch, produced, now_ms, sender)
            self.producers.mark_transaction_open(producer_id)

    def write_failed(self, validated: ValidatedBatch, error: OSError, now_ms: int) -> KafkaStorageError:
        """Record that the disk refused a batch, and return the error for its producer."""
        *_, producer_id, epoch, sequence = validated
        self.resources.refused_writes.add(self, error)
        self.thresholds.ms = IMMEDIATELY
        if self.followers is not None and self.is_open:
            self._ask_for_rollover(RolloverReason.REPLICA_LOST)
        refusal = KafkaStorageError(f"{self} couldn't be written, and none of the batch was stored: {error}")
        if producer_id >= 0 and sequence >= 0:
            self.producers.refuse(producer_id, epoch, sequence, refusal, now_ms)
        return refusal

    def refuse(self, batch: memoryview, error: KafkaError, now_ms: int) -> None:
        """Refuse a batch temporarily. Its producer's later batches get the same error."""
        if len(batch) >= HEADER_BYTES:
            header = parse_header(batch)
            if header.has_sequence:
                self.producers.refuse(header.producer_id, header.producer_epoch, header.base_sequence, error, now_ms)

    def rollover_due(self, now_ms: int) -> RolloverReason | None:
        """The limit on entries, bytes or age that the open segment has reached, if any."""
        return self.thresholds.due(self.log, now_ms)

    def finish_seal(self, sealed: SealedSegment, unwritten_producers: Snapshot | None) -> None:
        """Keep the result of `sealing.seal` until `open_next`, so that a retried rollover proposes the same end."""
        assert not self.is_open, "a segment is stopped before it is sealed"
        self.sealed = sealed
        self.next_producers = unwritten_producers

    def advance_log_start(self, offset: int, kept_ids: Container[int] = ()) -> list[SealedSegment]:
        """Drop the sealed segments below `offset` from the chain, and return them. The caller removes their files."""
        assert offset >= self.log_start_offset, "only a restore lowers the log start"
        self.log_start_offset = offset
        return self.chain.drop_below(offset, kept_ids)

    def begin_move(self) -> None:
        """Call this before proposing the rollover of a stopped segment to another leader."""
        if self.state is STOPPED:
            self._enter(MOVING)

    def cancel_move(self) -> None:
        """Undo `begin_move`, because the metadata log has definitely refused the proposal."""
        if self.state is MOVING:
            self._enter(STOPPED)

    def open_next(self, segment: OpenSegment, sealed: SealedSegment | None) -> None:
        """Continue in the next segment, after the metadata log has recorded the rollover.

        `sealed` describes the previous segment. It is None if that segment was empty, and so isn't kept in the chain.
        """
        log = self.log
        assert segment.first_offset == log.end_offset == self.high_watermark, "the next segment continues the last"
        assert segment.leader_epoch >= self.leader_epoch, "the leader epoch never goes back"

        self._end_stream()

        if sealed is None:
            log.file.close()
            self.resources.file_thread(log.folder).start(
                f"tidying up {self}", partial(log.folder.remove_empty, [log.segment.id])
            )
        else:
            assert (sealed.id, sealed.end_offset, sealed.size_bytes) == (log.segment.id, log.end_offset, log.position)
            sealed_log = self.resources.make_sealed_log(log.folder, sealed)
            sealed_log.adopt(log)
            self.chain.add(sealed_log)

        if log.checkpoint_position:
            work = partial(log.folder.remove_file, log.segment.id, CHECKPOINT)
            self.resources.file_thread(log.folder).start(f"removing the last checkpoint of {self}", work)

        self.log = self.resources.make_log(log.folder, segment)
        self.saved_state = None
        self.log.unwritten_producers = self.next_producers
        self.log.has_file = log.folder.is_made and self.next_producers is None
        self.high_position = 0
        self.high_timestamp = NO_TIMESTAMP
        self.read_ends.clear()

        self.leader_epoch = segment.leader_epoch
        self._syncs_each = syncs_each(self._config, segment)
        self.thresholds = Thresholds(self._config, self.log)

        self.sealed = None
        self._enter(OPEN)

    def leave(self, why: type[KafkaError] = UnknownTopicOrPartition, *, is_deleted: bool = False) -> None:
        """Notify waiters and watchers that the partition was removed, has a new leader, or is shutting down."""
        # Change the state first: the callbacks below must find the partition gone.
        self._why_gone = why
        self._enter(DELETED if is_deleted else GONE)
        self.resources.commit.forget(self.log)
        self.resources.refused_writes.discard(self)
        self.chain.close()
        self.producers.clear()
        self.log.file.close()
        self._end_stream()
        self.acknowledgements.fail(self.unacknowledged_error())
        self._for_followers.fail(self.unacknowledged_error())
        self.notify()

    def _stopped_error(self) -> KafkaError:
        return self.gone_error() if self.is_gone else SegmentStopped(f"the open segment of {self} is being sealed")

    def mark_open_log_suspect(self) -> None:
        """Seal the open segment because it seems corrupt. Only sealed segments can be repaired."""
        if self.is_open:
            self._ask_for_rollover(RolloverReason.RECOVERY)

    def _ask_for_rollover(self, reason: RolloverReason) -> None:
        if self.request_rollover is not None:
            self.request_rollover(self, reason)

    def _passed_threshold(self, now_ms: int) -> None:
        if self.thresholds.ms == IMMEDIATELY:
            self._first_written(now_ms)
        if self.thresholds.is_checkpoint_due(self.log):
            self.thresholds.schedule_checkpoint(self.log.position)
            begin_checkpoint(self.resources, self.log, self.producers, self._config, now_ms, self._when_synced_to)
        reason = self.thresholds.passed_twice(self.log, now_ms)
        if reason is None:
            return
        if self.log.end_offset - self.log.segment.first_offset >= MAX_ENTRIES:
            self.stop()
        self._ask_for_rollover(reason)

    def _first_written(self, now_ms: int) -> None:
        """Handle the first successful write to the segment, or the first after a failed write."""
        self.resources.refused_writes.discard(self)
        if self.log.started_ms < 0:
            self.log.started_ms = now_ms
        self.thresholds.start_aging(self.log)

    def _when_synced_to(self, point: RecoveryPoint, then: Callable[[], None]) -> None:
        log = self.log
        self.when_synced(point.end_offset, lambda error: then() if error is None and self.log is log else None)

    @property
    def is_open(self) -> bool:
        """Whether the open segment takes appends."""
        return self.state is OPEN

    @property
    def is_all_deleted(self) -> bool:
        """Whether the open segment has had acknowledged records, and the log start has passed them all."""
        return self.log.segment.first_offset < self.high_watermark <= self.log_start_offset

    @property
    def is_gone(self) -> bool:
        """Whether this node has stopped leading the partition. If it leads again later, it uses a new object."""
        return self.state is GONE or self.state is DELETED

    @property
    def may_have_moved(self) -> bool:
        """See `ReadablePartition.may_have_moved`."""
        return self.state is MOVING or self.state is GONE

    @property
    def is_held(self) -> bool:
        """Whether batches must wait. A hold lasts until `release`, also while the segment is being sealed."""
        return self.intake is HELD

    def queue_appends(self) -> None:
        """Send the next append through `AppendQueue`. That is always safe, and only slower."""
        if self.intake is DIRECT:
            self.intake = QUEUED

    def allow_direct_appends(self) -> None:
        """Let appends bypass `AppendQueue`, unless the topic's records need checks. The queue calls this when idle."""
        if self.intake is QUEUED and not self._config.inspects_records:
            self.intake = DIRECT

    def hold(self) -> None:
        """Make batches wait until `release`."""
        self.intake = HELD

    def release(self) -> None:
        """End a `hold`. The caller resumes the queue."""
        if self.intake is HELD:
            self.intake = QUEUED

    def stop(self) -> None:
        """Permanently stop appends to the open segment."""
        if self.state is OPEN:
            self._enter(STOPPED)

    def _enter(self, state: PartitionState) -> None:
        assert not self.is_gone or state in (GONE, DELETED), "a partition that has gone never returns"
        self.state = state
        self.queue_appends()

    @property
    def may_be_deposed(self) -> bool:
        """Whether a follower may have become the leader, because this node's lease has expired.

        This node's end offsets and coordinator state may then be stale.
        """
        return self.followers is not None and not self.resources.lease.is_valid

    def when_acknowledged(self, end_offset: int, callback: Acknowledged) -> None:
        """Call back once the records below `end_offset` may be acknowledged, or with the error that prevents it.

        A replicated segment waits for all members. Any other segment waits for the local sync.
        """
        if self.followers is None:
            self.when_synced(end_offset, callback, is_answer=True)
        elif end_offset <= self.high_watermark:
            callback(None)
        else:
            self._for_followers.add(end_offset, callback)

    def when_durable(self, end_offset: int, callback: Acknowledged) -> None:
        """Like `when_acknowledged`, but a segment with one member is synced first, unless `fsync` is `never`.

        Markers and transaction state need this, because losing them in a power loss would break atomicity.
        """
        if self.followers is None and not self.is_gone:
            if self._config.effective_durability is Durability.NEVER and end_offset <= self.high_watermark:
                callback(None)
                return
            if end_offset > self.log.synced_offset and not self.log.is_rewound:
                self.sync_soon()
        self.when_acknowledged(end_offset, callback)

    def when_abort_is_durable(self, end_offset: int, callback: Acknowledged) -> None:
        """Like `when_durable`, but the leader of a replicated segment syncs too, unless `fsync` is `never`.

        If a power loss took an abort marker, the producer's next commit would make the aborted records visible.
        """
        is_lazy = self._config.effective_durability is Durability.INTERVAL
        if self.followers is None or self.is_gone or not is_lazy:
            self.when_durable(end_offset, callback)
            return

        def acknowledged(error: KafkaError | None) -> None:
            if error is None:
                self.when_synced(end_offset, callback)
            else:
                callback(error)

        if end_offset > self.log.synced_offset:
            self.sync_soon()
        self.when_acknowledged(end_offset, acknowledged)

    def replicate_to(self, followers: Followers) -> None:
        """Send all batches of the open segment to these followers. Call this before the segment's first append."""
        assert self.followers is None, "a segment's followers never change"
        self.followers = followers

    def raise_high_watermark(self) -> None:
        """Advance a replicated segment's high watermark to the offset that all members have acknowledged."""
        assert self.followers is not None
        log = self.log
        lowest = self.followers.copied
        if self._syncs_each and log.synced_offset < lowest[0]:
            lowest = log.synced_offset, log.synced_position, log.synced_max_timestamp
        self._acknowledge(lowest)

    def _acknowledge(self, end: Boundary) -> None:
        if end[0] > self.high_watermark:
            assert end[0] <= self.log.end_offset, "the high watermark never passes the log's end"
            self.high_watermark, self.high_position, self.high_timestamp = end
            self._for_followers.release(end[0])
            if self._watchers:
                self.notify()

    def was_sealed(self, sealed: SealedSegment) -> None:
        """Acknowledge all of a replicated segment, because the metadata log has recorded its seal.

        A seal requires complete replicas on enough nodes, so a failed follower no longer holds back the high watermark.
        """
        if self.followers is not None and (sealed.id, sealed.end_offset) == (self.log.segment.id, self.log.end_offset):
            self._acknowledge((sealed.end_offset, sealed.size_bytes, sealed.max_timestamp))

    def give_up_waiting(self, error: KafkaError) -> None:
        """Fail the requests that wait for followers. Their batches stay in the log, and may still become visible."""
        self._for_followers.fail(error)

    def _end_stream(self) -> None:
        followers = self.followers
        self.followers = None
        self.release()
        if followers is not None:
            followers.close()

    def when_synced(self, end_offset: int, callback: Acknowledged, *, is_answer: bool = False) -> None:
        """Call `callback` on the loop once the log is on disk up to `end_offset`. Callbacks run in order.

        It gets None, or the error that says why durability can't be confirmed (see `unacknowledged_error`).

        `is_answer` says that a producer's response waits for the callback.
        """
        if self.is_gone:
            callback(self.unacknowledged_error())
        elif end_offset <= self.log.synced_offset:
            callback(None)
        elif self.log.is_rewound or (self.followers is not None and self.log.sync_error is not None):
            callback(self.unacknowledged_error())
        else:
            self.acknowledgements.add(end_offset, callback, is_answer=is_answer)

    def sync_soon(self) -> None:
        """Sync the open segment to its present end, whatever `fsync` says; see `when_synced`."""
        self.resources.commit.request(self.log, self._synced)

    def gone_error(self) -> KafkaError:
        """The error for clients that still use this node."""
        return self._why_gone(f"{self} isn't led by this node any more")

    def unacknowledged_error(self) -> KafkaError:
        """The error for a written batch after a failed sync, or after the partition has gone.

        Unless its topic was deleted, the batch may still be in the file. So the error doesn't say "not written".
        """
        if self.state is DELETED:
            return self.gone_error()
        cause = f"{self} was closed" if self.is_gone else f"a sync of {self} failed"
        return NotEnoughReplicasAfterAppend(f"{cause}: what was appended may be lost")

    def _synced(self, sync: LogSync) -> None:
        """Handle a finished sync.

        The high watermark moves before producers are answered, so that a producer can read its own records.
        """
        log = self.log
        if sync.log is not log or self.is_gone:
            return
        if sync.error is not None:
            self._sync_failed(sync.error)
            return
        if sync.end_offset < log.synced_offset:  # a later, more urgent sync has finished first
            return

        log.synced_to(sync.end_offset, sync.position, sync.max_timestamp)
        if self.followers is not None:
            self.raise_high_watermark()
            self.acknowledgements.release(sync.end_offset)
            return

        has_moved = sync.end_offset > self.high_watermark
        if has_moved:
            self.high_watermark = sync.end_offset
            self.high_position = sync.position
            self.high_timestamp = sync.max_timestamp
        self.acknowledgements.release(sync.end_offset)
        if has_moved and self._watchers:
            self.notify()

    def _sync_failed(self, error: OSError) -> None:
        """Handle a failed sync. The kernel may have dropped pages, so nothing after the last synced end is reliable."""
        log = self.log
        if log.is_rewound:
            return

        if self.followers is not None:
            logger.error("%s: a sync failed (%s): the other members of its open segment take over", self, error)
            self.stop()
            self.acknowledgements.fail(self.unacknowledged_error())
            self.followers.report_failed_sync()
            return

        if log.has_final_end:
            logger.error("%s: a sync failed (%s): the segment being sealed may be damaged", self, error)
            return

        logger.error(
            "%s: a sync failed (%s): the open segment ends at its last synced offset, %d, instead of %d",
            self,
            error,
            log.synced_offset,
            log.end_offset,
        )

        # Expect retries only of the lost batches that weren't acknowledged. Producers never resend an acknowledged
        # batch, so their later batches must not wait for it. This step must run before the seal rebuilds the producer
        # state.
        unanswered = log.synced_offset + 1 if self._syncs_each else self.acknowledgements.first_unanswered_end
        if unanswered is not None:
            self.producers.refuse_lost(unanswered - 1, self.unacknowledged_error(), self.resources.clock.now_ms())

        log.rewind()
        self.unreadable = None  # its offsets may be reused for other records
        self.stop()
        if self.high_watermark > log.end_offset:
            self.high_watermark = log.end_offset
            self.high_position = log.position

        self.acknowledgements.fail(self.unacknowledged_error())
        self.notify()
        self._ask_for_rollover(RolloverReason.RECOVERY)

    @property
    def last_stable_offset(self) -> int:
        """See `ReadablePartition.last_stable_offset`."""
        stable = self.log.transactions.first_unstable(self.high_watermark)
        return stable if stable == self.high_watermark else max(stable, self.log_start_offset)

    def verify_next_read(self) -> None:
        """Verify the next read even if its records were just written.

        Coordinators do this when they load their state.
        """
        self.fresh_offsets = FreshOffsets()

    def load(self) -> None:
        """Load the open segment's indexes and producer state, if they are still only in `saved_state`.

        Raises KafkaStorageError.
        """
        if self.saved_state is not None:
            try:
                self._load(self.saved_state)
            except OSError as error:
                self.cannot_load = True
                raise KafkaStorageError(f"the files of {self} can't be read: {error}") from error
            self.saved_state = None

    def _load(self, point: RecoveryPoint) -> None:
        resources = self.resources
        log = self.log
        recovery = LogRecovery(resources.files, log, self.producers, self.chain.sealed, resources.clock.now_ms())
        recovery.trust(point)
        if recovery.recovery.rebuilt:
            logger.warning("%s: rebuilt from the log: %s", log.file.path, ", ".join(recovery.recovery.rebuilt))

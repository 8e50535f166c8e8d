"""One partition on the node that leads it: appends to the open segment, and the change to the next one.

An append has three steps: `validate` checks the batch and gives it its offsets, the batch is written, and
`finish_append` makes it part of the log. Only the first step and the disk can refuse a batch. All calls are made on the
event loop's thread, and most are synchronous.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple, final

from walrusmq.protocol.errors import (
    InvalidRecord,
    InvalidTimestamp,
    InvalidTxnState,
    KafkaError,
    KafkaStorageError,
    MessageTooLarge,
    NotEnoughReplicas,
    NotLeaderOrFollower,
    OutOfOrderSequenceNumber,
    TransactionalIdAuthorizationFailed,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.records.header import (
    CODEC_AT,
    CONTROL,
    HEADER_BYTES,
    LOG_APPEND_TIME,
    MAX_SEQUENCE,
    TRANSACTIONAL,
    check_fields,
    pack_place,
    parse_header,
    set_create_time,
    set_log_append_time,
)
from walrusmq.protocol.records.markers import read_marker
from walrusmq.runtime.clock import perf_counter
from walrusmq.segments.chain import Chain
from walrusmq.segments.leader.acknowledged_log import DELETED, GONE, OPEN, AcknowledgedLog
from walrusmq.segments.leader.preparation import time_to_check
from walrusmq.segments.leader.thresholds import AT_ONCE, MAX_ENTRIES, Thresholds
from walrusmq.segments.leader.tickets import MARKER, Origin, check_ticket, is_late
from walrusmq.segments.lease import ENDLESS
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import CHECKPOINT
from walrusmq.segments.log.producers import UNKNOWN_SENDER, ProducerBatch, Producers, Snapshot
from walrusmq.segments.log.recovery import Recovery
from walrusmq.segments.log.transactions import MAX_OPEN_TRANSACTIONS
from walrusmq.segments.log_config import FOREVER, Durability, LogConfig, TimestampType
from walrusmq.segments.reads.reading import ReadEnds
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.segment import NO_TIMESTAMP, OpenSegment, SealedSegment
from walrusmq.segments.sync_policy import begin_checkpoint, sync_later, syncs_each

SLOW_WRITE_S = 0.05
"""A write that held the event loop for longer is counted: heartbeats and other clients waited for it."""

_new_tuple = tuple.__new__
"""Makes an `Appended` at half the cost of its own constructor."""


class SegmentStopped(NotLeaderOrFollower):
    """The open segment no longer accepts appends, so nothing was written. The next segment opens shortly."""


@final
class Appended(NamedTuple):
    """What an append did. A duplicate has the offsets of its original and is acknowledged when that one is."""

    base_offset: int
    end_offset: int
    log_append_time_ms: int
    """-1 if the producer's timestamps are kept; for a duplicate the original's largest timestamp, as in Kafka."""
    acknowledged: bool
    """Whether it is already as durable as the topic requires. If not, see `Partition.when_acknowledged`."""


ValidatedBatch = tuple[int, int, int, int, int, int, int]
"""A batch that is ready to be written. It is a plain tuple, because that is faster: size, entries, largest timestamp,
log append time, and the producer's id, epoch and first sequence number."""


class Partition(AcknowledgedLog):
    """Made by `SegmentStore.open_partition`."""

    __slots__ = (
        "_after_max_ms",
        "_before_max_ms",
        "_lease",
        "_max_message_bytes",
        "_never_syncs",
        "_stamps",
        "next_producers",
        "on_full",
        "recovery",
        "sealed",
        "share_groups",
        "thresholds",
    )

    def __init__(
        self,
        shared: StoreResources,
        topic: str,
        topic_id: bytes,
        index: int,
        config: LogConfig,
        chain: Chain,
        log: OpenLog,
        producers: Producers,
        log_start_offset: int,
    ) -> None:
        super().__init__(shared, topic, topic_id, index, config, chain, log, producers, log_start_offset)
        self._lease = shared.lease
        self.on_full: Callable[[Partition, str], object] | None = None
        """Called when a rollover is urgent.

        Each append that finds the segment at twice a threshold passes that threshold's name, until the segment is
        stopped. A failed sync passes `recovery`.
        """
        self.recovery: Recovery | None = None
        """The result of recovery at startup, or None for a partition that had no files."""
        self.sealed: SealedSegment | None = None
        """The metadata of the open segment once `seal` (in `sealing`) has found it."""
        self.next_producers: Snapshot | None = None
        """The producer state at the next segment's first offset, if `seal` couldn't write it."""
        self.share_groups = 0
        """How many share groups have sessions on it."""
        self.config = config

    @property
    def rotates_leader(self) -> bool:
        """Whether the next segment opens on another node. Share consumers would lose the records that they hold."""
        return self._config.rotates_leader and not self.share_groups

    @property
    def config(self) -> LogConfig:
        """The log's settings; assign to change them while the partition is in use."""
        return self._config

    @config.setter
    def config(self, config: LogConfig) -> None:
        self._config = config
        self.queue_appends()
        self._max_message_bytes = config.max_message_bytes
        self._stamps = config.timestamp_type is TimestampType.LOG_APPEND_TIME
        self._before_max_ms = config.timestamp_before_max_ms
        self._after_max_ms = config.timestamp_after_max_ms
        self._never_syncs = (
            config.durability is Durability.NEVER and config.flush_messages == FOREVER == config.flush_ms
        )
        self._syncs_each = syncs_each(config, self.log.segment)
        self.thresholds = Thresholds(config, self.log)
        if self in self.shared.refused_writes:
            self.thresholds.ms = AT_ONCE

    def append(
        self, batch: memoryview, now_ms: int, sender: int = UNKNOWN_SENDER, origin: Origin | None = None
    ) -> Appended:
        """Write one batch, as a producer sent it, at the end; its base offset and epoch are patched in place.

        `sender` names the client's connection (see `sender_id`), to share producer state fairly. Raises SegmentStopped
        while the segment is being sealed, KafkaStorageError when the disk refuses, and the errors of `check_batch`,
        `check_ticket` and the topic's limits. Whatever is raised, nothing was written.
        """
        if not self.is_open:
            raise self._stopped()
        return _new_tuple(Appended, self.append_fields(batch, now_ms, sender, origin))

    def append_fields(
        self, batch: memoryview, now_ms: int, sender: int, origin: Origin | None
    ) -> tuple[int, int, int, bool]:
        """Like `append`, for the hot path. Returns a plain tuple, and the caller has checked `takes_directly`."""
        validated = self.validate(batch, now_ms, origin)
        if type(validated) is Appended:
            return validated
        started = perf_counter()
        try:
            self.log.write(batch)
        except OSError as error:
            raise self.write_failed(validated, error, now_ms) from error
        if perf_counter() - started > SLOW_WRITE_S:
            self.shared.slow_writes.note(self, perf_counter() - started)
        return self.finish_append(batch, validated, now_ms, sender)

    def validate(
        self, batch: memoryview, now_ms: int, origin: Origin | None, is_checked: bool = False
    ) -> ValidatedBatch | Appended:
        """Check a batch and patch its header for the end of the log. For a duplicate, return the original's offsets.

        `is_checked` says that the batch has already passed `check_batch`. No other batch may be placed until
        `finish_append` or `write_failed` is called. Raises as `append` does.
        """
        if self._lease.valid_until_s != ENDLESS and not self._lease.is_valid:
            raise self._without_lease(batch, now_ms)
        if origin is MARKER:
            return self._validate_marker(batch, now_ms)
        size = len(batch)
        if size > self._max_message_bytes:
            raise MessageTooLarge(f"a batch of {size} bytes: {self} accepts at most {self._max_message_bytes}")
        _, length, _, _, _, attributes, last_delta, base_timestamp, max_timestamp, producer_id, epoch, sequence, _ = (
            parse_header(batch) if is_checked else check_fields(batch)
        )
        append_time_ms = -1
        if self._stamps:
            set_log_append_time(batch, now_ms)
            append_time_ms = max_timestamp = now_ms
        elif (
            max_timestamp > now_ms + self._after_max_ms
            or (base_timestamp < now_ms - self._before_max_ms and base_timestamp != -1)
        ) and time_to_check(batch, self._config, now_ms, self.shared.clients_now_ms) == now_ms:
            raise InvalidTimestamp(
                f"{self} refuses timestamps {base_timestamp} to {max_timestamp}: the time is {now_ms}"
            )
        elif attributes & LOG_APPEND_TIME:
            set_create_time(batch)
        if self.unloaded is not None:
            self._load_for(producer_id, epoch, sequence, now_ms)
        if producer_id >= 0 or attributes & TRANSACTIONAL:
            last_sequence = (sequence + last_delta) & MAX_SEQUENCE
            if attributes & TRANSACTIONAL:
                original = self._check_transactional(producer_id, epoch, sequence, last_sequence, origin, now_ms)
            else:
                original = self.producers.check(producer_id, epoch, sequence, last_sequence, now_ms)
                if original is None and producer_id in self.log.transactions.open:
                    raise InvalidTxnState(f"producer {producer_id} sent a plain batch inside its open transaction")
            if original is not None:
                is_acknowledged = original.end_offset <= self.high_watermark
                return Appended(original.base_offset, original.end_offset, original.max_timestamp, is_acknowledged)
        pack_place(batch, 0, self.log.end_offset, length, self.leader_epoch)
        return size, last_delta + 1, max_timestamp, append_time_ms, producer_id, epoch, sequence

    def _check_transactional(
        self, producer_id: int, epoch: int, sequence: int, last_sequence: int, origin: Origin | None, now_ms: int
    ) -> ProducerBatch | None:
        """Like `Producers.check`. The ticket comes before the sequence number, since earlier batches may be parked."""
        if origin is None:
            raise TransactionalIdAuthorizationFailed("a transactional batch needs a request with a transactional id")
        if producer_id < 0 or epoch < 0:
            raise InvalidRecord(f"a transactional batch of producer {producer_id}, epoch {epoch}")
        producers, has_sequence = self.producers, not self._config.is_reserved
        is_open = producer_id in self.log.transactions.open
        if has_sequence:
            producers.check_after_marker(producer_id, epoch, sequence)
        if not (is_open and has_sequence and epoch == producers.epoch_of(producer_id)):
            check_ticket(producers, producer_id, epoch, origin.ticket, now_ms)
            if not is_open and len(self.log.transactions.open) >= MAX_OPEN_TRANSACTIONS:
                error = NotEnoughReplicas(f"{self} has {MAX_OPEN_TRANSACTIONS} open transactions: nothing was written")
                producers.refuse(producer_id, epoch, sequence, error, now_ms)
                raise error
            if is_open and self.log.transactions.open[producer_id].epoch not in (epoch, -1):
                raise InvalidTxnState(f"producer {producer_id} has a hanging transaction of an older epoch in {self}")
        if not has_sequence:
            return None
        original = producers.check(producer_id, epoch, sequence, last_sequence, now_ms)
        if sequence and origin.adds_partition and not is_open and not producers.knows(producer_id, now_ms):
            raise OutOfOrderSequenceNumber(f"producer {producer_id}: sequence number {sequence} where 0 is next")
        return original

    def _validate_marker(self, batch: memoryview, now_ms: int) -> ValidatedBatch | Appended:
        """A late marker isn't written. It has base offset -1, and is acknowledged when its producer's last one is."""
        self.load()
        marker, header = read_marker(batch), parse_header(batch)
        if is_late(self.producers, marker):
            end_offset = min(self.producers.marker_end_offset(marker.producer_id), self.log.end_offset)
            return Appended(-1, end_offset, -1, acknowledged=False)
        if self._stamps:
            set_log_append_time(batch, now_ms)
        pack_place(batch, 0, self.log.end_offset, header.batch_length, self.leader_epoch)
        timestamp = now_ms if self._stamps else header.max_timestamp
        return len(batch), 1, timestamp, -1, marker.producer_id, marker.epoch, -1

    def finish_append(
        self, batch: memoryview, validated: ValidatedBatch, now_ms: int, sender: int
    ) -> tuple[int, int, int, bool]:
        """Make a written batch part of the log, and return the fields of `Appended`."""
        size, entries, max_timestamp, append_time_ms, producer_id, epoch, sequence = validated
        log = self.log
        base_offset = log.end_offset
        log.advance(size, entries, max_timestamp)
        end_offset = log.end_offset
        if producer_id >= 0:
            last_sequence = (sequence + entries - 1) & MAX_SEQUENCE
            produced = _new_tuple(ProducerBatch, (sequence, last_sequence, base_offset, end_offset, max_timestamp))
            if batch[CODEC_AT] & TRANSACTIONAL:
                self._note_transactional(batch, producer_id, epoch, produced, now_ms, sender)
            else:
                self.producers.record(producer_id, epoch, produced, now_ms, sender)
        thresholds = self.thresholds
        if end_offset >= thresholds.offset or log.position >= thresholds.position or now_ms >= thresholds.ms:
            self._passed_threshold(now_ms)
        if self.followers is not None:
            self.followers.send(batch)
            if not self._syncs_each:
                sync_later(self.shared.commit, log, self._config, self._synced)
                return base_offset, end_offset, append_time_ms, False
        if self._syncs_each:
            self.shared.commit.request(log, self._synced)
            return base_offset, end_offset, append_time_ms, False
        self.high_watermark = end_offset
        self.high_position = log.position
        if self._watchers:
            self.notify()
        is_acknowledged = self._never_syncs or sync_later(self.shared.commit, log, self._config, self._synced)
        return base_offset, end_offset, append_time_ms, is_acknowledged

    def _note_transactional(
        self, batch: memoryview, producer_id: int, epoch: int, produced: ProducerBatch, now_ms: int, sender: int
    ) -> None:
        if batch[CODEC_AT] & CONTROL:
            marker = read_marker(batch)
            self.log.transactions.end(marker, produced.base_offset, self.high_watermark)
            self.producers.record_marker(marker, produced.end_offset, now_ms)
        else:
            self.log.transactions.write(producer_id, epoch, produced.base_offset)
            self.producers.record(producer_id, epoch, produced, now_ms, sender)
            self.producers.note_open(producer_id)

    def write_failed(self, validated: ValidatedBatch, error: OSError, now_ms: int) -> KafkaStorageError:
        """Record that the disk refused a batch, and return the error for its producer."""
        *_, producer_id, epoch, sequence = validated
        self.shared.refused_writes.add(self, error)
        self.thresholds.ms = AT_ONCE
        if self.followers is not None and self.is_open:
            self._ask_for_rollover("replica_lost")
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

    def rollover_due(self, now_ms: int) -> str | None:
        """`entries`, `bytes` or `age`: the threshold that the open segment has reached, if any."""
        return self.thresholds.due(self.log, now_ms)

    def open_next(self, segment: OpenSegment, sealed: SealedSegment | None) -> None:
        """The rollover was recorded: `segment` takes the appends from now on. None: the empty one left the chain."""
        log = self.log
        assert segment.first_offset == log.end_offset == self.high_watermark, "the next segment continues the last"
        assert segment.leader_epoch >= self.leader_epoch, "the leader epoch never goes back"
        self._end_stream()
        if sealed is None:
            log.file.close()
            self.shared.file_thread(log.folder).start(
                f"tidying up {self}", partial(log.folder.remove_empty, [log.segment.id])
            )
        else:
            assert (sealed.id, sealed.end_offset, sealed.size_bytes) == (log.segment.id, log.end_offset, log.position)
            sealed_log = self.shared.make_sealed_log(log.folder, sealed)
            sealed_log.adopt(log)
            self.chain.add(sealed_log)
        if log.checkpoint_position:
            work = partial(log.folder.remove_file, log.segment.id, CHECKPOINT)
            self.shared.file_thread(log.folder).start(f"removing the last checkpoint of {self}", work)
        self.log, self.unloaded = self.shared.make_log(log.folder, segment), None
        self.log.unwritten_producers = self.next_producers
        self.log.has_file = log.folder.is_made and self.next_producers is None
        self.high_position, self.high_timestamp = 0, NO_TIMESTAMP
        self.read_ends = ReadEnds()
        self.leader_epoch = segment.leader_epoch
        self._syncs_each = syncs_each(self._config, segment)
        self.thresholds = Thresholds(self._config, self.log)
        self.sealed = None
        self.may_have_moved = False
        self._enter(OPEN)

    def leave(self, why: type[KafkaError] = UnknownTopicOrPartition, *, is_deleted: bool = False) -> None:
        """Notify waiters and watchers that the partition was removed, has a new leader, or is shutting down."""
        self._why_gone = why
        self._enter(DELETED if is_deleted else GONE)
        self.shared.commit.forget(self.log)
        self.shared.refused_writes.discard(self)
        self.chain.close()
        self.producers.clear()
        self.log.file.close()
        self._end_stream()
        self.acknowledgements.fail(self.unacknowledged())
        self._for_followers.fail(self.unacknowledged())
        self.notify()

    def _stopped(self) -> KafkaError:
        return self.gone() if self.is_gone else SegmentStopped(f"the open segment of {self} is being sealed")

    def _without_lease(self, batch: memoryview, now_ms: int) -> KafkaError:
        """The error for an expired lease: another node may lead the segment by now."""
        error = NotLeaderOrFollower(f"this node can't append to {self} until a controller answers it")
        self.refuse(batch, error, now_ms)
        return error

    def _load_for(self, producer_id: int, epoch: int, sequence: int, now_ms: int) -> None:
        try:
            self.load()
        except KafkaStorageError as error:
            if producer_id >= 0:
                self.producers.refuse(producer_id, epoch, sequence, error, now_ms)
            raise

    def _mark_open_log_suspect(self) -> None:
        if self.is_open:
            self._ask_for_rollover("recovery")

    def _ask_for_rollover(self, reason: str) -> None:
        if self.on_full is not None:
            self.on_full(self, reason)

    def _passed_threshold(self, now_ms: int) -> None:
        if self.thresholds.ms == AT_ONCE:
            self._first_written(now_ms)
        if self.thresholds.is_checkpoint_due(self.log):
            self.thresholds.checkpointed(self.log.position)
            begin_checkpoint(self.shared, self.log, self.producers, self._config, now_ms, self._when_synced_to)
        reason = self.thresholds.passed_twice(self.log, now_ms)
        if reason is None:
            return
        if self.log.end_offset - self.log.segment.first_offset >= MAX_ENTRIES:
            self.stop()
        self._ask_for_rollover(reason)

    def _first_written(self, now_ms: int) -> None:
        """The first batch of the open segment was written, or the first after the disk had refused one."""
        self.shared.refused_writes.discard(self)
        if self.log.started_ms < 0:
            self.log.started_ms = now_ms
        self.thresholds.started(self.log)

    def _when_synced_to(self, point: RecoveryPoint, then: Callable[[], None]) -> None:
        log = self.log
        self.when_synced(point.end_offset, lambda error: then() if error is None and self.log is log else None)

"""Reads the partitions of a fetch, and decides whether there is enough to respond.

Only *due* partitions are read. The others are *idle*: they haven't changed since the last read (``subscription.py``).
"""

from functools import cache, lru_cache

from walrusmq.broker.forwarding.stale_clients import (
    epoch_to_check,
    fetches_from_both_leaders,
    is_fetch_redirected,
    read_refusal_here,
)
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.records.fetch_errors import FetchErrors, read_refusal
from walrusmq.broker.handlers.records.fetch_sessions import FetchPlan
from walrusmq.broker.handlers.records.rack_reads import NO_REPLICA, classify_rack, find_followed, reads_by_rack, refer
from walrusmq.broker.handlers.records.subscription import (
    PARTITIONS_PER_STEP,
    WantedPartition,
)
from walrusmq.broker.server.response_writer import release
from walrusmq.protocol.codec import EncodeParts, codec
from walrusmq.protocol.errors import ErrorCode, KafkaError, NotLeaderOrFollower, OffsetOutOfRange
from walrusmq.protocol.messages.fetch import (
    AbortedTransaction,
    EpochEndOffset,
    FetchRequest,
    FetchResponse,
    PartitionData,
)
from walrusmq.protocol.packed import EncodedElement
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.follower.consumer_reads import FollowedPartition
from walrusmq.segments.leader.consumer_batches import read_for_consumer
from walrusmq.segments.leader.partition_lookups import end_offset_for_epoch
from walrusmq.segments.reads.committed_reads import NOTHING_READ
from walrusmq.segments.reads.readable_partition import ReadablePartition

READ_COMMITTED = 1
#: kafka-go's Reader hands markers to the application like records. So does kafka-python 2.0, with an older version.
LAST_VERSION_OF_KAFKA_GO = 10
#: A follower never sends these errors. Some clients would reset their position, or keep asking a damaged replica.
LEFT_TO_LEADER = (ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.KAFKA_STORAGE_ERROR)
#: How many encoded answers for the end of a partition are kept, so that its consumers share them.
MAX_END_ANSWERS = 256


class FetchReader:
    """Reads for one request: when it arrives, and again after each wait.

    ``request`` gives the limits and the isolation level, ``plan`` the partitions, and ``context`` the client's
    permissions.
    """

    __slots__ = (
        "_arrived_bytes",
        "_context",
        "_is_committed_only",
        "_is_replica",
        "_max_bytes",
        "_min_bytes",
        "_rack",
        "awaits_watermarks",
        "errors",
        "found",
        "found_bytes",
        "is_enough",
        "lacks_watermarks",
        "must_forward",
        "plan",
        "rack_kind",
    )

    def __init__(self, request: FetchRequest, plan: FetchPlan, context: Context) -> None:
        self.plan = plan
        self.found: list[tuple[WantedPartition, PartitionData]] = []
        """The last read's results, except for idle partitions. Their files stay pinned until sent or released."""
        self.errors: FetchErrors | None = None
        self.is_enough = False
        """Whether the last read found a reason to respond without waiting."""
        self.must_forward = False
        """Whether the last read stopped at a partition that has to be fetched from its new leader."""
        self.lacks_watermarks = False
        """Whether the last read met a followed partition whose leader has yet to tell the high watermark.

        No response goes out then. A slow consumer finds its partitions closed at each fetch, and would never get them.
        """
        self.awaits_watermarks = True
        """If not, the consumer of such a partition is sent to the leader."""
        self._context = context
        self._min_bytes = request.min_bytes
        self._max_bytes = min(request.max_bytes, context.node.settings.fetch_max_bytes)
        self._is_committed_only = request.isolation_level == READ_COMMITTED
        self._is_replica = request.replica_id >= 0 or request.replica_state.replica_id >= 0
        self._rack = request.rack_id if request.rack_id and not self._is_replica and reads_by_rack(context) else ""
        """The consumer's rack, if that decides which node serves it."""
        self.rack_kind = classify_rack(request.rack_id, context)
        self.found_bytes = 0
        self._arrived_bytes = 0
        """How much has become readable since the last read, judging by file positions."""

    def read(self) -> Steps[None]:
        """Read each partition that is due. It either becomes idle, or gets an entry in `found`."""
        assert not self.found, "the records of the last read were released"
        self.found_bytes = self._arrived_bytes = 0
        self.is_enough = self.lacks_watermarks = False
        if self.errors is not None:
            self.errors.read_again()

        for wanted in self.plan.subscription.due_under(self._conditions()):
            if (watched := wanted.watched) is not None and self._has_caught_up(wanted, watched):
                self._set_caught_up(wanted, watched)
                yield
                continue

            data = self._read_partition(wanted)
            if data.diverging_epoch.epoch >= 0 or data.preferred_read_replica >= 0:
                self.is_enough = True
            elif data.error_code or self.errors is not None:
                if data.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER and self._is_forwarded(wanted):
                    self.must_forward = True
                    return
                self.errors = self.errors or FetchErrors(self._context)
                self.errors.add(wanted, data)

            if self._is_idle(wanted, data):
                self._set_idle(wanted, data)
            else:
                self.found.append((wanted, data))
            yield

        if self.found_bytes >= self._min_bytes or (self.errors is not None and not self.errors.hold_ms):
            self.is_enough = True

    def release(self) -> None:
        """Unpin the files of records that won't be sent."""
        if self.found:
            release(data.records for _, data in self.found)
            self.found = []

    def release_in_steps(self) -> Steps[None]:
        """Like `release`, but with pauses if there are thousands of results."""
        while len(self.found) > PARTITIONS_PER_STEP:
            release([self.found.pop()[1].records])
            yield
        self.release()

    def may_have_enough(self, wanted: WantedPartition, partition: ReadablePartition) -> bool:
        """Count a partition's change, and return whether another read is worthwhile. This touches no file."""
        if self._rack and isinstance(partition, FollowedPartition) and partition.is_doubted:
            return True
        if partition.is_gone or partition.log.segment.id != wanted.segment_id:
            return True

        if self._is_committed_only:
            stable = partition.last_stable_offset
            if stable < partition.high_watermark or wanted.stable_offset is not None:
                has_moved = stable != wanted.stable_offset
                wanted.stable_offset = stable
                return has_moved and wanted.fetch_offset < stable

        if self._min_bytes <= 1:
            return True
        size = partition.high_position - wanted.position
        self._arrived_bytes += size - wanted.counted_bytes
        wanted.counted_bytes = size
        return size > wanted.max_bytes or self.has_enough_arrived

    @property
    def has_enough_arrived(self) -> bool:
        """Whether records have arrived since the last read, and complete ``min_bytes``."""
        missing_bytes = min(self._min_bytes, self._max_bytes) - self.found_bytes
        return self._arrived_bytes >= max(1, missing_bytes)

    def _conditions(self) -> object:
        """Everything that an idle partition's answer depends on, and that its watcher isn't told about."""
        node = self._context.node
        client = self._context.access.identity, self._is_committed_only, self._is_replica, self._rack
        return node.image.applied_index, node.store.resources.lease.is_valid, client

    def _end_of(self, partition: ReadablePartition) -> int:
        return partition.last_stable_offset if self._is_committed_only else partition.high_watermark

    def _is_idle(self, wanted: WantedPartition, data: PartitionData) -> bool:
        """Whether the consumer is at the end in the current epoch, and its session has nothing left to report."""
        end = data.last_stable_offset if self._is_committed_only else data.high_watermark
        if data.error_code or not 0 <= data.log_start_offset <= end <= wanted.fetch_offset <= data.high_watermark:
            return False
        if data.preferred_read_replica >= 0:
            return False

        assert wanted.watched is not None, "a partition that was read is watched"
        epochs = -1, wanted.watched.leader_epoch
        if wanted.current_leader_epoch not in epochs or wanted.last_fetched_epoch not in epochs:
            return False
        sent = wanted.sent_high_watermark, wanted.sent_log_start_offset
        return self.plan.session is None or sent == (data.high_watermark, data.log_start_offset)

    def _set_idle(self, wanted: WantedPartition, data: PartitionData) -> None:
        assert not data.records, "there are no records at the end of a partition"
        self.plan.subscription.set_idle(wanted)
        if self.plan.session is None:
            wanted.answer = encode_partition(data, self._context.api_version)

    def _has_caught_up(self, wanted: WantedPartition, partition: ReadablePartition) -> bool:
        """Whether it is plain without a read that `_is_idle` would hold. Most fetches that follow records are such."""
        end = partition.high_watermark
        if wanted.fetch_offset != end or self._rack or self._is_replica or self.errors is not None:
            return False

        epochs = -1, partition.leader_epoch
        if wanted.current_leader_epoch not in epochs or wanted.last_fetched_epoch not in epochs:
            return False

        start = partition.log_start_offset
        if self.plan.session is not None and (wanted.sent_high_watermark, wanted.sent_log_start_offset) != (end, start):
            return False

        context = self._context
        if read_refusal(wanted.topic, context) or context.node.led.get(wanted.topic, wanted.index) is not partition:
            return False
        return start <= end == partition.last_stable_offset and not partition.may_be_deposed

    def _set_caught_up(self, wanted: WantedPartition, partition: ReadablePartition) -> None:
        self._count(wanted, partition, 0)
        self.plan.subscription.set_idle(wanted)
        if self.plan.session is None:
            offsets = partition.log_start_offset, partition.high_watermark
            wanted.answer = _encode_end(wanted.index, offsets, self._is_committed_only, self._context.api_version)

    def _read_partition(self, wanted: WantedPartition) -> PartitionData:
        """Check the client's right, and read the partition. An error becomes part of the result."""
        if refusal := read_refusal(wanted.topic, self._context, self._is_replica):
            return self._refuse(wanted, refusal)
        if self._rack and (data := self._read_in_rack(wanted)) is not None:
            return data

        led = self._context.node.led
        partition = led.get(wanted.topic, wanted.index)
        if partition is None:
            return self._refuse(wanted, led.why_not_led(wanted.topic, wanted.index).code)
        return self._read_from(partition, wanted)

    def _refuse(self, wanted: WantedPartition, error_code: ErrorCode) -> PartitionData:
        self.plan.subscription.watch(wanted, None)
        return PartitionData(partition_index=wanted.index, error_code=int(error_code), high_watermark=-1, records=b"")

    def _read_in_rack(self, wanted: WantedPartition) -> PartitionData | None:
        """Serve the consumer as a follower, or refer it to another node. Returns None if neither applies."""
        partition = find_followed(wanted, self._rack, self._context)
        if partition is not None and not partition.is_told and self.awaits_watermarks:
            self.lacks_watermarks = True
            self.plan.subscription.watch(wanted, partition)
            wanted.segment_id = -1
            return _without_records(wanted)

        if partition is not None and partition.is_told:
            data = self._read_from(partition, wanted)
            if data.error_code not in LEFT_TO_LEADER and data.diverging_epoch.epoch < 0:
                return data

        preferred = refer(wanted, self._rack, self._context)
        if preferred == NO_REPLICA:
            return None

        self.plan.subscription.watch(wanted, None)
        data = _without_records(wanted)
        data.preferred_read_replica = preferred
        if (led := self._context.node.led.get(wanted.topic, wanted.index)) is not None:
            _report_offsets(led, data)
        return data

    def _read_from(self, partition: ReadablePartition, wanted: WantedPartition) -> PartitionData:
        """Watch a partition, and read it."""
        if partition is not wanted.watched:
            self.plan.subscription.watch(wanted, partition)

        data = _without_records(wanted)
        try:
            if self._is_replica:
                raise NotLeaderOrFollower("followers don't fetch: their leader streams to them")
            if self._check_position(partition, wanted, data):
                self.is_enough |= self._read_within_limits(partition, wanted, data)
        except KafkaError as error:
            data.error_code = int(error.code)
        self._count(wanted, partition, len(data.records))
        return data

    def _count(self, wanted: WantedPartition, partition: ReadablePartition, size: int) -> None:
        """Count the bytes that were read, and record where `may_have_enough` continues counting."""
        self.found_bytes += size
        end = self._end_of(partition)
        segment = partition.log.segment
        # such a read may wait for another node or a thread, and then succeeds although no position has moved
        may_be_pending = wanted.fetch_offset < end and (not size or wanted.fetch_offset < segment.first_offset)
        wanted.segment_id = -1 if may_be_pending else segment.id
        wanted.position = partition.high_position - size
        wanted.counted_bytes = size
        wanted.stable_offset = end if end < partition.high_watermark else None

    def _check_position(self, partition: ReadablePartition, wanted: WantedPartition, data: PartitionData) -> bool:
        """Check the client's epochs and offset. Returns False if its log has diverged. Raises KafkaError."""
        epoch = wanted.current_leader_epoch
        last_epoch = wanted.last_fetched_epoch
        if epoch >= 0 and epoch != partition.leader_epoch:
            is_followed = isinstance(partition, FollowedPartition)  # its readers needn't know who leads
            if is_followed or not is_fetch_redirected(self._context, epoch):
                epoch = epoch_to_check(self._context, wanted.topic, wanted.index, epoch)
            partition.check_leader_epoch(epoch)
            # @platformatic/kafka sends the epoch from its metadata here, instead of the epoch of its last record
            last_epoch = epoch_to_check(self._context, wanted.topic, wanted.index, last_epoch)

        if wanted.fetch_offset > partition.log.end_offset and partition.may_have_moved:
            raise NotLeaderOrFollower(f"the next leader of {partition} may have more records by now")
        if last_epoch >= 0 and self._diverges(partition, wanted, data):
            return False
        if wanted.fetch_offset >= partition.high_watermark and partition.may_be_deposed:
            raise NotLeaderOrFollower(f"no controller answers, so another node may have more of {partition}")
        return True

    def _read_within_limits(self, partition: ReadablePartition, wanted: WantedPartition, data: PartitionData) -> bool:
        """Read one partition into ``data``. Returns True if it had more than fits, so the fetch needn't wait.

        Kafka also stops waiting at a limit that whole batches don't quite fill, and at the end of a segment.
        """
        offset = wanted.fetch_offset
        left_bytes = self._max_bytes - self.found_bytes
        minimum_one = not self.found_bytes

        found = NOTHING_READ
        if left_bytes > 0 or minimum_one:
            found, wanted.gap = read_for_consumer(
                partition,
                offset,
                min(wanted.max_bytes, left_bytes),
                minimum_one,
                is_committed_only=self._is_committed_only,
                known_gap=wanted.gap,
                may_show_markers=self._context.api_version <= LAST_VERSION_OF_KAFKA_GO,
            )
        region, aborts, is_all = found

        _report_offsets(partition, data)
        if self._is_committed_only:
            data.aborted_transactions = [
                AbortedTransaction(producer_id=key, first_offset=first) for key, first, _ in aborts
            ]
        if region is None:
            return not minimum_one and offset < self._end_of(partition)

        data.records = region
        if is_all:
            return False
        is_sealed = offset < partition.log.segment.first_offset
        return isinstance(region, bytes) or is_sealed or region.position + region.size < partition.high_position

    @staticmethod
    def _diverges(partition: ReadablePartition, wanted: WantedPartition, data: PartitionData) -> bool:
        """Whether the client's log has diverged from this one. If so, report where in ``data`` (KIP-595)."""
        end = end_offset_for_epoch(partition, wanted.last_fetched_epoch)
        if end is None:
            raise OffsetOutOfRange(f"no segment has the epoch {wanted.last_fetched_epoch}")
        epoch, end_offset = end
        if epoch >= wanted.last_fetched_epoch and end_offset >= wanted.fetch_offset:
            return False
        data.diverging_epoch = EpochEndOffset(epoch=epoch, end_offset=end_offset)
        _report_offsets(partition, data)
        return True

    def _is_forwarded(self, wanted: WantedPartition) -> bool:
        """Whether a partition that this node doesn't lead is read from its leader, in place of an error."""
        context = self._context
        epoch = wanted.current_leader_epoch
        if self._is_replica or context.node.fetches.is_ending_waits:
            return False
        if is_fetch_redirected(context, epoch) or fetches_from_both_leaders(context):
            return False
        refusal = read_refusal_here(context, wanted.topic, wanted.index, epoch)
        return refusal is None and context.node.reads().has_room(context)


def _without_records(wanted: WantedPartition) -> PartitionData:
    return PartitionData(partition_index=wanted.index, high_watermark=-1, records=b"", aborted_transactions=None)


def _report_offsets(partition: ReadablePartition, data: PartitionData) -> None:
    data.high_watermark = partition.high_watermark
    data.last_stable_offset = partition.last_stable_offset
    data.log_start_offset = partition.log_start_offset


def encode_partition(data: PartitionData, version: int) -> EncodedElement:
    """Encode the result of a read that found no records."""
    parts: list[bytes] = []
    _partition_encoder(version)(data, parts)
    return EncodedElement(b"".join(parts))


@lru_cache(MAX_END_ANSWERS)
def _encode_end(index: int, offsets: tuple[int, int], is_committed_only: bool, version: int) -> EncodedElement:
    """The answer at the end of a partition without an open transaction. ``offsets`` are its start and its end."""
    start, end = offsets
    data = PartitionData(
        partition_index=index,
        high_watermark=end,
        last_stable_offset=end,
        log_start_offset=start,
        aborted_transactions=[] if is_committed_only else None,
        records=b"",
    )
    return encode_partition(data, version)


@cache
def _partition_encoder(version: int) -> EncodeParts[PartitionData]:
    return codec(FetchResponse, version).element_encoder("responses", "partitions")

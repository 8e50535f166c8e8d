"""Checks a batch against its partition, and gives it its offsets. This is the first step of an append.

The checks need only the batch's header: the lease, the topic's limits, the producer's sequence numbers and its
transaction. Checks of the records themselves are in ``preparation``.
"""

from typing import NamedTuple, Protocol, final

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
from walrusmq.segments.leader.preparation import time_to_check
from walrusmq.segments.leader.transaction_admission import MARKER, PLACER, Origin, check_ticket, is_late
from walrusmq.segments.lease import ENDLESS, Lease
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producers import ProducerBatch, Producers
from walrusmq.segments.log.transactions import MAX_OPEN_TRANSACTIONS
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.resources import StoreResources


class MayNotPlace(InvalidRecord):
    """Nobody has checked that the sender of a placed batch has the right to place it. Nothing was written."""


@final
class Appended(NamedTuple):
    """The result of an append. A duplicate batch gets the original's offsets, and is acknowledged with the original."""

    base_offset: int
    end_offset: int
    log_append_time_ms: int
    """The broker's timestamp, or -1 if the producer's timestamps are kept.

    For a duplicate, it is the original's largest timestamp, as in Kafka.
    """
    acknowledged: bool
    """Whether the batch is already as durable as the topic requires. If not, see `Partition.when_acknowledged`."""


type ValidatedBatch = tuple[int, int, int, int, int, int, int]
"""A batch that is ready to be written. It is a plain tuple, because that is faster: size, entries, largest timestamp,
log append time, and the producer's id, epoch and first sequence number."""


class Destination(Protocol):
    """What the checks need of a `Partition`."""

    resources: StoreResources
    lease: Lease
    log: OpenLog
    producers: Producers
    saved_state: RecoveryPoint | None
    high_watermark: int
    leader_epoch: int
    max_message_bytes: int
    is_reserved: bool
    is_mirror: bool
    is_hidden: bool
    uses_log_append_time: bool
    before_max_ms: int
    after_max_ms: int

    @property
    def config(self) -> LogConfig: ...

    def load(self) -> None: ...

    def refuse(self, batch: memoryview, error: KafkaError, now_ms: int) -> None: ...


def validate(
    partition: Destination, batch: memoryview, now_ms: int, origin: Origin | None, is_checked: bool = False
) -> ValidatedBatch | Appended:
    """Check a batch and patch its header for the end of the log. For a duplicate, return the original's offsets.

    `is_checked` says that the batch has already passed `check_batch`. Don't validate another batch until
    `Partition.finish_append` or `write_failed` is called, or both would get the same offsets. Raises as
    `Partition.append` does.
    """
    if partition.lease.valid_until_s != ENDLESS and not partition.lease.is_valid:
        raise _without_lease(partition, batch, now_ms)
    if origin is MARKER:
        return _validate_marker(partition, batch, now_ms)
    if partition.lease.is_paused:
        raise _paused(partition, batch, now_ms)
    if partition.is_hidden:
        raise _deleted(partition, batch, now_ms)
    if partition.is_mirror and origin is not PLACER:
        raise _mirrored(partition, batch, now_ms)

    size = len(batch)
    if size > partition.max_message_bytes:
        raise MessageTooLarge(f"a batch of {size} bytes: {partition} accepts at most {partition.max_message_bytes}")
    place, length, _, _, _, attributes, last_delta, base_timestamp, max_timestamp, producer_id, epoch, sequence, _ = (
        parse_header(batch) if is_checked else check_fields(batch)
    )
    if place:
        _check_place(partition, ~place, origin)

    append_time_ms = -1
    if partition.uses_log_append_time:
        set_log_append_time(batch, now_ms)
        append_time_ms = max_timestamp = now_ms
    elif (
        max_timestamp > now_ms + partition.after_max_ms
        or (base_timestamp < now_ms - partition.before_max_ms and base_timestamp != -1)
    ) and time_to_check(batch, partition.config, now_ms, partition.resources.clients_now_ms) == now_ms:
        raise InvalidTimestamp(
            f"{partition} refuses timestamps {base_timestamp} to {max_timestamp}: the time is {now_ms}"
        )
    elif attributes & LOG_APPEND_TIME:
        set_create_time(batch)

    if partition.saved_state is not None:
        _load_for(partition, producer_id, epoch, sequence, now_ms)
    if producer_id >= 0 or attributes & TRANSACTIONAL:
        last_sequence = (sequence + last_delta) & MAX_SEQUENCE
        if attributes & TRANSACTIONAL:
            original = _check_transactional(partition, producer_id, epoch, sequence, last_sequence, origin, now_ms)
        else:
            original = partition.producers.check(producer_id, epoch, sequence, last_sequence, now_ms)
            if original is None and producer_id in partition.log.transactions.open:
                raise InvalidTxnState(f"producer {producer_id} sent a plain batch inside its open transaction")
        if original is not None:
            is_acknowledged = original.end_offset <= partition.high_watermark
            return Appended(original.base_offset, original.end_offset, original.max_timestamp, is_acknowledged)

    pack_place(batch, 0, partition.log.end_offset, length, partition.leader_epoch)
    return size, last_delta + 1, max_timestamp, append_time_ms, producer_id, epoch, sequence


def _check_place(partition: Destination, first_offset: int, origin: Origin | None) -> None:
    """Refuse a placed batch unless it begins at the log's end. So a repeated or late one is never stored."""
    if origin is not PLACER:
        raise MayNotPlace(f"a producer's batch must begin at offset 0, not {~first_offset}")
    if first_offset != partition.log.end_offset:
        raise OutOfOrderSequenceNumber(
            f"a batch for offset {first_offset}, but {partition} ends at {partition.log.end_offset}"
        )


def _check_transactional(
    partition: Destination,
    producer_id: int,
    epoch: int,
    sequence: int,
    last_sequence: int,
    origin: Origin | None,
    now_ms: int,
) -> ProducerBatch | None:
    """Like `Producers.check`, but also require the coordinator's permission (a ticket) to open a transaction.

    The ticket is checked first. The producer's earlier batches may still be waiting for a ticket, and this batch
    must then join them instead of failing as out of order.
    """
    if origin is None:
        raise TransactionalIdAuthorizationFailed("a transactional batch needs a request with a transactional id")
    if producer_id < 0 or epoch < 0:
        raise InvalidRecord(f"a transactional batch of producer {producer_id}, epoch {epoch}")

    producers = partition.producers
    has_sequence = not partition.is_reserved
    is_open = producer_id in partition.log.transactions.open
    if is_open and partition.log.transactions.is_in_doubt(producer_id):
        error = _in_doubt(partition, producer_id)
        producers.refuse(producer_id, epoch, sequence, error, now_ms)
        raise error
    if has_sequence:
        producers.check_after_marker(producer_id, epoch, sequence)

    if not (is_open and has_sequence and epoch == producers.epoch_of(producer_id)):
        check_ticket(producers, producer_id, epoch, origin.ticket, now_ms)
        if not is_open and len(partition.log.transactions.open) >= MAX_OPEN_TRANSACTIONS:
            error = NotEnoughReplicas(f"{partition} has {MAX_OPEN_TRANSACTIONS} open transactions: nothing was written")
            producers.refuse(producer_id, epoch, sequence, error, now_ms)
            raise error
        if is_open and partition.log.transactions.open[producer_id].epoch not in (epoch, -1):
            raise InvalidTxnState(f"producer {producer_id} has a hanging transaction of an older epoch in {partition}")

    if not has_sequence:
        return None
    original = producers.check(producer_id, epoch, sequence, last_sequence, now_ms)
    if sequence and origin.adds_partition and not is_open and not producers.knows(producer_id, now_ms):
        raise OutOfOrderSequenceNumber(f"producer {producer_id}: sequence number {sequence} where 0 is next")
    return original


def _validate_marker(partition: Destination, batch: memoryview, now_ms: int) -> ValidatedBatch | Appended:
    """Like `validate`, for a commit or abort marker.

    If the transaction has already ended here, nothing is written. The result then has base offset -1, and is
    acknowledged together with the producer's last marker. The same goes for a mirror, which has refused the
    transaction's batches, and needs its offsets for the source's records, and for a deleted topic.
    """
    partition.load()
    marker = read_marker(batch)
    header = parse_header(batch)
    was_refused = (
        partition.is_mirror or partition.is_hidden
    ) and marker.producer_id not in partition.log.transactions.open
    if was_refused or is_late(partition.producers, marker):
        end_offset = min(partition.producers.marker_end_offset(marker.producer_id), partition.log.end_offset)
        return Appended(-1, end_offset, -1, acknowledged=False)
    if marker.is_commit and not partition.log.transactions.may_commit(marker.producer_id):
        raise _in_doubt(partition, marker.producer_id)

    if partition.uses_log_append_time:
        set_log_append_time(batch, now_ms)
    pack_place(batch, 0, partition.log.end_offset, header.batch_length, partition.leader_epoch)
    timestamp = now_ms if partition.uses_log_append_time else header.max_timestamp
    return len(batch), 1, timestamp, -1, marker.producer_id, marker.epoch, -1


def _in_doubt(partition: Destination, producer_id: int) -> KafkaError:
    return NotEnoughReplicas(f"{partition} must first end a transaction of producer {producer_id}, after a loss")


def _without_lease(partition: Destination, batch: memoryview, now_ms: int) -> KafkaError:
    """The error for an expired lease: another node may lead the segment by now."""
    error = NotLeaderOrFollower(f"this node can't append to {partition} until a controller answers it")
    partition.refuse(batch, error, now_ms)
    return error


def _paused(partition: Destination, batch: memoryview, now_ms: int) -> KafkaError:
    error = NotLeaderOrFollower(f"{partition} takes no records, because this node or its cluster is stopping")
    partition.refuse(batch, error, now_ms)
    return error


def _deleted(partition: Destination, batch: memoryview, now_ms: int) -> KafkaError:
    error = UnknownTopicOrPartition("the topic was deleted")
    partition.refuse(batch, error, now_ms)
    return error


def _mirrored(partition: Destination, batch: memoryview, now_ms: int) -> KafkaError:
    """Every client retries this error, and keeps its connection."""
    error = NotEnoughReplicas(f"{partition} is a mirror, and takes no records until `walrusmq copy --promote` opens it")
    partition.refuse(batch, error, now_ms)
    return error


def _load_for(partition: Destination, producer_id: int, epoch: int, sequence: int, now_ms: int) -> None:
    try:
        partition.load()
    except KafkaStorageError as error:
        if producer_id >= 0:
            partition.producers.refuse(producer_id, epoch, sequence, error, now_ms)
        raise

"""Prepares a producer's batch for appending, if its topic needs more than a header check.

Records are recompressed with the topic's codec, and checked for keys if the log is compacted. All of it takes time in
proportion to the batch, so it is done on a thread (see `append_queue`). The checks, their order and their error codes
match Kafka 4.4. As in Kafka, the header's maximum timestamp is recomputed from the records.
"""

from __future__ import annotations

from collections.abc import Callable

from walrusmq.protocol.errors import CorruptMessage, InvalidRecord, InvalidTimestamp, KafkaError, MessageTooLarge
from walrusmq.protocol.records.header import (
    HEADER_BYTES,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    check_batch,
    codec_in,
    parse_header,
    set_max_timestamp,
)
from walrusmq.protocol.records.record_bytes import pack, unpack, walk
from walrusmq.protocol.records.varints import wrap_int64
from walrusmq.runtime.background import Pace
from walrusmq.segments.log_config import LogConfig, TimestampType
from walrusmq.segments.segment import NO_TIMESTAMP

MAX_REPORTED_FAULTS = 100
"""How many refused records a response lists. It also gives the total."""
NO_KEY = "no key, which a compacted topic needs"


class RecordsRefused(KafkaError):
    """Some records are invalid, so the whole batch is refused."""

    def __init__(self, text: str, faults: dict[int, str]) -> None:
        super().__init__(text)
        self.faults = faults
        """The error message of each invalid record, by its index in the batch.

        At most `MAX_REPORTED_FAULTS` are kept.
        """


class RecordsWithoutKey(RecordsRefused, InvalidRecord):
    """Some records have no key, which a compacted topic requires."""


class TimestampsOutOfRange(RecordsRefused, InvalidTimestamp):
    """Some records' timestamps are too far from the broker's clock. Others may also lack a key."""


def needs_preparation(batch: memoryview, config: LogConfig) -> bool:
    """Whether a batch's records must be checked for keys, or recompressed, before it is appended."""
    if config.is_reserved:
        return False  # the node's own batches need no preparation
    if config.needs_keys:
        return True
    return config.codec is not None and codec_in(batch) not in (None, config.codec)


def is_out_of_time(batch: memoryview, config: LogConfig, now_ms: int) -> bool:
    """Whether an append would refuse the timestamps in the header. If so, `prepare_batch` finds the bad records."""
    if len(batch) < HEADER_BYTES:
        return False

    header = parse_header(batch)
    minimum, maximum = _times(config, now_ms)
    return header.max_timestamp > maximum or (header.base_timestamp < minimum and header.base_timestamp != NO_TIMESTAMP)


def time_to_check(batch: memoryview, config: LogConfig, now_ms: int, clients_now_ms: Callable[[], int] | None) -> int:
    """Return the time to check a batch's timestamps against.

    That is `now_ms`, except under the test kit: timestamps may then match the clients' frozen clock instead.
    """
    if clients_now_ms is None or not is_out_of_time(batch, config, now_ms):
        return now_ms
    other_ms = clients_now_ms()
    return now_ms if is_out_of_time(batch, config, other_ms) else other_ms


def check_packed_batch(batch: memoryview, config: LogConfig) -> memoryview:
    """Check a batch without unpacking it, and return it. Raises MessageTooLarge, and what `check_batch` raises."""
    _check_size(batch, config)
    check_batch(batch)
    return batch


def prepare_batch(batch: memoryview, config: LogConfig, now_ms: int) -> memoryview:
    """Check a batch's records, and return the batch or a recompressed copy. `batch` must be writable.

    Raises MessageTooLarge, what `check_batch` raises, CodecMissing, InvalidRecord, RecordsWithoutKey,
    TimestampsOutOfRange.
    """
    _check_size(batch, config)
    header = check_batch(batch)
    records, latest = _validate_records(batch, config, now_ms)
    if config.codec is None or config.codec == header.codec:
        if latest != header.max_timestamp:
            set_max_timestamp(batch, latest)
        return batch
    header = header._replace(attributes=header.attributes & (LOG_APPEND_TIME | TRANSACTIONAL), max_timestamp=latest)
    batch = memoryview(pack(header, records, config.codec))
    return check_packed_batch(batch, config)


def _validate_records(batch: memoryview, config: LogConfig, now_ms: int) -> tuple[bytes, int]:
    """Unpack and validate a batch's records. Returns them and their largest timestamp. Raises as `prepare_batch`.

    Bytes that can't be unpacked also raise InvalidRecord, because clients would pointlessly retry CorruptMessage.
    """
    try:
        header, records = unpack(batch, config.max_unpacked_bytes)
    except CorruptMessage as error:
        raise InvalidRecord(str(error)) from None

    needs_keys = config.needs_keys
    minimum, maximum = _times(config, now_ms)

    faults: dict[int, str] = {}
    late = without_key = 0
    latest = NO_TIMESTAMP
    for index, parts in enumerate(walk(records, header, Pace().step)):
        _, _, timestamp_delta, _, _, key_bytes, _, _ = parts
        timestamp = wrap_int64(header.base_timestamp + timestamp_delta)
        if timestamp > latest:
            latest = timestamp

        fault = None
        if not minimum <= timestamp <= maximum and timestamp != NO_TIMESTAMP:
            late += 1
            fault = f"timestamp {timestamp}, where {minimum} to {maximum} are allowed"
        if needs_keys and key_bytes < 0:
            without_key += 1
            fault = NO_KEY
        if fault is not None and len(faults) < MAX_REPORTED_FAULTS:
            faults[index] = fault

    if late:
        raise TimestampsOutOfRange(f"{late} records have timestamps out of range", faults)
    if without_key:
        raise RecordsWithoutKey(f"{without_key} records have {NO_KEY}", faults)
    return records, latest


def _times(config: LogConfig, now_ms: int) -> tuple[int, int]:
    """The smallest and largest timestamps (ms) that producers may send."""
    if config.timestamp_type is TimestampType.LOG_APPEND_TIME:
        return -(2**63), 2**63 - 1
    return now_ms - config.timestamp_before_max_ms, now_ms + config.timestamp_after_max_ms


def _check_size(batch: memoryview, config: LogConfig) -> None:
    if len(batch) > config.max_message_bytes:
        raise MessageTooLarge(f"a batch of {len(batch)} bytes: at most {config.max_message_bytes} are allowed")

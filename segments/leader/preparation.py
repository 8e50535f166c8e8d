"""Prepares a producer's batch for appending, if its topic needs more than a header check.

Records are recompressed with the topic's codec, and checked if the log is compacted or limits their age. All of it
takes time in proportion to the batch. `prepare_small_batch` does it on the event loop, and leaves large or faulty
batches to `prepare_batch` on a thread (see `append_queue`). The checks, their order and their error codes match Kafka
4.4. As in Kafka, the header's maximum timestamp is recomputed from the records.
"""

from collections.abc import Callable

from walrusmq.protocol.errors import CorruptMessage, InvalidRecord, InvalidTimestamp, KafkaError, MessageTooLarge
from walrusmq.protocol.records.compression import Codec, CodecMissing, decompress, is_loaded
from walrusmq.protocol.records.header import (
    HEADER_BYTES,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    BatchHeader,
    check_batch,
    codec_in,
    parse_header,
    set_max_timestamp,
)
from walrusmq.protocol.records.record_bytes import Pause, no_pause, pack, walk
from walrusmq.protocol.records.skim import skim
from walrusmq.protocol.records.varints import MAX_INT64, wrap_int64
from walrusmq.runtime.work.background import Pace
from walrusmq.segments.log_config import LogConfig, TimestampType
from walrusmq.segments.segment import NO_TIMESTAMP

MAX_REPORTED_FAULTS = 100
"""How many refused records a response lists. It also gives the total."""
MAX_SMALL_RECORDS = 2000
MAX_SMALL_BYTES = 256 << 10
"""The limits of a small batch, packed or unpacked. Preparing one takes a few milliseconds at most."""
FAST_CODECS = (Codec.NONE, Codec.LZ4)
MAX_SLOW_CODEC_BYTES = 16 << 10
"""The packed size of a small batch in any other codec. Only a thread compresses with those."""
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
    """Whether a batch's records must be checked, or recompressed, before it is appended."""
    if config.is_reserved:
        return False  # the node's own batches need no preparation
    if config.checks_each_record or (config.codec is not None and codec_in(batch) not in (None, config.codec)):
        return len(batch) != HEADER_BYTES  # without records, the append's own checks say all
    return False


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
    try:
        records = decompress(header.codec, batch[HEADER_BYTES:], config.max_unpacked_bytes)
    except CorruptMessage as error:  # which clients would pointlessly retry
        raise InvalidRecord(str(error)) from None
    except CodecMissing, MessageTooLarge:
        if config.needs_keys or config.codec not in (None, header.codec):
            raise
        return batch  # a limit on age alone doesn't keep a producer out, and the append still checks the header

    pause = Pace().step
    latest = _skim_records(records, header, config, now_ms, pause)
    if latest is None:
        latest = _validate_records(records, header, config, now_ms, pause)
    return _finish_batch(batch, header, records, latest, config)


def prepare_small_batch(batch: memoryview, config: LogConfig, now_ms: int) -> memoryview | None:
    """Like `prepare_batch`, but quick enough for the event loop. Returns None unless the batch is small and valid."""
    codec = codec_in(batch)
    max_bytes = MAX_SMALL_BYTES if codec in FAST_CODECS else MAX_SLOW_CODEC_BYTES
    if codec is None or len(batch) > max_bytes or not is_loaded(codec):
        return None
    target = config.codec
    if target is not None and target != codec and not (target in FAST_CODECS and is_loaded(target)):
        return None

    try:
        _check_size(batch, config)
        header = check_batch(batch)
        if header.record_count > MAX_SMALL_RECORDS:
            return None

        records = decompress(codec, batch[HEADER_BYTES:], MAX_SMALL_BYTES) if codec else bytes(batch[HEADER_BYTES:])
        latest = _skim_records(records, header, config, now_ms, no_pause)
        return None if latest is None else _finish_batch(batch, header, records, latest, config)
    except KafkaError:
        return None  # `prepare_batch` tries again, and its error is reported


def _finish_batch(batch: memoryview, header: BatchHeader, records: bytes, latest: int, config: LogConfig) -> memoryview:
    """Give a valid batch its largest timestamp and its topic's codec. Raises MessageTooLarge, CodecMissing."""
    if config.codec is None or config.codec == header.codec:
        if latest != header.max_timestamp:
            set_max_timestamp(batch, latest)
        return batch
    header = header._replace(attributes=header.attributes & (LOG_APPEND_TIME | TRANSACTIONAL), max_timestamp=latest)
    batch = memoryview(pack(header, records, config.codec))
    return check_packed_batch(batch, config)


def _skim_records(records: bytes, header: BatchHeader, config: LogConfig, now_ms: int, pause: Pause) -> int | None:
    """Return the largest timestamp of records that are clearly valid, or None if `_validate_records` has to decide."""
    skimmed = skim(records, header, pause)
    if skimmed is None:
        return None

    earliest, latest, has_all_keys = skimmed
    minimum, maximum = _times(config, now_ms)
    is_in_time = minimum <= earliest and latest <= maximum
    is_ordinary = earliest >= NO_TIMESTAMP and latest <= MAX_INT64
    return latest if is_in_time and is_ordinary and (has_all_keys or not config.needs_keys) else None


def _validate_records(records: bytes, header: BatchHeader, config: LogConfig, now_ms: int, pause: Pause) -> int:
    """Validate each record, and return their largest timestamp. Raises as `prepare_batch`."""
    needs_keys = config.needs_keys
    minimum, maximum = _times(config, now_ms)

    faults: dict[int, str] = {}
    late = without_key = 0
    latest = NO_TIMESTAMP
    for index, parts in enumerate(walk(records, header, pause)):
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
    return latest


def _times(config: LogConfig, now_ms: int) -> tuple[int, int]:
    """The smallest and largest timestamps (ms) that producers may send."""
    if config.timestamp_type is TimestampType.LOG_APPEND_TIME:
        return -(2**63), 2**63 - 1
    return now_ms - config.timestamp_before_max_ms, now_ms + config.timestamp_after_max_ms


def _check_size(batch: memoryview, config: LogConfig) -> None:
    if len(batch) > config.max_message_bytes:
        raise MessageTooLarge(f"a batch of {len(batch)} bytes: at most {config.max_message_bytes} are allowed")

"""Reads, validates and patches the 61-byte header of a record batch of magic 2 (KIP-98).

The records after the header stay as the producer encoded them. The checksum doesn't cover the base offset and the
leader epoch, so a broker can set those cheaply. Changing the attributes or timestamps needs a new checksum.
"""

from struct import Struct
from typing import NamedTuple

from walrusmq.protocol.errors import (
    CorruptMessage,
    InvalidRecord,
    MessageTooLarge,
    UnsupportedCompressionType,
)
from walrusmq.protocol.records.crc import crc32c, with_new_prefix
from walrusmq.protocol.records.legacy import (
    CRC_AT,
    CRC_COVERS_FROM,
    CURRENT_MAGIC,
    LOG_OVERHEAD_BYTES,
    refusal,
)
from walrusmq.protocol.records.varints import read_varint

HEADER_BYTES = 61
ATTRIBUTES_AT = 21
CODEC_AT = ATTRIBUTES_AT + 1
"""The attributes' low byte."""
MAX_TIMESTAMP_AT = 35
MIN_RECORD_BYTES = 7
"""A record with neither key nor value nor headers: a byte each for length, attributes, two deltas, three counts."""
_MIN_END = HEADER_BYTES + MIN_RECORD_BYTES
"""The earliest possible end of the first record."""

CODEC_MASK = 0x07
LOG_APPEND_TIME = 0x08
TRANSACTIONAL = 0x10
CONTROL = 0x20
DELETE_HORIZON = 0x40
LAST_CODEC = 4
MAX_SEQUENCE = 2**31 - 1

PLACED = -2
"""The base sequence of a *placed* batch, an extension for ``walrusmq copy``.

Such a batch names its own first offset, and is stored only if the log ends there. It may have gaps or no records, as
after compaction. It has no producer. In a Produce request, its base offset is the bitwise complement of its first
offset. That is never 0, so Kafka and older nodes refuse the batch, and never give it other offsets.
"""

MAX_RECORDS = 1_000_000
"""The limit on records per batch: the maximum of librdkafka's `batch.num.messages`."""
MAX_RECORDS_PER_PACKED_BYTE = 8
"""A bound on records per compressed byte.

Records can't compress to nothing, since each has a distinct offset delta. zstd reaches about 1.3 records per byte.
"""
MAX_REREAD_BYTES = 1 << 21
"""Above this size, updating a batch's checksum after a header change is cheaper than recomputing it."""

_NEGATIVE = 0x80
"""The lowest first byte of a negative number."""
_HEADER = Struct(">qiibIhiqqqhii")
_CRC = Struct(">I")
_ATTRIBUTES = Struct(">h")
_TIMESTAMP = Struct(">q")
unpack_header = _HEADER.unpack_from
pack_header = _HEADER.pack
unpack_outline = Struct(">qiibI2xi").unpack_from
"""Unpacks only the base offset, the length, the leader epoch, the magic, the checksum and the last offset delta."""
pack_place = Struct(">qii").pack_into
"""`pack_place(batch, 0, base_offset, batch_length, leader_epoch)` sets these fields in a whole, writable batch.
The checksum covers none of them."""
_new_tuple = tuple.__new__  # three times as fast as BatchHeader._make, which rechecks the number of fields


class BatchHeader(NamedTuple):
    """The header's fields as on the wire. Timestamps are in ms; -1 in producer_id and base_sequence means none."""

    base_offset: int
    batch_length: int
    partition_leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int

    @property
    def size_bytes(self) -> int:
        """The whole batch, header and all."""
        return self.batch_length + LOG_OVERHEAD_BYTES

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def last_sequence(self) -> int:
        """The last sequence number, or -1 if the batch has none. It wraps to 0 after 2^31 - 1."""
        if self.base_sequence < 0:
            return -1
        return (self.base_sequence + self.last_offset_delta) & MAX_SEQUENCE

    @property
    def has_sequence(self) -> bool:
        """Whether an idempotent producer sent it. A marker has a producer id, but no sequence number."""
        return self.producer_id >= 0 and self.base_sequence >= 0

    @property
    def has_records(self) -> bool:
        """Whether it has records or ends a transaction. A `gap_marker` only stands for offsets that have neither."""
        return self.record_count > 0 and not (self.is_control and self.producer_id < 0)

    @property
    def codec(self) -> int:
        """0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd; 5 to 7 are undefined."""
        return self.attributes & CODEC_MASK

    @property
    def has_log_append_time(self) -> bool:
        """Each record's timestamp is the batch's max_timestamp."""
        return self.attributes & LOG_APPEND_TIME != 0

    @property
    def is_transactional(self) -> bool:
        return self.attributes & TRANSACTIONAL != 0

    @property
    def is_control(self) -> bool:
        return self.attributes & CONTROL != 0

    @property
    def delete_horizon_ms(self) -> int | None:
        """When compaction may drop the batch's tombstones (KIP-534).

        If this time is set, it is stored in base_timestamp.
        """
        return self.base_timestamp if self.attributes & DELETE_HORIZON else None


def parse_header(buffer: bytes | bytearray | memoryview, position: int = 0) -> BatchHeader:
    """The header at `position`, unchecked. Raises CorruptMessage if fewer than 61 bytes are left."""
    if len(buffer) - position < HEADER_BYTES:
        raise CorruptMessage(f"{len(buffer) - position} bytes are too few for the header of a record batch")
    return _new_tuple(BatchHeader, unpack_header(buffer, position))


def codec_in(batch: memoryview) -> int | None:
    """The codec number in an unvalidated batch's header, or None if the data is too short."""
    return batch[CODEC_AT] & CODEC_MASK if len(batch) > CODEC_AT else None


def is_placed(batch: memoryview) -> bool:
    """Whether an unvalidated batch of a Produce request asks to be `PLACED`."""
    if len(batch) < HEADER_BYTES or batch[0] < _NEGATIVE:
        return False

    header = parse_header(batch)
    return header.base_sequence == PLACED and header.producer_id == -1 and not header.is_transactional


def check_batch(batch: memoryview) -> BatchHeader:
    """Like `check_fields`, which the hot path uses, but returns the header with named fields."""
    return _new_tuple(BatchHeader, check_fields(batch))


def check_fields(batch: memoryview) -> tuple[int, ...]:
    """Check that a producer sent exactly one valid batch for a partition, without unpacking its records.

    The order of the checks and the error codes are Kafka's (4.4, Produce 3 to 13): CorruptMessage for a wrong checksum,
    magic or length; UnsupportedCompressionType; InvalidRecord for everything else, such as a control batch, a base
    offset other than 0, a count that doesn't fit the offsets or the bytes. Only the MessageTooLarge for more than
    MAX_RECORDS is ours. The caller must refuse zstd before Produce 7, and must check the rights for a `PLACED` batch.
    """
    size = len(batch)
    if size < HEADER_BYTES:
        raise refusal(batch)

    fields: tuple[int, ...] = unpack_header(batch)
    base_offset, length, _, magic, crc, attributes, last_delta, _, _, producer_id, _, sequence, count = fields
    if magic != CURRENT_MAGIC or length != size - LOG_OVERHEAD_BYTES:
        raise refusal(batch)
    if base_offset and not is_placed(batch):
        raise InvalidRecord(f"a producer's batch must begin at offset 0, not {base_offset}")
    if crc32c(batch[CRC_COVERS_FROM:]) != crc:
        raise CorruptMessage("the record batch doesn't match its checksum")

    if attributes:
        _check_attributes(attributes)
    if producer_id >= 0 and sequence < 0:
        raise InvalidRecord(f"producer {producer_id} sent sequence number {sequence}")

    if count <= 0 or count != last_delta + 1:
        if base_offset and not count and last_delta >= 0 and size == HEADER_BYTES and not attributes:
            return fields
        if not (base_offset and 0 < count <= last_delta):
            raise InvalidRecord(f"a batch of {count} records with offsets 0 to {last_delta}")
    if attributes & CODEC_MASK:
        if count > (size - HEADER_BYTES) * MAX_RECORDS_PER_PACKED_BYTE:
            raise InvalidRecord(f"{size - HEADER_BYTES} bytes that can't be {count} compressed records")
    elif not _can_hold(batch, size, count):
        raise InvalidRecord(f"{size - HEADER_BYTES} bytes that aren't {count} records")
    if count > MAX_RECORDS:
        raise MessageTooLarge(f"a batch of {count} records, where {MAX_RECORDS} are allowed")
    return fields


def _check_attributes(attributes: int) -> None:
    codec = attributes & CODEC_MASK
    if codec > LAST_CODEC:
        raise UnsupportedCompressionType(f"unknown compression codec {codec}")
    if attributes & CONTROL:
        raise InvalidRecord("clients can't write control batches")


def _can_hold(batch: memoryview, size: int, count: int) -> bool:
    """Whether an uncompressed batch's size is plausible for ``count`` records. Only the first record is examined.

    For a batch of one record, this proves that the record ends exactly where the batch does.
    """
    smallest_rest = (count - 1) * MIN_RECORD_BYTES
    if _MIN_END + smallest_rest > size:
        return False
    first = batch[HEADER_BYTES]
    if first < 0x80:
        end = HEADER_BYTES + 1 + (first >> 1)
    elif (second := batch[HEADER_BYTES + 1]) < 0x80:
        end = HEADER_BYTES + 2 + (second << 6 | (first & 0x7F) >> 1)
    else:
        end = _first_record_end(batch)
    if end < _MIN_END or first & 1:
        return False
    return end == size if count == 1 else end + smallest_rest <= size


def _first_record_end(batch: memoryview) -> int:
    """The end of the first record according to its length, or 0 if that length is impossible."""
    try:
        length, start = read_varint(batch, HEADER_BYTES)
    except IndexError:
        return 0
    return start + length if length >= MIN_RECORD_BYTES - 1 else 0


def set_log_append_time(batch: memoryview, timestamp_ms: int) -> None:
    """Set the timestamp of all records in a batch to the broker's time (message.timestamp.type=LogAppendTime)."""
    (attributes,) = _ATTRIBUTES.unpack_from(batch, ATTRIBUTES_AT)
    _patch(batch, attributes | LOG_APPEND_TIME, timestamp_ms)


def set_create_time(batch: memoryview) -> None:
    """Clear the LogAppendTime flag if a producer has set it, as Kafka does on a CreateTime topic."""
    header = parse_header(batch)
    _patch(batch, header.attributes & ~LOG_APPEND_TIME, header.max_timestamp)


def set_max_timestamp(batch: memoryview, timestamp_ms: int) -> None:
    """Write the largest timestamp of its records into the header of a batch."""
    _patch(batch, parse_header(batch).attributes, timestamp_ms)


def _patch(batch: memoryview, attributes: int, max_timestamp: int) -> None:
    """Change the header of a valid batch, and keep its checksum valid."""
    old = bytes(batch[CRC_COVERS_FROM:HEADER_BYTES]) if len(batch) > MAX_REREAD_BYTES else None
    _ATTRIBUTES.pack_into(batch, ATTRIBUTES_AT, attributes)
    _TIMESTAMP.pack_into(batch, MAX_TIMESTAMP_AT, max_timestamp)
    if old is None:
        seal_checksum(batch)
    else:
        new = bytes(batch[CRC_COVERS_FROM:HEADER_BYTES])
        _CRC.pack_into(batch, CRC_AT, with_new_prefix(parse_header(batch).crc, old, new, len(batch) - HEADER_BYTES))


def seal_checksum(batch: memoryview) -> None:
    """Update the checksum of a batch."""
    _CRC.pack_into(batch, CRC_AT, crc32c(batch[CRC_COVERS_FROM:]))

"""Record batches with their records as objects: for the node's own topics, and for tests.

Clients' batches are handled by `record_bytes` instead, since objects need far more memory than the encoded records.
Invalid input raises CorruptMessage, InvalidRecord, MessageTooLarge, CodecMissing or UnsupportedCompressionType.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from struct import Struct
from typing import NamedTuple

from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES, Codec
from walrusmq.protocol.records.header import (
    DELETE_HORIZON,
    HEADER_BYTES,
    BatchHeader,
    pack_header,
    parse_header,
    seal_checksum,
)
from walrusmq.protocol.records.legacy import CURRENT_MAGIC, LOG_OVERHEAD_BYTES, MAGIC_AT, SIZE_AT, refusal
from walrusmq.protocol.records.record_bytes import RecordParts, pack, unpack, walk
from walrusmq.protocol.records.varints import MAX_INT64, read_varint, varint, wrap_int64

NO_TIMESTAMP = -1
MAX_INT32 = 2**31 - 1

_INT32 = Struct(">i")
_NO_ATTRIBUTES_OR_DELAY = b"\0\0"
_NO_HEADERS = b"\0"

type Headers = tuple[tuple[str, bytes | None], ...]


class Record(NamedTuple):
    """One entry. The timestamp is in ms since 1970, -1 for none.

    Header keys are UTF-8 on the wire. Invalid bytes are decoded with ``surrogateescape`` (PEP 383), so encoding a
    decoded key restores its original bytes.
    """

    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: Headers = ()


class Producer(NamedTuple):
    """Who sent a batch, for the check of sequence numbers (KIP-98)."""

    id: int
    epoch: int
    base_sequence: int


NO_PRODUCER = Producer(-1, -1, -1)


@dataclass(slots=True, frozen=True)
class RecordBatch:
    """A decoded batch. Its records have absolute offsets and timestamps. A compacted batch has gaps, or no records."""

    header: BatchHeader
    records: list[Record]


def decode_batch(data: bytes | bytearray | memoryview, max_bytes: int = MAX_UNPACKED_BYTES) -> RecordBatch:
    """Decode exactly one batch. `max_bytes` limits the decompressed size of its records.

    An old message set, several batches, or a partial batch raise the same error as in Produce.
    """
    batch = memoryview(data)
    if len(batch) < HEADER_BYTES:
        raise refusal(batch)
    header = parse_header(batch)
    if header.magic != CURRENT_MAGIC or header.size_bytes != len(batch):
        raise refusal(batch)
    if not header.base_offset <= header.last_offset <= MAX_INT64:
        raise InvalidRecord(f"a batch of offsets {header.base_offset} to {header.last_offset}")
    _, body = unpack(batch, max_bytes)
    return RecordBatch(header, [decode_record(body, header, parts) for parts in walk(body, header)])


def decode_batches(data: bytes | bytearray | memoryview, max_bytes: int = MAX_UNPACKED_BYTES) -> Iterator[RecordBatch]:
    """Decode the batches of a Fetch response, up to the last whole one: the response may end inside the next."""
    view = memoryview(data)
    position = 0
    while len(view) - position > MAGIC_AT:
        (length,) = _INT32.unpack_from(view, position + SIZE_AT)
        size = LOG_OVERHEAD_BYTES + length
        if length >= 0 and size > len(view) - position:
            return
        yield decode_batch(view[position : position + max(size, HEADER_BYTES)], max_bytes)
        position += size


def decode_record(body: bytes, header: BatchHeader, parts: RecordParts) -> Record:
    """One record that `walk` has found in a batch's unpacked records."""
    _, _, timestamp_delta, offset_delta, key_at, key_bytes, value_at, value_bytes = parts
    timestamp = (
        header.max_timestamp if header.has_log_append_time else wrap_int64(header.base_timestamp + timestamp_delta)
    )
    key = None if key_bytes < 0 else body[key_at : key_at + key_bytes]
    value = None if value_bytes < 0 else body[value_at : value_at + value_bytes]
    headers = _headers(body, value_at + max(value_bytes, 0))
    return Record(header.base_offset + offset_delta, timestamp, key, value, headers)


def _headers(body: bytes, position: int) -> Headers:
    """The headers of a checked record. `position` is where their count is."""
    count, position = read_varint(body, position)
    headers = []
    for _ in range(count):
        key_bytes, position = read_varint(body, position)
        key = body[position : position + key_bytes].decode("utf-8", "surrogateescape")
        value_bytes, position = read_varint(body, position + key_bytes)
        value = None if value_bytes < 0 else body[position : position + value_bytes]
        headers.append((key, value))
        position += max(value_bytes, 0)
    return tuple(headers)


def encode_batch(
    records: Sequence[Record],
    *,
    codec: Codec = Codec.NONE,
    producer: Producer = NO_PRODUCER,
    leader_epoch: int = -1,
    flags: int = 0,
    base_offset: int | None = None,
    last_offset: int | None = None,
    max_timestamp: int | None = None,
    delete_horizon_ms: int | None = None,
) -> bytes:
    """Encode one batch. Raises CodecMissing, and ValueError for offsets that no batch can have.

    `records` have ascending offsets. `base_offset` and `last_offset` default to those of the first and the last record.
    `flags` may combine TRANSACTIONAL, CONTROL and LOG_APPEND_TIME; with LOG_APPEND_TIME, `max_timestamp` is the time of
    every record. `delete_horizon_ms` takes the place of the base timestamp (KIP-534).
    """
    if base_offset is None:
        base_offset = records[0].offset if records else 0
    if last_offset is None:
        last_offset = records[-1].offset if records else base_offset

    if max_timestamp is None:
        max_timestamp = max((record.timestamp for record in records), default=NO_TIMESTAMP)
    if delete_horizon_ms is not None:
        flags |= DELETE_HORIZON
        base_timestamp = delete_horizon_ms
    else:
        base_timestamp = records[0].timestamp if records else NO_TIMESTAMP

    _check_offsets(records, base_offset, last_offset)
    header = BatchHeader(
        base_offset=base_offset,
        batch_length=0,
        partition_leader_epoch=leader_epoch,
        magic=CURRENT_MAGIC,
        crc=0,
        attributes=flags,
        last_offset_delta=last_offset - base_offset,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        producer_id=producer.id,
        producer_epoch=producer.epoch,
        base_sequence=producer.base_sequence,
        record_count=len(records),
    )

    body = b"".join(_encode_records(records, base_offset, base_timestamp))
    return bytes(pack(header, body, codec))


def encode_pairs(
    pairs: Sequence[tuple[bytes, bytes | None]], timestamp: int, producer: Producer = NO_PRODUCER, flags: int = 0
) -> bytearray:
    """A quicker `encode_batch` for keys and values that share a timestamp, as those of a coordinator's write do."""
    batch = bytearray(HEADER_BYTES)
    for offset, (key, value) in enumerate(pairs):
        fields = _NO_ATTRIBUTES_OR_DELAY, varint(offset), *_prefix_length(key), *_prefix_length(value), _NO_HEADERS
        record = b"".join(fields)
        batch += varint(len(record))
        batch += record

    length = len(batch) - LOG_OVERHEAD_BYTES
    count = len(pairs)
    header = pack_header(0, length, -1, CURRENT_MAGIC, 0, flags, count - 1, timestamp, timestamp, *producer, count)
    batch[:HEADER_BYTES] = header
    seal_checksum(memoryview(batch))
    return batch


def _check_offsets(records: Sequence[Record], base_offset: int, last_offset: int) -> None:
    previous = base_offset - 1
    for record in records:
        if record.offset <= previous:
            raise ValueError(f"offset {record.offset} after {previous} in a batch")
        previous = record.offset
    if not max(previous - base_offset, 0) <= last_offset - base_offset <= MAX_INT32:
        raise ValueError(f"a batch of offsets {base_offset} to {last_offset} whose last record has {previous}")


def _encode_records(records: Iterable[Record], base_offset: int, base_timestamp: int) -> Iterator[bytes]:
    for record in records:
        parts = [b"\x00", varint(wrap_int64(record.timestamp - base_timestamp)), varint(record.offset - base_offset)]
        parts += _prefix_length(record.key)
        parts += _prefix_length(record.value)
        parts.append(varint(len(record.headers)))
        for key, value in record.headers:
            parts += _prefix_length(key.encode("utf-8", "surrogateescape"))
            parts += _prefix_length(value)
        encoded = b"".join(parts)
        yield varint(len(encoded))
        yield encoded


def _prefix_length(value: bytes | None) -> tuple[bytes, bytes]:
    return (varint(-1), b"") if value is None else (varint(len(value)), value)

"""Decompresses, scans and recompresses a batch's records as bytes, without creating an object for each record.

The broker uses this for all records from clients: a batch of 3 KB may expand to millions of records or headers, and
objects would need far too much memory. `MAX_UNPACKED_BYTES`, `MAX_RECORDS` and `MAX_HEADERS` bound the work, whatever
the batch's header claims.

Offsets and timestamps in records are relative to the batch's header, so a record's bytes can be copied unchanged into a
batch with the same base offset and base timestamp.
"""

from collections.abc import Callable, Iterator

from walrusmq.protocol.errors import CorruptMessage, InvalidRecord, MessageTooLarge
from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES, Codec, compress, decompress
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import (
    CODEC_MASK,
    HEADER_BYTES,
    MAX_RECORDS,
    MIN_RECORD_BYTES,
    BatchHeader,
    pack_header,
    parse_header,
    seal_checksum,
)
from walrusmq.protocol.records.legacy import CRC_COVERS_FROM, CURRENT_MAGIC, LOG_OVERHEAD_BYTES
from walrusmq.protocol.records.varints import read_varint, varint, wrap_int64

MAX_HEADERS = 1_000_000
"""The limit on the total number of headers in a batch."""
STEPS_BEFORE_PAUSE = 32
"""Records or headers between two calls of `pause`: about a tenth of a millisecond."""

type RecordParts = tuple[int, int, int, int, int, int, int, int]
"""(start, end, timestamp delta, offset delta, where the key starts, its bytes, where the value starts, its bytes).

A key or value that is null has -1 bytes.
"""
type Pause = Callable[[], object]
"""Called periodically, so that a long walk on a thread lets others run. An exception from it ends the walk."""


class InvalidOffsetDeltas(InvalidRecord):
    """The offsets of a batch's records don't ascend within the batch. Clients read such records all the same."""


def no_pause() -> None:
    """The default `Pause`, which does nothing."""


def unpack(batch: bytes | bytearray | memoryview, max_bytes: int = MAX_UNPACKED_BYTES) -> tuple[BatchHeader, bytes]:
    """The header of one whole batch, and its records unpacked to `max_bytes` at most.

    Raises CorruptMessage, MessageTooLarge, UnsupportedCompressionType, CodecMissing.
    """
    view = memoryview(batch)
    header = parse_header(view)
    if crc32c(view[CRC_COVERS_FROM:]) != header.crc:
        raise CorruptMessage("the record batch doesn't match its checksum")
    return header, decompress(header.codec, view[HEADER_BYTES:], max_bytes)


def pack(header: BatchHeader, records: bytes | bytearray, codec: Codec) -> bytearray:
    """A batch of these records with the fields of `header` except codec, length and checksum. Raises CodecMissing."""
    body = compress(codec, records)
    base_offset, _, leader_epoch, _, _, attributes, *rest = header
    length = HEADER_BYTES - LOG_OVERHEAD_BYTES + len(body)
    attributes = attributes & ~CODEC_MASK | codec
    batch = bytearray(pack_header(base_offset, length, leader_epoch, CURRENT_MAGIC, 0, attributes, *rest))
    batch += body
    seal_checksum(memoryview(batch))
    return batch


def walk(records: bytes, header: BatchHeader, pause: Pause = no_pause) -> Iterator[RecordParts]:
    """The parts of each record, in order. The bytes must be exactly the records that the header claims.

    Raises InvalidRecord at the first record that is malformed or whose offset doesn't ascend within the batch;
    MessageTooLarge for more than MAX_RECORDS records or MAX_HEADERS headers.
    """
    count = header.record_count
    last_delta = header.last_offset_delta
    total = len(records)
    if not 0 <= count * MIN_RECORD_BYTES <= total:
        raise InvalidRecord(f"{count} records in {total} bytes")
    if count > MAX_RECORDS:
        raise MessageTooLarge(f"a batch of {count} records, where {MAX_RECORDS} are allowed")

    headers_left = MAX_HEADERS
    end = next_delta = 0
    try:
        for index in range(count):
            if not index % STEPS_BEFORE_PAUSE:
                pause()

            start = end
            length, at = read_varint(records, start)
            end = at + length
            if length < MIN_RECORD_BYTES - 1 or end > total:
                raise InvalidRecord(f"record {index} has a length of {length} bytes where {total - at} are left")

            timestamp_delta, at = read_varint(records, at + 1)  # after the attributes, which are unused
            offset_delta, at = read_varint(records, at)
            if not next_delta <= offset_delta <= last_delta:
                raise InvalidOffsetDeltas(
                    f"record {index} is number {offset_delta}, not one of {next_delta} to {last_delta}"
                )
            next_delta = offset_delta + 1

            key_bytes, key_at = read_varint(records, at)
            value_bytes, value_at = read_varint(records, key_at + key_bytes if key_bytes > 0 else key_at)
            if key_bytes < -1 or value_bytes < -1:
                raise InvalidRecord(f"record {index} has a key of {key_bytes} and a value of {value_bytes} bytes")

            at = value_at + value_bytes if value_bytes > 0 else value_at
            if records[at]:
                header_count, at = read_varint(records, at)
                headers_left -= header_count
                if headers_left < 0:
                    raise MessageTooLarge(f"a batch with more than {MAX_HEADERS} headers")
                at = _skip_headers(records, at, header_count, pause)
            else:
                at += 1

            if at != end:
                raise InvalidRecord(
                    f"the fields of record {index} differ from its declared length by {abs(end - at)} bytes"
                )
            yield start, end, timestamp_delta, offset_delta, key_at, key_bytes, value_at, value_bytes
    except IndexError:
        raise InvalidRecord("the last record is truncated") from None

    if end != total:
        raise InvalidRecord(f"{total - end} bytes after the last of {count} records")


def _skip_headers(records: bytes, position: int, count: int, pause: Pause) -> int:
    """Skip this many headers. Raises IndexError, besides InvalidRecord, where the bytes end too early."""
    if count < 0:
        raise InvalidRecord(f"a record of {count} headers")
    for index in range(count):
        if not index % STEPS_BEFORE_PAUSE:
            pause()
        key_bytes, position = read_varint(records, position)
        if key_bytes < 0:
            raise InvalidRecord(f"a header with a key of {key_bytes} bytes")
        value_bytes, position = read_varint(records, position + key_bytes)
        if value_bytes < -1:
            raise InvalidRecord(f"a header with a value of {value_bytes} bytes")
        if value_bytes > 0:
            position += value_bytes
    return position


def first_since(
    records: bytes, header: BatchHeader, timestamp: int, start_offset: int, pause: Pause = no_pause
) -> tuple[int, int] | None:
    """Find the first record at or after both `start_offset` and `timestamp` (ms). Returns (timestamp, offset).

    Later records aren't read. Raises what `walk` does.
    """
    base_timestamp = header.base_timestamp
    start_delta = start_offset - header.base_offset
    for _, _, timestamp_delta, offset_delta, *_ in walk(records, header, pause):
        found = wrap_int64(base_timestamp + timestamp_delta)
        if found >= timestamp and offset_delta >= start_delta:
            return found, header.base_offset + offset_delta
    return None


def rebase_timestamps(records: bytes, header: BatchHeader, base_timestamp: int, pause: Pause = no_pause) -> bytearray:
    """The same records for a header with another base timestamp. `walk` must have accepted them."""
    shift = header.base_timestamp - base_timestamp
    out = bytearray()
    known_delta = None
    timestamp = b""
    end = 0

    for index in range(header.record_count):
        if not index % STEPS_BEFORE_PAUSE:
            pause()

        length, attributes_at = read_varint(records, end)
        end = attributes_at + length
        timestamp_delta, rest_at = read_varint(records, attributes_at + 1)
        if timestamp_delta != known_delta:
            timestamp = varint(wrap_int64(timestamp_delta + shift))
            known_delta = timestamp_delta

        out += varint(1 + len(timestamp) + end - rest_at)
        out.append(records[attributes_at])
        out += timestamp
        out += records[rest_at:end]

    assert end == len(records), "the header counts these records"
    return out

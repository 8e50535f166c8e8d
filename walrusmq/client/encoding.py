"""Encodes the records of a batch. This is the hot path of a producer.

A busy producer accepts hundreds of records per millisecond. Without keys or headers, such records differ only in their
values and their *numbers* (offset deltas), and form a *run*. Large batches are encoded by *columns*: one field of all
records at a time, which is much faster in Python than one record at a time.
"""

from typing import Any

from walrusmq.protocol.records.batch import NO_TIMESTAMP, Headers
from walrusmq.protocol.records.compression import Codec, compress
from walrusmq.protocol.records.header import HEADER_BYTES, PLACED, BatchHeader
from walrusmq.protocol.records.legacy import CURRENT_MAGIC
from walrusmq.protocol.records.record_bytes import pack
from walrusmq.protocol.records.varints import varint

type Unsent = list[Any]
"""Records before they have offsets, in one flat list: timestamp in ms, key, value, packed headers, timestamp, ...

A run has a list of values in place of the value. The list is flat so that the garbage collector needn't track a tuple
for each record.
"""
type Fields = tuple[int, bytes | None, bytes | None, bytes]
"""One record's timestamp in ms, key, value and packed headers."""
FIELDS = 4
NO_HEADERS = b"\0"
MAX_BATCH_BYTES = 1 << 20
MAX_UNPACKED_BYTES = 256 << 20
"""Consumers unpack no more of a compressed batch, so producers refuse a larger one."""
RECORD_OVERHEAD_BYTES = 24
"""The maximum size of a record, excluding its key, value and headers."""
ONE_BYTE_NUMBERS = 64
TWO_BYTE_NUMBERS = 8192
"""Varints below these take one and two bytes."""
MIN_FOR_COLUMNS = 12
"""Fewer records are encoded faster one by one."""
MAX_REMEMBERED_NAMES = 1024
MAX_REMEMBERED_NAME_BYTES = 256
"""The limits of the cache of headers' names."""


class _Varints(dict[int, bytes]):
    """A table of the short varints. Longer ones are computed."""

    def __missing__(self, number: int) -> bytes:
        return varint(number)


class _Names(dict[str, bytes]):
    """The names of headers, each encoded with its length. Most programs have only a few."""

    def __missing__(self, name: str) -> bytes:
        encoded = name.encode("utf-8", "surrogateescape")
        packed = varint(len(encoded)) + encoded
        if len(encoded) <= MAX_REMEMBERED_NAME_BYTES:
            if len(self) >= MAX_REMEMBERED_NAMES:
                self.clear()
            self[name] = packed
        return packed


_NAMES = _Names()
_NULL = varint(-1)
_VARINTS = _Varints({number: varint(number) for number in range(TWO_BYTE_NUMBERS)})
SHORT_VARINTS = list(_VARINTS.values())
FIRST_BYTES = bytes(encoded[0] for encoded in _VARINTS.values())
LAST_BYTES = bytes(encoded[-1] for encoded in _VARINTS.values())
"""The first and last bytes of each varint, indexed by its value."""


def pack_headers(headers: Headers) -> bytes:
    """Encode headers as the last part of a record."""
    parts = [_VARINTS[len(headers)]]
    for name, value in headers:
        parts += (_NAMES[name], _NULL) if value is None else (_NAMES[name], _VARINTS[len(value)], value)
    return b"".join(parts)


def encode_batch(
    records: Unsent, codec: Codec, producer_id: int, epoch: int, sequence: int, attributes: int = 0
) -> bytearray:
    """Encode a whole batch for a Produce request, uncompressed if the codec saves nothing. Raises CodecMissing."""
    body, count = _encode_records(records)
    header = BatchHeader(
        base_offset=0,
        batch_length=0,
        partition_leader_epoch=-1,
        magic=CURRENT_MAGIC,
        crc=0,
        attributes=attributes,
        last_offset_delta=count - 1,
        base_timestamp=records[0],
        max_timestamp=max(records[::FIELDS]),
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        record_count=count,
    )
    return _pack_smaller(header, body, codec)


def encode_placed_batch(records: Unsent, codec: Codec, offsets: list[int], span: range) -> bytearray:
    """Encode a `PLACED` batch that covers ``span``, with its records at ``offsets``. They may have no run."""
    header = BatchHeader(
        base_offset=~span.start,
        batch_length=0,
        partition_leader_epoch=-1,
        magic=CURRENT_MAGIC,
        crc=0,
        attributes=0,
        last_offset_delta=len(span) - 1,
        base_timestamp=records[0] if records else NO_TIMESTAMP,
        max_timestamp=max(records[::FIELDS], default=NO_TIMESTAMP),
        producer_id=-1,
        producer_epoch=-1,
        base_sequence=PLACED,
        record_count=len(offsets),
    )
    if not offsets:
        return pack(header, b"", Codec.NONE)

    first = span.start
    is_dense = offsets[-1] - first < len(offsets)
    numbers = None if is_dense else [_VARINTS[offset - first] for offset in offsets]
    return _pack_smaller(header, _encode_columns(records, numbers), codec)


def _pack_smaller(header: BatchHeader, body: bytes, codec: Codec) -> bytearray:
    packed = pack(header, body, codec)
    if codec != Codec.NONE and len(packed) >= HEADER_BYTES + len(body):
        return pack(header, body, Codec.NONE)
    return packed


def size_of(record: Fields) -> int:
    """The most bytes that a record takes in a batch."""
    _, key, value, headers = record
    return RECORD_OVERHEAD_BYTES + len(key or b"") + len(value or b"") + len(headers) - len(NO_HEADERS)


def one_by_one(records: Unsent) -> list[Fields]:
    """The individual records, with runs expanded."""
    return [
        (timestamp, key, single_value, headers)
        for timestamp, key, value, headers in zip(*[iter(records)] * FIELDS, strict=True)
        for single_value in (value if type(value) is list else [value])
    ]


def timestamps_of(records: Unsent) -> list[int]:
    """The timestamp of each record."""
    if not _has_run(records):
        return records[::FIELDS]
    timestamps: list[int] = []
    for timestamp, value in zip(records[::FIELDS], records[2::FIELDS], strict=True):
        if type(value) is list:
            timestamps += [timestamp] * len(value)
        else:
            timestamps.append(timestamp)
    return timestamps


def _has_run(records: Unsent) -> bool:
    return list in map(type, records[2::FIELDS])


def _encode_records(records: Unsent) -> tuple[bytes, int]:
    """Encode the records, numbered from 0. Returns them and their count."""
    if len(records) >= MIN_FOR_COLUMNS * FIELDS and not _has_run(records):
        return _encode_columns(records), len(records) // FIELDS

    parts: list[bytes | bytearray] = []
    number = 0
    time = b""
    last_timestamp = None
    for timestamp, key, value, headers in zip(*[iter(records)] * FIELDS, strict=True):
        if timestamp != last_timestamp:
            time = b"\0" + varint(timestamp - records[0])  # attributes come first
            last_timestamp = timestamp

        if type(value) is list:
            parts.append(_encode_run(value, number, time))
            number += len(value)
            continue

        packed_key = _NULL if key is None else _VARINTS[len(key)] + key
        value_length = _NULL if value is None else _VARINTS[len(value)]
        record = b"".join((time, _VARINTS[number], packed_key, value_length, value or b"", headers))
        parts.append(_VARINTS[len(record)])
        parts.append(record)
        number += 1
    return b"".join(parts), number


def _encode_columns(records: Unsent, numbers: list[bytes] | None = None) -> bytes:
    """Encode records that have no run among them, with these encoded numbers, or numbered from 0."""
    timestamps, keys, values, headers = (records[field::FIELDS] for field in range(FIELDS))
    times = {timestamp: b"\0" + varint(timestamp - timestamps[0]) for timestamp in set(timestamps)}
    numbers = numbers or [*SHORT_VARINTS[: len(keys)], *map(varint, range(TWO_BYTE_NUMBERS, len(keys)))]
    columns = map(times.__getitem__, timestamps), numbers, *_with_lengths(keys), *_with_lengths(values), headers
    lengths, bodies = _with_lengths(list(map(b"".join, zip(*columns, strict=True))))
    parts = lengths + bodies
    parts[0::2] = lengths
    parts[1::2] = bodies
    return b"".join(parts)


def _with_lengths(column: list[Any]) -> tuple[list[bytes], list[bytes]]:
    """The encoded lengths of these byte strings, and the strings. A null has the length -1, and no bytes."""
    try:
        return [SHORT_VARINTS[len(field)] for field in column], column
    except TypeError, IndexError:  # a string is null, or too long for the table
        return [_NULL if field is None else _VARINTS[len(field)] for field in column], [
            field or b"" for field in column
        ]


def _encode_run(values: list[bytes], first: int, time: bytes) -> bytes | bytearray:
    """Encode records with no key or headers, numbered from ``first``."""
    end = first + len(values)
    for wider in (ONE_BYTE_NUMBERS, TWO_BYTE_NUMBERS):  # no batch is large enough for four-byte varints
        if first < wider < end:
            return _encode_run(values[: wider - first], first, time) + _encode_run(values[wider - first :], wider, time)

    number = _VARINTS[first]
    after_number = {length: _NULL + _VARINTS[length] for length in set(map(len, values))}
    before_number = {
        length: _VARINTS[len(time) + len(number) + len(after) + length + len(NO_HEADERS)] + time
        for length, after in after_number.items()
    }

    # Records of different sizes are joined from five parts each.
    if len(after_number) > 1 or end > TWO_BYTE_NUMBERS:
        parts = [NO_HEADERS] * (5 * len(values))
        parts[0::5] = map(before_number.__getitem__, map(len, values))
        parts[1::5] = map(_VARINTS.__getitem__, range(first, end))
        parts[2::5] = map(after_number.__getitem__, map(len, values))
        parts[3::5] = values
        return b"".join(parts)

    # Records of one size differ only in their offset deltas, which are filled in afterwards.
    (before,) = before_number.values()
    (after,) = after_number.values()
    run = bytearray(NO_HEADERS + before + number + after).join([b"", *values])
    stride = len(run) // len(values)
    run[len(before) + 1 :: stride] = FIRST_BYTES[first:end]
    run[len(before) + len(number) :: stride] = LAST_BYTES[first:end]
    run.append(run.pop(0))  # the join put NO_HEADERS before each record, but it belongs after
    return run


def codec_named(name: str | None) -> Codec:
    """The codec for ``compression_type``. Raises ValueError, and CodecMissing if its package isn't installed."""
    try:
        codec = Codec[(name or "none").upper()]
    except KeyError:
        allowed = ", ".join(known.name.lower() for known in Codec)
        raise ValueError(f"compression_type must be one of {allowed}, not {name!r}") from None
    compress(codec, b"")
    return codec

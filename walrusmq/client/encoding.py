"""Encodes the records of a batch. This is the hot path of a producer.

A busy producer takes hundreds of records in each millisecond. If their lengths are equal, only their numbers and their
contents differ. Such a run is encoded all at once, the way `decoding` reads it.
"""

from __future__ import annotations

import itertools
from typing import Any

from walrusmq.protocol.records.batch import Headers
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.protocol.records.legacy import CURRENT_MAGIC
from walrusmq.protocol.records.record_bytes import pack
from walrusmq.protocol.records.varints import varint

Unsent = list[Any]
"""Records before they have offsets, in one flat list: timestamp in ms, key, value, packed headers, timestamp, ...

A slice gives one field of all records, and the garbage collector has no tuples to track."""
FIELDS = 4
NO_HEADERS = b"\0"
RECORD_OVERHEAD_BYTES = 24
"""The most that a record takes besides its key, value and headers."""
MIN_RUN = 16
"""Fewer records are faster one by one."""
ONE_BYTE_NUMBERS = 64
TWO_BYTE_NUMBERS = 8192
"""Varints below these take one and two bytes."""


class _Varints(dict[int, bytes]):
    """A table of the short varints. Longer ones are computed."""

    def __missing__(self, number: int) -> bytes:
        return varint(number)


_NULL = varint(-1)
_VARINTS = _Varints({number: varint(number) for number in range(TWO_BYTE_NUMBERS)})
FIRST_BYTES = bytes(each[0] for each in _VARINTS.values())
LAST_BYTES = bytes(each[-1] for each in _VARINTS.values())
"""Of the varints from 0 on."""


def pack_headers(headers: Headers) -> bytes:
    """The end of a record that has these headers."""
    parts = [_VARINTS[len(headers)]]
    for name, value in headers:
        encoded = name.encode("utf-8", "surrogateescape")
        parts += (_VARINTS[len(encoded)], encoded, _NULL if value is None else _VARINTS[len(value)], value or b"")
    return b"".join(parts)


def encode_batch(records: Unsent, codec: Codec, producer_id: int, epoch: int, sequence: int) -> bytearray:
    """A whole batch, as Produce takes it. Raises CodecMissing."""
    base_timestamp, count = records[0], len(records) // FIELDS
    body, max_timestamp = _encode_records(records)
    header = BatchHeader(
        base_offset=0,
        batch_length=0,
        partition_leader_epoch=-1,
        magic=CURRENT_MAGIC,
        crc=0,
        attributes=0,
        last_offset_delta=count - 1,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        record_count=count,
    )
    return pack(header, body, codec)


def _encode_records(records: Unsent) -> tuple[bytes, int]:
    """The records, numbered from 0, and their largest timestamp."""
    parts: list[bytes | bytearray] = []
    base_timestamp = max_timestamp = records[0]
    encoded = end = 0
    for timestamp, run in itertools.groupby(records[::FIELDS]):
        max_timestamp = max(max_timestamp, timestamp)
        start = max(end, ONE_BYTE_NUMBERS)
        end += len(list(run))
        if end - start < MIN_RUN or end > TWO_BYTE_NUMBERS:
            continue
        if alike := _encode_alike(records, start, end, timestamp - base_timestamp):
            parts += (_encode_each(records[encoded * FIELDS : start * FIELDS], encoded, base_timestamp), alike)
            encoded = end
    parts.append(_encode_each(records[encoded * FIELDS :], encoded, base_timestamp))
    return b"".join(parts), max_timestamp


def _encode_alike(records: Unsent, start: int, end: int, time: int) -> bytearray | None:
    """Records of one timestamp, with numbers of two bytes. None if their lengths or their headers differ."""
    keys, values, headers = (records[start * FIELDS + field : end * FIELDS : FIELDS] for field in (1, 2, 3))
    key_bytes, value_bytes = _common_length(keys), _common_length(values)
    if key_bytes is None or value_bytes is None or value_bytes < 0 or headers.count(headers[0]) < len(headers):
        return None
    key_length, value_length = varint(key_bytes), varint(value_bytes)
    if key_bytes < 0:
        after_number, contents = key_length + value_length, values
    else:
        after_number, contents = key_length, list(map(value_length.join, zip(keys, values, strict=True)))
    head = b"\0" + varint(time) + b"\0\0" + after_number
    head = varint(len(head) + len(contents[0]) + len(headers[0])) + head
    contents[0] = head + contents[0]
    contents[-1] += headers[0]
    run = bytearray(headers[0] + head).join(contents)
    number_at, stride = len(head) - len(after_number) - 2, len(run) // len(contents)
    run[number_at::stride] = FIRST_BYTES[start:end]
    run[number_at + 1 :: stride] = LAST_BYTES[start:end]
    return run


def _common_length(column: list[Any]) -> int | None:
    """The length that all these keys or values have: -1 for nulls. None if they differ."""
    if column[0] is None:
        return -1 if column.count(None) == len(column) else None
    try:
        lengths = set(map(len, column))
    except TypeError:  # a null among them
        return None
    return lengths.pop() if len(lengths) == 1 else None


def _encode_each(records: Unsent, first: int, base_timestamp: int) -> bytes:
    """Any records, numbered from ``first``."""
    parts: list[bytes] = []
    time = b""
    last_timestamp = None
    fields = iter(records)
    for number, timestamp, key, value, headers in zip(itertools.count(first), fields, fields, fields, fields):
        if timestamp != last_timestamp:
            time, last_timestamp = b"\0" + varint(timestamp - base_timestamp), timestamp
        record = b"".join(
            (
                time,
                _VARINTS[number],
                _NULL if key is None else _VARINTS[len(key)] + key,
                _NULL if value is None else _VARINTS[len(value)],
                value or b"",
                headers,
            )
        )
        parts.append(_VARINTS[len(record)])
        parts.append(record)
    return b"".join(parts)

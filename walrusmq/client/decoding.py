"""Decodes the records of a batch. This is the hot path of a consumer.

Python is slow at looking at bytes one by one, but fast at taking every n-th byte of a buffer. So similar records are
decoded all at once. If each record in a run is n bytes long, every n-th byte forms a *column*, which holds the same
part of each record.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import repeat
from struct import Struct
from typing import Any

from walrusmq.client.encoding import FIRST_BYTES, LAST_BYTES, ONE_BYTE_NUMBERS, TWO_BYTE_NUMBERS
from walrusmq.client.records import Record
from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.batch import Headers
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.protocol.records.varints import read_varint

MIN_RUN = 16
"""Shorter runs are faster to decode one by one."""
MAX_RUN = 512
"""A longer run would drop out of the CPU cache before its records are read."""
UNLIKE_RECORDS = 128
"""How many records are decoded one by one before looking for a run again."""
MAX_LAYOUTS = 64
"""How many compiled formats for runs of keys or values are cached."""

_new_tuple: Any = tuple.__new__


def decode_records(topic: str, partition: int, header: BatchHeader, body: bytes) -> Iterator[list[Record]]:
    """The records of an unpacked batch, up to `MAX_RUN` at a time. Raises InvalidRecord."""
    at, left = 0, header.record_count
    try:
        while left > 0:
            records, at = _decode_alike(body, at, min(left, MAX_RUN), topic, partition, header)
            if not records:
                records, at = _decode_each(body, at, min(left, UNLIKE_RECORDS), topic, partition, header)
            left -= len(records)
            if header.has_log_append_time:
                records = [record._replace(timestamp=header.max_timestamp) for record in records]
            yield records
    except IndexError:
        raise InvalidRecord("the last record is truncated") from None
    if at != len(body):
        raise InvalidRecord(f"{len(body) - at} bytes after the last record")


def _decode_alike(
    body: bytes, start: int, left: int, topic: str, partition: int, header: BatchHeader
) -> tuple[list[Record], int]:
    """The records from ``start`` on that are like the first one, and where they end. None if there are too few."""
    none: tuple[list[Record], int] = [], start
    if left < MIN_RUN:
        return none
    length, attributes_at = read_varint(body, start)
    stride = attributes_at + length - start
    _, number_at = read_varint(body, attributes_at + 1)
    number, key_length_at = read_varint(body, number_at)
    key_bytes, key_at = read_varint(body, key_length_at)
    value_length_at = key_at + max(key_bytes, 0)
    value_bytes, value_at = read_varint(body, value_length_at)
    last = start + stride - 1
    if value_bytes < 0 or value_at + value_bytes != last or last >= len(body) or not 0 <= number < TWO_BYTE_NUMBERS:
        return none
    count = min(left, (len(body) - start) // stride)
    same = [*range(start, attributes_at), *range(key_length_at, key_at), *range(value_length_at, value_at), last]
    for at in same:
        column = body[at : at + stride * count : stride]
        if column != column[:1] * count:
            count -= len(column.lstrip(column[:1]))
        if count < MIN_RUN:
            return none
    count = _consecutive(body, number_at, number, stride, count)
    timestamps = _timestamps(body, attributes_at + 1, number_at, stride, count, header.base_timestamp)
    if count < MIN_RUN or timestamps is None:
        return none
    values = _layout(value_bytes, stride, count).unpack_from(body, value_at)
    keys = repeat(None) if key_bytes < 0 else _layout(key_bytes, stride, count).unpack_from(body, key_at)
    offsets = range(header.base_offset + number, header.base_offset + number + count)
    rows = zip(repeat(topic), repeat(partition), offsets, timestamps, keys, values, repeat(()), strict=False)
    return list(map(_new_tuple, repeat(Record), rows)), start + stride * count


@lru_cache(MAX_LAYOUTS)
def _layout(size: int, stride: int, count: int) -> Struct:
    """A format that extracts ``count`` strings of one size, which begin ``stride`` bytes apart."""
    return Struct(f"{size}s{stride - size}x" * (count - 1) + f"{size}s")


def _consecutive(body: bytes, at: int, number: int, stride: int, count: int) -> int:
    """How many records are numbered consecutively from ``number``. Returns 0 if the run has a gap."""
    limit, last_at = (ONE_BYTE_NUMBERS, at) if number < ONE_BYTE_NUMBERS else (TWO_BYTE_NUMBERS, at + 1)
    count = min(count, limit - number)
    first, last = body[at : at + stride * count : stride], body[last_at : last_at + stride * count : stride]
    return count if (first, last) == (FIRST_BYTES[number : number + count], LAST_BYTES[number : number + count]) else 0


def _timestamps(body: bytes, start: int, end: int, stride: int, count: int, base: int) -> Iterable[int] | None:
    """The timestamps of the records, whose deltas begin at ``start`` in the first one. None if they don't fit."""
    columns = [body[at : at + stride * count : stride] for at in range(start, end)]
    if all(column == column[:1] * count for column in columns):
        return repeat(base + read_varint(body, start)[0])
    if len(columns) == 1 and columns[0].isascii():
        times = {each: base + ((each >> 1) ^ -(each & 1)) for each in set(columns[0])}
        return map(times.__getitem__, columns[0])
    if len(columns) == 2 and min(columns[0]) >= 128 > max(columns[1]):
        pairs = zip(columns[0], columns[1], strict=True)
        return [base + (((low & 127 | high << 7) >> 1) ^ -(low & 1)) for low, high in pairs]
    return None


def _decode_each(
    body: bytes, at: int, count: int, topic: str, partition: int, header: BatchHeader
) -> tuple[list[Record], int]:
    """Decode records one by one from ``at``. Returns them and their end. Nearly all numbers have one or two bytes."""
    records: list[Record] = []
    add, new = records.append, tuple.__new__
    base_offset, base_timestamp = header.base_offset, header.base_timestamp
    for _ in range(count):
        length = body[at]
        if length < 128:
            end = at + 1 + (length >> 1)
            at += 2
        elif (second := body[at + 1]) < 128:
            end = at + 2 + ((length & 127 | second << 7) >> 1)
            at += 3
        else:
            length, at = read_varint(body, at)
            end = at + length
            at += 1
        time = body[at]
        if time < 128:
            time = (time >> 1) ^ -(time & 1)
            at += 1
        else:
            time, at = read_varint(body, at)
        number = body[at]
        if number < 128:
            number >>= 1
            at += 1
        elif (second := body[at + 1]) < 128:
            number = (number & 127 | second << 7) >> 1
            at += 2
        else:
            number, at = read_varint(body, at)
        key = value = None
        length = body[at]
        if length == 1:
            at += 1
        elif length < 128:
            key_at = at + 1
            at = key_at + (length >> 1)
            key = body[key_at:at]
        else:
            length, at = read_varint(body, at)
            key = body[at : at + length]
            at += length
        length = body[at]
        if length == 1:
            at += 1
        else:
            if length < 128:
                length >>= 1
                at += 1
            elif (second := body[at + 1]) < 128:
                length = (length & 127 | second << 7) >> 1
                at += 2
            else:
                length, at = read_varint(body, at)
            value = body[at : at + length]
            at += length
        if body[at]:
            headers, at = _decode_headers(body, at)
        else:
            headers = ()
            at += 1
        if at != end:
            raise InvalidRecord(f"a record differs from its declared length by {abs(end - at)} bytes")
        add(new(Record, (topic, partition, base_offset + number, base_timestamp + time, key, value, headers)))
    return records, at


def _decode_headers(body: bytes, at: int) -> tuple[Headers, int]:
    """The headers of a record, and where they end."""
    count, at = read_varint(body, at)
    headers = []
    for _ in range(count):
        length, at = read_varint(body, at)
        name = body[at : at + length].decode("utf-8", "surrogateescape")
        length, at = read_varint(body, at + length)
        headers.append((name, body[at : at + length] if length >= 0 else None))
        at += max(length, 0)
    return tuple(headers), at

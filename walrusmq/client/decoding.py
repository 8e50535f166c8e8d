"""Decodes the records of a batch. This is the hot path of a consumer.

Python is slow at looking at bytes one by one, but fast at taking every n-th byte of a buffer. So a *run* of
consecutive, similar records is decoded all at once. If each record in a run is n bytes long (the *stride*), every n-th
byte forms a *column*, which holds the same part of each record. The fastest of three methods that fits is used:

1. Records of equal length, without headers, form columns as they are.
2. Records whose headers have the same names and lengths form columns once their keys and values are cut out.
3. Any other records are decoded one by one.

A record's *number* is its offset delta. Its *rest* is what remains without its key and value.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from io import SEEK_CUR, BytesIO
from itertools import repeat
from struct import Struct
from typing import Any

from walrusmq.client.encoding import FIRST_BYTES, LAST_BYTES, ONE_BYTE_NUMBERS, SHORT_VARINTS, TWO_BYTE_NUMBERS
from walrusmq.client.records import Record
from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.batch import Headers
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.protocol.records.varints import read_varint, varint

MIN_RUN = 16
"""Shorter runs are faster to decode one by one."""
MAX_RUN = 512
"""A longer run would drop out of the CPU cache before its records are read."""
UNLIKE_RECORDS = 128
"""How many records are decoded one by one if two attempts in a row have found no run."""
MAX_LAYOUTS = 64
"""How many compiled formats for runs of keys or values are cached."""
MAX_RUN_HEADERS_BYTES = 1024
"""A record with longer headers doesn't begin a run, because each byte of their names is a column to check."""

_NULL = varint(-1)
_LONG_OR_NEGATIVE = 0x81
_SPANS = tuple(0 if byte & _LONG_OR_NEGATIVE else 1 + (byte >> 1) for byte in range(256))
"""For a length of one byte, the size of that byte and its string. It is 0 for any other length."""
_HIGHEST_BITS = bytes(byte >> 7 for byte in range(256))
"""Translates each byte to 1 if its varint continues, and to 0 if it ends there."""
_SHORT_LENGTHS = FIRST_BYTES[:ONE_BYTE_NUMBERS]
_TWO_BYTE_LENGTHS = dict(zip(SHORT_VARINTS[ONE_BYTE_NUMBERS:], range(ONE_BYTE_NUMBERS, TWO_BYTE_NUMBERS), strict=True))

type Run = tuple[int, int, tuple[Iterable[Any], ...]]
"""How many records a run has, where they end, and their timestamps, keys, values and headers."""

_new_tuple: Any = tuple.__new__


class LogAppendTime(int):
    """A timestamp that the broker has set. `Record` has no field that says so."""

    __slots__ = ()


def decode_records(
    topic: str, partition: int, header: BatchHeader, body: bytes, max_run: int = MAX_RUN
) -> Iterator[list[Record]]:
    """The records of an unpacked batch, up to ``max_run`` at a time. Raises InvalidRecord."""
    at = 0
    left = header.record_count
    unlike = 0
    try:
        while left > 0:
            longest = MAX_RUN if unlike < UNLIKE_RECORDS else 2 * MIN_RUN  # after failures, try only short runs
            records, at = _decode_run(body, at, min(left, longest, max_run), topic, partition, header)
            if records:
                unlike = 0
            else:
                unlike = UNLIKE_RECORDS if unlike else MIN_RUN
                records, at = _decode_each(body, at, min(left, unlike, max_run), topic, partition, header)

            left -= len(records)
            if header.has_log_append_time:
                records = [record._replace(timestamp=LogAppendTime(header.max_timestamp)) for record in records]
            yield records
    except IndexError:
        raise InvalidRecord("the last record is truncated") from None

    if at != len(body):
        raise InvalidRecord(f"{len(body) - at} bytes after the last record")


def decode_first(topic: str, partition: int, header: BatchHeader, body: bytes) -> Iterator[list[Record]]:
    """Like `decode_records`, for only the first record."""
    yield next(decode_records(topic, partition, header._replace(record_count=1), body))


def decode_few(topic: str, partition: int, header: BatchHeader, body: bytes) -> list[Record] | None:
    """All records of a batch that is too small for a run. None if it needs `decode_records`, which names any fault."""
    try:
        records, end = _decode_each(body, 0, header.record_count, topic, partition, header)
    except IndexError, InvalidRecord:
        return None
    return records if end == len(body) and not header.has_log_append_time else None


def _decode_run(
    body: bytes, start: int, left: int, topic: str, partition: int, header: BatchHeader
) -> tuple[list[Record], int]:
    """Decode the run at ``start``. Returns its records and its end, or no records if the run is too short."""
    if left < MIN_RUN or not 0 <= (shape := _Shape(body, start)).number < TWO_BYTE_NUMBERS:
        return [], start
    left = min(left, _end_of_width(shape.number) - shape.number)
    base = header.base_timestamp
    run = _equal_run(body, start, left, shape, base) or _varied_run(body, start, left, shape, base)
    if run is None:
        return [], start
    count, end, columns = run
    first = header.base_offset + shape.number
    rows = zip(repeat(topic), repeat(partition), range(first, first + count), *columns, strict=False)
    return list(map(_new_tuple, repeat(Record), rows)), end


def _equal_run(body: bytes, start: int, count: int, shape: _Shape, base_timestamp: int) -> Run | None:
    """A run of records without headers, whose keys and values all have the same lengths."""
    stride = shape.size_bytes
    if shape.headers_bytes != 1 or shape.value_bytes < 0 or body[start + stride - 1]:
        return None

    lengths = *range(shape.key_length_at, shape.key_at), *range(shape.value_length_at, shape.value_at)
    same = [start + at for at in (*range(shape.attributes_at), *lengths, stride - 1)]
    count = _count_same(body, same, stride, min(count, (len(body) - start) // stride))
    if not count or not _are_consecutive(body, start + shape.number_at, shape.number, stride, count):
        return None

    timestamps = _timestamps(body, start + shape.time_at, start + shape.number_at, stride, count, base_timestamp)
    if timestamps is None:
        return None

    keys = _strings(body, start + shape.key_at, shape.key_bytes, stride, count)
    values = _strings(body, start + shape.value_at, shape.value_bytes, stride, count)
    return count, start + stride * count, (timestamps, keys, values, repeat(()))


def _varied_run(body: bytes, start: int, count: int, shape: _Shape, base_timestamp: int) -> Run | None:
    """A run of records with short keys or none, whose headers have the same names and lengths."""
    has_short_key = shape.key_at - shape.number_at == len(varint(shape.number)) + 1
    if not has_short_key or not 0 < shape.headers_bytes <= MAX_RUN_HEADERS_BYTES:
        return None

    rests, keys, values, end = _cut(body, start, count, shape)
    stride = shape.key_at + shape.headers_bytes
    if len(values) < MIN_RUN:
        return None

    count, headers = _header_columns(rests, shape.key_at, stride, shape.count_fitting(rests, stride))
    if not count or not _are_consecutive(rests, shape.number_at, shape.number, stride, count):
        return None
    if count < len(values):
        return _varied_run(body, start, count, shape, base_timestamp)

    timestamps = _timestamps(rests, shape.time_at, shape.number_at, stride, count, base_timestamp)
    if timestamps is None or shape.declared_bytes(rests[: stride * count], stride) != end - start:
        return None
    return count, end, (timestamps, keys if shape.key_bytes >= 0 else repeat(None), values, headers)


class _Shape:
    """Where the parts of the record at ``start`` in ``body`` begin, counted from its own first byte."""

    def __init__(self, body: bytes, start: int) -> None:
        record = memoryview(body)[start:]
        length, self.attributes_at = read_varint(record, 0)
        self.time_at = self.attributes_at + 1
        _, self.number_at = read_varint(record, self.time_at)
        self.number, self.key_length_at = read_varint(record, self.number_at)
        self.key_bytes, self.key_at = read_varint(record, self.key_length_at)
        self.value_length_at = self.key_at + max(self.key_bytes, 0)
        self.value_bytes, self.value_at = read_varint(record, self.value_length_at)
        self.size_bytes = self.attributes_at + length
        self.headers_bytes = self.size_bytes - self.value_at - max(self.value_bytes, 0)

    def count_fitting(self, rests: bytes, stride: int) -> int:
        """How many records in a row have varints of the same widths before their keys, and the same kind of key."""
        key_lengths = _SHORT_LENGTHS if self.key_bytes >= 0 else _NULL
        count = min(len(rests) // stride, _count_leading_bytes(rests[self.key_length_at :: stride], key_lengths))
        for at in range(self.number_at):
            continues = rests[at::stride].translate(_HIGHEST_BITS)
            if 0 < (first_other := continues.find(1 - continues[0])) < count:
                count = first_other
        return count

    def declared_bytes(self, rests: bytes, stride: int) -> int:
        """The total size of these records, according to the lengths that they begin with."""
        count = len(rests) // stride
        total = sum(rests[self.attributes_at - 1 :: stride])
        for at in reversed(range(self.attributes_at - 1)):
            total = (total << 7) + sum(rests[at::stride]) - 128 * count
        return (total >> 1) + self.attributes_at * count


def _cut(body: bytes, start: int, count: int, shape: _Shape) -> tuple[bytes, list[bytes], list[bytes], int]:
    """Cut the keys and values out of records. Returns all that remains, the keys, the values, and their end.

    It assumes that all records have this shape, and stops at a record that clearly doesn't. The caller verifies the
    result. A stream is faster than slices here, because it needs no arithmetic on positions.
    """
    stream = BytesIO(body)
    stream.seek(start)
    stride = shape.headers_bytes + shape.key_at
    number_at = shape.number_at - shape.key_at
    read = stream.read
    lengths = _TWO_BYTE_LENGTHS

    rest = read(shape.key_at)
    rests = [rest]
    keys = []
    values = []
    with suppress(IndexError):  # the batch has ended
        for number in FIRST_BYTES[shape.number : shape.number + count]:
            if rest[number_at] != number:
                break
            keys.append(read(rest[-1] >> 1))

            two_bytes = read(2)
            if length := lengths.get(two_bytes):
                values.append(read(length))
            elif len(two_bytes) == 2 and not two_bytes[0] & _LONG_OR_NEGATIVE:
                stream.seek(-1, SEEK_CUR)
                values.append(read(two_bytes[0] >> 1))
            else:  # the value is null or long
                stream.seek(-len(keys.pop() + two_bytes), SEEK_CUR)
                break

            rest = read(stride)  # this record's headers, and the next record up to its key
            rests.append(rest)

    return b"".join(rests), keys, values, stream.tell() - len(rest) + shape.headers_bytes


def _header_columns(rests: bytes, start: int, stride: int, count: int) -> tuple[int, Iterable[Headers]]:
    """How many records in a row have headers with the names and lengths of the first one, and their headers."""
    first = rests[:stride]
    header_count, at = read_varint(first, start)

    columns: list[Iterable[tuple[str, bytes | None]]] = []
    same = list(range(start, at))
    for _ in range(header_count):
        name_bytes, name_at = read_varint(first, at)
        value_bytes, value_at = read_varint(first, name_at + name_bytes)
        same += range(at, value_at)
        at = value_at + max(value_bytes, 0)
        if name_bytes < 0 or at > stride:
            return 0, ()
        name = first[name_at : name_at + name_bytes].decode("utf-8", "surrogateescape")
        columns.append(zip(repeat(name), _strings(rests, value_at, value_bytes, stride, count), strict=False))

    count = _count_same(rests, same, stride, count) if at == stride else 0
    return count, zip(*columns, strict=False) if columns else repeat(())


def _count_same(body: bytes, places: Iterable[int], stride: int, count: int) -> int:
    """How many records in a row have the same bytes as the first one in these places. Returns 0 if too few have."""
    for at in places:
        column = body[at : at + stride * count : stride]
        if column != column[:1] * count:
            count = _count_leading_bytes(column, column[:1])
        if count < MIN_RUN:
            return 0
    return count


def _count_leading_bytes(column: bytes, allowed: bytes) -> int:
    """How many bytes at the start of a column are among the allowed ones."""
    return len(column) - len(column.lstrip(allowed))


def _end_of_width(number: int) -> int:
    """The smallest number that needs a longer varint than ``number``."""
    return ONE_BYTE_NUMBERS if number < ONE_BYTE_NUMBERS else TWO_BYTE_NUMBERS


def _strings(body: bytes, at: int, size: int, stride: int, count: int) -> Iterable[Any]:
    """The string of this size in each record. A negative size stands for null."""
    return repeat(None) if size < 0 else _layout(size, stride, count).unpack_from(body, at)


@lru_cache(MAX_LAYOUTS)
def _layout(size: int, stride: int, count: int) -> Struct:
    """A format that extracts ``count`` strings of one size, which begin ``stride`` bytes apart."""
    return Struct(f"{size}s{stride - size}x" * (count - 1) + f"{size}s")


def _are_consecutive(body: bytes, at: int, number: int, stride: int, count: int) -> bool:
    """Whether the records are numbered consecutively, starting at ``number``."""
    last_at = at if number < ONE_BYTE_NUMBERS else at + 1
    first = body[at : at + stride * count : stride]
    last = body[last_at : last_at + stride * count : stride]
    return (first, last) == (FIRST_BYTES[number : number + count], LAST_BYTES[number : number + count])


def _timestamps(body: bytes, start: int, end: int, stride: int, count: int, base: int) -> Iterable[int] | None:
    """The run's timestamps.

    The first record's delta lies between ``start`` and ``end``. Returns None if the other records' deltas have
    different widths.
    """
    columns = [body[at : at + stride * count : stride] for at in range(start, end)]
    if all(column == column[:1] * count for column in columns):
        return repeat(base + read_varint(body, start)[0])

    if len(columns) == 1 and columns[0].isascii():
        times = {byte: base + ((byte >> 1) ^ -(byte & 1)) for byte in set(columns[0])}
        return map(times.__getitem__, columns[0])

    if columns[-1].isascii() and 0 not in b"".join(columns[:-1]).translate(_HIGHEST_BITS):
        deltas = _layout(end - start, stride, count).unpack_from(body, start)
        times_by_delta = {delta: base + read_varint(delta, 0)[0] for delta in set(deltas)}
        return map(times_by_delta.__getitem__, deltas)
    return None


def _decode_each(
    body: bytes, at: int, count: int, topic: str, partition: int, header: BatchHeader
) -> tuple[list[Record], int]:
    """Decode records one by one from ``at``. Returns them and their end. Nearly all varints have one or two bytes."""
    records: list[Record] = []
    add = records.append
    new = tuple.__new__
    base_offset = header.base_offset
    base_timestamp = header.base_timestamp

    for _ in range(count):
        # The record's length, and the unused attributes. Short varints are decoded inline, for speed.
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

        # The timestamp delta.
        time = body[at]
        if time < 128:
            time = (time >> 1) ^ -(time & 1)
            at += 1
        elif (second := body[at + 1]) < 128:
            time = ((time & 127 | second << 7) >> 1) ^ -(time & 1)
            at += 2
        else:
            time, at = read_varint(body, at)

        # The offset delta.
        number = body[at]
        if number < 128:
            number >>= 1
            at += 1
        elif (second := body[at + 1]) < 128:
            number = (number & 127 | second << 7) >> 1
            at += 2
        else:
            number, at = read_varint(body, at)

        # The key. The byte 1 encodes the length -1, which means null.
        key = value = None
        length = body[at]
        if length == 1:
            at += 1
        elif length < 128:
            key_at = at + 1
            at = key_at + (length >> 1)
            key = body[key_at:at]
        elif (second := body[at + 1]) < 128 and not length & 1:
            key_at = at + 2
            at = key_at + ((length & 127 | second << 7) >> 1)
            key = body[key_at:at]
        else:
            length, at = read_varint(body, at)
            key = body[at : at + length]
            at += length

        # The value.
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
    """The headers of a record, and where they end. Nearly all their varints are positive, and have one byte."""
    count, at = read_varint(body, at)
    headers: list[tuple[str, bytes | None]] = []
    spans = _SPANS
    while count > 0:
        count -= 1
        if span := spans[body[at]]:
            name_at = at + 1
            at += span
        else:
            length, name_at = read_varint(body, at)
            if length < 0:
                raise InvalidRecord("a header has no name")
            at = name_at + length
        name = body[name_at:at].decode("utf-8", "surrogateescape")

        if span := spans[body[at]]:
            headers.append((name, body[at + 1 : (at := at + span)]))
            continue

        length, at = read_varint(body, at)
        headers.append((name, None if length < 0 else body[at : (at := at + length)]))
    return tuple(headers), at

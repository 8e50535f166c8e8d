"""A quick check of a batch's records, for the usual case: well-formed records with consecutive offsets.

It never refuses a batch. It gives up on anything else, and `record_bytes.walk` then decides. The varints are read in
place, because a call for each would cost more than all the rest. In a long batch, `forms` read them faster still.
"""

import struct
from collections.abc import Callable, Iterable
from itertools import repeat
from typing import NamedTuple

from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.forms import (
    MAX_SKIMMED_HEADERS,
    NULL,
    ONE_BYTE_OFFSETS,
    TWO_BYTE_OFFSETS,
    field_spans,
    header_forms,
    learn_headers,
    offset_codes,
    record_forms,
)
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.protocol.records.varints import read_varint

MAX_SKIMMED_RECORDS = 50_000
"""Together with `MAX_SKIMMED_HEADERS`, this keeps a batch within the limits of `walk`."""
RECORDS_BEFORE_PAUSE = 64
FORMS_BEFORE_PAUSE = 256
MIN_FORM_RECORDS = 24
"""Forms pay off if they fit so many records in a row. Each time that they don't, they are left aside for longer."""

_TOO_FAR = 1 << 40
"""Stands for a negative size. It leads beyond the end of any batch, so that signs need no test of their own."""
_LOW_BITS = tuple(_TOO_FAR if byte & 1 else (byte & 0x7F) >> 1 for byte in range(256))
"""What the first byte of a varint adds to its value. The second byte counts 64 times."""


class Skimmed(NamedTuple):
    """What a skim has found out about a batch. Its timestamps may lie outside an int64."""

    min_timestamp: int
    max_timestamp: int
    has_all_keys: bool


def skim(
    records: bytes, header: BatchHeader, pause: Callable[[], object], keys: list[bytes] | None = None
) -> Skimmed | None:
    """Check unpacked records, and append their non-null keys to `keys`. Returns None if `walk` has to decide."""
    count = header.record_count
    if not 0 < count <= MAX_SKIMMED_RECORDS or count != header.last_offset_delta + 1:
        return None

    deltas: set[int] = set()
    at = done = null_keys = next_try = 0
    backoff = RECORDS_BEFORE_PAUSE
    forms_end = min(count, TWO_BYTE_OFFSETS)
    try:
        while done < count:
            pause()
            if next_try <= done <= forms_end - MIN_FORM_RECORDS:
                stop = ONE_BYTE_OFFSETS if done < ONE_BYTE_OFFSETS else done + FORMS_BEFORE_PAUSE
                indexes = range(done, min(stop, forms_end))
                at, done = _skim_by_forms(records, at, indexes, deltas, keys, has_null_keys=null_keys > 0)
                if done < min(indexes.start + MIN_FORM_RECORDS, stop):
                    next_try = done + backoff
                    backoff *= 2
            else:
                indexes = range(done, min(done + RECORDS_BEFORE_PAUSE, count))
                at, nulls = _skim_run(records, at, indexes, deltas, keys)
                null_keys += nulls
                done = indexes.stop
    except IndexError, InvalidRecord:
        return None

    if at != len(records):
        return None
    return Skimmed(header.base_timestamp + min(deltas), header.base_timestamp + max(deltas), not null_keys)


def pick_records(records: bytes, indexes: Iterable[int], pause: Callable[[], object]) -> bytes:
    """Join some of the records that `skim` has accepted before, reading only their lengths. The indexes ascend."""
    low_bits = _LOW_BITS
    picked: list[bytes] = []
    start = end = 0
    last_index = -1
    pause_at = FORMS_BEFORE_PAUSE

    for index in indexes:
        if index >= pause_at:
            pause()
            pause_at = index + FORMS_BEFORE_PAUSE

        for _ in repeat(None, index - last_index):
            start = end
            if (byte := records[start]) < 0x80:
                end += low_bits[byte] + 1
            elif (second := records[start + 1]) < 0x80:
                end += low_bits[byte] + second * 64 + 2
            else:
                _, end = _skip_field(records, start)
        picked.append(records[start:end])
        last_index = index

    return b"".join(picked)


def _skim_by_forms(
    records: bytes, at: int, indexes: range, deltas: set[int], keys: list[bytes] | None, *, has_null_keys: bool
) -> tuple[int, int]:
    """Like `_skim_run`, as far as the forms of the first record fit. Returns the position and the index reached.

    Null keys aren't counted, so they fit only if the caller already knows of one.
    """
    time_at = read_varint(records, at)[1] + 1
    time_bytes = read_varint(records, time_at)[1] - time_at
    offset_bytes = 1 if indexes.start < ONE_BYTE_OFFSETS else 2

    reads_keys = keys is not None
    allows_null_keys = has_null_keys and not reads_keys
    short, long = record_forms(time_bytes, offset_bytes, reads_keys=reads_keys, allows_null_keys=allows_null_keys)
    short_key_at = 2 + time_bytes + offset_bytes  # the length and the attributes take one byte each
    long_key_at = short_key_at + 1

    spans = field_spans()
    codes = offset_codes()[indexes.start : indexes.stop]
    known_time = None
    try:
        for code in codes:
            if records[at] < 0x80:
                unpack, value_at = short[records[at + short_key_at]]
            else:
                unpack, value_at = long[records[at + long_key_at]]
            length, time, offset, key, value = unpack(records, at)
            if offset != code:
                break

            size = spans[length]
            headers_at = value_at + spans[value]
            if size - headers_at != 1 or records[at + headers_at]:
                form = header_forms.get(size - headers_at)
                if form is None or form[0](records, at + headers_at) != form[1]:
                    learn_headers(records, at + headers_at, size - headers_at)
                    break

            # This comes last, because only now is it certain where the timestamp delta begins.
            if time != known_time:
                delta, width = read_varint(time, 0)
                if width != time_bytes:
                    break
                deltas.add(delta)
                known_time = time

            if keys is not None:
                keys.append(key)
            at += size
        else:
            return at, indexes.stop
    except IndexError, InvalidRecord, struct.error:
        pass  # no form fits this record, so `_skim_run` judges it
    return at, indexes[codes.index(code)]


def _skim_run(records: bytes, at: int, indexes: range, deltas: set[int], keys: list[bytes] | None) -> tuple[int, int]:
    """Skim the records that begin at `at`, and collect their timestamp deltas and keys.

    Returns where they end, and how many have no key. Raises IndexError or InvalidRecord to give up.
    """
    low_bits = _LOW_BITS
    known_delta = -1
    null_keys = 0

    for index in indexes:
        # The length. `last` is the position of the record's last byte. The attributes are skipped.
        if (byte := records[at]) < 0x80:
            last = at + low_bits[byte]
            at += 2
        elif (second := records[at + 1]) < 0x80:
            last = at + (low_bits[byte] + second * 64 + 1)
            at += 3
        else:
            length, at = read_varint(records, at)
            last = at + length - 1
            at += 1

        # The timestamp delta, which is mostly the same single byte as in the record before.
        if (byte := records[at]) == known_delta:
            at += 1
        else:
            known_delta = byte if byte < 0x80 else -1
            delta, at = read_varint(records, at)
            deltas.add(delta)

        if (byte := records[at]) < 0x80:
            offset_delta = low_bits[byte]
            at += 1
        elif (second := records[at + 1]) < 0x80:
            offset_delta = low_bits[byte] + second * 64
            at += 2
        else:
            offset_delta, at = read_varint(records, at)

        # The key.
        if (byte := records[at]) == NULL:
            null_keys += 1
            at += 1
        else:
            if byte < 0x80:
                key_bytes = low_bits[byte]
                at += key_bytes + 1
            else:
                key_bytes, at = _skip_field(records, at)
            if keys is not None:
                keys.append(records[at - key_bytes : at])

        # The value.
        if (byte := records[at]) < 0x80:
            at += 1 if byte == NULL else low_bits[byte] + 1
        elif (second := records[at + 1]) < 0x80:
            at += low_bits[byte] + second * 64 + 2
        else:
            _, at = _skip_field(records, at)

        if records[at]:
            at = _skim_headers(records, at) - 1
        if at != last or offset_delta != index:
            raise InvalidRecord("an unexpected length or offset")
        at += 1

    return at, null_keys


def _skim_headers(records: bytes, at: int) -> int:
    """Return the end of the headers whose count is at `at`."""
    count = _LOW_BITS[records[at]]
    if records[at] >= 0x80 or count > MAX_SKIMMED_HEADERS:
        raise InvalidRecord("an unusual number of headers")

    at += 1
    for _ in range(count):
        if (byte := records[at]) < 0x80:
            at += _LOW_BITS[byte] + 1
        else:
            _, at = _skip_field(records, at)

        if (byte := records[at]) < 0x80:
            at += 1 if byte == NULL else _LOW_BITS[byte] + 1
        else:
            _, at = _skip_field(records, at)
    return at


def _skip_field(records: bytes, at: int) -> tuple[int, int]:
    """Return the size and the end of a key or value that isn't null."""
    size, at = read_varint(records, at)
    if size < 0:
        raise InvalidRecord("a negative size")
    return size, at + size

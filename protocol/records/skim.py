"""A quick check of a batch's records, for the usual case: well-formed records with consecutive offsets.

It never refuses a batch. It gives up on anything else, and `record_bytes.walk` then decides. The varints are read in
place, because a call for each would cost more than all the rest.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.protocol.records.varints import read_varint

MAX_SKIMMED_RECORDS = 50_000
MAX_SKIMMED_HEADERS = 20
"""The limit for one record. Together, the two limits keep a batch within those of `walk`."""
RECORDS_BEFORE_PAUSE = 64

_NULL = 1
"""The varint of -1, which is the size of a null key or value."""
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
    at = null_keys = 0
    try:
        for first in range(0, count, RECORDS_BEFORE_PAUSE):
            pause()
            indexes = range(first, min(first + RECORDS_BEFORE_PAUSE, count))
            at, nulls = _skim_run(records, at, indexes, deltas, keys)
            null_keys += nulls
    except (IndexError, InvalidRecord):
        return None

    if at != len(records):
        return None
    return Skimmed(header.base_timestamp + min(deltas), header.base_timestamp + max(deltas), not null_keys)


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
        if (byte := records[at]) == _NULL:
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
            at += 1 if byte == _NULL else low_bits[byte] + 1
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
            at += 1 if byte == _NULL else _LOW_BITS[byte] + 1
        else:
            _, at = _skip_field(records, at)
    return at


def _skip_field(records: bytes, at: int) -> tuple[int, int]:
    """Return the size and the end of a key or value that isn't null."""
    size, at = read_varint(records, at)
    if size < 0:
        raise InvalidRecord("a negative size")
    return size, at + size

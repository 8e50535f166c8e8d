"""Tables with which one `struct` call reads all the varints of a record, or of its headers.

Neighbouring records nearly always have timestamp deltas of the same width. With that width and the size of the key,
every varint up to the value's size is at a known place. A *form* is the `Struct` for one such layout.
"""

from collections.abc import Callable
from functools import cache
from struct import Struct
from typing import Any

from walrusmq.protocol.records.varints import read_varint

ONE_BYTE_OFFSETS = 64
TWO_BYTE_OFFSETS = 8192
"""The offset deltas below these fit into one byte, and into two. Later records have no forms."""
MAX_SKIMMED_HEADERS = 20
MAX_HEADER_BYTES = 1024
"""The limits on the headers of one record. The second also limits the entries of `header_forms`."""

NULL = 1
"""The varint of -1, which is the size of a null key or value."""
NO_SPAN = 1 << 29
"""Stands for a size that is negative, or takes more than two bytes. No record adds up with it."""

type Unpack = Callable[[bytes, int], tuple[Any, ...]]
type Forms = list[tuple[Unpack, int]]
"""By the first byte of a key's size: the reader of the record, and where the value's size is in the record.

The reader returns the length, the timestamp delta, the offset delta, the key and the value's size, all still encoded.
"""

header_forms: dict[int, tuple[Unpack, tuple[int, ...]]] = {}
"""By the size of a record's headers: the reader of their count and sizes, and what it has read in valid headers.

All threads share it. An entry stays true whichever batch it came from.
"""


@cache
def field_spans() -> list[int]:
    """The size of a varint plus that of its field, by the two bytes at its start in little-endian order."""
    by_first_byte = [NO_SPAN] * 256
    by_first_byte[0:0x80:2] = range(1, 65)
    by_first_byte[NULL] = 1

    spans = by_first_byte * 256
    for second in range(0x80):
        row = second * 256
        smallest = second * 64 + 2
        spans[row + 0x80 : row + 256 : 2] = range(smallest, smallest + 64)
    return spans


@cache
def offset_codes() -> list[int]:
    """By offset delta, its varint in little-endian order."""
    long = [second * 256 + first for second in range(1, 0x80) for first in range(0x80, 256, 2)]
    return [*range(0, 0x80, 2), *long]


@cache
def record_forms(time_bytes: int, offset_bytes: int, *, reads_keys: bool, allows_null_keys: bool) -> list[Forms]:
    """The forms of records whose deltas have these widths: for a length of one byte, and for one of two.

    Without ``reads_keys``, every key is read as empty. The reader for a key without a form raises `struct.error`.
    """
    offset = "B" if offset_bytes == 1 else "H"
    by_length = []
    for start in "H", "Hx":  # the length and the attributes
        forms: Forms = [(Struct(f"{NO_SPAN}x").unpack_from, 0)] * 256
        for key_bytes in range(64):
            key = f"{key_bytes}s" if reads_keys else f"0s{key_bytes}x"
            form = Struct(f"<{start}{time_bytes}s{offset}x{key}H")
            forms[key_bytes * 2] = form.unpack_from, form.size - 2

        if allows_null_keys:
            forms[NULL] = forms[0]
        by_length.append(forms)
    return by_length


def learn_headers(records: bytes, start: int, size_bytes: int) -> None:
    """Add a form for the headers at ``start``, if they are valid, have this size, and are within the limits.

    Raises IndexError, InvalidRecord and `struct.error`.
    """
    if not 0 < size_bytes <= MAX_HEADER_BYTES:
        return
    count, at = read_varint(records, start)
    if not 0 < count <= MAX_SKIMMED_HEADERS:
        return

    layout = f"<{at - start}B"
    for min_size in (0, -1) * count:  # a value may be null, but a name may not
        size, data_at = read_varint(records, at)
        if size < min_size:
            return
        layout += f"{data_at - at}B{max(size, 0)}x"
        at = data_at + max(size, 0)
    if at != start + size_bytes:
        return

    unpack = Struct(layout).unpack_from
    header_forms[size_bytes] = unpack, unpack(records, start)

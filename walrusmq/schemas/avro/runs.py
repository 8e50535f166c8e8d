"""Reads many items of an array at once, which is several times faster than a loop in Python.

A function here reads up to ``count`` items, adds them to ``items``, and returns the next position. It leaves anything
unusual to the generated loop, which reads the remaining items one by one. So only that loop refuses data.
"""

import re
import struct
from collections.abc import Sequence
from functools import cache
from typing import Any

from walrusmq.schemas.avro.binary import ITEMS_PER_PAYMENT, MAX_VARINT_BYTES, NUMBERS

MIN_ITEMS = 8
"""A loop is faster for fewer items."""
LANE_BYTES = 16
"""The room for each number in the one large integer that holds them all."""

_VARINT = re.compile(rb"[\x80-\xff]*+.", re.DOTALL)
_HAS_MORE = bytes(byte >> 7 for byte in range(256))


def _in_each_lane(mask: int) -> int:
    return int.from_bytes(mask.to_bytes(LANE_BYTES, "little") * ITEMS_PER_PAYMENT, "little")


def _halves(group_bytes: int) -> tuple[int, int, int]:
    """Masks for the lower and the upper of each two neighbouring groups of bytes, and the gap between their bits."""
    lower = sum(2 ** (7 * group_bytes) - 1 << 8 * start for start in range(0, LANE_BYTES, 2 * group_bytes))
    return _in_each_lane(lower), _in_each_lane(lower << 8 * group_bytes), group_bytes


_HALVES = tuple(map(_halves, (1, 2, 4, 8)))
_SIGNS = _in_each_lane(1)
_EXCESS = {bits: _in_each_lane(2 ** (8 * LANE_BYTES) - 2**bits) for bits in (32, 64)}
_TOO_LONG = bytes([1]) * MAX_VARINT_BYTES


def read_choices(data: bytes, at: int, count: int, items: list[Any], choices: dict[int, Any]) -> int:
    """Items of one byte each. ``choices`` has the value for each byte that is allowed."""
    try:
        found = [choices[byte] for byte in data[at : at + count]]
    except KeyError:
        return at
    items += found
    return at + len(found)


def read_numbers(data: bytes, at: int, count: int, items: list[Any], bits: int) -> int:
    """Ints or longs. Each gets a lane of one large integer, so that a mask or a shift works on all of them."""
    if (run := data[at : at + count]).isascii():
        items += [NUMBERS[byte] for byte in run]
        return at + len(run)

    marks = data[at : at + count * MAX_VARINT_BYTES].translate(_HAS_MORE)
    size_bytes = marks.replace(b"\0", b"\1", count - 1).find(0) + 1
    if not size_bytes or marks.find(_TOO_LONG, 0, size_bytes) >= 0:
        return at

    padded, signed = _layouts(count)
    lanes = int.from_bytes(padded.pack(*_VARINT.findall(data, at, at + size_bytes)), "little")
    for lower, upper, gap_bits in _HALVES:
        lanes = lanes & lower | (lanes & upper) >> gap_bits
    if lanes & _EXCESS[bits]:
        return at

    signs = lanes & _SIGNS
    lanes = (lanes ^ signs) >> 1 ^ (signs << 64) - signs
    items += signed.unpack(lanes.to_bytes(padded.size, "little"))
    return at + size_bytes


@cache
def _layouts(count: int) -> Sequence[struct.Struct]:
    """The lanes as bytes, and as numbers. There are at most ``ITEMS_PER_PAYMENT`` counts."""
    return struct.Struct(f"{LANE_BYTES}s" * count), struct.Struct("<" + f"q{LANE_BYTES - 8}x" * count)

"""Avro's numbers and lengths. The generated functions handle those of one byte themselves, and call these for the rest.

A function that reads takes the data and a position, and returns the next position with its result.
"""

import struct
import sys

from walrusmq.schemas.limits import Budget
from walrusmq.schemas.mismatch import Mismatch

MAX_VARINT_BYTES = 10
BYTES_PER_STEP = 64
"""Long values use up more of the budget, because defaults and unions can cause a value to be written many times."""
ITEMS_PER_PAYMENT = 256
"""Items are paid for in advance, but only so many, so that a damaged count fails at an item, which the error names."""
ENDS_EARLY = "the data ends too early"

NUMBERS = tuple((byte >> 1) ^ -(byte & 1) if byte < 128 else None for byte in range(256))
"""The number for each first byte, or None if more bytes follow."""
COUNTS = tuple(sys.maxsize if number is None or number < 0 else number for number in NUMBERS)
"""The same for a count or an index. It fails any comparison with a limit if it is negative, or if more bytes follow."""
SPANS = tuple(count + 1 for count in COUNTS)
"""The same for a length, together with its own byte."""
FLOATS = {"float": struct.Struct("<f"), "double": struct.Struct("<d")}


def read_number(data: bytes, at: int) -> tuple[int, int]:
    """Read a number, whatever its size. The first bytes are spelled out, because a loop takes twice as long."""
    try:
        if (zigzag := data[at]) < 128:
            at += 1
        elif (second := data[at + 1]) < 128:
            zigzag += (second << 7) - 128
            at += 2
        elif (third := data[at + 2]) < 128:
            zigzag += (second << 7) + (third << 14) - 0x4080
            at += 3
        else:
            zigzag += (second << 7) + (third << 14) - 0x204080
            at += 3
            shift = 21
            while (byte := data[at]) > 127:
                if shift == 7 * (MAX_VARINT_BYTES - 1):
                    raise Mismatch(f"a number is longer than {MAX_VARINT_BYTES} bytes")
                zigzag += (byte - 128) << shift
                shift += 7
                at += 1
            zigzag += byte << shift
            at += 1
    except IndexError:
        raise Mismatch(ENDS_EARLY) from None
    return ~(zigzag >> 1) if zigzag & 1 else zigzag >> 1, at


def out_of_range(number: int, kind: str) -> Mismatch:
    return Mismatch(f"{number} is out of range for {kind}")


def no_boolean(byte: int) -> Mismatch:
    return Mismatch(f"byte {byte} is no boolean")


def read_index(data: bytes, at: int, count: int, what: str) -> tuple[int, int]:
    index, at = read_number(data, at)
    if not 0 <= index < count:
        raise Mismatch(f"the {what} number {index} doesn't exist")
    return index, at


def read_span(data: bytes, at: int) -> tuple[int, int]:
    """Read a length. Returns the position of its last byte, and the end of the content."""
    size_bytes, at = read_number(data, at)
    if size_bytes < 0:
        raise Mismatch("a length is negative")
    if at + size_bytes > len(data):
        raise Mismatch(ENDS_EARLY)
    return at - 1, at + size_bytes


def read_count(data: bytes, at: int, rest: int) -> tuple[int, int, int]:
    """How many items to read next, and how many of their block are left then. ``rest`` is the last such number."""
    if not rest:
        rest, at = read_number(data, at)
        if rest < 0:
            rest = -rest
            _, at = read_number(data, at)  # The block's size in bytes, which is only needed to skip it.
    count = min(rest, ITEMS_PER_PAYMENT)
    return count, rest - count, at


def read_floats(data: bytes, at: int, count: int, items: list[float], layout: struct.Struct) -> int:
    """Add several items to an array of floats or doubles with one call."""
    if (present := (len(data) - at) // layout.size) < count:
        raise Mismatch(ENDS_EARLY, len(items) + present)
    items += struct.unpack_from(f"<{count}{layout.format[1]}", data, at)
    return at + count * layout.size


def write_number(out: bytearray, number: int) -> None:
    zigzag = number + number if number >= 0 else ~(number + number)
    while zigzag > 127:
        out.append(zigzag & 127 | 128)
        zigzag >>= 7
    out.append(zigzag)


def write_length(out: bytearray, size_bytes: int, budget: Budget) -> None:
    budget.spend(size_bytes // BYTES_PER_STEP)
    write_number(out, size_bytes)

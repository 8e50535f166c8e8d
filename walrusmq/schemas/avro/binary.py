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

_WORTHS = [tuple((byte & 127) << 7 * place >> 1 for byte in range(256)) for place in range(MAX_VARINT_BYTES)]
"""What a byte adds to a number's size at each place. The lowest bit of the first byte is the sign."""
_FIRST, _SECOND, _THIRD = _WORTHS[:3]
_LATER = tuple(enumerate(_WORTHS))[3:]
_CONTINUATIONS = tuple(int.from_bytes(b"\x80" * count) for count in range(MAX_VARINT_BYTES))
"""The bits that say that another byte follows, for so many bytes."""


def read_number(data: bytes, at: int) -> tuple[int, int]:
    """Read a number, whatever its size. The first bytes are spelled out, because a loop takes twice as long."""
    try:
        if (first := data[at]) < 128:
            size = first >> 1
            at += 1
        elif (second := data[at + 1]) < 128:
            size = _FIRST[first] + _SECOND[second]
            at += 2
        elif (third := data[at + 2]) < 128:
            size = _FIRST[first] + _SECOND[second] + _THIRD[third]
            at += 3
        else:
            size = _FIRST[first] + _SECOND[second] + _THIRD[third]
            for place, worth in _LATER:
                size += worth[byte := data[at + place]]
                if byte < 128:
                    break
            else:
                raise Mismatch(f"a number is longer than {MAX_VARINT_BYTES} bytes")
            at += place + 1
    except IndexError:
        raise Mismatch(ENDS_EARLY) from None

    return ~size if first & 1 else size, at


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
    """Write a number of up to 64 bits."""
    zigzag = number + number if number >= 0 else ~(number + number)
    if zigzag >= 2**28:
        # Open a gap after each 7 bits, by moving the upper half of ever smaller groups. Adding 15 times a part moves it
        # by 4 bits. From five bytes on, that is faster than the loop.
        size_bytes = (zigzag.bit_length() + 6) // 7
        zigzag += (zigzag & 0xFF00_0000_0000_0000) * 255
        zigzag += (zigzag & 0x00FF_FFFF_F000_0000) * 15
        zigzag += (zigzag & 0x0FFF_C000_0FFF_C000) * 3
        zigzag += zigzag & 0x3F80_3F80_3F80_3F80_3F80
        out += (zigzag | _CONTINUATIONS[size_bytes - 1]).to_bytes(size_bytes, "little")
        return

    while zigzag > 127:
        out.append(zigzag & 127 | 128)
        zigzag >>= 7
    out.append(zigzag)


def write_length(out: bytearray, size_bytes: int, budget: Budget) -> None:
    budget.spend(size_bytes // BYTES_PER_STEP)
    write_number(out, size_bytes)

"""Array elements that stay in their wire form, for messages that mostly repeat the previous one.

A consumer without a fetch session names all of its partitions in each request, and gets an answer for each of them.
Nearly all of these elements are the same as last time, and comparing or copying their bytes is much cheaper than
decoding and encoding them. Such an array is declared with ``is_repetitive``.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache
from struct import Struct
from typing import Any

#: This many packed elements count as one towards the limit on elements that are handled without a pause. With a higher
#: number, large requests would count as short, and so escape the listener's memory accounting.
PACKED_PER_ELEMENT = 2
#: The limit on cached splitters. A splitter is a `Struct` that cuts an array into rows, and takes 32 bytes per row.
MAX_SPLITTERS = 64


class EncodedElement(bytes):
    """An element that is already encoded. The encoder of a repetitive array copies it as it is."""

    __slots__ = ()

    records = b""
    """Always empty. With this attribute, code that measures or releases a response's records needs no special case."""


class PackedArray[T]:
    """A read-only array that decodes an element when it is accessed.

    ``rows`` has the bytes of each element, and ``decode`` is the decoder of one row.
    """

    __slots__ = ("_decode", "rows")

    def __init__(self, rows: tuple[bytes, ...], decode: Callable[[bytes], tuple[T, int]]) -> None:
        self.rows = rows
        self._decode = decode

    def __len__(self) -> int:
        return len(self.rows)

    def __getitem__(self, index: int) -> T:
        return self._decode(self.rows[index])[0]

    def __iter__(self) -> Iterator[T]:
        return (self._decode(row)[0] for row in self.rows)


def split_rows(buffer: memoryview, start: int, count: int, row_bytes: int, is_flexible: bool) -> tuple[bytes, ...]:
    """Split ``count`` elements of fixed width.

    Returns an empty tuple if the buffer is too short, or if any element has tagged fields.
    """
    data = buffer[start : start + count * row_bytes].tobytes()
    if len(data) != count * row_bytes or (is_flexible and data[row_bytes - 1 :: row_bytes] != bytes(count)):
        return ()
    return _splitter(count, row_bytes)(data)


@lru_cache(MAX_SPLITTERS)
def _splitter(count: int, row_bytes: int) -> Callable[[bytes], tuple[Any, ...]]:
    return Struct(f"{row_bytes}s" * count).unpack

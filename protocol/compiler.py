"""Helpers for the compilers of decoders and encoders: grouping fields for ``struct``.

The compiled code behaves like the ``construct`` layout that it is generated from, but is about forty times faster. It
handles a *run* of adjacent fixed-width fields with one precompiled ``struct.Struct``, creates objects without calling
their constructors, and inlines calls where possible.
"""

from typing import Any

from construct import FormatField

from walrusmq.protocol.layout import Absent, StructAdapter, TaggedFields
from walrusmq.protocol.primitives import ZERO_UUID, OrNull, Prefixed, UnsignedVarint, UuidBytes

UUID_FORMAT = f"{len(ZERO_UUID)}s"


class FieldRun:
    """Adjacent fields of fixed width for one ``struct`` call: a format character and an expression for each."""

    def __init__(self) -> None:
        self.format = ""
        self.items: list[str] = []

    def add(self, format: str, item: str | None = None) -> None:
        """Add a field. A pad byte has no item."""
        self.format += format
        if item is not None:
            self.items.append(item)

    def pop_all(self) -> tuple[str, list[str]]:
        """Return what was collected, and empty the run."""
        taken = self.format, self.items
        self.format = ""
        self.items = []
        return taken


def format_character(construct: FormatField) -> str:
    """The struct character of a number."""
    endianity, character = construct.fmtstr
    assert endianity == ">", f"{construct.fmtstr} isn't big-endian"
    return str(character)


def min_bytes(construct: Any) -> int:
    """The smallest number of bytes that a construct takes."""
    match construct:
        case FormatField():
            return int(construct.length)
        case UuidBytes():
            return len(ZERO_UUID)
        case Prefixed(compact=False):
            return int(construct.plain_length.length)
        case StructAdapter():
            return sum(min_bytes(member.subcon) for member in construct.subcon.subcons)
        case Absent():
            return 0
        case Prefixed() | OrNull() | TaggedFields() | UnsignedVarint():
            return 1
    raise TypeError(f"can't generate code for {construct!r}")

"""Which numbers change if a format stores them as a ``float`` of 32 bits or a ``double`` of 64."""

import math
import struct
from decimal import Decimal
from typing import Any

from walrusmq.schemas.json_text import shown
from walrusmq.schemas.mismatch import Mismatch

MAX_EXACT_INTEGER: int = 2**24
"""Even 32 bits hold each integer up to this one."""

_SINGLE = struct.Struct("<f")


def is_rounded(number: int | float | Decimal, kind: str) -> bool:
    """Whether a number would come back as another. A decimal is read from the shortest digits of its float."""
    try:
        stored = float(number)
        if kind == "float":
            (stored,) = _SINGLE.unpack(_SINGLE.pack(stored))
    except OverflowError, ValueError:  # It is too large, or a signaling NaN.
        return True
    return not math.isnan(stored) and number != (Decimal(repr(stored)) if isinstance(number, Decimal) else stored)


def refuse_rounding(value: Any, kind: str) -> None:
    """Raise ``Mismatch`` for an integer or a decimal that would be rounded. Unlike a float, these are exact."""
    if isinstance(value, (int, Decimal)) and is_rounded(value, kind):
        raise Mismatch(f"{shown(value)} would be rounded in a {kind}: pass a float, or use another type")

"""Decides how a reader's type takes a writer's, by "Schema Resolution" in Avro's specification.

As there, only the value at hand must fit: a union's branch or a symbol that the reader lacks matters once it is used.
So the decoder keeps a `Mismatch` from here, and raises it when it reaches such a value.
"""

import json
import math
import re
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import Any

from walrusmq.schemas.avro import logical
from walrusmq.schemas.avro.binary import FLOATS
from walrusmq.schemas.avro.compatibility import branch_for, has_name_of, is_promoted
from walrusmq.schemas.avro.model import Field, Type
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.mismatch import Mismatch

type Step = Callable[[Any], Any]

_BINARY = ("decimal", "big-decimal", "duration")
"""The logical types whose bytes are no text, and mean nothing without their type."""
_DIGITS = re.compile(rf"[-+]?[0-9]{{1,{logical.MAX_PRECISION}}}(?:\.[0-9]{{1,{logical.MAX_PRECISION}}})?")
_SINGLE = FLOATS["float"]


def matching(reader: Type, writer: Type) -> Type:
    """The reader's type, or its branch, that takes a value of the writer's, which is no union. Raises ``Mismatch``."""
    budget = Budget()
    found = branch_for(reader, writer, budget) if reader.kind == "union" else reader
    if found is None:
        raise Mismatch(f"the reader's union {reader} has no branch for the writer's {writer}")

    if found.kind != writer.kind:
        is_match = is_promoted(found.kind, writer.kind)
    else:
        is_match = found.full_name == writer.full_name or has_name_of(found, writer, budget)
    if not is_match:
        raise Mismatch(f"the reader's {found} can't read the writer's {writer}")
    if found.size != writer.size:
        raise Mismatch(f"the reader's {found} has {found.size} bytes, and the writer's has {writer.size}")
    return found


def takers(reader: Type, writer: Type) -> dict[str, Field]:
    """The reader's field for each name that the writer may use. A field's aliases count if its name is absent."""
    renamed: dict[str, Field] = {}
    for field in reader.fields.values():
        if field.aliases and field.name not in writer.fields:
            written = [alias for alias in field.aliases if alias in writer.fields]
            if len(written) > 1:
                raise Mismatch(f"its aliases match the writer's {written[0]} and {written[1]}", field.name)
            renamed |= dict.fromkeys(written, field)
    return reader.fields | renamed


def scalar_reading(reader: Type, writer: Type, *, as_json: bool) -> tuple[str, list[Step]]:
    """The kind to read a stored value as, and the steps that turn it into the reader's. Raises ``Mismatch``."""
    if writer.kind == "enum":
        return "enum", [] if reader is writer else [partial(_known_symbol, reader)]

    # A decimal's bytes aren't its digits, so Avro's promotion between bytes and text would make up a value.
    digits = partial(logical.to_json, "decimal")
    if _is_text(reader) and logical.logical_type(writer) == "decimal":
        return writer.kind, [logical.loading("decimal", writer), digits]
    if _is_text(writer) and logical.logical_type(reader) == "decimal":
        return "string", [_decimal_in_text, digits] if as_json else [_decimal_in_text]

    steps = _presentation(_meaning(reader, writer), as_json=as_json)
    if reader.kind in ("string", "bytes"):  # Both are stored alike.
        return reader.kind, steps
    if reader.kind in FLOATS and writer.kind not in FLOATS:
        return writer.kind, [float if reader.kind == "double" else _rounded_to_single, *steps]
    return writer.kind, steps


def _presentation(type_: Type, *, as_json: bool) -> list[Step]:
    if name := logical.logical_type(type_):
        load = logical.loading(name, type_)
        return [load, partial(logical.to_json, name)] if as_json else [load]
    return [_FOR_JSON[type_.kind]] if as_json and type_.kind in _FOR_JSON else []


def _meaning(reader: Type, writer: Type) -> Type:
    """The type that says what a stored value means. Raises ``Mismatch`` if the reader's would change that.

    If both have a logical type, only the writer's knows the unit or the scale: 12.50 must not become 1.250. A reader
    may give a meaning to a plain number, but never makes a decimal of plain bytes: any bytes would give some number.
    """
    wanted = logical.declared_type(reader)
    written = logical.declared_type(writer)
    if wanted is None and not (written in _BINARY and reader.kind == "string"):
        return reader
    if written is None and wanted != "decimal" and not (wanted in _BINARY and writer.kind == "string"):
        return reader

    converted = logical.logical_type(reader), logical.logical_type(writer)
    families = {name and logical.family_of(name) for name in converted}
    if wanted == written or (len(families) == 1 and None not in families):
        return writer
    raise Mismatch(f"the reader's {wanted or reader} can't read the writer's {written or writer}")


def _is_text(type_: Type) -> bool:
    return type_.kind == "string" and logical.logical_type(type_) is None


def _known_symbol(reader: Type, symbol: str) -> str:
    if symbol in reader.numbers:
        return symbol
    if reader.default_symbol is None:
        raise Mismatch(f"the reader's {reader} lacks {symbol}, and has no default")
    return reader.default_symbol


def _decimal_in_text(text: str) -> Decimal:
    if not _DIGITS.fullmatch(text):
        raise Mismatch(f"the reader's decimal can't read the writer's text {shown(text)}")
    return Decimal(text)


def _rounded_to_single(number: int) -> Any:
    return _SINGLE.unpack(_SINGLE.pack(number))[0]


def _bytes_for_json(data: bytes) -> str:
    return data.decode("latin-1")


def _double_for_json(number: float) -> float | str:
    return number if math.isfinite(number) else json.dumps(number)


def _single_for_json(single: float) -> float | str:
    """Round a 32-bit float to few digits without changing its bits: 0.1 instead of 0.10000000149011612."""
    for digits in (6, 7, 8, 9):
        short = float(f"{single:.{digits}g}")
        if abs(short) < 3.4e38 and _SINGLE.pack(short) == _SINGLE.pack(single):
            return short
    return _double_for_json(single)


_FOR_JSON: dict[str, Step] = {
    "bytes": _bytes_for_json,
    "fixed": _bytes_for_json,
    "float": _single_for_json,
    "double": _double_for_json,
}

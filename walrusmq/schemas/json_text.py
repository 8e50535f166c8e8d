"""Reads JSON strictly, and prints it as Java's registries do. Avro and JSON Schema are both written in it."""

from __future__ import annotations

import json
import math
import re
import sys
from decimal import Decimal
from typing import Any

from walrusmq.schemas.limits import MAX_DEPTH, MAX_SCHEMA_BYTES
from walrusmq.schemas.schema import InvalidSchema

MAX_SHOWN_CHARACTERS = 60
"""How much of a user's value an error repeats."""
MAX_DIGITS = 1000
"""The most characters that one number may have."""

_SURROGATE = re.compile("[\ud800-\udfff]")
_ESCAPE = re.compile(r"\\(?:u[0-9a-f]{4}|.)")
_STRING_OR_COMMENT = re.compile(r'"(?>[^"\\]|\\.)*+"?|//[^\r\n]*|/\*.*?(?:\*/|\Z)', re.DOTALL)


class Fraction(float):
    """A float that remembers its spelling, because a registry treats ``1.10`` and ``1.1`` as different schemas."""

    __slots__ = ("spelling",)
    spelling: str


def read_schema(text: str) -> Any:
    """The JSON in a schema's text, which may begin with a BOM. Raises ``InvalidSchema``.

    If a key is repeated, its last value counts, as in Confluent's registry.
    """
    check_size(text)
    try:
        document = read(text.removeprefix("\ufeff"), parse_float=_fraction, make_object=dict)
    except ValueError as error:
        raise InvalidSchema(f"The schema is not valid JSON: {error}.") from None
    return document


def without_comments(text: str) -> str:
    """Replace comments, which Java's Avro parser allows, with spaces. Errors then keep their lines and columns."""

    def blanked(found: re.Match[str]) -> str:
        is_kept = found[0].startswith('"') or (found[0].startswith("/*") and not found[0].endswith("*/"))
        return found[0] if is_kept else re.sub(r"[^\n]", " ", found[0])

    return _STRING_OR_COMMENT.sub(blanked, text)


def check_size(text: str) -> None:
    if len(text) > MAX_SCHEMA_BYTES or len(text.encode(errors="replace")) > MAX_SCHEMA_BYTES:
        raise InvalidSchema(f"The schema is larger than {MAX_SCHEMA_BYTES:,} bytes. Split it, and use references.")


def read(text: str, parse_float: Any = None, make_object: Any = None) -> Any:
    """Like ``json.loads``, but repeated keys, NaN, lone surrogates and deep nesting raise ``ValueError`` too."""
    try:
        document = json.loads(text, object_pairs_hook=make_object or _object, parse_float=parse_float)
    except json.JSONDecodeError as error:
        raise ValueError(f"line {error.lineno}, column {error.colno}: {error.msg.removesuffix(' at')}") from None
    except RecursionError:
        raise ValueError(f"it nests more than {MAX_DEPTH} levels deep") from None
    _check_values(document)
    return document


def read_exactly(text: str) -> Any:
    """Like `read`, but a number that a float would round is an int or a `Fraction`."""
    return read(text, parse_float=_exact_number)


def _exact_number(spelling: str) -> float:
    if len(spelling) <= sys.float_info.dig and "e" not in spelling.lower():
        return float(spelling)

    number = _fraction(spelling)
    exact = Decimal(spelling)
    if not math.isfinite(number) or exact == Decimal(repr(number)):
        return float(number)
    return int(exact) if exact == exact.to_integral_value() else number


def write_exactly(value: Any, comma: str = ", ", colon: str = ": ") -> str:
    """Like ``json.dumps``, but a `Fraction` keeps its digits."""
    if not _has_fraction(value):
        return json.dumps(value, separators=(comma, colon), ensure_ascii=False)
    if isinstance(value, dict):
        pairs = (write_exactly(key) + colon + write_exactly(item, comma, colon) for key, item in value.items())
        return "{" + comma.join(pairs) + "}"
    if isinstance(value, list):
        return "[" + comma.join(write_exactly(item, comma, colon) for item in value) + "]"
    return str(value.spelling)


def _has_fraction(value: Any) -> bool:
    if isinstance(value, dict | list):
        return any(map(_has_fraction, value.values() if isinstance(value, dict) else value))
    return isinstance(value, Fraction)


def _check_values(document: Any) -> None:
    level = [document]
    for _ in range(MAX_DEPTH + 1):
        below: list[Any] = []
        for value in level:
            if isinstance(value, dict):
                below += value
                below += value.values()
            elif isinstance(value, list):
                below += value
            elif isinstance(value, str) and _SURROGATE.search(value):
                raise ValueError(f"{shown(value)} has half of a surrogate pair")
            elif isinstance(value, float) and not math.isfinite(value):
                raise ValueError("a number is NaN, infinite or too large")

        if not below:
            return
        level = below
    raise ValueError(f"it nests more than {MAX_DEPTH} levels deep")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    result: dict[str, Any] = {}
    for key, value in pairs:
        if key in result:
            raise ValueError(f"an object has the key {shown(key)} twice")
        result[key] = value
    return result


def _fraction(spelling: str) -> Fraction:
    if len(spelling) > MAX_DIGITS or len(spelling.lower().partition("e")[2]) > len("+0308"):
        raise ValueError(f"the number {shown(spelling)} is too long")
    number = Fraction(spelling)
    number.spelling = spelling
    return number


def printed(value: Any) -> str:
    """JSON without white space. A ``Fraction`` looks like Java's BigDecimal, and any other float like Java's double."""
    if isinstance(value, dict):
        return "{" + ",".join([f"{printed(key)}:{printed(item)}" for key, item in value.items()]) + "}"
    if isinstance(value, list):
        return "[" + ",".join([printed(item) for item in value]) + "]"
    if isinstance(value, Fraction):
        return str(Decimal(value.spelling))
    if isinstance(value, float):
        return _java_double(value)
    if isinstance(value, str):
        return _ESCAPE.sub(lambda found: found[0][:2] + found[0][2:].upper(), json.encoder.encode_basestring(value))
    return json.dumps(value)


def _java_double(number: float) -> str:
    if number == 0 or 1e-3 <= abs(number) < 1e7:
        return repr(number)
    digits, exponent = f"{Decimal(repr(number)):E}".split("E")
    whole, _, fraction = digits.partition(".")
    return f"{whole}.{fraction.rstrip('0') or '0'}E{int(exponent)}"


def with_sorted_keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: with_sorted_keys(value[key]) for key in sorted(value)}
    return [with_sorted_keys(item) for item in value] if isinstance(value, list) else value


def shown(value: Any) -> str:
    """A user's value for an error message: short, and without control characters."""
    if isinstance(value, dict | list | tuple):
        return "an object" if isinstance(value, dict) else "an array"
    if value is None or isinstance(value, bool):
        return json.dumps(value)
    if isinstance(value, int) and abs(value) > 10**MAX_SHOWN_CHARACTERS:
        return "a huge number"
    text = repr(value[: MAX_SHOWN_CHARACTERS + 1] if isinstance(value, str | bytes) else value)
    return text if len(text) <= MAX_SHOWN_CHARACTERS else text[:MAX_SHOWN_CHARACTERS] + "..."


def step_to(key: Any) -> str:
    """One step of a field's path: ``.name``, ``[3]`` or ``['odd key']``."""
    is_plain = isinstance(key, str) and key.isidentifier() and len(key) <= MAX_SHOWN_CHARACTERS
    return f".{key}" if is_plain else f"[{shown(key)}]"

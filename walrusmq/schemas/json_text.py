"""Reads JSON strictly, and prints it as Java's registries do. Avro and JSON Schema are both written in it."""

import json
import math
import re
import sys
from collections import Counter, deque
from collections.abc import Iterator
from decimal import Decimal
from functools import cache
from typing import Any

from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.limits import MAX_DEPTH, MAX_SCHEMA_BYTES

MAX_SHOWN_CHARACTERS = 60
"""How much of a user's value an error repeats."""
MAX_DIGITS = 1000
"""The most characters that one number may have."""

_TOO_DEEP = f"it nests more than {MAX_DEPTH} levels deep"
_CONTAINERS = (dict, list)
_PLAIN = frozenset((str, int, float, bool, type(None)))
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
        document = _read(_SCHEMA_DECODER, text.removeprefix("\ufeff"))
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


def read(text: str) -> Any:
    """Like ``json.loads``, but repeated keys, NaN, lone surrogates and deep nesting raise ``ValueError`` too."""
    return _read(_DECODER, text)


def read_exactly(text: str) -> Any:
    """Like `read`, but a number that a float would round is an int or a `Fraction`."""
    return _read(_EXACT_DECODER, text)


def _read(decoder: json.JSONDecoder, text: str) -> Any:
    try:
        document = decoder.decode(text)
    except json.JSONDecodeError as error:
        problem = "Unexpected UTF-8 BOM" if text.startswith("\ufeff") else error.msg.removesuffix(" at")
        raise ValueError(f"line {error.lineno}, column {error.colno}: {problem}") from None
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None

    # The text shows at a glance that most documents can have neither flaw.
    if "\\ud" in text or "\\uD" in text or not (text.isascii() or _SURROGATE.search(text) is None):
        for level in _levels(document):
            _refuse_surrogates(level)
    elif text.count("[") + text.count("{") > MAX_DEPTH:
        deque(_levels(document), maxlen=0)
    return document


def _levels(document: Any) -> Iterator[list[Any]]:
    """Yield the values of each level of nesting. Raises ``ValueError`` if there are too many levels."""
    level = [document]
    for _ in range(MAX_DEPTH + 1):
        yield level
        below: list[Any] = []
        for value in level:
            if isinstance(value, _CONTAINERS):
                below += value.values() if isinstance(value, dict) else value

        if not below:
            return
        level = below
    raise ValueError(_TOO_DEEP)


def _refuse_surrogates(level: list[Any]) -> None:
    for value in level:
        for text in value if isinstance(value, dict) else (value,):
            if isinstance(text, str) and _SURROGATE.search(text):
                raise ValueError(f"{shown(text)} has half of a surrogate pair")


def _finite(spelling: str) -> float:
    if not math.isfinite(number := float(spelling)):
        raise ValueError("a number is NaN, infinite or too large")
    return number


def _exact_number(spelling: str) -> float:
    if len(spelling) <= sys.float_info.dig and "e" not in spelling.lower():
        return float(spelling)

    number = _fraction(spelling)
    exact = Decimal(spelling)
    if exact == Decimal(repr(number)):
        return float(number)
    return int(exact) if exact == exact.to_integral_value() else number


def write(value: Any, comma: str = ", ", colon: str = ": ") -> str:
    """Like ``json.dumps``, but text stays as it is, and NaN raises ``ValueError``."""
    return _encoder(comma, colon).encode(value)


@cache
def _encoder(comma: str, colon: str) -> json.JSONEncoder:
    return json.JSONEncoder(separators=(comma, colon), ensure_ascii=False, allow_nan=False)


def write_exactly(value: Any, comma: str = ", ", colon: str = ": ") -> str:
    """Like `write`, but a `Fraction` keeps its digits."""
    if not _has_fraction(value):
        return write(value, comma, colon)
    if isinstance(value, dict):
        pairs = (write_exactly(key) + colon + write_exactly(item, comma, colon) for key, item in value.items())
        return "{" + comma.join(pairs) + "}"
    if isinstance(value, list):
        return "[" + comma.join(write_exactly(item, comma, colon) for item in value) + "]"
    return str(value.spelling)


def _has_fraction(value: Any) -> bool:
    if not isinstance(value, _CONTAINERS):
        return isinstance(value, Fraction)
    for item in value.values() if isinstance(value, dict) else value:
        if type(item) not in _PLAIN and _has_fraction(item):
            return True
    return False


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    result = dict(pairs)
    if len(result) < len(pairs):
        repeated = next(key for key, count in Counter(key for key, _ in pairs).items() if count > 1)
        raise ValueError(f"an object has the key {shown(repeated)} twice")
    return result


def _fraction(spelling: str) -> Fraction:
    if len(spelling) > MAX_DIGITS or len(spelling.lower().partition("e")[2]) > len("+0308"):
        raise ValueError(f"the number {shown(spelling)} is too long")
    number = Fraction(_finite(spelling))
    number.spelling = spelling
    return number


_DECODER = json.JSONDecoder(object_pairs_hook=_object, parse_float=_finite, parse_constant=_finite)
_EXACT_DECODER = json.JSONDecoder(object_pairs_hook=_object, parse_float=_exact_number, parse_constant=_finite)
_SCHEMA_DECODER = json.JSONDecoder(parse_float=_fraction, parse_constant=_finite)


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

"""Converts Avro's logical types between three forms: the stored value, a Python object, and readable text for JSON.

As the specification says, a logical type that is unknown or malformed counts as its underlying type.
"""

from __future__ import annotations

from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from walrusmq.schemas.avro.model import Type, TypeMismatch
from walrusmq.schemas.json_text import Fraction, shown

MAX_PRECISION = 1000
"""The most digits that a decimal may have, because converting it takes quadratic time."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LOCAL_EPOCH = _EPOCH.replace(tzinfo=None)
_UNITS = {"millis": timedelta(milliseconds=1), "micros": timedelta(microseconds=1)}
_UNDERLYING = {
    "decimal": ("bytes", "fixed"),
    "uuid": ("string", "fixed"),
    "date": ("int",),
    "time-millis": ("int",),
    "time-micros": ("long",),
    **{f"{family}-{unit}": ("long",) for family in ("timestamp", "local-timestamp") for unit in _UNITS},
}
_UNCONVERTED = {
    "timestamp-nanos": ("long",),
    "local-timestamp-nanos": ("long",),
    "big-decimal": ("bytes",),
    "duration": ("fixed",),
}
"""The specification's other logical types. Python has no class for them, so their values stay as they are stored."""
_TYPED = {
    "decimal": (Decimal, "12.5"),
    "uuid": (UUID, "123e4567-e89b-12d3-a456-426614174000"),
    "date": (date.fromisoformat, "2030-01-31"),
    "time": (time.fromisoformat, "09:30:00"),
    "timestamp": (datetime.fromisoformat, "2030-01-31T09:30:00Z"),
    "local-timestamp": (datetime.fromisoformat, "2030-01-31T09:30:00"),
}


def logical_type(type_: Type) -> str | None:
    name = type_.extras.get("logicalType")
    if not isinstance(name, str) or type_.kind not in _UNDERLYING.get(name, ()):
        return None
    if name == "decimal":
        precision = type_.extras.get("precision")
        scale = type_.extras.get("scale", 0)
        if type(precision) is not int or type(scale) is not int:
            return None
        is_valid = 0 <= scale <= precision and 0 < precision <= MAX_PRECISION
        return name if is_valid else None
    return None if name == "uuid" and type_.kind == "fixed" and type_.size != 16 else name


def declared_type(type_: Type) -> str | None:
    """Like `logical_type`, but also one whose values aren't converted."""
    name = type_.extras.get("logicalType")
    return name if isinstance(name, str) and type_.kind in _UNCONVERTED.get(name, ()) else logical_type(type_)


def family_of(name: str) -> str:
    """A logical type's name without its unit."""
    return name.rpartition("-")[0] or name


def python_class(name: str) -> str:
    """The name of the class that the values of a logical type have."""
    return {"decimal": "Decimal", "uuid": "UUID", "date": "date", "time": "time"}.get(family_of(name), "datetime")


def from_json(name: str, value: Any) -> Any:
    """Parse a value from JSON into a Python object. A number stays as it is, unless the type is decimal."""
    if name == "decimal" and isinstance(value, Fraction):
        return Decimal(value.spelling)
    if name == "decimal" and isinstance(value, int | float) and not isinstance(value, bool):
        return Decimal(str(value) if isinstance(value, float) else value)
    if not isinstance(value, str):
        return value
    parse, example = _TYPED[family_of(name)]
    try:
        parsed = parse(value)  # type: ignore[operator]
    except (ValueError, ArithmeticError):
        raise TypeMismatch(f"{shown(value)} is no {name}, such as {example!r}") from None
    if family_of(name) == "timestamp" and parsed.tzinfo is None:
        raise TypeMismatch(f"{shown(value)} needs a time zone, as in {example!r}")
    return parsed


def to_stored(name: str, type_: Type, value: Any) -> Any:
    """The underlying value for an object. Any other value stays as it is."""
    family = family_of(name)
    unit = _UNITS.get(name.rpartition("-")[2], timedelta(days=1))

    if family == "decimal" and isinstance(value, Decimal):
        return _decimal_bytes(type_, value)
    if family == "uuid" and isinstance(value, UUID):
        return value.bytes if type_.kind == "fixed" else str(value)
    if family == "date" and isinstance(value, date):
        return value.toordinal() - _EPOCH.toordinal()
    if family == "time" and isinstance(value, time):
        return (datetime.combine(_EPOCH, value, UTC) - _EPOCH) // unit
    if family == "local-timestamp" and isinstance(value, datetime):
        return (value.replace(tzinfo=UTC) - _EPOCH) // unit
    if family == "timestamp" and isinstance(value, datetime):
        try:
            return ((value if value.tzinfo else value.astimezone()) - _EPOCH) // unit
        except (ValueError, OverflowError, OSError):
            raise TypeMismatch(f"{value} needs a time zone") from None
    return value


def _decimal_bytes(type_: Type, value: Decimal) -> bytes:
    precision = type_.extras["precision"]
    scale = type_.extras.get("scale", 0)
    if not value.is_finite() or (value and value.adjusted() >= precision - scale):
        raise TypeMismatch(f"{shown(str(value))} doesn't fit into {precision - scale} digits before the point")

    sign, digits, exponent = value.as_tuple()
    shifted = Decimal((sign, digits, int(exponent) + scale)) if value else Decimal(0)
    if shifted != shifted.to_integral_value():
        raise TypeMismatch(f"{shown(str(value))} has more than {scale} digits after the point")

    unscaled = int(shifted)
    size = type_.size if type_.kind == "fixed" else unscaled.bit_length() // 8 + 1
    without_sign = ~unscaled if unscaled < 0 else unscaled
    if size > MAX_PRECISION or without_sign.bit_length() >= size * 8:
        raise TypeMismatch(f"{shown(str(value))} doesn't fit a decimal of {size} bytes")
    return unscaled.to_bytes(size, signed=True)


def from_stored(name: str, type_: Type, stored: Any) -> Any:
    """Convert a stored value to a Python object. A value that Python can't represent, like the year 10000, is kept."""
    family = family_of(name)
    unit = _UNITS.get(name.rpartition("-")[2], timedelta(days=1))
    if family == "decimal":
        if len(stored) > MAX_PRECISION:
            raise TypeMismatch(f"a decimal of {len(stored):,} bytes is too long")
        return Decimal(f"{int.from_bytes(stored, signed=True)}E-{type_.extras.get('scale', 0)}")

    try:
        if family == "uuid":
            return UUID(bytes=stored) if type_.kind == "fixed" else UUID(stored)
        moment = (_EPOCH if family == "timestamp" else _LOCAL_EPOCH) + stored * unit
    except (ValueError, OverflowError):
        return stored

    if family == "time":
        return moment.time() if moment.date() == _EPOCH.date() else stored
    return moment.date() if family == "date" else moment


def to_json(name: str, value: Any) -> Any:
    if isinstance(value, datetime | time):
        precision = "milliseconds" if value.microsecond and name.endswith("millis") else "auto"
        return value.isoformat(timespec=precision).replace("+00:00", "Z")
    if isinstance(value, Decimal):
        return f"{value:f}"
    return str(value) if isinstance(value, date | UUID) else value

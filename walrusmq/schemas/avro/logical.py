"""Converts Avro's logical types between three forms: the stored value, a Python object, and readable text for JSON.

As the specification says, a logical type that is unknown or malformed counts as its underlying type.
"""

from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from functools import partial
from operator import attrgetter
from typing import Any
from uuid import UUID

from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.json_text import Fraction, shown
from walrusmq.schemas.mismatch import Mismatch

MAX_PRECISION = 1000
"""The most digits that a decimal may have, because converting it takes quadratic time."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LOCAL_EPOCH = _EPOCH.replace(tzinfo=None)
_EPOCH_DAY = _EPOCH.toordinal()
_EXACT = Context(prec=MAX_PREC, Emin=MIN_EMIN, Emax=MAX_EMAX, clamp=0, traps=[])
"""It never rounds, whatever the program has done to the default context."""
_CLASSES: dict[str, type] = {"decimal": Decimal, "uuid": UUID, "date": date, "time": time}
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


def python_class(name: str) -> type:
    """The class that the values of a logical type have."""
    return _CLASSES.get(family_of(name), datetime)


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
    except ValueError, ArithmeticError:
        raise Mismatch(f"{shown(value)} is no {name}, such as {example!r}") from None
    if family_of(name) == "timestamp" and parsed.tzinfo is None:
        raise Mismatch(f"{shown(value)} needs a time zone, as in {example!r}")
    return parsed


def storing(name: str, type_: Type) -> Callable[[Any], Any]:
    """The function that gives the underlying value for an instance of `python_class`. It raises ``Mismatch``."""
    unit = _UNITS.get(name.rpartition("-")[2], timedelta(days=1))
    match family_of(name):
        case "decimal":
            return partial(_decimal_bytes, type_)
        case "uuid":
            return attrgetter("bytes") if type_.kind == "fixed" else str
        case "date":
            return lambda day: day.toordinal() - _EPOCH_DAY
        case "time":
            return partial(_since_midnight, unit)
        case "local-timestamp":
            return partial(_since_local_epoch, unit)
    return partial(_since_epoch, unit)


def _since_midnight(unit: timedelta, moment: time) -> int:
    if moment.tzinfo is not None:
        raise Mismatch(f"{moment} would lose its time zone: remove that, or use a string")
    return (datetime.combine(_EPOCH, moment, UTC) - _EPOCH) // unit


def _since_local_epoch(unit: timedelta, moment: datetime) -> int:
    if moment.tzinfo is not None:
        raise Mismatch(f"{moment} would lose its time zone: remove that, or use a timestamp that isn't local")
    return (moment - _LOCAL_EPOCH) // unit


def _since_epoch(unit: timedelta, moment: datetime) -> int:
    try:
        return ((moment if moment.tzinfo else moment.astimezone()) - _EPOCH) // unit
    except ValueError, OverflowError, OSError:
        raise Mismatch(f"{moment} needs a time zone") from None


def _decimal_bytes(type_: Type, value: Decimal) -> bytes:
    precision = type_.extras["precision"]
    scale = type_.extras.get("scale", 0)
    if not value.is_finite() or (value and value.adjusted() >= precision - scale):
        raise Mismatch(f"{shown(str(value))} doesn't fit into {precision - scale} digits before the point")

    shifted = value.scaleb(scale, _EXACT)
    unscaled = int(shifted)
    if shifted != unscaled:
        raise Mismatch(f"{shown(str(value))} has more than {scale} digits after the point")

    size = type_.size if type_.kind == "fixed" else unscaled.bit_length() // 8 + 1
    without_sign = ~unscaled if unscaled < 0 else unscaled
    if size > MAX_PRECISION or without_sign.bit_length() >= size * 8:
        raise Mismatch(f"{shown(str(value))} doesn't fit a decimal of {size} bytes")
    return unscaled.to_bytes(size, signed=True)


def loading(name: str, type_: Type) -> Callable[[Any], Any]:
    """The function that converts a stored value. It keeps one that Python can't represent, like the year 10000."""
    unit = _UNITS.get(name.rpartition("-")[2], timedelta(days=1))
    match family_of(name):
        case "decimal":
            return partial(_decimal, -type_.extras.get("scale", 0))
        case "uuid":
            return _uuid
        case "date":
            return _date
        case "time":
            return partial(_time, unit)
        case "local-timestamp":
            return partial(_moment, _LOCAL_EPOCH, unit)
    return partial(_moment, _EPOCH, unit)


def _decimal(exponent: int, stored: bytes) -> Decimal:
    if len(stored) > MAX_PRECISION:
        raise Mismatch(f"a decimal of {len(stored):,} bytes is too long")
    return _EXACT.scaleb(int.from_bytes(stored, signed=True), exponent)


def _uuid(stored: str | bytes) -> UUID | str | bytes:
    try:
        return UUID(stored) if isinstance(stored, str) else UUID(bytes=stored)
    except ValueError:
        return stored


def _date(stored: int) -> date | int:
    try:
        return date.fromordinal(_EPOCH_DAY + stored)
    except ValueError, OverflowError:
        return stored


def _time(unit: timedelta, stored: int) -> time | int:
    moment = _moment(_LOCAL_EPOCH, unit, stored)
    return moment.time() if isinstance(moment, datetime) and moment.toordinal() == _EPOCH_DAY else stored


def _moment(epoch: datetime, unit: timedelta, stored: int) -> datetime | int:
    try:
        return epoch + unit * stored
    except OverflowError:
        return stored


def to_json(name: str, value: Any) -> Any:
    if isinstance(value, datetime | time):
        precision = "milliseconds" if value.microsecond and name.endswith("millis") else "auto"
        return value.isoformat(timespec=precision).replace("+00:00", "Z")
    if isinstance(value, Decimal):
        return f"{value:f}"
    return str(value) if isinstance(value, date | UUID) else value

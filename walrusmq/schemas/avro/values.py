"""Checks and converts what a program gives for a type. The generated code calls this for all but the usual values."""

from collections.abc import Callable, Mapping
from datetime import datetime, time
from enum import Enum, auto
from functools import lru_cache
from operator import attrgetter, itemgetter
from types import NoneType
from typing import Any

from walrusmq.schemas.avro import logical
from walrusmq.schemas.avro.binary import FLOATS
from walrusmq.schemas.avro.model import INTEGER_BITS, NO_DEFAULT, Type
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.numbers import MAX_EXACT_INTEGER, refuse_rounding
from walrusmq.schemas.objects import (
    SAME_KEYS,
    Fields,
    as_key,
    as_text,
    dumped,
    is_object,
    layout_of,
    opened,
    symbol_of,
    taken_apart,
)

MAX_CLASSES_PER_TYPE = 32
"""How many classes of values one record or union remembers."""
NOT_FINITE = ("NaN", "Infinity", "-Infinity")
"""JSON has no such numbers, so they are strings there."""
PLAIN_CLASSES = frozenset((str, int, float, bool, bytes, dict, list, NoneType))
ABSENT: Any = object()
"""Stands for a field that a value lacks."""

_CLASSES: dict[str, tuple[type, ...]] = {
    **dict.fromkeys(("string", "enum"), (str,)),
    **dict.fromkeys(("bytes", "fixed"), (bytes, bytearray, memoryview)),
    **dict.fromkeys(("int", "long"), (int,)),
    **dict.fromkeys(("float", "double"), (float, int)),
    **dict.fromkeys(("record", "map"), (dict, Mapping)),
    "array": (list, tuple),
    "boolean": (bool,),
    "null": (NoneType,),
}
"""What each kind takes. The usual class comes first."""
_TEXT_IN_JSON = ("bytes", "fixed", "float", "double")


class Form(Enum):
    """How values are given."""

    PYTHON = auto()
    OBJECT = auto()
    """The inside of a dataclass or a model. An array may be a set, a key needn't be text, and no tuple names a type."""
    JSON = auto()
    """Bytes are strings of the code points 0 to 255, and logical types are readable text."""
    DEFAULT = auto()
    """A field's default in a schema. It is like JSON, except that logical types have their underlying values."""

    @property
    def is_python(self) -> bool:
        return self in (Form.PYTHON, Form.OBJECT)


class WrongType(Mismatch):
    """The value isn't even of the right kind, so a union's error need not mention this branch."""


def logical_name(type_: Type, form: Form) -> str | None:
    return logical.logical_type(type_) if type_.extras and form is not Form.DEFAULT else None


def usual_class(type_: Type, form: Form) -> type:
    """The class that most values of a type have. It is no union."""
    if name := logical_name(type_, form):
        return logical.python_class(name) if form.is_python else str
    return str if type_.kind in ("bytes", "fixed") and not form.is_python else _CLASSES[type_.kind][0]


def may_take(type_: Type, form: Form, kind: type) -> bool:
    """False if a type refuses all values of one of the `PLAIN_CLASSES`, for their class alone."""
    if kind in (str, int, float) and (name := logical_name(type_, form)) and (form is Form.JSON or name == "date"):
        return True
    if kind is str and not form.is_python and type_.kind in _TEXT_IN_JSON:
        return True
    return type_.kind == "boolean" if kind is bool else kind in _CLASSES[type_.kind]


def wrong_type(type_: Type, form: Form, value: Any) -> WrongType:
    """The error names the Python class of a logical type too."""
    names = filter(None, map(logical.logical_type, type_.branches)) if form.is_python else ()
    classes = " or ".join(dict.fromkeys(logical.python_class(name).__name__ for name in names))
    wanted = f"one of {type_}" if type_.kind == "union" else str(type_)
    return WrongType(f"expected {f'a {classes}, or {wanted}' if classes else wanted}, got {shown(value)}")


def without_objects(value: Any, form: Form) -> Any:
    """Take an object apart as far as the form needs it. Raises ``Mismatch`` for `ABSENT`."""
    if value is ABSENT:
        raise Mismatch("it is missing, and has no default")
    if form is Form.OBJECT:
        return opened(value)
    return taken_apart(value) if is_object(value) else value


def checker(type_: Type, form: Form) -> Callable[[Any], Any]:
    """The function that turns any value into what the type stores, or raises ``Mismatch``. The type is no union."""
    name = logical_name(type_, form)
    store = name and logical.storing(name, type_)
    stored_class = name and logical.python_class(name)
    is_parsed = form is Form.JSON or name == "date"
    is_float = type_.kind in FLOATS

    def check(value: Any) -> Any:
        if is_float and type(value) is int and abs(value) <= MAX_EXACT_INTEGER:
            return float(value)
        if type(value) not in PLAIN_CLASSES:
            value = _adapted(type_, value if isinstance(value, Enum) else without_objects(value, form))
        if name == "date" and isinstance(value, datetime) and value.timetz() != time.min:
            lost = "time zone" if value.time() == time.min else "time of day"
            raise Mismatch(f"{value} would lose its {lost}: pass its date(), or use a timestamp")
        if name and store and stored_class:
            value = logical.from_json(name, value) if is_parsed else value
            value = store(value) if isinstance(value, stored_class) else value
        return _checked(type_, form, value)

    return check


def checked_key(form: Form, key: Any, entries: Mapping[Any, Any]) -> Any:
    text = _checked(_KEY, form, as_key(key) if form is Form.OBJECT else key)
    if text in entries and text != key:
        raise Mismatch(SAME_KEYS)
    return text


_KEY = Type("string")


def _adapted(type_: Type, value: Any) -> Any:
    """Convert an enum's member, or a value such as a UUID that is to be a plain string."""
    if isinstance(value, Enum):
        return symbol_of(value, type_.numbers) if type_.kind == "enum" else value.value
    return as_text(value) if type_.kind == "string" and not logical.logical_type(type_) else value


def _checked(type_: Type, form: Form, value: Any) -> Any:
    kind = type_.kind
    if kind in _TEXT_IN_JSON and isinstance(value, str) and not form.is_python:
        value = _from_text(kind, value)
    if not issubclass(type(value), _CLASSES[kind]) or (type(value) is bool and kind != "boolean"):
        raise wrong_type(type_, form, value)

    match kind:
        case "float" | "double":
            try:
                FLOATS[kind].pack(number := float(value))
            except OverflowError:
                raise Mismatch(f"{shown(value)} is out of range for {type_}") from None
            if form.is_python:  # JSON has only one kind of number.
                refuse_rounding(value, kind)
            return number
        case "int" | "long" if (~value if value < 0 else value).bit_length() >= INTEGER_BITS[kind]:
            raise Mismatch(f"{shown(value)} is out of range for {type_}")
        case "bytes" | "fixed":
            value = bytes(value)
            if kind == "fixed" and len(value) != type_.size:
                raise Mismatch(f"expected {type_.size} bytes, got {len(value)}")
        case "enum" if value not in type_.numbers:
            more = ", ..." if len(type_.symbols) > 8 else ""
            raise Mismatch(f"{shown(value)} is not one of {', '.join(type_.symbols[:8])}{more}")
    return value


def _from_text(kind: str, text: str) -> Any:
    if kind in FLOATS:
        return float(text) if text in NOT_FINITE else text
    try:
        return text.encode("latin-1")
    except UnicodeEncodeError:
        raise Mismatch(rf"{shown(text)} stands for bytes, so it takes only \u0000 to \u00ff") from None


def unknown_field(record: Type, form: Form, value: Mapping[Any, Any]) -> Mismatch | None:
    """The error for a value with a field that the record lacks."""
    if form is not Form.DEFAULT:
        for key in value:
            if key not in record.fields:
                return Mismatch(f"{record.name} has no such field", key)
    return None


def field_taker(record: Type, form: Form, *, needs_names: bool) -> Callable[[Any], tuple[Any, ...]]:
    """The function that gives a value's fields in the record's order, or raises ``Mismatch``.

    A field that the value lacks is `ABSENT`, or None if it may be null and has no default. ``needs_names`` says whether
    the classes inside a model can choose between the branches of some union.
    """
    count = len(record.fields)
    from_dict = _getter(itemgetter, tuple(record.fields))
    absent = {
        name: None if field.default is NO_DEFAULT and field.type.is_nullable and form is not Form.DEFAULT else ABSENT
        for name, field in record.fields.items()
    }

    @lru_cache(MAX_CLASSES_PER_TYPE)
    def taker_for(kind: Any) -> Callable[[Any], tuple[Any, ...]]:
        layout = layout_of(kind) if form is Form.OBJECT else None
        if layout and layout.is_model and not needs_names:
            return lambda model: take(dumped(model))
        if layout and not layout.is_model and layout.attributes.keys() == record.fields.keys():
            return _getter(attrgetter, tuple(record.fields))
        return take_any

    def take_any(value: Any) -> tuple[Any, ...]:
        value = _checked(record, form, _adapted(record, without_objects(value, form)))
        if mismatch := unknown_field(record, form, value):
            raise mismatch
        return from_dict({**absent, **value})

    def take(value: Any) -> tuple[Any, ...]:
        if type(value) is not dict and type(value) is not Fields:
            kind: Any = type(value)
            return taker_for(kind)(value)
        if len(value) == count:
            try:
                return from_dict(value)
            except KeyError:
                return take_any(value)
        values = absent | value
        return from_dict(values) if len(values) == count else take_any(value)

    return take


def _getter(make: Any, names: tuple[str, ...]) -> Callable[[Any], tuple[Any, ...]]:
    """An ``itemgetter`` or ``attrgetter`` that returns a tuple, even for one name or none."""
    if not names:
        return lambda value: ()
    get: Callable[[Any], Any] = make(*names)
    return get if len(names) > 1 else lambda value: (get(value),)

"""Takes dataclasses and pydantic models apart, so that a format can encode them. ``building`` does the reverse.

pydantic is never imported: its models are recognized by their methods.
"""

import dataclasses
import math
from collections.abc import Callable, Iterable, Mapping, Set
from datetime import date, time
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any, NamedTuple
from uuid import UUID

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.mismatch import Mismatch

MAX_CACHED_CLASSES = 1024
"""Looking at a class is slow, so the results are cached."""
SCALARS: frozenset[type] = frozenset((str, int, float, bool, type(None)))
MASK = "*" * 10
"""What pydantic writes to JSON in place of a secret."""
SAME_KEYS = "two keys have the same text, so one value would be lost"

_SEQUENCES = (list, tuple)
_SPELLED = (Decimal, UUID, PurePath, IPv4Address, IPv6Address, IPv4Network, IPv6Network)


class Fields(dict[str, Any]):
    """The fields of an object, or of a record that is to become one."""

    __slots__ = ("name", "with_other_defaults")

    def __init__(self, name: str, values: Mapping[str, Any], with_other_defaults: Set[str] = frozenset()) -> None:
        dict.__init__(self, values)
        self.name = name
        """The name of the class or record, which chooses between a union's branches."""
        self.with_other_defaults = with_other_defaults
        """The fields that wouldn't be read as None if they were left out."""


def is_model(kind: Any) -> bool:
    """Whether this is a model class of pydantic 2."""
    return isinstance(kind, type) and hasattr(kind, "model_validate") and hasattr(kind, "model_fields")


def has_fields(kind: Any) -> bool:
    """Whether this is a dataclass or a pydantic model, as opposed to an instance of one."""
    return isinstance(kind, type) and (dataclasses.is_dataclass(kind) or is_model(kind))


class Layout(NamedTuple):
    """The fields of a dataclass or a pydantic model."""

    is_model: bool
    attributes: dict[str, str]
    """The attribute for each field's name, which may be a model's alias."""
    with_other_defaults: frozenset[str]


@lru_cache(MAX_CACHED_CLASSES)
def layout_of(kind: Any) -> Layout | None:
    """None unless the class has fields, and isn't also a container, string or enum."""
    if not has_fields(kind) or issubclass(kind, Mapping | list | tuple | str | Enum):
        return None

    if is_model(kind):
        declared = {field.serialization_alias or name: (name, field) for name, field in kind.model_fields.items()}
        others = [key for key, (_, field) in declared.items() if not field.is_required() and field.default is not None]
        return Layout(True, {key: name for key, (name, _) in declared.items()}, frozenset(others))

    fields = dataclasses.fields(kind)
    others = [
        field.name
        for field in fields
        if field.default_factory is not dataclasses.MISSING
        or not (field.default is None or field.default is dataclasses.MISSING)
    ]
    return Layout(False, {field.name: field.name for field in fields}, frozenset(others))


def is_object(value: object) -> bool:
    """Whether this is an instance of a class that has a `Layout`."""
    kind: Any = type(value)
    return layout_of(kind) is not None


def is_dataclass_instance(value: object) -> bool:
    kind: Any = type(value)
    return (layout := layout_of(kind)) is not None and not layout.is_model


def dumped(model: Any, *, for_json: bool = False) -> Any:
    """What pydantic makes of a model. Raises ``Mismatch`` with the field that it can't write."""
    mode = "json" if for_json else "python"
    try:
        return model.model_dump(mode=mode, by_alias=True, round_trip=True)
    except ValueError as error:
        for name in type(model).model_fields:
            try:
                model.model_dump(mode=mode, round_trip=True, include={name})
            except ValueError:
                raise Mismatch(f"pydantic can't write it: {error}", name) from error
        raise


def opened(value: Any, *, for_json: bool = False, depth: int = 0) -> Any:
    """Turn an object into `Fields`, another container into a list, and keys into text.

    Raises ``DoesNotFit`` and ``Mismatch``. A container is always a new one. What is inside may still need the same.
    """
    kind: Any = type(value)
    if layout := layout_of(kind):
        if layout.is_model:
            return opened(_with_names(dumped(value, for_json=for_json), value), for_json=for_json, depth=depth)
        values = {name: getattr(value, name) for name in layout.attributes}
        return Fields(kind.__name__, values, layout.with_other_defaults)

    if isinstance(value, (dict, Mapping)):
        values = {as_key(key): item for key, item in value.items()}
        if len(values) < len(value):
            raise Mismatch(SAME_KEYS)
        return Fields(value.name, values, value.with_other_defaults) if isinstance(value, Fields) else values
    if isinstance(value, _SEQUENCES):
        return list(value)
    if isinstance(value, Set):  # Equal sets must give equal bytes, or equal keys would go to different partitions.
        return sorted((taken_apart(item, for_json=for_json, depth=depth + 1) for item in value), key=repr)
    return value


def taken_apart(value: Any, *, for_json: bool = False, depth: int = 0) -> Any:
    """Like `opened`, at all levels. With ``for_json``, enums and the values that `as_text` knows are converted too."""
    if depth > MAX_DEPTH:
        raise DoesNotFit(f"the value nests more than {MAX_DEPTH} levels deep.")

    parts = opened(value, for_json=for_json, depth=depth)
    if not isinstance(parts, (dict, list)):
        if not for_json:
            return parts
        return taken_apart(parts.value, for_json=True, depth=depth + 1) if isinstance(parts, Enum) else as_text(parts)

    for key, item in parts.items() if isinstance(parts, dict) else enumerate(parts):
        if type(item) not in SCALARS:
            try:
                parts[key] = taken_apart(item, for_json=for_json, depth=depth + 1)
            except Mismatch as mismatch:
                mismatch.keys.append(key)
                raise
    return parts


def _with_names(parts: Any, original: Any) -> Any:
    """Give the dicts that pydantic has made the names of the classes that they came from.

    Raises ``Mismatch`` where it has put something else in a value's place.
    """
    kind: Any = type(original)
    layout = layout_of(kind)
    if layout and getattr(kind, "__pydantic_root_model__", False):
        return _with_names(parts, original.root)
    if isinstance(parts, _SEQUENCES) and isinstance(original, _SEQUENCES) and len(parts) == len(original):
        is_plain = SCALARS.issuperset(map(type, parts)) and None not in parts and MASK not in parts
        return parts if is_plain else _each_with_names(list(parts), enumerate(parts), original.__getitem__)
    if not isinstance(parts, dict):
        return _unless_replaced(parts, original)

    if layout:
        named = Fields(kind.__name__, parts, layout.with_other_defaults if layout.is_model else frozenset())
        names = layout.attributes
        return _each_with_names(
            named, parts.items(), lambda key: getattr(original, names.get(key) or as_key(key), None)
        )
    if isinstance(original, Mapping):
        originals = opened(original)
        return _each_with_names(dict(parts), parts.items(), lambda key: originals.get(as_key(key)))
    return parts


def _each_with_names(named: Any, parts: Iterable[tuple[Any, Any]], original_of: Callable[[Any], Any]) -> Any:
    for key, item in parts:
        if (type(item) not in SCALARS or item is None or item == MASK) and (original := original_of(key)) is not None:
            try:
                named[key] = _with_names(item, original)
            except Mismatch as mismatch:
                mismatch.keys.append(key)
                raise
    return named


def _unless_replaced(part: Any, original: Any) -> Any:
    if part is None and isinstance(original, float) and not math.isfinite(original):
        raise Mismatch(f"JSON has no {original}")
    if isinstance(original, Set) and isinstance(part, list):  # Its items can't be paired with their parts.
        for stand_in in (each for each in (None, MASK) if each in part):
            for item in original:
                _unless_replaced(stand_in, item)
    if type(part) is str and part == MASK and hasattr(original, "get_secret_value"):
        raise Mismatch("pydantic writes stars for a secret: to send its value, give the field a serializer")
    return part


def as_key(key: Any) -> Any:
    """Turn a map's key into text. A bool is an int too, and becomes ``true`` or ``false``, as in JSON."""
    if type(key) is str:
        return key
    key = as_text(key.value if isinstance(key, Enum) else key)
    return str(key).lower() if isinstance(key, int) else key


def as_text(value: Any) -> Any:
    """The usual text for a date, a decimal, a UUID and the like. Any other value stays as it is."""
    if isinstance(value, date | time):
        return value.isoformat()
    is_url = hasattr(value, "unicode_string")  # pydantic's
    return str(value) if is_url or isinstance(value, _SPELLED) else value


def symbol_of(member: Enum, symbols: Any) -> Any:
    """A member's value if that is one of a schema's symbols, or else its name."""
    return member.value if isinstance(member.value, str) and member.value in symbols else member.name

"""Takes dataclasses and pydantic models apart, so that a format can encode them. ``building`` does the reverse.

pydantic is never imported: its models are recognized by their methods.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Set
from datetime import date, time
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePath
from typing import Any
from uuid import UUID

from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.schema import DoesNotFit


class Fields(dict[str, Any]):
    """The fields of an object, or of a record that is to become one."""

    __slots__ = ("name", "with_other_defaults")

    def __init__(self, name: str, values: Mapping[str, Any], with_other_defaults: Set[str] = frozenset()) -> None:
        super().__init__(values)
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


def is_object(value: Any) -> bool:
    """Whether this is an instance of a dataclass or pydantic model, and not also a container, string or enum."""
    return has_fields(type(value)) and not isinstance(value, Mapping | list | tuple | str | Enum)


def taken_apart(value: Any, *, for_json: bool = False, depth: int = 0) -> Any:
    """Turn objects into `Fields`, other containers into lists, and keys into text. Raises ``DoesNotFit``.

    With ``for_json``, enums and the values that `as_text` knows are converted too.
    """
    if depth > MAX_DEPTH:
        raise DoesNotFit(f"the value nests more than {MAX_DEPTH} levels deep.")

    def inner(item: Any) -> Any:
        return taken_apart(item, for_json=for_json, depth=depth + 1)

    if is_object(value) and is_model(type(value)):
        dumped = value.model_dump(mode="json" if for_json else "python", by_alias=True, round_trip=True)
        return _with_names(inner(dumped), value)

    if is_object(value):
        fields = dataclasses.fields(value)
        others = {
            field.name
            for field in fields
            if field.default_factory is not dataclasses.MISSING
            or not (field.default is None or field.default is dataclasses.MISSING)
        }
        return Fields(type(value).__name__, {field.name: inner(getattr(value, field.name)) for field in fields}, others)

    if isinstance(value, Mapping):
        return {_as_key(key): inner(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [inner(item) for item in value]
    if isinstance(value, Set):  # Equal sets must give equal bytes, or equal keys would go to different partitions.
        return sorted(map(inner, value), key=repr)

    if not for_json:
        return value
    return inner(value.value) if isinstance(value, Enum) else as_text(value)


def _with_names(dumped: Any, original: Any) -> Any:
    """Give the dicts that pydantic has made the names of the classes that they came from."""
    if getattr(original, "__pydantic_root_model__", False):
        return _with_names(dumped, original.root)
    if isinstance(dumped, list) and isinstance(original, list | tuple) and len(dumped) == len(original):
        return list(map(_with_names, dumped, original))
    if not isinstance(dumped, dict):
        return dumped
    if isinstance(original, Mapping):
        originals = {_as_key(key): item for key, item in original.items()}
        return {key: _with_names(item, originals.get(key)) for key, item in dumped.items()}
    if not is_object(original):
        return dumped

    declared = getattr(type(original), "model_fields", {})
    names: dict[str, str] = {field.serialization_alias or name: name for name, field in declared.items()}
    defaults = {key: declared[name].default for key, name in names.items() if not declared[name].is_required()}
    others = {key for key, default in defaults.items() if default is not None}

    values = {key: _with_names(item, getattr(original, names.get(key) or key, None)) for key, item in dumped.items()}
    return Fields(type(original).__name__, values, others)


def _as_key(key: Any) -> Any:
    """Turn a map's key into text. A bool is an int too, and becomes ``true`` or ``false``, as in JSON."""
    key = as_text(key.value if isinstance(key, Enum) else key)
    return str(key).lower() if isinstance(key, int) else key


def as_text(value: Any) -> Any:
    """The usual text for a date, a decimal, a UUID and the like. Any other value stays as it is."""
    if isinstance(value, date | time):
        return value.isoformat()
    is_url = hasattr(value, "unicode_string")  # pydantic's
    return str(value) if is_url or isinstance(value, Decimal | UUID | PurePath | IPv4Address | IPv6Address) else value


def symbol_of(member: Enum, symbols: Any) -> Any:
    """A member's value if that is one of a schema's symbols, or else its name."""
    return member.value if isinstance(member.value, str) and member.value in symbols else member.name

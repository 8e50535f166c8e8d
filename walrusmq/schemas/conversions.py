"""Converts decoded values to the types that annotations name. Each annotation is looked at once.

A `Conversion` takes a whole value. A decoder that knows what it is about to read can instead ask for a `Plan`, and
convert the parts as it reads them. pydantic converts its own models, so inside one we only prepare its input.
"""

import dataclasses
from collections import abc
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache, partial
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from itertools import repeat
from pathlib import Path, PurePath
from types import NoneType
from typing import Any, Literal, NamedTuple, get_args, get_origin
from uuid import UUID

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.hints import branches_of, fields_of, origin_of, positional_names
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.objects import MAX_CACHED_CLASSES, SCALARS, Fields, has_fields, is_model

STEPS_PER_MISMATCH = 4
"""A union's branch that doesn't fit costs more than a value that does, because of its error."""
REFUSALS = (ValueError, TypeError)
"""What a constructor's own checks raise."""

_LEAVES: frozenset[type] = frozenset((*SCALARS, bytes, date, datetime, time, Decimal, UUID))
"""The classes of decoded values, apart from containers."""
_FROM_TEXT: dict[type, Callable[[str], Any]] = {
    **{kind: kind.fromisoformat for kind in (date, datetime, time)},
    **{kind: kind for kind in (Decimal, UUID, Path, PurePath, IPv4Address, IPv6Address)},
    **{kind: kind for kind in (IPv4Interface, IPv6Interface, IPv4Network, IPv6Network)},
}
_COLLECTIONS: dict[Any, type] = {
    **dict.fromkeys((list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((set, abc.Set, abc.MutableSet), set),
    frozenset: frozenset,
    tuple: tuple,
}
_MAPPINGS = (dict, abc.Mapping, abc.MutableMapping)


class ClassMismatch(Mismatch):
    """A value doesn't fit its annotation. The path begins at the class, and not at the schema."""


class Plan(NamedTuple):
    """How to convert a list, or a dict with text as its keys, item by item."""

    item: Conversion
    make: Callable[[Any], Any] | None = None
    """Turns the list into another collection. It may raise `REFUSALS`."""


class RecordPlan(NamedTuple):
    """How to convert a record field by field."""

    fields: Mapping[str, Conversion]
    """The others are dropped. One that the record lacks is None."""
    make: Callable[..., Any] | None = None
    """Takes the dict of these fields. It may raise `REFUSALS`."""
    takes_values: bool = False
    """Whether ``make`` takes the values as its arguments instead."""


class Conversion:
    """The conversion for ``Any``, which leaves a value as it was decoded. Subclasses do more."""

    kept: frozenset[type] = _LEAVES
    """A value of exactly one of these classes stays as it is, so it needs no call."""
    class_names: frozenset[str] = frozenset()
    """The names of the classes that a record can become. It is empty if a record can also stay a dict."""

    def convert(self, value: Any, budget: Budget) -> Any:
        """Convert a value whose records are `Fields` or dicts. Raises ``ClassMismatch`` and ``LimitExceeded``."""
        return _unnamed(value)

    def narrowed(self, record_name: str | None) -> Conversion:
        """What this conversion comes down to for a value that isn't None."""
        return self

    def among(self, record_name: str, names: frozenset[str]) -> Conversion:
        """The conversion for a record of a union whose records have these names.

        A class that has the name of another of them is known to be the wrong one.
        """
        is_wrong = record_name not in self.class_names and not self.class_names.isdisjoint(names)
        return _OtherKind(record_name, self.class_names) if is_wrong else self

    def _for_record(self, value: Any) -> Conversion:
        return self.among(value.name, value.names) if type(value) is _Branch else self

    def plan(self, container: type) -> Plan | None:
        """None if only `convert` can tell what becomes of such a list or dict."""
        return None

    def record_plan(self, name: str, fields: Collection[str], nullable: Collection[str]) -> RecordPlan | None:
        """None if only `convert` can tell what becomes of a record with these fields."""
        return None


class _AsDecoded(Conversion):
    def plan(self, container: type) -> Plan:
        return Plan(self)

    def record_plan(self, name: str, fields: Collection[str], nullable: Collection[str]) -> RecordPlan:
        return RecordPlan(dict.fromkeys(fields, self), None if self is PLAIN else partial(Fields, name))


class _Branch(Fields):
    """A record that was one of several in a union, which have ``names``."""

    __slots__ = ("names",)

    def __init__(self, name: str, names: frozenset[str], values: Mapping[str, Any]) -> None:
        super().__init__(name, values)
        self.names = names


class _Named(_AsDecoded):
    def among(self, record_name: str, names: frozenset[str]) -> Conversion:
        return _named_among(names)


class _NamedAmong(Conversion):
    def __init__(self, names: frozenset[str]) -> None:
        self._names = names

    def record_plan(self, name: str, fields: Collection[str], nullable: Collection[str]) -> RecordPlan:
        return RecordPlan(dict.fromkeys(fields, NAMED), partial(_Branch, name, self._names))


_named_among = lru_cache(MAX_CACHED_CLASSES)(_NamedAmong)
"""A decoder compiles a function for each conversion, so a union that refers to itself must get the same one again."""


class _OtherKind(Conversion):
    kept = frozenset()

    def __init__(self, record_name: str, class_names: frozenset[str]) -> None:
        self._complaint = f"the record holds a {record_name}, not a {' or a '.join(sorted(class_names))}"

    def convert(self, value: Any, budget: Budget) -> Any:
        raise ClassMismatch(self._complaint)


PLAIN: Conversion = _AsDecoded()
"""Gives dicts, lists and plain values."""
NAMED: Conversion = _Named()
"""Its plans give `Fields` for records, as the input of `Conversion.convert`."""


class Conversions:
    """Finds the conversions of one class. Each is made at its first use, since annotations can form cycles."""

    def __init__(self) -> None:
        self._found: dict[tuple[int, bool], tuple[Conversion, Any]] = {}
        """By the annotation's ``id``, since unions in another order count as equal. So the annotation is kept too."""

    def to(self, hint: Any, *, in_model: bool = False) -> Conversion:
        """The conversion to an annotation, or to pydantic's input for it."""
        key = id(hint), in_model
        if key not in self._found:
            self._found[key] = self._to_input(hint) if in_model else self._to_value(hint), hint
        return self._found[key][0]

    def _to_value(self, hint: Any) -> Conversion:
        branches = branches_of(hint)
        if len(branches) > 1:
            return _Union(self, branches)

        origin = origin_of(branches[0])
        if is_model(origin):
            return _Model(self, origin)
        if has_fields(origin):
            return _Dataclass(self, origin)
        if origin in _COLLECTIONS:
            return _Collection(self, branches[0], in_model=False)
        if origin in _MAPPINGS:
            return _Mapping(self, branches[0], in_model=False)
        if get_origin(branches[0]) is Literal:
            return _Literal(get_args(branches[0]))
        if isinstance(origin, type) and issubclass(origin, Enum):
            return _Member(origin)
        is_known = branches[0] in (*_FROM_TEXT, *_LEAVES)
        return _Scalar(branches[0]) if is_known else PLAIN

    def _to_input(self, hint: Any) -> Conversion:
        """pydantic can't handle the names of enums and records, or unset fields. It does all the rest."""
        branches = [branch for branch in branches_of(hint) if branch is not NoneType]
        if len(branches) != 1:
            has_parts = any(has_fields(each) or origin_of(each) in (*_COLLECTIONS, *_MAPPINGS) for each in branches)
            return _InputUnion(self, branches) if has_parts else PLAIN

        origin = origin_of(branches[0])
        if getattr(origin, "__pydantic_root_model__", False):
            return self.to(fields_of(origin)["root"].hint, in_model=True)
        if is_model(origin):
            return _ModelInput(self, origin)
        if origin in _COLLECTIONS:
            return _Collection(self, branches[0], in_model=True)
        if origin in _MAPPINGS and get_args(branches[0]):
            return _Mapping(self, branches[0], in_model=True)
        if origin is str:
            return _Attempt(self.to(str), kept=_LEAVES - {UUID})
        if isinstance(origin, type) and (issubclass(origin, Enum) or dataclasses.is_dataclass(origin)):
            return _Attempt(self.to(origin), kept=frozenset())
        return PLAIN


class _Scalar(Conversion):
    def __init__(self, kind: type) -> None:
        self._kind = kind
        self.kept = frozenset((kind,))

    def convert(self, value: Any, budget: Budget) -> Any:
        kind = self._kind
        if type(value) is kind:
            return value

        is_number = isinstance(value, int | float | Decimal) and not isinstance(value, bool)
        with suppress(ValueError, ArithmeticError):  # It is reported below.
            if kind in _FROM_TEXT and (isinstance(value, str) or (is_number and kind is Decimal)):
                return _FROM_TEXT[kind](str(value))
            if is_number and (kind is float or (kind is int and value == int(value))):
                return kind(value)
            if kind is str and isinstance(value, UUID):
                return str(value)
        raise _mismatch(kind, value)


class _Member(Conversion):
    """A member of an enum, by its value or else by its name."""

    kept = frozenset()

    def __init__(self, kind: type[Enum]) -> None:
        self._kind = kind
        self._by_text = {**kind.__members__, **{each.value: each for each in kind if isinstance(each.value, str)}}

    def convert(self, value: Any, budget: Budget) -> Any:
        if type(value) is str and value in self._by_text:
            return self._by_text[value]
        try:
            return self._kind(value)
        except ValueError, ArithmeticError:
            raise _mismatch(self._kind, value) from None


class _Literal(Conversion):
    kept = frozenset()

    def __init__(self, choices: tuple[Any, ...]) -> None:
        self._choices = choices

    def convert(self, value: Any, budget: Budget) -> Any:
        for choice in self._choices:
            if value == choice or (isinstance(choice, Enum) and value in (choice.value, choice.name)):
                return choice
        raise ClassMismatch(f"{shown(value)} is not one of {', '.join(map(shown, self._choices))}")


class _Attempt(Conversion):
    """Leaves a value that doesn't fit to pydantic. A validator may still convert it."""

    def __init__(self, conversion: Conversion, kept: frozenset[type]) -> None:
        self._conversion = conversion
        self.kept = kept
        self.class_names = conversion.class_names

    def convert(self, value: Any, budget: Budget) -> Any:
        if (other := self._for_record(value)) is not self:
            return other.convert(value, budget)
        try:
            return self._conversion.convert(value, budget)
        except ClassMismatch, DoesNotFit:
            return _unnamed(value)


class _EmptyAsNone(Conversion):
    """For a field such as ``date | None``. An empty text is how Protobuf stores None in a plain string field."""

    def __init__(self, conversion: Conversion) -> None:
        self._conversion = conversion
        self.kept = conversion.kept - {str}

    def convert(self, value: Any, budget: Budget) -> Any:
        return None if value == "" else self._conversion.convert(value, budget)


class _Collection(Conversion):
    def __init__(self, conversions: Conversions, hint: Any, *, in_model: bool) -> None:
        self._to = partial(conversions.to, in_model=in_model)
        self._in_model = in_model
        self._origin = origin_of(hint)
        self._make = None if in_model or _COLLECTIONS[self._origin] is list else _COLLECTIONS[self._origin]
        arguments = get_args(hint)
        self._is_fixed = bool(self._origin is tuple and arguments and arguments[-1] is not ...)
        self._hints = arguments if self._is_fixed else arguments[:1] or (Any,)
        self.kept = _LEAVES if in_model else frozenset()

    @cached_property
    def _items(self) -> list[Conversion]:
        return [self._to(hint) for hint in self._hints]

    def convert(self, value: Any, budget: Budget) -> Any:
        if not isinstance(value, list) or (self._is_fixed and len(value) != len(self._items)):
            if self._in_model:
                return _unnamed(value)
            if isinstance(value, list):
                raise ClassMismatch(f"expected {len(self._items)} items, got {len(value)}")
            raise _mismatch(self._origin, value)

        budget.spend(len(value))
        items = value.copy()
        conversions: Iterable[Conversion] = self._items if self._is_fixed else repeat(self._items[0])
        _convert_in_place(items, zip(range(len(items)), conversions, strict=False), budget)
        return items if self._make is None else _made(self._make, items)

    def plan(self, container: type) -> Plan | None:
        return Plan(self._items[0], self._make) if container is list and not self._is_fixed else None


class _Mapping(Conversion):
    def __init__(self, conversions: Conversions, hint: Any, *, in_model: bool) -> None:
        self._to = partial(conversions.to, in_model=in_model)
        self._in_model = in_model
        self._origin = origin_of(hint)
        self._hints = get_args(hint) or (Any, Any)
        self.kept = _LEAVES if in_model else frozenset()

    @cached_property
    def _keys(self) -> Conversion:
        return PLAIN if self._in_model else self._to(self._hints[0])

    @cached_property
    def _values(self) -> Conversion:
        return self._to(self._hints[1])

    def convert(self, value: Any, budget: Budget) -> Any:
        if not isinstance(value, dict):
            if self._in_model:
                return _unnamed(value)
            raise _mismatch(self._origin, value)

        budget.spend(len(value))
        items = dict(value)
        _convert_in_place(items, zip(value, repeat(self._values)), budget)
        return items if str in self._keys.kept else {self._key(key, budget): item for key, item in items.items()}

    def _key(self, key: str, budget: Budget) -> Any:
        """Keys are text in all formats, so numbers and booleans are parsed if the text itself doesn't fit."""
        try:
            return self._keys.convert(key, budget)
        except ClassMismatch:
            if key in ("true", "false"):
                return self._keys.convert(key == "true", budget)
            if not key.removeprefix("-").isdecimal():
                raise
            return self._keys.convert(_made(int, key), budget)

    def plan(self, container: type) -> Plan | None:
        return Plan(self._values) if container is dict and str in self._keys.kept else None


class _InputUnion(Conversion):
    """A union in a model. pydantic chooses the branch, unless a record has the name of one."""

    def __init__(self, conversions: Conversions, branches: list[Any]) -> None:
        self._to = conversions.to
        self._by_name = {branch.__name__: branch for branch in reversed(branches) if has_fields(branch)}
        self.class_names = _class_names(branches)

        lists = [branch for branch in branches if origin_of(branch) in _COLLECTIONS]
        maps = [branch for branch in branches if origin_of(branch) in _MAPPINGS]
        others = [branch for branch in branches if branch not in (*lists, *maps, *_LEAVES)]
        self._only: dict[type, Any] = {}
        """The branch for a list or a dict, if there is no choice. Its items may need their names."""
        if len(lists) == 1 and all(has_fields(each) or get_origin(each) is Literal for each in others):
            self._only[list] = lists[0]
        if len(maps) == 1 and all(get_origin(each) is Literal for each in others):
            self._only[dict] = maps[0]

    def convert(self, value: Any, budget: Budget) -> Any:
        if type(value) in self._only:
            return self._to(self._only[type(value)], in_model=True).convert(value, budget)
        name = value.name if isinstance(value, Fields) else None
        return (self._for_record(value).narrowed(name) if name else PLAIN).convert(value, budget)

    def narrowed(self, record_name: str | None) -> Conversion:
        if record_name in self._by_name:
            return self._to(self._by_name[record_name])
        return self if record_name is None and self._only else PLAIN

    def plan(self, container: type) -> Plan | None:
        return self._to(self._only[container], in_model=True).plan(container) if container in self._only else None


class _Union(Conversion):
    def __init__(self, conversions: Conversions, branches: list[Any]) -> None:
        self._to = conversions.to
        self._by_name = {branch.__name__: branch for branch in reversed(branches) if has_fields(branch)}
        self._branches = [branch for branch in branches if branch is not NoneType]
        self.kept = frozenset(kind for kind in _LEAVES if kind in branches)
        self.class_names = _class_names(branches)

    def convert(self, value: Any, budget: Budget) -> Any:
        if type(value) in self.kept:
            return value
        if (only := self._for_record(value).narrowed(value.name if isinstance(value, Fields) else None)) is not self:
            return only.convert(value, budget)

        misfits = []
        for branch in sorted(self._branches, key=partial(_rank, value)):
            try:
                return self._to(branch).convert(value, budget)
            except ClassMismatch as mismatch:
                misfits.append(mismatch)
                budget.spend(1 + STEPS_PER_MISMATCH)
        raise misfits[0]

    def narrowed(self, record_name: str | None) -> Conversion:
        if record_name in self._by_name:
            return self._to(self._by_name[record_name])
        return self._to(self._branches[0]) if len(self._branches) == 1 else self


def _class_names(branches: list[Any]) -> frozenset[str]:
    if any(origin_of(branch) in (Any, *_MAPPINGS) for branch in branches):
        return frozenset()
    return frozenset(branch.__name__ for branch in branches if has_fields(branch))


def _rank(value: Any, branch: Any) -> int:
    """The order in which to try a union's branches. A class that would ignore some fields comes last."""
    origin = origin_of(branch)
    if has_fields(origin) and isinstance(value, dict):
        return 1 if value.keys() <= fields_of(origin).keys() else 3
    return 1 if origin is type(value) else 2


class _ClassFields(NamedTuple):
    """What a class wants of a record."""

    conversions: dict[str, Conversion]
    none_if_missing: list[str]
    """The optional fields without a default."""
    default_if_none: list[str]
    """The fields with a default that don't allow None."""
    required: list[str]
    set_later: list[str]
    """The fields that the constructor doesn't take."""

    @classmethod
    def of(cls, kind: type, conversions: Conversions) -> _ClassFields:
        found = cls({}, [], [], [], [])
        for name, field in fields_of(kind).items():
            origins = [origin_of(branch) for branch in branches_of(field.hint)]
            conversion = conversions.to(field.hint, in_model=is_model(kind))
            is_text_form = NoneType in origins and all(origin in (NoneType, *_FROM_TEXT) for origin in origins)
            found.conversions[name] = _EmptyAsNone(conversion) if is_text_form else conversion

            if NoneType in origins or Any in origins:
                if not field.has_default:
                    found.none_if_missing.append(name)
            elif field.has_default:
                found.default_if_none.append(name)
            elif field.is_argument:
                found.required.append(name)
            if not field.is_argument:
                found.set_later.append(name)
        return found

    def converted(self, values: dict[str, Any], budget: Budget) -> dict[str, Any]:
        """Convert a new dict in place."""
        budget.spend(len(values))
        for name in self.default_if_none:
            if values.get(name, ...) is None:
                del values[name]
        _convert_in_place(values, zip(values, map(self.conversions.get, values, repeat(PLAIN)), strict=True), budget)

        for name in self.none_if_missing:
            values.setdefault(name, None)
        return values


class _ToClass(Conversion):
    """A conversion for a dataclass or a pydantic model."""

    def __init__(self, conversions: Conversions, kind: type) -> None:
        self._conversions = conversions
        self._kind = kind
        self.class_names = frozenset((kind.__name__,))

    @cached_property
    def _fields(self) -> _ClassFields:
        return _ClassFields.of(self._kind, self._conversions)


class _ModelInput(_ToClass):
    def convert(self, value: Any, budget: Budget) -> Any:
        if type(value) is _Branch and (other := self._for_record(value)) is not self:
            return other.convert(value, budget)
        return self._fields.converted(dict(value), budget) if isinstance(value, dict) else _unnamed(value)

    def record_plan(self, name: str, fields: Collection[str], nullable: Collection[str]) -> RecordPlan | None:
        wanted = self._fields
        if any(field in nullable for field in wanted.default_if_none):
            return None
        return RecordPlan({key: wanted.conversions.get(key, PLAIN) for key in (*fields, *wanted.none_if_missing)})


class _Model(_ToClass):
    kept = frozenset()

    def __init__(self, conversions: Conversions, kind: Any) -> None:
        super().__init__(conversions, kind)
        self._validate = partial(kind.model_validate, strict=False)

    @cached_property
    def _input(self) -> Conversion:
        return self._conversions.to(self._kind, in_model=True)

    def convert(self, value: Any, budget: Budget) -> Any:
        return _made(self._validate, self._input.convert(value, budget))

    def record_plan(self, name: str, fields: Collection[str], nullable: Collection[str]) -> RecordPlan | None:
        plan = self._input.record_plan(name, fields, nullable)
        return None if plan is None else plan._replace(make=self._validate)


class _Dataclass(_ToClass):
    kept = frozenset()

    def convert(self, value: Any, budget: Budget) -> Any:
        if type(value) is _Branch and (other := self._for_record(value)) is not self:
            return other.convert(value, budget)
        if not isinstance(value, dict):
            raise _mismatch(self._kind, value)

        wanted = self._fields
        values = wanted.converted({name: item for name, item in value.items() if name in wanted.conversions}, budget)
        for name in wanted.required:
            if name not in values:
                raise ClassMismatch("the record lacks it, and the class has no default", name)
        return _made(self._make, values)

    def _make(self, values: dict[str, Any]) -> Any:
        if not self._fields.set_later:
            return self._kind(**values)

        later = {name: values.pop(name) for name in self._fields.set_later if name in values}
        made = self._kind(**values)
        for name, item in later.items():
            object.__setattr__(made, name, item)  # The class may be frozen.
        return made

    def record_plan(self, name: str, fields: Collection[str], nullable: Collection[str]) -> RecordPlan | None:
        wanted = self._fields
        if any(key in nullable for key in wanted.default_if_none) or any(key not in fields for key in wanted.required):
            return None

        given = {*fields, *wanted.none_if_missing}
        taken = {key: conversion for key, conversion in wanted.conversions.items() if key in given}
        if tuple(taken) == positional_names(self._kind)[: len(taken)] and not wanted.set_later:
            return RecordPlan(taken, self._kind, takes_values=True)
        return RecordPlan(taken, self._make)


def _convert_in_place(items: Any, conversions: Iterable[tuple[Any, Conversion]], budget: Budget) -> None:
    for key, conversion in conversions:
        if type(item := items[key]) not in conversion.kept:
            try:
                items[key] = conversion.convert(item, budget)
            except ClassMismatch as mismatch:
                mismatch.keys.append(key)
                raise


def _unnamed(value: Any) -> Any:
    """A decoded value with plain dicts in place of `Fields`."""
    if isinstance(value, dict):
        return {key: _unnamed(item) for key, item in value.items()}
    return [_unnamed(item) for item in value] if isinstance(value, list) else value


def _made(make: Callable[[Any], Any], value: Any) -> Any:
    """Call a constructor, whose own checks may refuse the value."""
    try:
        return make(value)
    except REFUSALS as error:
        raise ClassMismatch(str(error)) from error


def _mismatch(kind: Any, value: Any) -> ClassMismatch:
    return ClassMismatch(f"expected {kind.__name__}, got {shown(value)}")

"""Builds dataclasses and pydantic models from decoded values, as their annotations say."""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections import abc
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path, PurePath
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from walrusmq.schemas.json_text import shown, step_to
from walrusmq.schemas.limits import Budget, LimitExceeded
from walrusmq.schemas.objects import Fields, has_fields, is_model
from walrusmq.schemas.schema import DoesNotFit

MAX_CACHED_CLASSES = 1024
"""Reading a class's annotations is slow, so they are cached."""
STEPS_PER_MISMATCH = 4
"""A union's branch that doesn't fit costs more than a value that does, because of its error."""

_FROM_TEXT: dict[type, Callable[[str], Any]] = {
    **{kind: kind.fromisoformat for kind in (date, datetime, time)},
    **{kind: kind for kind in (Decimal, UUID, Path, PurePath, IPv4Address, IPv6Address)},
}
_COLLECTIONS: dict[Any, type] = {
    **dict.fromkeys((list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((set, abc.Set, abc.MutableSet), set),
    frozenset: frozenset,
    tuple: tuple,
}
_MAPPINGS = (dict, abc.Mapping, abc.MutableMapping)


class _Field(NamedTuple):
    """A field of a class, or an ``InitVar``."""

    hint: Any
    has_default: bool
    is_argument: bool = True


class Builder:
    """Builds instances of one dataclass or pydantic model."""

    def __init__(self, kind: type) -> None:
        self.kind = kind
        signature = _signature(kind)
        self._parameters = signature.parameters
        self.may_wrap = True
        """Whether `wraps` can be true."""
        try:
            signature.bind(None)
        except TypeError:
            self.may_wrap = False

    def wraps(self, value: Any) -> bool:
        """Whether the class takes this whole value as its one argument, as a function that converts it would."""
        if not self.may_wrap:
            return False
        if not isinstance(value, dict):
            return self._takes_as_it_is(value)
        first = next(iter(self._parameters))
        return not (first in value and value.keys() <= self._parameters.keys()) and self._takes_as_it_is(value)

    def _takes_as_it_is(self, value: Any) -> bool:
        """Whether the first parameter's annotation allows the value."""
        first = next(iter(self._parameters))
        try:
            field = _fields_of(self.kind).get(first)
        except DoesNotFit:
            return not isinstance(value, dict) or first not in value
        if field is None or not isinstance(value, dict):
            return field is None or not is_model(self.kind)

        origins = [get_origin(branch) or branch for branch in _branches(field.hint)]
        return any(
            origin in (Any, object)
            or isinstance(origin, TypeVar)
            or (isinstance(origin, type) and issubclass(origin, Mapping))
            for origin in origins
        )

    def build(self, value: Any) -> Any:
        """Turn a decoded value into an instance of the class. Raises ``DoesNotFit``."""
        try:
            return _Conversion().instance(self.kind, value, self.kind.__name__)
        except LimitExceeded as error:
            raise DoesNotFit(f"{self.kind.__name__}: {error}.") from None


class _Conversion:
    """Converts one value. Nested unions can multiply the work, so a `Budget` limits it."""

    def __init__(self) -> None:
        self._budget = Budget()

    def instance(self, kind: Any, value: Any, path: str) -> Any:
        if is_model(kind):
            prepared = self._prepared(kind, value, path)
            return _made(lambda: kind.model_validate(prepared, strict=False), path)
        if not isinstance(value, dict):
            raise _mismatch(kind, value, path)

        fields = _fields_of(kind)
        values = {}
        for name, item in self._given(kind, value).items():
            if name in fields:
                values[name] = self._converted(fields[name].hint, item, path + step_to(name))

        for name, field in fields.items():
            if name not in values and field.is_argument and not field.has_default:
                raise DoesNotFit(f"{path}{step_to(name)}: the record lacks it, and the class has no default.")

        later = {name: values.pop(name) for name in list(values) if not fields[name].is_argument}
        made = _made(lambda: kind(**values), path)
        for name, item in later.items():
            object.__setattr__(made, name, item)  # The class may be frozen.
        return made

    def _given(self, kind: type, value: dict[str, Any]) -> dict[str, Any]:
        """A missing optional field is None, unless it has a default. A null gets the default if None isn't allowed."""
        given = dict(value)
        for name, field in _fields_of(kind).items():
            if given.get(name) == "" and _is_optional_text_form(field.hint):
                given[name] = None  # This is how Protobuf stores None in a plain string field.
            elif given.get(name) is None:
                is_optional = not {NoneType, Any}.isdisjoint(map(_origin, _branches(field.hint)))
                if field.has_default and not is_optional:
                    given.pop(name, None)
                elif is_optional and not field.has_default:
                    given[name] = None
        return given

    def _converted(self, hint: Any, value: Any, path: str) -> Any:
        """The value as the annotation wants it. A type that we can't convert to gets the decoded value."""
        self._budget.spend()
        branches = _branches(hint)
        if len(branches) > 1:
            return self._union(branches, value, path)
        hint = branches[0]

        origin = _origin(hint)
        arguments = get_args(hint)
        if has_fields(origin):
            return self.instance(origin, value, path)

        if origin in _COLLECTIONS and isinstance(value, list):
            hints = _item_hints(origin, arguments, len(value))
            if len(hints) != len(value):
                raise DoesNotFit(f"{path}: expected {len(hints)} items, got {len(value)}.")
            items = [self._converted(hints[at], item, f"{path}[{at}]") for at, item in enumerate(value)]
            return _made(lambda: _COLLECTIONS[origin](items), path)

        if origin in _MAPPINGS and isinstance(value, dict):
            keys, values = arguments or (Any, Any)
            return {
                self._key(keys, key, path): self._converted(values, item, path + step_to(key))
                for key, item in value.items()
            }

        if origin in _COLLECTIONS or origin in _MAPPINGS:
            raise _mismatch(origin, value, path)
        return _scalar(hint, value, path)

    def _key(self, hint: Any, key: str, path: str) -> Any:
        """Keys are text in all formats, so numbers and booleans are parsed if the text itself doesn't fit."""
        try:
            return self._converted(hint, key, path)
        except DoesNotFit:
            if key in ("true", "false"):
                return self._converted(hint, key == "true", path)
            if not key.removeprefix("-").isdecimal():
                raise
            return self._converted(hint, _made(lambda: int(key), path), path)

    def _union(self, branches: list[Any], value: Any, path: str) -> Any:
        if value is None and NoneType in branches:
            return None
        misfits = []
        for branch in sorted(branches, key=lambda branch: self._rank(branch, value)):
            try:
                return self._converted(branch, value, path)
            except DoesNotFit as mismatch:
                misfits.append(mismatch)
                self._budget.spend(STEPS_PER_MISMATCH)
                if _is_named_by(branch, value):
                    break
        raise misfits[0]

    def _rank(self, branch: Any, value: Any) -> int:
        """The order in which to try a union's branches. A class that would ignore some fields comes late."""
        origin = _origin(branch)
        if _is_named_by(branch, value):
            return 0
        if has_fields(origin) and isinstance(value, dict):
            return 1 if value.keys() <= _fields_of(origin).keys() else 3
        if origin is type(value):
            return 1
        return 4 if origin is NoneType else 2

    def _prepared(self, hint: Any, value: Any, path: str) -> Any:
        """Input for pydantic, which does the rest. It can't handle names of enums and records, or unset fields."""
        branches = [branch for branch in _branches(hint) if branch is not NoneType]
        if len(branches) != 1:
            named = next((branch for branch in branches if _is_named_by(branch, value)), None)
            return _unnamed(value) if named is None else self.instance(named, value, path)

        origin = _origin(branches[0])
        arguments = get_args(branches[0])
        if getattr(origin, "__pydantic_root_model__", False):
            return self._prepared(_fields_of(origin)["root"].hint, value, path)
        if is_model(origin) and isinstance(value, dict):
            fields = _fields_of(origin)
            return {
                key: self._prepared(fields[key].hint if key in fields else Any, item, path + step_to(key))
                for key, item in self._given(origin, value).items()
            }

        if origin in _COLLECTIONS and isinstance(value, list):
            hints = _item_hints(origin, arguments, len(value))
            if len(hints) == len(value):
                return [self._prepared(hints[at], item, f"{path}[{at}]") for at, item in enumerate(value)]
        if origin in _MAPPINGS and arguments and isinstance(value, dict):
            return {key: self._prepared(arguments[1], item, path + step_to(key)) for key, item in value.items()}

        if origin is str and isinstance(value, UUID):
            return str(value)
        if isinstance(origin, type) and (issubclass(origin, Enum) or dataclasses.is_dataclass(origin)):
            with suppress(DoesNotFit):  # A validator may still convert it. Otherwise, pydantic reports it.
                return self._converted(origin, value, path)
        return _unnamed(value)


def _signature(kind: type) -> inspect.Signature:
    if sys.version_info >= (3, 14):  # It would evaluate the annotations, which may name what isn't imported.
        from annotationlib import Format

        return inspect.signature(kind, annotation_format=Format.FORWARDREF)
    return inspect.signature(kind)


@lru_cache(MAX_CACHED_CLASSES)
def _fields_of(kind: type) -> dict[str, _Field]:
    return _model_fields(kind) if is_model(kind) else _dataclass_fields(kind)


def _model_fields(kind: Any) -> dict[str, _Field]:
    if not kind.__pydantic_complete__:  # It names a class that was defined after it.
        kind.model_rebuild(raise_errors=False)
    return {
        alias if isinstance(alias := field.validation_alias, str) else name: _Field(
            field.annotation, not field.is_required()
        )
        for name, field in kind.model_fields.items()
    }


def _dataclass_fields(kind: type) -> dict[str, _Field]:
    inner_classes = {name: attribute for name, attribute in vars(kind).items() if isinstance(attribute, type)}
    try:
        hints = get_type_hints(kind, localns={kind.__name__: kind, **inner_classes})
    except NameError as error:
        advice = "Define or import it at the top level of the module."
        raise DoesNotFit(f"the annotations of {kind.__name__} can't be read: {error}. {advice}") from None
    fields = {field.name: _Field(hints[field.name], False, is_argument=False) for field in dataclasses.fields(kind)}
    for name, parameter in _signature(kind).parameters.items():
        if name in hints:
            fields[name] = _Field(hints[name], parameter.default is not parameter.empty)
    return fields


def _branches(hint: Any) -> list[Any]:
    """The members of a union, or else the one type, without aliases and other wrappers."""
    if get_origin(hint) in (Union, UnionType):
        return [branch for argument in get_args(hint) for branch in _branches(argument)]
    if get_origin(hint) is Annotated:
        return _branches(get_args(hint)[0])
    if isinstance(hint, dataclasses.InitVar):
        return _branches(hint.type)
    for inside in ("__supertype__", "__value__"):  # of a NewType, and of an alias from a `type` statement
        if not isinstance(hint, type) and get_origin(hint) is None and hasattr(hint, inside):
            return _branches(getattr(hint, inside))
    return [NoneType if hint is None else hint]


def _is_optional_text_form(hint: Any) -> bool:
    """Whether this is a type such as ``date | None``, for which an empty text means nothing else."""
    origins = set(map(_origin, _branches(hint)))
    return NoneType in origins and origins <= {NoneType, *_FROM_TEXT}


def _origin(hint: Any) -> Any:
    return get_origin(hint) or hint


def _item_hints(origin: Any, arguments: tuple[Any, ...], count: int) -> list[Any]:
    is_fixed = origin is tuple and arguments and arguments[-1] is not ...
    return list(arguments) if is_fixed else [arguments[0] if arguments else Any] * count


def _is_named_by(hint: Any, value: Any) -> bool:
    return isinstance(value, Fields) and has_fields(hint) and hint.__name__ == value.name


def _scalar(hint: Any, value: Any, path: str) -> Any:
    if get_origin(hint) is Literal:
        for choice in get_args(hint):
            if value == choice or (isinstance(choice, Enum) and value in (choice.value, choice.name)):
                return choice
        raise DoesNotFit(f"{path}: {shown(value)} is not one of {', '.join(map(shown, get_args(hint)))}.")
    if not isinstance(hint, type) or type(value) is hint:
        return _unnamed(value)

    is_number = isinstance(value, int | float | Decimal) and not isinstance(value, bool)
    with suppress(ValueError, ArithmeticError):  # It is reported below.
        if issubclass(hint, Enum):
            is_name = (
                isinstance(value, str) and value in hint.__members__ and all(member.value != value for member in hint)
            )
            return hint[value] if is_name else hint(value)
        if hint in _FROM_TEXT and (isinstance(value, str) or (is_number and hint is Decimal)):
            return _FROM_TEXT[hint](str(value))
        if is_number and (hint is float or (hint is int and value == int(value))):
            return hint(value)
        if hint is str and isinstance(value, UUID):
            return str(value)

    if hint in _FROM_TEXT or hint in (bool, int, float, str, bytes, NoneType) or issubclass(hint, Enum):
        raise _mismatch(hint, value, path)
    return _unnamed(value)


def _unnamed(value: Any) -> Any:
    """A decoded value with plain dicts in place of `Fields`."""
    if isinstance(value, dict):
        return {key: _unnamed(item) for key, item in value.items()}
    return [_unnamed(item) for item in value] if isinstance(value, list) else value


def _made(make: Callable[[], Any], path: str) -> Any:
    """Call a constructor, whose own checks may refuse the value."""
    try:
        return make()
    except (ValueError, TypeError) as error:
        raise DoesNotFit(f"{path}: {error}") from error


def _mismatch(kind: Any, value: Any, path: str) -> DoesNotFit:
    return DoesNotFit(f"{path}: expected {kind.__name__}, got {shown(value)}.")

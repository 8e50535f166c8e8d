"""Reads the annotations of dataclasses and pydantic models."""

import dataclasses
import inspect
from annotationlib import Format
from enum import Enum
from functools import lru_cache
from types import NoneType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.objects import MAX_CACHED_CLASSES, is_model


class Declared(NamedTuple):
    """A field of a class, or an ``InitVar``."""

    hint: Any
    has_default: bool
    is_argument: bool = True


def signature_of(kind: type) -> inspect.Signature:
    """Its annotations may name what isn't imported."""
    return inspect.signature(kind, annotation_format=Format.FORWARDREF)


def positional_names(kind: Any) -> tuple[str, ...]:
    """The first arguments of a class, as far as it certainly makes no difference to pass them by position."""
    code = getattr(kind.__init__, "__code__", None)
    if code is None or kind.__new__ is not object.__new__ or type(kind).__call__ is not type.__call__:
        return ()
    return tuple(code.co_varnames[1 : code.co_argcount])


@lru_cache(MAX_CACHED_CLASSES)
def fields_of(kind: type) -> dict[str, Declared]:
    """Raises ``DoesNotFit`` if an annotation names what isn't defined."""
    return _model_fields(kind) if is_model(kind) else _dataclass_fields(kind)


def _model_fields(kind: Any) -> dict[str, Declared]:
    if not kind.__pydantic_complete__:  # It names a class that was defined after it.
        kind.model_rebuild(raise_errors=False)
    return {
        alias if isinstance(alias := field.validation_alias, str) else name: Declared(
            field.annotation, not field.is_required()
        )
        for name, field in kind.model_fields.items()
    }


def _dataclass_fields(kind: type) -> dict[str, Declared]:
    inner_classes = {name: attribute for name, attribute in vars(kind).items() if isinstance(attribute, type)}
    try:
        hints = get_type_hints(kind, localns={kind.__name__: kind, **inner_classes}, include_extras=True)
    except NameError as error:
        advice = "Define or import it at the top level of the module."
        raise DoesNotFit(f"the annotations of {kind.__name__} can't be read: {error}. {advice}") from None
    fields = {field.name: Declared(hints[field.name], False, is_argument=False) for field in dataclasses.fields(kind)}
    for name, parameter in signature_of(kind).parameters.items():
        if name in hints:
            fields[name] = Declared(hints[name], parameter.default is not parameter.empty)
    return fields


def branches_of(hint: Any) -> list[Any]:
    """The members of a union, or else the one type, without aliases and other wrappers."""
    if get_origin(hint) is Union:
        return [branch for argument in get_args(hint) for branch in branches_of(argument)]
    if get_origin(hint) is Annotated:
        return branches_of(get_args(hint)[0])
    if isinstance(hint, dataclasses.InitVar):
        return branches_of(hint.type)
    for inside in ("__supertype__", "__value__"):  # of a NewType, and of an alias from a `type` statement
        if not isinstance(hint, type) and get_origin(hint) is None and hasattr(hint, inside):
            return branches_of(getattr(hint, inside))
    return [NoneType if hint is None else hint]


class Tag(NamedTuple):
    """A ``Literal`` field whose value tells some classes apart."""

    field: str
    classes: dict[Any, type]


@lru_cache(MAX_CACHED_CLASSES)
def tag_of(classes: tuple[type, ...]) -> Tag | None:
    """The first field that is a ``Literal`` in all the classes, with other values in each."""
    for field in fields_of(classes[0]) if classes else ():
        hints = [branches_of(fields_of(kind)[field].hint) if field in fields_of(kind) else [] for kind in classes]
        if not all(len(hint) == 1 and get_origin(hint[0]) is Literal for hint in hints):
            continue

        pairs = [(choice, kind) for kind, (hint,) in zip(classes, hints, strict=True) for choice in get_args(hint)]
        by_value = {choice.value if isinstance(choice, Enum) else choice: kind for choice, kind in pairs}
        if len(by_value) == len(pairs):
            return Tag(field, by_value)
    return None


def origin_of(hint: Any) -> Any:
    return get_origin(hint) or hint

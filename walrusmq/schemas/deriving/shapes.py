"""Reads a class's annotations as a `Shape`, and refuses each type whose values wouldn't come back equal."""

import dataclasses
import re
from collections import abc
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import MISSING, dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag, auto
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import Path, PurePath
from types import NoneType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin
from uuid import UUID

from walrusmq.schemas.avro.logical import MAX_PRECISION
from walrusmq.schemas.hints import fields_of, origin_of, tag_of
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.objects import has_fields, is_model, layout_of

NAME = re.compile("[A-Za-z_][A-Za-z0-9_]*")
"""What Avro allows for a record, a field or a symbol."""
UNSTATED: Any = object()
"""A default that a schema can't hold, such as that of a factory. It may be another each time."""


class Kind(Enum):
    """What a format must store."""

    NULL = auto()
    BOOLEAN = auto()
    INTEGER = auto()
    FLOAT = auto()
    TEXT = auto()
    SPELLED = auto()
    """An object that is stored as its text, such as a URL."""
    BYTES = auto()
    DECIMAL = auto()
    UUID = auto()
    DATE = auto()
    TIME = auto()
    TIMESTAMP = auto()
    LOCAL_TIMESTAMP = auto()
    ENUM = auto()
    JSON = auto()
    """Any plain JSON."""
    LIST = auto()
    MAP = auto()
    RECORD = auto()
    UNION = auto()


@dataclass(slots=True, eq=False)
class Shape:
    """One annotation. All uses of a class share one shape, so cycles can occur."""

    kind: Kind
    classes: tuple[type, ...] = (object,)
    """A value is an instance of one of these."""
    members: tuple[Shape, ...] = ()
    """A union's branches, a list's item, or a map's key and value."""
    fields: list[Member] = dataclasses.field(default_factory=list)
    choices: tuple[Any, ...] = ()
    """The values of a ``Literal``, or the members of an enum."""
    digits: tuple[int, int] = (0, 0)
    """A decimal's precision and scale."""
    is_encoded: bool = False
    """Whether pydantic writes something else than the value, such as its base64."""

    @property
    def name(self) -> str:
        return self.classes[0].__name__

    @property
    def branches(self) -> tuple[Shape, ...]:
        return self.members if self.kind is Kind.UNION else (self,)


class Member(NamedTuple):
    """A field of a class."""

    name: str
    """Its name in the schema, which may be an alias."""
    attribute: str
    shape: Shape
    default: Any
    """A value, ``MISSING`` or `UNSTATED`."""


NULL = Shape(Kind.NULL, (NoneType,))

_SPELLED = (Path, PurePath, IPv4Address, IPv6Address, IPv4Network, IPv6Network, IPv4Interface, IPv6Interface)
_SCALARS: dict[Any, Shape] = {
    NoneType: NULL,
    bool: Shape(Kind.BOOLEAN, (bool,)),
    int: Shape(Kind.INTEGER, (int,)),
    float: Shape(Kind.FLOAT, (float, int)),
    str: Shape(Kind.TEXT, (str,)),
    UUID: Shape(Kind.UUID, (UUID,)),
    date: Shape(Kind.DATE, (date,)),
    time: Shape(Kind.TIME, (time,)),
    datetime: Shape(Kind.TIMESTAMP, (datetime,)),
    **{kind: Shape(Kind.SPELLED, (kind,)) for kind in _SPELLED},
}
_PYDANTICS: dict[str, Shape] = {
    **dict.fromkeys(("AwareDatetime", "PastDatetime", "FutureDatetime"), _SCALARS[datetime]),
    **dict.fromkeys(("PastDate", "FutureDate"), _SCALARS[date]),
    **dict.fromkeys(("IPvAnyAddress", "IPvAnyInterface", "IPvAnyNetwork"), Shape(Kind.SPELLED, _SPELLED[2:])),
    "NaiveDatetime": Shape(Kind.LOCAL_TIMESTAMP, (datetime,)),
    "ByteSize": _SCALARS[int],
    "EmailStr": _SCALARS[str],
    "Json": Shape(Kind.SPELLED, is_encoded=True),
}
"""By name, since pydantic is never imported."""
_LISTS = (list, set, frozenset, tuple, abc.Sequence)
_MAPS = (dict, abc.Mapping)
_EMPTY = (list, set, frozenset, tuple, dict)
"""The factories that always give the same."""
_KEYS = (Kind.TEXT, Kind.INTEGER, Kind.UUID, Kind.DATE, Kind.ENUM)
_WITH_PARTS = (Kind.JSON, Kind.LIST, Kind.MAP, Kind.RECORD)

_ALONE_IN_AVRO = (Kind.SPELLED, Kind.ENUM)
_ALONE_IN_JSON = (*_ALONE_IN_AVRO, Kind.DECIMAL, Kind.UUID, Kind.DATE, Kind.TIME, Kind.TIMESTAMP, Kind.LOCAL_TIMESTAMP)
"""A reader needs the annotation to restore these from their text, so they share a union only with None."""
_STORED_AS = {
    **dict.fromkeys((Kind.TIME, Kind.TIMESTAMP, Kind.LOCAL_TIMESTAMP), Kind.INTEGER),
    Kind.UUID: Kind.TEXT,
    Kind.DECIMAL: Kind.BYTES,
    Kind.RECORD: Kind.MAP,
}


def symbol_for(member: Enum) -> str:
    """It depends on no other member, so a new member changes no symbol."""
    return member.value if isinstance(member.value, str) and NAME.fullmatch(member.value) else member.name


@contextmanager
def inside(field: str) -> Iterator[None]:
    """Add a field to the path of a ``Mismatch``."""
    try:
        yield
    except Mismatch as mismatch:
        mismatch.keys.append(field)
        raise


class Shapes:
    """Reads the classes of one schema. Its methods raise ``Mismatch``, with the field and the remedy."""

    def __init__(self, *, is_avro: bool) -> None:
        self._is_avro = is_avro
        self._named: dict[str, Shape] = {}

    def record(self, kind: type, depth: int = 0) -> Shape:
        if known := self._known(kind):
            return known
        if getattr(kind, "__pydantic_root_model__", False) or layout_of(kind) is None:
            raise Mismatch(f"{kind.__name__} isn't stored as its fields: use the type that it wraps")

        shape = self._named[kind.__name__] = Shape(Kind.RECORD, (kind,))
        for name, attribute, hint, notes, default in _declared(kind):
            with inside(attribute):
                if self._is_avro and not NAME.fullmatch(name):
                    raise Mismatch(f"Avro has no name like {name!r}: use ASCII letters, digits and _, or JSON Schema")
                self._refuse_serializers(_serializers_of(kind, attribute))
                shape.fields.append(Member(name, attribute, self._shape(hint, notes, kind, depth + 1), default))
        return shape

    def _refuse_serializers(self, notes: Iterable[Any]) -> None:
        """Seconds in place of a datetime, for example, would be read as microseconds."""
        uses = [note.when_used for note in notes if hasattr(note, "when_used")]
        if any(not (self._is_avro and use.startswith("json")) for use in uses):
            remedy = 'give it when_used="json"' if self._is_avro else "use Avro"
            raise Mismatch(f"a serializer decides what is written, not the annotation: {remedy}, or write the schema")

    def _known(self, kind: type) -> Shape | None:
        name = kind.__name__
        if not NAME.fullmatch(name):
            raise Mismatch(f"a schema has no name like {name!r}: use a subclass with a name of ASCII letters")
        if (known := self._named.get(name)) and known.classes != (kind,):
            raise Mismatch(f"two classes have the name {name}: rename one")
        return known

    def _shape(self, hint: Any, notes: Sequence[Any], owner: type, depth: int) -> Shape:
        """``notes`` are the annotation's metadata. ``owner`` is the class that has the field."""
        if depth > MAX_DEPTH:
            raise Mismatch(f"the type nests more than {MAX_DEPTH} levels deep: only a class may refer to itself")
        if get_origin(hint) is Annotated:
            return self._shape(get_args(hint)[0], [*notes, *get_args(hint)[1:]], owner, depth)
        self._refuse_serializers(notes)
        if hint is Any or _name_in_pydantic(hint) == "JsonValue":
            if self._is_avro:
                raise Mismatch('Avro has no type for any value: name the types, or use the schema type "JSON"')
            return Shape(Kind.JSON)
        for wrapped in ("__supertype__", "__value__"):  # of a NewType, and of an alias from a `type` statement
            if not isinstance(hint, type) and get_origin(hint) is None and hasattr(hint, wrapped):
                return self._shape(getattr(hint, wrapped), notes, owner, depth + 1)

        if any(_name_in_pydantic(type(note)) == "Json" for note in notes):
            return _PYDANTICS["Json"]
        if get_origin(hint) is Union:
            return self.union([self._shape(branch, notes, owner, depth + 1) for branch in get_args(hint)])
        if get_origin(hint) is Literal:
            return self._literal(get_args(hint))
        if origin_of(hint) in (*_LISTS, *_MAPS):
            return self._container(hint, owner, depth + 1)
        if has_fields(hint):
            return self.record(hint, depth)
        if isinstance(hint, type) and issubclass(hint, Enum):
            return self._enum(hint, owner)
        return self._scalar(NoneType if hint is None else hint, notes, owner)

    def _scalar(self, hint: Any, notes: Sequence[Any], owner: type) -> Shape:
        is_validated = hasattr(owner, "__pydantic_fields__")
        is_encoded = is_model(owner) and any(hasattr(note, "encoder") for note in notes)
        if hint is Decimal:
            return Shape(Kind.DECIMAL, (Decimal,), digits=_digits(notes) if self._is_avro else (0, 0))
        if hint is bytes and not (self._is_avro or is_encoded):
            raise Mismatch("JSON has no bytes: use Avro, or Base64Bytes in a pydantic model")
        if hint is bytes:
            return Shape(Kind.BYTES if self._is_avro else Kind.SPELLED, (bytes,), is_encoded=is_encoded)

        if isinstance(hint, type) and hint in _SCALARS:
            return dataclasses.replace(_SCALARS[hint], is_encoded=is_encoded)
        if is_validated and (name := _name_in_pydantic(hint)) in _PYDANTICS and (name != "Json" or is_model(owner)):
            return _PYDANTICS[name]
        if is_validated and hasattr(hint, "unicode_string"):  # a URL
            return Shape(Kind.SPELLED, (hint,))
        raise _refusal(hint)

    def _literal(self, choices: tuple[Any, ...]) -> Shape:
        rest = tuple(choice for choice in choices if choice is not None)
        for kind in (bool, int, str):
            if rest and all(isinstance(each, kind) and isinstance(each, bool) == (kind is bool) for each in rest):
                shape = dataclasses.replace(_SCALARS[kind], choices=tuple(sorted(rest)))
                return self.union([shape, NULL]) if len(rest) < len(choices) else shape
        raise Mismatch("the values of a Literal must all be text, or integers, or booleans")

    def _enum(self, kind: type[Enum], owner: type) -> Shape:
        if issubclass(kind, Flag) or not len(kind):
            raise Mismatch(f"a schema can't list the values of {kind.__name__}: use an int, or a set of an enum")
        if getattr(owner, "model_config", {}).get("use_enum_values"):
            return self._literal(tuple(member.value for member in kind))
        if known := self._known(kind):
            return known

        symbols = [symbol_for(member) for member in kind]
        if self._is_avro and (len(set(symbols)) < len(symbols) or not all(map(NAME.fullmatch, symbols))):
            raise Mismatch(f"each member of {kind.__name__} needs a name or a value of its own, in ASCII letters")
        if not self._is_avro and not all(type(member.value) in (str, int) for member in kind):
            raise Mismatch(f"JSON stores the values of {kind.__name__}: make them text or integers, or use Avro")
        shape = self._named[kind.__name__] = Shape(Kind.ENUM, (kind,), choices=tuple(kind))
        return shape

    def _container(self, hint: Any, owner: type, depth: int) -> Shape:
        origin = origin_of(hint)
        arguments = get_args(hint)
        if origin is tuple and arguments and arguments[-1] is not ...:
            raise Mismatch("a schema has no tuple of a fixed length: use a class, or tuple[X, ...]")

        if origin in _LISTS:
            item = self._shape(arguments[0] if arguments else Any, (), owner, depth)
            if origin in (set, frozenset) and any(branch.kind in _WITH_PARTS for branch in item.branches):
                raise Mismatch("a set may hold only single values, such as text: use a list")
            return Shape(Kind.LIST, (list, tuple) if origin is abc.Sequence else (origin,), (item,))

        key, value = (self._shape(argument, (), owner, depth) for argument in arguments or (str, Any))
        values = [member.value for member in key.choices] if key.kind is Kind.ENUM else key.choices
        if key.kind not in _KEYS or not all(isinstance(each, str) for each in values):
            raise Mismatch("keys are stored as text: use str, int, UUID, date, or an enum with text as its values")
        return Shape(Kind.MAP, (origin,), (key, value))

    def union(self, shapes: Sequence[Shape]) -> Shape:
        """Its order is fixed, since Python treats unions in another order as equal, and caches them."""
        branches = list(dict.fromkeys(NULL if each.kind is Kind.NULL else each for s in shapes for each in s.branches))
        branches.sort(key=lambda branch: (branch.kind.value, branch.name))
        if anything := [branch for branch in branches if branch.kind is Kind.JSON]:
            if any(branch.kind not in (Kind.JSON, Kind.NULL) for branch in branches):
                raise Mismatch("a reader can't tell the other types of this union from Any: remove them, or Any")
            return anything[0]

        others = [branch for branch in branches if branch is not NULL]
        for at, first in enumerate(others):
            for second in others[at + 1 :]:
                if self._are_confused(first, second):
                    names = f"{first.name} from {second.name}"
                    raise Mismatch(f"a reader couldn't tell {names}: keep one, or give each a field of its own")

        records = tuple(branch.classes[0] for branch in others if branch.kind is Kind.RECORD)
        if len(records) > 1 and not self._is_avro and tag_of(records) is None:
            raise Mismatch(
                f"JSON doesn't say which of {', '.join(each.__name__ for each in records)} an object is: give each"
                f' a field such as kind: Literal["{records[0].__name__.lower()}"], or use Avro'
            )
        return Shape(Kind.UNION, members=tuple(branches)) if len(branches) > 1 else branches[0]

    def _are_confused(self, first: Shape, second: Shape) -> bool:
        kinds = first.kind, second.kind
        if any(kind in (_ALONE_IN_AVRO if self._is_avro else _ALONE_IN_JSON) for kind in kinds):
            return True
        return kinds != (Kind.RECORD, Kind.RECORD) and len({_STORED_AS.get(kind, kind) for kind in kinds}) == 1


def _declared(kind: Any) -> Iterator[tuple[str, str, Any, Sequence[Any], Any]]:
    """Yield each stored field's name, attribute, annotation, metadata and default."""
    declared = fields_of(kind)
    if is_model(kind) and not kind.__pydantic_complete__:
        raise Mismatch(f"the annotations of {kind.__name__} can't be read: define what they name, before this call")
    if not is_model(kind):
        stored = {field.name for field in dataclasses.fields(kind)}
        for name in (name for name in declared if name not in stored and not declared[name].has_default):
            raise Mismatch("an InitVar isn't stored, so a reader would lack it: make it a field", name)

    if not hasattr(kind, "__pydantic_fields__"):
        for field in dataclasses.fields(kind):
            default = field.default if field.default_factory is MISSING else _made_by(field.default_factory)
            yield field.name, field.name, declared[field.name].hint, (), default
        return

    for attribute, info in kind.__pydantic_fields__.items():
        if info.exclude and is_model(kind):
            if info.is_required():
                raise Mismatch("it is excluded, so a reader would lack it: give it a default", attribute)
            continue

        name = (is_model(kind) and info.serialization_alias) or attribute
        takes_alias = getattr(kind, "model_config", {}).get("validate_by_alias", True)
        if name != (read_as := (takes_alias and info.validation_alias) or attribute):
            raise Mismatch(f"it is written as {name!r}, but read as {read_as!r}: use one alias for both", attribute)
        default = info.default if info.default_factory is None else _made_by(info.default_factory)
        yield name, attribute, info.annotation, info.metadata, MISSING if info.is_required() else default


def _serializers_of(kind: Any, attribute: str) -> list[Any]:
    """The options of a model's methods that write this field."""
    if (decorators := getattr(kind, "__pydantic_decorators__", None)) is None:
        return []
    own = [each.info for each in decorators.field_serializers.values() if {attribute, "*"} & set(each.info.fields)]
    return own + [each.info for each in decorators.model_serializers.values()]


def _made_by(factory: Any) -> Any:
    return factory() if factory in _EMPTY else UNSTATED


def _name_in_pydantic(hint: Any) -> str:
    return getattr(hint, "__name__", "") if str(getattr(hint, "__module__", "")).startswith("pydantic.") else ""


def _digits(notes: Sequence[Any]) -> tuple[int, int]:
    notes = [each for note in notes for each in (note, *getattr(note, "metadata", ()))]  # A Field has its own.
    precision, scale = (
        next((found for note in reversed(notes) if (found := getattr(note, name, None)) is not None), None)
        for name in ("max_digits", "decimal_places")
    )
    if precision is None or scale is None:
        raise Mismatch(
            "Avro must know a decimal's digits: write Field(max_digits=12, decimal_places=2) in a pydantic model,"
            " or Annotated[Decimal, walrusmq.client.Digits(12, 2)] in a dataclass"
        )
    if {type(precision), type(scale)} != {int} or not (0 <= scale <= precision and 0 < precision <= MAX_PRECISION):
        raise Mismatch(f"a decimal has 1 to {MAX_PRECISION} digits, and no more places: not {precision} and {scale}")
    return precision, scale


def _refusal(hint: Any) -> Mismatch:
    name = getattr(hint, "__name__", None) or repr(hint)
    if hasattr(origin_of(hint), "get_secret_value"):
        return Mismatch("every reader of the topic would see this secret: use a plain type, or Field(exclude=True)")
    if hint is timedelta:
        return Mismatch("neither format has a type that keeps a timedelta: use a number, such as its seconds")
    if _name_in_pydantic(hint) in _PYDANTICS or hasattr(hint, "unicode_string"):
        return Mismatch(f"only pydantic can read a {name} back: make its class a pydantic model")
    return Mismatch(f"no schema is known for {name}: use a dataclass, a pydantic model, or a plain type such as str")

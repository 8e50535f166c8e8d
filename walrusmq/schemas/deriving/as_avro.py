"""Writes a `Shape` as an Avro schema, with only the types of the specification."""

import math
from dataclasses import MISSING
from enum import Enum
from typing import Any

from walrusmq.schemas.avro.logical import storing
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.deriving.checking import branch_for
from walrusmq.schemas.deriving.shapes import NULL, UNSTATED, Kind, Member, Shape, inside, symbol_for
from walrusmq.schemas.objects import opened

_PRIMITIVES = {
    Kind.NULL: "null",
    Kind.BOOLEAN: "boolean",
    Kind.INTEGER: "long",
    Kind.FLOAT: "double",
    Kind.TEXT: "string",
    Kind.SPELLED: "string",
    Kind.BYTES: "bytes",
}
_LOGICAL = {
    Kind.DECIMAL: ("bytes", "decimal"),
    Kind.UUID: ("string", "uuid"),
    Kind.DATE: ("int", "date"),
    Kind.TIME: ("long", "time-micros"),
    Kind.TIMESTAMP: ("long", "timestamp-micros"),
    Kind.LOCAL_TIMESTAMP: ("long", "local-timestamp-micros"),
}


def as_avro(shape: Shape) -> Any:
    """The schema's JSON. Raises ``Mismatch`` for a default that doesn't fit."""
    return _type(shape, set())


def _type(shape: Shape, defined: set[Shape]) -> Any:
    if shape in defined:
        return shape.name

    match shape.kind:
        case Kind.RECORD:
            defined.add(shape)
            return {"type": "record", "name": shape.name, "fields": [_field(each, defined) for each in shape.fields]}
        case Kind.ENUM:
            defined.add(shape)
            return {"type": "enum", "name": shape.name, "symbols": list(map(symbol_for, shape.choices))}
        case Kind.UNION:
            return [_type(branch, defined) for branch in shape.members]
        case Kind.LIST:
            return {"type": "array", "items": _type(shape.members[0], defined)}
        case Kind.MAP:
            return {"type": "map", "values": _type(shape.members[1], defined)}
    return _PRIMITIVES.get(shape.kind) or _logical(shape)


def _logical(shape: Shape) -> dict[str, Any]:
    kind, name = _LOGICAL[shape.kind]
    digits = dict(zip(("precision", "scale"), shape.digits, strict=True)) if name == "decimal" else {}
    return {"type": kind, "logicalType": name, **digits}


def _field(member: Member, defined: set[Shape]) -> dict[str, Any]:
    """A default that the schema can't state becomes null, for which a reader takes its class's default."""
    with inside(member.attribute):
        if member.default is MISSING:
            return {"name": member.name, "type": _type(member.shape, defined)}

        first = NULL if member.default is UNSTATED else branch_for(member.shape, member.default)
        default = None if first.kind is Kind.NULL else _stored(first, member.default)
        if default is UNSTATED:
            first, default = NULL, None

        # Before version 1.12, Java takes a default only for the first branch.
        branches = [first, *(each for each in member.shape.branches if each.kind is not first.kind)]
        types = [_type(branch, defined) for branch in branches]
        return {"name": member.name, "type": types if len(types) > 1 else types[0], "default": default}


def _stored(shape: Shape, value: Any) -> Any:
    """A default as Avro spells it, or `UNSTATED`."""
    if shape.kind in (Kind.RECORD, Kind.UNION) or shape.is_encoded:
        return UNSTATED
    if shape.kind is Kind.LIST:
        items = sorted(value, key=repr) if isinstance(value, set | frozenset) else value
        stored = [_stored(shape.members[0], item) for item in items]
        return UNSTATED if UNSTATED in stored else stored
    if shape.kind is Kind.MAP:
        entries = {key: _stored(shape.members[1], item) for key, item in opened(value).items()}
        return UNSTATED if UNSTATED in entries.values() else entries

    if isinstance(value, Enum):
        return symbol_for(value) if shape.kind is Kind.ENUM else value.value
    if shape.kind is Kind.FLOAT:
        return float(value) if math.isfinite(value) else UNSTATED
    if shape.kind in _LOGICAL:
        extras = _logical(shape)
        value = storing(extras["logicalType"], Type(extras["type"], extras=extras))(value)
    return value.decode("latin-1") if isinstance(value, bytes) else str(value) if shape.kind is Kind.SPELLED else value

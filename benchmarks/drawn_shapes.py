"""Draws the shape of a record from a seed, and gives its schemas and values in Avro, JSON Schema and Protobuf."""

import itertools
import random
from collections.abc import Iterator
from typing import Any, NamedTuple

LEAVES = ("string", "long", "double", "boolean", "enum")
JSON_TYPES = {"string": "string", "long": "integer", "double": "number", "boolean": "boolean"}
PROTOBUF_TYPES = {"string": "TYPE_STRING", "long": "TYPE_INT64", "double": "TYPE_DOUBLE", "boolean": "TYPE_BOOL"}
SYMBOLS = ("NEW", "PAID", "SENT", "LOST")
ALPHABETS = ("abcdefghij klmnop", "äöüß łžé 海象")
MAX_DEPTH = 3
MAX_VALUES = 3_000
"""Roughly the most leaves in one record."""


class Shape(NamedTuple):
    """A leaf, or a ``record``, ``array``, ``map``, ``optional`` or ``union`` of its ``parts``."""

    kind: str
    name: str
    size: int = 0
    """The usual length of a text, array or map, or the bits of an integer."""
    parts: tuple[Shape, ...] = ()


def draw(chance: random.Random) -> Shape:
    """A record. It may be narrow or wide, and flat or nested."""
    return _record(chance, (f"n{number}" for number in itertools.count()), 0, MAX_VALUES)


def _record(chance: random.Random, names: Iterator[str], depth: int, room: int) -> Shape:
    width = min(chance.choice((1, 3, 8, 25, 100) if depth == 0 else (1, 3, 8)), max(1, room))
    return Shape("record", next(names), parts=tuple(_field(chance, names, depth, room // width) for _ in range(width)))


def _field(chance: random.Random, names: Iterator[str], depth: int, room: int) -> Shape:
    kind = chance.choices(("plain", "optional", "array", "map", "union"), (10, 4, 2, 1, 1))[0]
    if kind == "plain":
        return _item(chance, names, depth, room)
    if kind == "union" and depth < MAX_DEPTH:
        branches = [_record(chance, names, depth + 1, room) for _ in range(chance.choice((2, 5, 20)))]
        return Shape(kind, next(names), parts=tuple(branches))

    size = min(chance.choice((1, 5, 50, 1000)), max(1, room)) if kind in ("array", "map") else 1
    item = _item(chance, names, depth, room // size)
    return Shape("optional" if kind == "union" else kind, next(names), size, (item,))


def _item(chance: random.Random, names: Iterator[str], depth: int, room: int) -> Shape:
    if depth < MAX_DEPTH and chance.random() < 0.15:
        return _record(chance, names, depth + 1, room)
    kind = chance.choice(LEAVES)
    return Shape(kind, next(names), chance.choice((6, 20, 62) if kind == "long" else (4, 30, 400)))


def value_of(shape: Shape, chance: random.Random, *, for_protobuf: bool = False) -> Any:
    """A value that fits. For Protobuf, a union's value names its branch."""

    def inner(part: Shape) -> Any:
        return value_of(part, chance, for_protobuf=for_protobuf)

    count = chance.randint(shape.size // 2, shape.size)
    match shape.kind:
        case "string":
            return "".join(chance.choices(chance.choices(ALPHABETS, (4, 1))[0], k=count))
        case "long":
            return chance.getrandbits(shape.size) * chance.choice((1, 1, 1, -1))
        case "double":
            return chance.gauss(0, 1000)
        case "boolean":
            return chance.random() < 0.5
        case "enum":
            return chance.choice(SYMBOLS)
        case "optional":
            return inner(shape.parts[0]) if chance.random() < 0.6 else None
        case "array":
            return [inner(shape.parts[0]) for _ in range(count)]
        case "map":
            return {f"key-{number}": inner(shape.parts[0]) for number in range(count)}
        case "union":
            branch = chance.choice(shape.parts)
            return {branch.name: inner(branch)} if for_protobuf else inner(branch)
    return {part.name: inner(part) for part in shape.parts}


def as_avro(shape: Shape) -> Any:
    """The Avro schema."""
    parts = [as_avro(part) for part in shape.parts]
    match shape.kind:
        case "enum":
            return {"type": "enum", "name": shape.name, "symbols": SYMBOLS}
        case "optional":
            return ["null", *parts]
        case "union":
            return parts
        case "array":
            return {"type": "array", "items": parts[0]}
        case "map":
            return {"type": "map", "values": parts[0]}
        case "record":
            fields = [{"name": part.name, "type": type_} for part, type_ in zip(shape.parts, parts, strict=True)]
            return {"type": "record", "name": shape.name, "fields": fields}
    return shape.kind


def as_json_schema(shape: Shape) -> dict[str, Any]:
    """The JSON Schema."""
    parts = [as_json_schema(part) for part in shape.parts]
    match shape.kind:
        case "enum":
            return {"enum": SYMBOLS}
        case "optional":
            return {"anyOf": [{"type": "null"}, *parts]}
        case "union":
            return {"oneOf": parts}
        case "array":
            return {"type": "array", "items": parts[0]}
        case "map":
            return {"type": "object", "additionalProperties": parts[0]}
        case "record":
            names = [part.name for part in shape.parts]
            properties = dict(zip(names, parts, strict=True))
            return {"title": shape.name, "type": "object", "properties": properties, "required": names}
    return {"type": JSON_TYPES[shape.kind]}


def as_protobuf_class(shape: Shape) -> Any:
    """The class that protoc would generate."""
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

    file = descriptor_pb2.FileDescriptorProto(name="drawn.proto", syntax="proto3")
    file.enum_type.add(name="State", value=[{"name": name, "number": number} for number, name in enumerate(SYMBOLS)])

    def type_of(item: Shape) -> dict[str, str]:
        if item.parts:
            return {"type": "TYPE_MESSAGE", "type_name": add_message(item)}
        return (
            {"type": "TYPE_ENUM", "type_name": ".State"} if item.kind == "enum" else {"type": PROTOBUF_TYPES[item.kind]}
        )

    def add_message(record: Shape) -> str:
        message = file.message_type.add(name=record.name.upper())
        for number, part in enumerate(record.parts, 1):
            typed = type_of(part.parts[0] if part.kind in ("optional", "array", "map") else part)
            if part.kind == "map":
                entry = message.nested_type.add(name=f"{part.name.upper()}Entry", options={"map_entry": True})
                entry.field.add(name="key", number=1, label="LABEL_OPTIONAL", type="TYPE_STRING")
                entry.field.add(name="value", number=2, label="LABEL_OPTIONAL", **typed)
                typed = {"type": "TYPE_MESSAGE", "type_name": f".{message.name}.{entry.name}"}
            label = "LABEL_REPEATED" if part.kind in ("array", "map") else "LABEL_OPTIONAL"
            message.field.add(name=part.name, number=number, label=label, **typed)
        return f".{message.name}"

    name = add_message(shape)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name.lstrip(".")))

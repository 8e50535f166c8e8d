"""Writes a `Shape` as a JSON Schema of draft 7, which is the default of Confluent's Java serializer.

Each object is closed, because a registry lets only a closed one gain a property. A model's constraints, such as a
maximum, stay in the model: in the schema, each change of one would need a compatible version.
"""

import math
from dataclasses import MISSING
from typing import Any

from walrusmq.schemas.deriving.shapes import UNSTATED, Kind, Member, Shape
from walrusmq.schemas.objects import SCALARS, taken_apart

DRAFT = "http://json-schema.org/draft-07/schema#"

_TYPES = {Kind.NULL: "null", Kind.BOOLEAN: "boolean", Kind.INTEGER: "integer", Kind.FLOAT: "number"}
_FORMATS = {Kind.UUID: "uuid", Kind.DATE: "date", Kind.TIMESTAMP: "date-time"}


def as_json_schema(root: Shape) -> dict[str, Any]:
    """The schema's JSON. A class's name is its ``title``, as Confluent's serializers expect."""
    writer = _Writer(root)
    content = writer.record(root) if root.kind is Kind.RECORD else writer.schema(root)
    return {"$schema": DRAFT, **content, **({"definitions": writer.definitions} if writer.definitions else {})}


class _Writer:
    def __init__(self, root: Shape) -> None:
        self._root = root
        self.definitions: dict[str, Any] = {}

    def record(self, shape: Shape) -> dict[str, Any]:
        return {
            "title": shape.name,
            "type": "object",
            "properties": {each.name: self.schema(each.shape) | _default_of(each) for each in shape.fields},
            "required": [each.name for each in shape.fields if each.default is MISSING],
            "additionalProperties": False,
        }

    def schema(self, shape: Shape) -> dict[str, Any]:
        match shape.kind:
            case Kind.RECORD:
                return {"$ref": self._reference(shape)}
            case Kind.UNION:
                return {"anyOf": list(map(self.schema, shape.members))}
            case Kind.LIST:
                return {"type": "array", "items": self.schema(shape.members[0])}
            case Kind.MAP:
                return {"type": "object", "additionalProperties": self.schema(shape.members[1])}
            case Kind.ENUM:
                return {"enum": [member.value for member in shape.choices]}
            case Kind.JSON:
                return {}

        schema: dict[str, Any] = {"type": _TYPES.get(shape.kind, "string")}
        if shape.kind in _FORMATS:
            schema["format"] = _FORMATS[shape.kind]
        return schema | {"enum": list(shape.choices)} if shape.choices else schema

    def _reference(self, shape: Shape) -> str:
        if shape is self._root:
            return "#"
        if shape.name not in self.definitions:
            self.definitions[shape.name] = None  # It may refer to itself.
            self.definitions[shape.name] = self.record(shape)
        return f"#/definitions/{shape.name}"


def _default_of(member: Member) -> dict[str, Any]:
    """Only for people and other tools, since a reader takes its class's default. So only a simple one is stated."""
    if member.default is MISSING or member.default is UNSTATED or any(s.is_encoded for s in member.shape.branches):
        return {}
    default = taken_apart(member.default, for_json=True)
    is_simple = type(default) in SCALARS or default in ([], {})
    return {"default": default} if is_simple and (type(default) is not float or math.isfinite(default)) else {}

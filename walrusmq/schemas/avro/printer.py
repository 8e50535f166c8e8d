"""Prints Avro types as Java does. Look-ups compare this text, and a schema's GUID is a hash of the text."""

from collections.abc import Iterable
from typing import Any

from walrusmq.schemas import json_text
from walrusmq.schemas.avro.model import NO_DEFAULT, PRIMITIVES, Field, Type
from walrusmq.schemas.errors import InvalidSchema


class Printer:
    """Prints one schema. A named type is defined at its first use, unless it comes from a referenced schema."""

    def __init__(self, referenced: Iterable[str], *, normalize: bool) -> None:
        self._defined = set(referenced)
        self._normalize = normalize

    def text(self, root: Type) -> str:
        try:
            return json_text.printed(self._type(root, ""))
        except RecursionError:
            raise InvalidSchema("The schema nests too deeply once each type is defined at its first use.") from None

    def _type(self, type_: Type, namespace: str) -> Any:
        if type_.full_name:
            return self._named(type_, namespace)
        members = [self._type(member, namespace) for member in type_.members]
        if type_.kind == "union":
            return members
        if members:
            key = "items" if type_.kind == "array" else "values"
            return {"type": type_.kind, key: members[0], **self._value(type_.extras)}
        return {"type": type_.kind, **self._value(type_.extras)} if type_.extras else type_.kind

    def _named(self, named: Type, namespace: str) -> Any:
        if named.full_name in self._defined:
            is_short = named.namespace == namespace and named.name not in PRIMITIVES
            return named.name if is_short else named.full_name
        self._defined.add(named.full_name)

        node: dict[str, Any] = {"type": "error" if named.is_error else named.kind, "name": named.name}
        if named.namespace != namespace:
            node["namespace"] = named.namespace
        if named.doc is not None:
            node["doc"] = named.doc

        if named.kind == "record":
            node["fields"] = [self._field(field, named.namespace) for field in named.fields.values()]
        elif named.kind == "fixed":
            node["size"] = named.size
        else:
            node["symbols"] = list(named.symbols)
        if named.default_symbol is not None:
            node["default"] = named.default_symbol

        node |= self._value(named.extras)
        if named.aliases:
            node["aliases"] = [_relative(alias, named.namespace) for alias in self._ordered(named.aliases)]
        return node

    def _field(self, field: Field, namespace: str) -> dict[str, Any]:
        node = {"name": field.name, "type": self._type(field.type, namespace)}
        if field.doc is not None:
            node["doc"] = field.doc
        if field.default is not NO_DEFAULT:
            node["default"] = self._value(field.default)
        if field.order != "ascending":
            node["order"] = field.order
        if field.aliases:
            node["aliases"] = self._ordered(field.aliases)
        return node | self._value(field.extras)  # type: ignore[no-any-return]

    def _ordered(self, names: Iterable[str]) -> list[str]:
        return sorted(names) if self._normalize else list(names)

    def _value(self, value: Any) -> Any:
        """Normalize a default or a custom attribute. Java reads fractions as doubles, so 1.10 becomes 1.1."""
        if isinstance(value, dict):
            return {key: self._value(value[key]) for key in self._ordered(value)}
        if isinstance(value, list):
            return [self._value(item) for item in value]
        return float(value) if isinstance(value, float) else value


def _relative(alias: str, namespace: str) -> str:
    space, _, name = alias.rpartition(".")
    return name if space == namespace else f"{space}.{name}"

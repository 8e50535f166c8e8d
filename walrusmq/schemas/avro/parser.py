"""Checks an Avro schema's text, and builds its types."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from walrusmq.schemas import json_text
from walrusmq.schemas.avro.encoder import Encoder
from walrusmq.schemas.avro.model import NO_DEFAULT, PRIMITIVES, Field, Type
from walrusmq.schemas.avro.values import Form
from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import Budget, LimitExceeded
from walrusmq.schemas.mismatch import Mismatch

MAX_NAME_CHARACTERS = 1000
"""The limit on a name's length. Every full name repeats its namespace, so a long namespace could use much memory."""

_TYPE_KEYS = {"type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"}
_FIELD_KEYS = {"name", "type", "doc", "default", "order", "aliases"}
_NAME = re.compile(r"(?=\D)\w+")  # Java takes the letters of any script.


class Parser:
    """Parses one text. Unless strict, it lets odd names and bad defaults pass, as older registries did."""

    def __init__(self, referenced: Mapping[str, Type], *, is_strict: bool) -> None:
        self.named = dict(referenced)
        """All named types so far, by full name."""
        self._is_strict = is_strict
        self._with_defaults: list[tuple[str, Field]] = []
        self._undefined: dict[str, tuple[Type, str]] = {}
        """The types that are used but not yet defined, each with the error message to use if no definition follows."""
        self._repeated: list[tuple[str, Type]] = []
        self.has_forward_references = False

    def parse(self, text: str) -> Type:
        json_text.check_size(text)
        root = self._type(json_text.read_schema(json_text.without_comments(text)), "", "The schema")
        for _, complaint in self._undefined.values():
            raise InvalidSchema(
                f"{complaint}. Use one of {', '.join(PRIMITIVES)}, define the type, or add a reference to its schema."
            )
        for where, again in self._repeated:
            if _definition(again) != _definition(self.named[again.full_name]):
                raise InvalidSchema(f"{where} defines {shown(again.full_name)} again, and differently. Rename one.")
        if self._is_strict:
            self._check_defaults(Budget.for_input(len(text)))
        return root

    def _check_defaults(self, budget: Budget) -> None:
        encoder = Encoder(Form.DEFAULT)
        for where, field in self._with_defaults:
            try:
                encoder.encode(field.type, field.default, budget)
            except Mismatch as mismatch:
                raise InvalidSchema(f"{where} has a bad {mismatch.message('default')}") from None
            except LimitExceeded as error:
                raise InvalidSchema(f"{where} has a bad default: {error}.") from None

    def _type(self, node: Any, namespace: str, where: str) -> Type:
        if isinstance(node, str):
            return Type(node) if node in PRIMITIVES else self._look_up(node, namespace, where)
        if isinstance(node, list):
            return self._union(node, namespace, where)
        if not isinstance(node, dict):
            raise InvalidSchema(f'{where} has {shown(node)} where a type belongs, such as "string" or "null".')

        kind = _required(node, "type", str, where)
        extras = {key: value for key, value in node.items() if key not in _TYPE_KEYS}
        if kind in PRIMITIVES:
            return Type(kind, extras=extras)
        if kind in ("array", "map"):
            member = _required(node, "items" if kind == "array" else "values", object, where)
            return Type(kind, extras=extras, members=(self._type(member, namespace, where),))
        if kind not in ("record", "error", "enum", "fixed"):
            return self._look_up(kind, namespace, where)

        named = self._declare(node, namespace, where)
        named.extras = extras
        fill = {"record": self._fill_record, "enum": self._fill_enum, "fixed": self._fill_fixed}[named.kind]
        fill(named, node)
        return self.named[named.full_name]

    def _look_up(self, name: str, namespace: str, where: str) -> Type:
        full_name = _qualified(name, namespace)
        if found := self.named.get(full_name) or self.named.get(name):
            return found
        self.has_forward_references = True
        awaited = Type("", full_name), f"{where} has the unknown type {shown(name)}"
        return self._undefined.setdefault(full_name, awaited)[0]

    def _union(self, node: list[Any], namespace: str, where: str) -> Type:
        if any(isinstance(branch, list) for branch in node):
            raise InvalidSchema(f"{where} has a union directly inside a union. Merge them.")
        branches = tuple([self._type(branch, namespace, where) for branch in node])
        _refuse_repeats((branch.label for branch in branches), f"{where} has a union with the type")
        return Type("union", members=branches)

    def _declare(self, node: dict[str, Any], namespace: str, where: str) -> Type:
        if node.get("namespace") is not None:
            namespace = _required(node, "namespace", str, where)
        full_name = _qualified(_required(node, "name", str, where), namespace)
        self._check_name(full_name, where, full_name.split("."))
        if full_name in PRIMITIVES:
            raise InvalidSchema(f"{where} names a type {full_name!r}, like a primitive. Choose another name.")

        named = self._undefined.pop(full_name)[0] if full_name in self._undefined else Type("", full_name)
        named.is_error = node["type"] == "error"
        named.doc = _doc(node)
        named.kind = "record" if named.is_error else node["type"]
        named.aliases = tuple(dict.fromkeys(_qualified(alias, named.namespace) for alias in _aliases(node, full_name)))

        if self.named.setdefault(full_name, named) is not named:
            self._repeated.append((where, named))
        return named

    def _fill_record(self, record: Type, node: dict[str, Any]) -> None:
        for entry in _required(node, "fields", list, record.name):
            if not isinstance(entry, dict):
                raise InvalidSchema(f'{record.name} has {shown(entry)} as a field. Write {{"name": ..., "type": ...}}.')
            name = _required(entry, "name", str, f"A field of {record.name}")
            self._check_name(name, record.name, [name])
            if name in record.fields:
                raise InvalidSchema(f"{record.name} has the field {shown(name)} twice.")
            record.fields[name] = self._field(entry, record.namespace, f"{record.name}.{name}")

    def _field(self, node: dict[str, Any], namespace: str, where: str) -> Field:
        order = node.get("order", "ascending")
        if not isinstance(order, str) or order.lower() not in ("ascending", "descending", "ignore"):
            raise InvalidSchema(f"{where} has the order {shown(order)}. Use ascending, descending or ignore.")
        field = Field(
            name=node["name"],
            type=self._type(_required(node, "type", object, where), namespace, where),
            default=node.get("default", NO_DEFAULT),
            doc=_doc(node),
            order=order.lower(),
            aliases=_aliases(node, where),
            extras={key: value for key, value in node.items() if key not in _FIELD_KEYS},
        )
        if field.default is not NO_DEFAULT:
            self._with_defaults.append((where, field))
        return field

    def _fill_enum(self, enum: Type, node: dict[str, Any]) -> None:
        enum.symbols = tuple(_required(node, "symbols", list, enum.name))
        for symbol in enum.symbols:
            if not isinstance(symbol, str):
                raise InvalidSchema(f"{enum.name} has the symbol {shown(symbol)}, which is no string.")
            self._check_name(symbol, enum.name, [symbol])
        _refuse_repeats(enum.symbols, f"{enum.name} has the symbol")
        enum.numbers = {symbol: number for number, symbol in enumerate(enum.symbols)}
        enum.default_symbol = enum.extras.pop("default", None)
        if enum.default_symbol is not None and enum.default_symbol not in enum.symbols:
            raise InvalidSchema(f"{enum.name} has the default {shown(enum.default_symbol)}, which is not a symbol.")

    def _fill_fixed(self, fixed: Type, node: dict[str, Any]) -> None:
        fixed.size = _required(node, "size", int, fixed.name)
        if isinstance(fixed.size, bool) or not 0 <= fixed.size < 2**31:
            raise InvalidSchema(f"{fixed.name} has the size {shown(fixed.size)}. Give a number of bytes.")

    def _check_name(self, name: str, where: str, parts: list[str]) -> None:
        if len(name) > MAX_NAME_CHARACTERS:
            raise InvalidSchema(f"{where} has a name of more than {MAX_NAME_CHARACTERS} characters: {shown(name)}")
        if not (all(map(_NAME.fullmatch, parts)) if self._is_strict else parts[-1] and name.isprintable()):
            raise InvalidSchema(
                f"{where} has the name {shown(name)}. Use only letters, digits and _, and don't begin with a digit."
            )


def _definition(type_: Type) -> list[Any]:
    """The parts of a type that must match if its name is defined twice. As in Java, docs and aliases may differ."""

    def used(other: Type) -> Any:
        return other.full_name or _definition(other)

    fields = [
        (field.name, used(field.type), field.default, field.order, field.extras) for field in type_.fields.values()
    ]
    return [type_.kind, type_.extras, type_.symbols, type_.size, fields, *map(used, type_.members)]


def _qualified(name: str, namespace: str) -> str:
    return name.removeprefix(".") if "." in name or not namespace else f"{namespace}.{name}"


def _required(node: dict[str, Any], key: str, kind: type, where: str) -> Any:
    if key not in node:
        raise InvalidSchema(f'{where} lacks "{key}".')
    if not isinstance(node[key], kind):
        wanted = {str: "a string", list: "an array", int: "a whole number"}[kind]
        raise InvalidSchema(f'{where} has {shown(node[key])} as "{key}", where {wanted} belongs.')
    return node[key]


def _doc(node: dict[str, Any]) -> str | None:
    doc = node.get("doc")
    return doc if isinstance(doc, str) else None


def _aliases(node: dict[str, Any], where: str) -> tuple[str, ...]:
    aliases = node.get("aliases", [])
    if isinstance(aliases, str):  # The specification wants an array, but Python's Avro libraries take this too.
        return (aliases,)
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise InvalidSchema(f'{where} needs an array of strings as "aliases".')
    return tuple(dict.fromkeys(aliases))


def _refuse_repeats(names: Iterable[str], lead: str) -> None:
    for name, count in Counter(names).items():
        if count > 1:
            raise InvalidSchema(f"{lead} {shown(name)} twice.")

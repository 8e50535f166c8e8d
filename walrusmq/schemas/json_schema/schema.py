"""Implements the `Schema` interface for JSON Schema."""

import math
from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from typing import Any, Self

from walrusmq.schemas import json_text
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema, Problem
from walrusmq.schemas.json_schema.compatibility import Comparison
from walrusmq.schemas.json_schema.linker import Document, check_dialect, link
from walrusmq.schemas.json_schema.node import Node
from walrusmq.schemas.json_schema.nulls import drop_refused_nulls
from walrusmq.schemas.json_schema.validation import Validation
from walrusmq.schemas.limits import MAX_DEPTH, MAX_STEPS, LimitExceeded, first_problems
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.objects import is_object, taken_apart
from walrusmq.schemas.schema import FieldForm, FieldKind, Schema

_KINDS = {
    "string": FieldKind.TEXT,
    "boolean": FieldKind.BOOLEAN,
    "integer": FieldKind.INTEGER,
    "number": FieldKind.DECIMAL,
}
_FORMATS = {"date": FieldKind.DATE, "date-time": FieldKind.TIMESTAMP}


class JsonSchema(Schema):
    """A JSON Schema. Its values are JSON already, so ``as_json`` only keeps the digits that a float would lose."""

    def __init__(self, text: str, references: Mapping[str, Self], *, is_strict: bool) -> None:
        self._content = content = json_text.read_schema(text)
        self._document: Document = Document(content, {name: other._document for name, other in references.items()})
        self._size_bytes: int = len(text) + sum(other._size_bytes for other in references.values())
        if is_strict:
            check_dialect(content)
        self._is_stored = not is_strict
        self._flaw = ""
        """Why ``parse`` would refuse this stored schema. With a flaw, records can be decoded but not encoded."""
        try:
            self._root = link(self._document, self._size_bytes, is_strict=True)
        except InvalidSchema as error:
            if is_strict:
                raise
            self._flaw = str(error)
            self._root = self._link_leniently()
        title = content.get("title", "") if isinstance(content, dict) else ""
        self._path: str = title if json_text.step_to(title).startswith(".") else "value"

    def _link_leniently(self) -> Node:
        try:
            return link(self._document, self._size_bytes, is_strict=False)
        # Replace the schema with a $ref that allows any value, and is compatible only with itself.
        except InvalidSchema:
            self._document = Document({"$ref": f"urn:sha256:{sha256(self.canonical().encode()).hexdigest()}"})
            return link(self._document, self._size_bytes, is_strict=False)

    @classmethod
    def parse(cls, text: str, references: Mapping[str, Self]) -> Self:
        return cls(text, references, is_strict=True)

    @classmethod
    def parse_stored(cls, text: str, references: Mapping[str, Self]) -> Self:
        return cls(text, references, is_strict=False)

    def canonical(self, *, normalize: bool = False) -> str:
        return json_text.printed(json_text.with_sorted_keys(self._content) if normalize else self._content)

    def field_forms(self, message: str | None = None) -> dict[str, FieldForm]:
        parts: dict[str, list[Node]] = {}
        for node in _with_subschemas(self._root):
            for name, field in node.get("properties", {}).items():
                parts.setdefault(name, []).extend(_with_subschemas(field))

        forms = {name: _form_of(found) for name, found in parts.items()}
        required = {name for node in _with_subschemas(self._root) for name in node.get("required", ())}
        return {
            name: form._replace(needs_text=bool(form.text_kinds) and name in required) for name, form in forms.items()
        }

    def field_names(self) -> set[str]:
        return set(self._root.get("properties", ()))

    def record_name(self, value: Any, message: str | None) -> str | None:
        return self.kind_in(b"")

    def kind_in(self, data: bytes) -> str | None:
        title = self._content.get("title") if isinstance(self._content, dict) else None
        return title if isinstance(title, str) and title else None

    def has_unnamed_kinds(self) -> bool:
        return self.kind_in(b"") is None or "oneOf" in self._content or "anyOf" in self._content

    def problems(self, writer: Self) -> list[Problem]:
        comparison = Comparison(self._size_bytes + writer._size_bytes)
        return first_problems(comparison.all_problems(self._root, writer._root, self._path), self._path)

    def encode(self, value: Any, *, as_json: bool = False) -> bytes:
        if self._flaw:
            raise DoesNotFit(f"{self._path} can't be validated. {self._flaw}")
        try:
            data = self._written(value, as_json).encode()
        except DoesNotFit:
            raise
        except Mismatch as mismatch:
            raise DoesNotFit(mismatch.message(self._path)) from None
        except (ValueError, LimitExceeded) as error:
            raise DoesNotFit(f"{self._path} can't be written as JSON: {error}.") from None
        self._read(data, as_json=as_json)  # Validate what a reader gets: tuples become lists, and keys strings.
        return data

    def _written(self, value: Any, as_json: bool) -> str:
        """Most values are plain JSON, so objects and flaws are looked for only if the encoder refuses something."""
        write = json_text.write_exactly if as_json else json_text.write
        if not is_object(value):
            with suppress(TypeError, ValueError, RecursionError):
                return write(value, ",", ":")

        if _has_object(value, 0):
            value = taken_apart(value, for_json=True)
            drop_refused_nulls(value, [self._root], Validation(MAX_STEPS))
        try:
            return write(value, ",", ":")
        except TypeError, ValueError:
            _check_is_json(value, self._path, 0)
            raise

    def decode(self, data: bytes, *, as_json: bool = False) -> Any:
        try:
            return self._read(data, as_json=as_json)
        except DoesNotFit as refusal:
            if not self._is_stored:
                raise
            try:  # Python's serializers, and ours up to 0.14, have stored records by Python's rules.
                return self._read(data, as_json=as_json, as_python=True)
            except ValueError:
                raise refusal from None

    def _read(self, data: bytes, *, as_json: bool, as_python: bool = False) -> Any:
        try:
            read = json_text.read_exactly if as_json else json_text.read
            value = read(data.decode().removeprefix("\ufeff"))
        except ValueError as error:
            raise DoesNotFit(f"{self._path} is not valid JSON: {error}.") from None
        try:
            complaint = Validation(len(data), is_record=True, as_python=as_python).complaint(self._root, value)
        except LimitExceeded as error:
            complaint = f" can't be validated: {error}"
        if complaint:
            raise DoesNotFit(f"{self._path}{complaint}.")
        return value


def _form_of(parts: list[Node]) -> FieldForm:
    types = {name for part in parts for name in part.get("type", ())} or {"string"}
    kinds = FieldKind(0)
    for name in types - {"null"}:
        kinds |= _KINDS.get(name, FieldKind.OTHER)

    text_kinds = _dates_of(parts) if kinds == FieldKind.TEXT else FieldKind(0)
    return FieldForm(kinds or FieldKind.OTHER, is_nullable="null" in types, text_kinds=text_kinds)


def _dates_of(parts: list[Node]) -> FieldKind:
    """The kinds of dates that a string's formats name. None of them if it may be other text too."""
    kinds = FieldKind(0)
    for part in parts:
        if kind := _FORMATS.get(part.format):
            kinds |= kind
        elif "string" in part.get("type", ()):
            return FieldKind(0)

    return kinds


def _with_subschemas(root: Node) -> list[Node]:
    """A node, and each that it combines or refers to, once."""
    nodes = [root]
    seen = {id(root)}
    for node in nodes:
        for part in (*node.get("allOf", ()), *node.get("anyOf", ()), *node.get("oneOf", ())):
            if id(part) not in seen:
                seen.add(id(part))
                nodes.append(part)

    return nodes


def _has_object(value: Any, depth: int) -> bool:
    if not isinstance(value, dict | list | tuple):
        return not _is_scalar(value) and is_object(value)
    if depth > MAX_DEPTH:
        raise LimitExceeded(f"it nests more than {MAX_DEPTH} levels deep")
    return any(_has_object(item, depth + 1) for item in (value.values() if isinstance(value, dict) else value))


def _check_is_json(value: Any, path: str, depth: int) -> None:
    """Raise for a value that JSON can't represent. Unlike ``json.dumps``, this names the field."""
    if depth > MAX_DEPTH:
        raise DoesNotFit(f"{path}: it nests more than {MAX_DEPTH} levels deep.")
    if not isinstance(value, dict | list | tuple):
        if not _is_scalar(value):
            raise DoesNotFit(f"{path}: JSON has no {json_text.shown(value)}.")
        return
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        if not _is_scalar(key):
            raise DoesNotFit(f"{path}: JSON has no key like {json_text.shown(key)}.")
        if not _is_scalar(item):
            _check_is_json(item, path + json_text.step_to(key), depth + 1)


def _is_scalar(value: Any) -> bool:
    return value is None or isinstance(value, str | int) or (isinstance(value, float) and math.isfinite(value))

"""Implements the `Schema` interface for Avro."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from copy import copy
from functools import partial
from typing import Any, Self

from walrusmq.schemas import json_text
from walrusmq.schemas.avro.compatibility import Comparison
from walrusmq.schemas.avro.decoder import Decoder
from walrusmq.schemas.avro.encoder import Encoder, Form
from walrusmq.schemas.avro.logical import logical_type
from walrusmq.schemas.avro.logical_changes import find_changes
from walrusmq.schemas.avro.model import Type, TypeMismatch
from walrusmq.schemas.avro.parser import Parser
from walrusmq.schemas.avro.printer import Printer
from walrusmq.schemas.avro.resolver import Resolver
from walrusmq.schemas.limits import Budget, LimitExceeded, first_problems
from walrusmq.schemas.schema import DoesNotFit, FieldForm, FieldKind, Problem, Schema

_KINDS = {
    **dict.fromkeys(("string", "bytes", "fixed", "uuid"), FieldKind.TEXT),
    **dict.fromkeys(("int", "long"), FieldKind.INTEGER),
    **dict.fromkeys(("float", "double"), FieldKind.FLOAT),
    **dict.fromkeys(("time-millis", "time-micros"), FieldKind.TIME),
    **dict.fromkeys(("timestamp-millis", "timestamp-micros"), FieldKind.TIMESTAMP),
    **dict.fromkeys(("local-timestamp-millis", "local-timestamp-micros"), FieldKind.LOCAL_TIMESTAMP),
    "boolean": FieldKind.BOOLEAN,
    "decimal": FieldKind.DECIMAL,
    "date": FieldKind.DATE,
    "null": FieldKind(0),
}


class AvroSchema(Schema):
    """An Avro schema. It may use any named type from the schemas that it references, directly or indirectly."""

    def __init__(self, text: str, references: Mapping[str, Self], *, is_strict: bool) -> None:
        self._referenced: dict[str, Type] = {}
        for reference in references.values():
            self._referenced |= reference._named
        parser = Parser(self._referenced, is_strict=is_strict)
        self._root = parser.parse(text)
        self._named: dict[str, Type] = parser.named
        self._path = self._root.name or "value"
        self._decoder: Callable[..., Decoder] = Decoder
        # Printing moves each definition to its first use, which can exceed the limits on size and depth.
        if parser.has_forward_references:
            json_text.read_schema(self.canonical())

    @classmethod
    def parse(cls, text: str, references: Mapping[str, Self]) -> Self:
        return cls(text, references, is_strict=True)

    @classmethod
    def parse_stored(cls, text: str, references: Mapping[str, Self]) -> Self:
        return cls(text, references, is_strict=False)

    def canonical(self, *, normalize: bool = False) -> str:
        return Printer(self._referenced, normalize=normalize).text(self._root)

    def identity(self, *, normalize: bool = False) -> str:
        """A text that ignores the order of attributes and aliases, and whether types are referenced or inlined."""
        return Printer((), normalize=True).text(self._root)

    def resolved(self) -> str:
        """The text with the types of its references written out, as ``format=resolved`` asks."""
        return Printer((), normalize=False).text(self._root)

    def field_forms(self, message: str | None = None) -> dict[str, FieldForm]:
        return {name: _form_of(field.type) for name, field in self._root.fields.items()}

    def field_names(self) -> set[str]:
        return set(self._root.fields)

    def problems(self, writer: Self) -> list[Problem]:
        return first_problems(Comparison().problems(self._root, writer._root, self._path), self._path)

    def logical_changes(self, old: Self) -> list[Problem]:
        """The fields whose logical types differ from those of an earlier version."""
        return first_problems(find_changes(old._root, self._root, self._path), self._path)

    def encode(self, value: Any, *, as_json: bool = False) -> bytes:
        encoder = Encoder(Form.JSON if as_json else Form.PYTHON, Budget())
        try:
            encoder.write(self._root, value)
        except TypeMismatch as mismatch:
            raise DoesNotFit(mismatch.message(self._path)) from None
        except LimitExceeded as error:
            raise DoesNotFit(f"{self._path}: {error}.") from None
        return encoder.buffer.getvalue()

    def read_as(self, reader: Self) -> Self:
        """This schema, but decoding into the reader's fields and types, with its defaults and aliases."""
        resolving = copy(self)
        resolving._decoder = partial(Resolver, reader._root)
        return resolving

    def decode(self, data: bytes, *, as_json: bool = False) -> Any:
        return self._read(self._decoder(data, as_json=as_json))

    def decode_for_class(self, data: bytes, name: str) -> Any:
        return self._read(self._decoder(data, keeps_names=True))

    def _read(self, decoder: Decoder) -> Any:
        try:
            return decoder.read_all(self._root)
        except TypeMismatch as mismatch:
            raise DoesNotFit(mismatch.message(self._path)) from None
        except LimitExceeded as error:
            raise DoesNotFit(f"{self._path}: {error}.") from None


def _form_of(type_: Type) -> FieldForm:
    branches = type_.members if type_.kind == "union" else (type_,)
    names = [logical_type(branch) or branch.kind for branch in branches]

    kinds = FieldKind(0)
    for name in names:
        kinds |= _KINDS.get(name, FieldKind.OTHER)
    return FieldForm(
        kinds or FieldKind.OTHER,
        is_nullable="null" in names,
        symbols=tuple(symbol for branch in branches for symbol in branch.symbols),
        units_per_second=1_000_000 if any(name.endswith("micros") for name in names) else 1000,
    )

"""Implements the `Schema` interface for Avro."""

from collections.abc import Mapping
from copy import copy
from functools import cached_property
from typing import Any, Self

from walrusmq.schemas import json_text
from walrusmq.schemas.avro.binary import ENDS_EARLY, read_index
from walrusmq.schemas.avro.compatibility import Comparison
from walrusmq.schemas.avro.decoder import Decoder
from walrusmq.schemas.avro.encoder import Encoder
from walrusmq.schemas.avro.logical import logical_type
from walrusmq.schemas.avro.logical_changes import find_changes
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.avro.parser import Parser
from walrusmq.schemas.avro.printer import Printer
from walrusmq.schemas.avro.renames import possible_renames
from walrusmq.schemas.avro.resolver import matching
from walrusmq.schemas.avro.unions import needs_names
from walrusmq.schemas.avro.values import Form
from walrusmq.schemas.building import Builder
from walrusmq.schemas.conversions import PLAIN, ClassMismatch, Conversion
from walrusmq.schemas.errors import DoesNotFit, Problem
from walrusmq.schemas.limits import Budget, LimitExceeded, first_problems
from walrusmq.schemas.mismatch import Mismatch
from walrusmq.schemas.objects import is_object
from walrusmq.schemas.schema import FieldForm, FieldKind, Schema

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
        self._reader = self._root
        self._decoders: dict[tuple[Conversion, bool], Decoder] = {}
        """One for plain values, one for JSON, and one for the class of the deserializer that has parsed this schema."""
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

    def possible_renames(self, old: Self) -> list[str]:
        """The records that lose a field of an earlier version, and gain another."""
        return list(possible_renames(old._root, self._root))

    def encode(self, value: Any, *, as_json: bool = False) -> bytes:
        if as_json:
            encoder = self._json_encoder
        else:
            encoder = self._object_encoder if type(value) is not dict and is_object(value) else self._encoder
        try:
            return encoder.encode(self._root, value, Budget())
        except (Mismatch, LimitExceeded) as error:
            raise _refusal(error, self._path) from None

    @cached_property
    def _encoder(self) -> Encoder:
        return Encoder(Form.PYTHON)

    @cached_property
    def _json_encoder(self) -> Encoder:
        return Encoder(Form.JSON)

    @cached_property
    def _object_encoder(self) -> Encoder:
        types = [self._root, *(field.type for named in self._named.values() for field in named.fields.values())]
        for type_ in types:
            types += type_.members
        return Encoder(Form.OBJECT, needs_names=any(map(needs_names, types)))

    def read_as(self, reader: Self) -> Self:
        """This schema, but decoding into the reader's fields and types, with its defaults and aliases."""
        resolving = copy(self)
        resolving._reader = reader._root
        resolving._decoders = {}
        return resolving

    def decode(self, data: bytes, *, as_json: bool = False) -> Any:
        try:
            return self._decoder(PLAIN, as_json).decode(data)
        except (Mismatch, LimitExceeded) as error:
            raise _refusal(error, self._path) from None

    def record_name(self, value: Any, message: str | None) -> str | None:
        return self._root.full_name or None

    def kind_in(self, data: bytes) -> str | None:
        written = self._root
        try:
            if written.kind == "union":
                written = written.members[read_index(data, 0, len(written.members), "union's branch")[0]]
            read = written if self._reader is self._root else matching(self._reader, written)
        except IndexError:
            raise DoesNotFit(f"{self._path}: {ENDS_EARLY}.") from None
        except (Mismatch, LimitExceeded) as error:
            raise _refusal(error, self._path) from None
        return read.full_name if read.kind == "record" else None

    def holds_only_dicts(self) -> bool:
        return self._reader.kind == "record"

    def build(self, data: bytes, builder: Builder) -> Any:
        try:
            return self._decoder(builder.conversion, False).decode(data)
        except ClassMismatch as mismatch:
            raise _refusal(mismatch, builder.kind.__name__) from mismatch.__cause__
        except (Mismatch, LimitExceeded) as error:
            raise _refusal(error, self._path) from None

    def _decoder(self, conversion: Conversion, as_json: bool) -> Decoder:
        if (decoder := self._decoders.get((conversion, as_json))) is None:
            decoder = Decoder(self._root, self._reader, conversion, as_json=as_json)
            self._decoders[conversion, as_json] = decoder
        return decoder


def _refusal(error: Mismatch | LimitExceeded, root: str) -> DoesNotFit:
    return DoesNotFit(error.message(root) if isinstance(error, Mismatch) else f"{root}: {error}.")


def _form_of(type_: Type) -> FieldForm:
    branches = type_.branches
    names = [logical_type(branch) or branch.kind for branch in branches]

    kinds = FieldKind(0)
    for name in names:
        kinds |= _KINDS.get(name, FieldKind.OTHER)
    return FieldForm(
        kinds or FieldKind.OTHER,
        is_nullable="null" in names,
        symbols=tuple(symbol for branch in branches for symbol in branch.symbols),
        units_per_second=1_000_000 if any(name.endswith("micros") for name in names) else 1000,
        is_single="float" in names and "double" not in names,
    )

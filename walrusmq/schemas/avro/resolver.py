"""Decodes a writer's data as a reader's schema describes it, by "Schema Resolution" in Avro's specification.

As there, only the value at hand must fit: a union's branch or a symbol that the reader lacks matters once it is used.
"""

from __future__ import annotations

import re
import struct
from decimal import Decimal
from functools import partial
from typing import Any

from walrusmq.schemas.avro import logical
from walrusmq.schemas.avro.compatibility import branch_for, has_name_of, is_promoted
from walrusmq.schemas.avro.decoder import Decoder
from walrusmq.schemas.avro.encoder import BYTES_PER_STEP, Encoder, Form
from walrusmq.schemas.avro.model import NO_DEFAULT, Field, Type, TypeMismatch
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import Budget

_BINARY = ("decimal", "big-decimal", "duration")
"""The logical types whose bytes are no text, and mean nothing without their type."""
_DIGITS = re.compile(rf"[-+]?[0-9]{{1,{logical.MAX_PRECISION}}}(?:\.[0-9]{{1,{logical.MAX_PRECISION}}})?")


class Resolver(Decoder):
    """Decodes one key or value into the reader's types. The defaults have a `Budget` of their own."""

    def __init__(self, reader: Type, data: bytes, *, as_json: bool = False, keeps_names: bool = False) -> None:
        super().__init__(data, as_json=as_json, keeps_names=keeps_names)
        self._reader = reader
        self._defaults_budget = Budget.for_input(len(data))
        self._encoded_defaults: dict[Field, bytes] = {}

    def _read_root(self, root: Type) -> Any:
        return self._resolve(self._reader, root, 0)

    def _resolve(self, reader: Type, writer: Type, depth: int) -> Any:
        self._budget.spend(depth=depth)
        if writer.kind == "union":
            writer = self._written_branch(writer)
        reader = self._matching(reader, writer)
        if writer.kind == "record":
            return self._resolve_record(reader, writer, depth)
        if writer.members:
            return self._collection(writer, depth, partial(self._resolve, reader.members[0]))
        if writer.kind == "enum":
            return self._resolve_symbol(reader, writer)
        if reader.extras or writer.extras:
            return self._resolve_logical(reader, writer)
        return self._presented(reader, self._promoted(reader, writer))

    def _resolve_logical(self, reader: Type, writer: Type) -> Any:
        """A decimal's bytes aren't its digits, so Avro's promotion between bytes and text would make up a value."""
        if _is_text(reader) and logical.logical_type(writer) == "decimal":
            return logical.to_json("decimal", logical.from_stored("decimal", writer, self._simple(writer)))
        if _is_text(writer) and logical.logical_type(reader) == "decimal":
            return self._decimal_in_text()

        return self._presented(_meaning(reader, writer), self._promoted(reader, writer))

    def _decimal_in_text(self) -> Decimal | str:
        text = self._string()
        if not _DIGITS.fullmatch(text):
            raise TypeMismatch(f"the reader's decimal can't read the writer's text {shown(text)}")
        return f"{Decimal(text):f}" if self._as_json else Decimal(text)

    def _matching(self, reader: Type, writer: Type) -> Type:
        """The reader's type, or its branch, that takes the writer's value. Raises ``TypeMismatch``."""
        found = branch_for(reader, writer, self._budget) if reader.kind == "union" else reader
        if found is None:
            raise TypeMismatch(f"the reader's union {reader} has no branch for the writer's {writer}")

        if found.kind != writer.kind:
            is_match = is_promoted(found.kind, writer.kind)
        else:
            is_match = found.full_name == writer.full_name or has_name_of(found, writer, self._budget)
        if not is_match:
            raise TypeMismatch(f"the reader's {found} can't read the writer's {writer}")
        if found.size != writer.size:
            raise TypeMismatch(f"the reader's {found} has {found.size} bytes, and the writer's has {writer.size}")
        return found

    def _resolve_record(self, reader: Type, writer: Type, depth: int) -> dict[str, Any]:
        takers = self._takers(reader, writer)
        found = {}
        for name, written in writer.fields.items():
            try:
                if (field := takers.get(name)) is None:
                    self._read(written.type, depth + 1)
                else:
                    found[field.name] = self._resolve(field.type, written.type, depth + 1)
            except TypeMismatch as mismatch:
                mismatch.keys.append(name)
                raise

        values = {
            name: found[name] if name in found else self._default(field, depth + 1)
            for name, field in reader.fields.items()
        }
        return self._as_record(reader, values)

    def _takers(self, reader: Type, writer: Type) -> dict[str, Field]:
        """The reader's field for each name that the writer may use. A field's aliases count if its name is absent."""
        renamed: dict[str, Field] = {}
        for field in reader.fields.values():
            if field.aliases and field.name not in writer.fields:
                self._defaults_budget.spend(len(field.aliases) // 8)
                written = [alias for alias in field.aliases if alias in writer.fields]
                if len(written) > 1:
                    raise TypeMismatch(f"its aliases match the writer's {written[0]} and {written[1]}", field.name)
                renamed |= dict.fromkeys(written, field)
        return reader.fields | renamed if renamed else reader.fields

    def _default(self, field: Field, depth: int) -> Any:
        """Decode the default anew for each use, so that it has the form of a written value, and is never shared."""
        if field.default is NO_DEFAULT:
            raise TypeMismatch("the writer's schema lacks it, and the reader's gives it no default", field.name)
        if field not in self._encoded_defaults:
            encoder = Encoder(Form.DEFAULT, self._defaults_budget)
            encoder.write(field.type, field.default)
            self._encoded_defaults[field] = encoder.buffer.getvalue()

        data = self._encoded_defaults[field]
        self._defaults_budget.spend(len(data) // BYTES_PER_STEP)
        decoder = Decoder(data, as_json=self._as_json, keeps_names=self._keeps_names, budget=self._defaults_budget)
        return decoder._read(field.type, depth)

    def _resolve_symbol(self, reader: Type, writer: Type) -> str:
        symbol: str = self._simple(writer)
        self._budget.spend(len(reader.symbols) // BYTES_PER_STEP)
        if symbol in reader.symbols:
            return symbol
        if reader.default_symbol is None:
            raise TypeMismatch(f"the reader's {reader} lacks {symbol}, and has no default")
        return reader.default_symbol

    def _promoted(self, reader: Type, writer: Type) -> Any:
        if reader.kind in ("string", "bytes"):  # Both are stored alike.
            return self._simple(reader)

        value = self._simple(writer)
        if reader.kind == "float" and writer.kind != "float":
            return struct.unpack("<f", struct.pack("<f", value))[0]
        return float(value) if reader.kind == "double" else value


def _meaning(reader: Type, writer: Type) -> Type:
    """The type that says what a stored value means. Raises ``TypeMismatch`` if the reader's would change that.

    If both have a logical type, only the writer's knows the unit or the scale: 12.50 must not become 1.250. A reader
    may give a meaning to a plain number, but never makes a decimal of plain bytes: any bytes would give some number.
    """
    wanted = logical.declared_type(reader)
    written = logical.declared_type(writer)
    if wanted is None and not (written in _BINARY and reader.kind == "string"):
        return reader
    if written is None and wanted != "decimal" and not (wanted in _BINARY and writer.kind == "string"):
        return reader

    converted = logical.logical_type(reader), logical.logical_type(writer)
    families = {name and logical.family_of(name) for name in converted}
    if wanted == written or (len(families) == 1 and None not in families):
        return writer
    raise TypeMismatch(f"the reader's {wanted or reader} can't read the writer's {written or writer}")


def _is_text(type_: Type) -> bool:
    return type_.kind == "string" and logical.logical_type(type_) is None

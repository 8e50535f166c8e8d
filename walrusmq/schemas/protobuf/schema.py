"""A Protobuf schema, from text or from a descriptor in base64."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from itertools import islice
from typing import Any, Self

from google.protobuf import descriptor_pb2, json_format, message_factory
from google.protobuf.message import DecodeError, EncodeError, Message

from walrusmq.schemas.limits import MAX_PROBLEMS, MAX_SCHEMA_BYTES
from walrusmq.schemas.protobuf import compatibility
from walrusmq.schemas.protobuf.linker import Names, add_built_in, link
from walrusmq.schemas.protobuf.parser import Parser
from walrusmq.schemas.protobuf.printer import Printer
from walrusmq.schemas.schema import DoesNotFit, InvalidSchema, Problem, Schema

_OWN_NAME = "default"


class ProtobufSchema(Schema):
    """One ``.proto`` file with its imports, in a descriptor pool that nothing else shares."""

    def __init__(self, file: Any, references: Mapping[str, Self], custom_options: list[Any]) -> None:
        self._file = file
        self._imports: dict[str, Any] = {}  # each after those that it imports
        file.name = _OWN_NAME
        for name in dict.fromkeys(file.dependency):
            if name in references:
                self._imports.update(references[name]._imports)
                self._imports[name] = renamed = descriptor_pb2.FileDescriptorProto()
                renamed.CopyFrom(references[name]._file)
                renamed.name = name
            else:
                add_built_in(name, self._imports)
        self._names = Names(file, self._imports)
        self._pool = link(file, self._imports, self._names, custom_options)

    @classmethod
    def parse(cls, text: str, references: Mapping[str, Self]) -> Self:
        parser = _parsed(text)
        if not isinstance(parser, Parser):
            # Through its text, so that both forms pass the same checks and the stored text always parses.
            try:
                return cls.parse(cls(parser, references, []).canonical(), references)
            except (DecodeError, TypeError, LookupError, AttributeError, UnicodeError) as error:
                raise InvalidSchema(f"the descriptor is damaged: {error}") from None
        return cls(parser.file, references, parser.custom_options)

    @classmethod
    def parse_stored(cls, text: str, references: Mapping[str, Self]) -> Self:
        """Other registries accept custom options that nothing defines. They don't change a record's bytes."""
        try:
            return cls.parse(text, references)
        except InvalidSchema:
            parser = _parsed(text)
            if not isinstance(parser, Parser):
                raise
            return cls(parser.file, references, [])

    @staticmethod
    def imports(text: str) -> list[str]:
        """The names that a text imports, built-in ones included."""
        parsed = _parsed(text)
        return list((parsed.file if isinstance(parsed, Parser) else parsed).dependency)

    def canonical(self, *, normalize: bool = False) -> str:
        return Printer(self._file, self._pool, self._names, normalize).text()

    def serialized(self) -> str:
        """The ``FileDescriptorProto`` in base64, as ``format=serialized`` asks."""
        return base64.b64encode(self._file.SerializeToString()).decode()

    def problems(self, writer: Self) -> list[Problem]:
        readers, writers = ([*each._imports.values(), each._file] for each in (self, writer))
        return list(islice(compatibility.problems(readers, writers), MAX_PROBLEMS))

    def encode(self, value: Any, *, as_json: bool = False, message: str | None = None) -> bytes:
        """``value`` is a generated message, or a dict in Protobuf's JSON mapping for ``message`` (or the first one)."""
        if isinstance(value, Message):
            message = value.DESCRIPTOR.full_name
        elif not isinstance(value, dict):
            raise DoesNotFit(f"expected a message or a dict, got {type(value).__name__}")
        indexes = [0] if message is None else self._indexes(message)
        try:
            if isinstance(value, dict):
                value = json_format.ParseDict(value, self._class(indexes)(), descriptor_pool=self._pool)
            body: bytes = value.SerializeToString()
        except (json_format.Error, EncodeError, TypeError) as error:
            raise DoesNotFit(str(error)) from None
        return b"".join(map(_zigzag, [0] if indexes == [0] else [len(indexes), *indexes])) + body

    def decode(self, data: bytes, *, as_json: bool = False, into: type[Message] | None = None) -> Any:
        """A dict in Protobuf's JSON mapping, with the schema's field names, or an instance of the class ``into``."""
        count, at = _read_zigzag(data, 0)
        indexes = []
        for _ in range(min(count, 100)):  # deeper than messages nest, so that a longer path fails below
            index, at = _read_zigzag(data, at)
            indexes.append(index)
        kind = self._class(indexes or [0])
        if into is not None and into.DESCRIPTOR.full_name != kind.DESCRIPTOR.full_name:
            raise DoesNotFit(f"the record holds a {kind.DESCRIPTOR.full_name}, not a {into.DESCRIPTOR.full_name}")
        try:
            if into is not None:
                return into.FromString(data[at:])
            return json_format.MessageToDict(
                kind.FromString(data[at:]),
                always_print_fields_with_no_presence=True,
                preserving_proto_field_name=True,
                descriptor_pool=self._pool,
            )
        except (DecodeError, json_format.Error, TypeError, ValueError) as error:
            raise DoesNotFit(f"not a {kind.DESCRIPTOR.full_name}: {error}") from None

    def _indexes(self, name: str) -> list[int]:
        indexes, messages = [], self._file.message_type
        for part in name.removeprefix(f"{self._file.package}.").split("."):
            names = [each.name for each in messages if not each.options.map_entry]
            if part not in names:
                raise DoesNotFit(f"the schema has no message {name!r}")
            indexes.append([each.name for each in messages].index(part))
            messages = messages[indexes[-1]].nested_type
        return indexes

    def _class(self, indexes: list[int]) -> Any:
        name, messages = self._file.package, self._file.message_type
        for index in indexes:
            if index < len(messages) and messages[index].options.map_entry:  # the writer doesn't count maps' entries
                messages = [each for each in messages if not each.options.map_entry]
            if index >= len(messages):
                raise DoesNotFit(f"the schema has no message at position {indexes}")
            name, messages = f"{name}.{messages[index].name}", messages[index].nested_type
        return message_factory.GetMessageClass(self._pool.FindMessageTypeByName(name.lstrip(".")))


def _parsed(text: str) -> Any:
    """The parser that has read the text, or the descriptor that the text holds in base64."""
    if len(text.encode(errors="replace")) > MAX_SCHEMA_BYTES:
        raise InvalidSchema(f"the schema is longer than {MAX_SCHEMA_BYTES} bytes")
    text = text.removeprefix("\ufeff")
    if not text.strip():
        raise InvalidSchema("the schema is empty")
    if re.fullmatch(r"[A-Za-z0-9+/]+=*", text.strip()):
        try:
            return descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text))
        except (ValueError, DecodeError):
            raise InvalidSchema("neither .proto text nor a FileDescriptorProto in base64") from None
    parser = Parser(text)
    parser.parse()
    return parser


def _zigzag(number: int) -> bytes:
    number, result = number << 1, bytearray()
    while number > 127:
        result.append(number & 127 | 128)
        number >>= 7
    return bytes([*result, number])


def _read_zigzag(data: bytes, at: int) -> tuple[int, int]:
    number = 0
    for count, byte in enumerate(data[at : at + 5]):
        number |= (byte & 127) << 7 * count
        if byte < 128 and not number & 1:
            return number >> 1, at + count + 1
    raise DoesNotFit("the record's message indexes are damaged")

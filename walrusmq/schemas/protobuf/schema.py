"""Implements the `Schema` interface for Protobuf. A schema is ``.proto`` text, or a descriptor in base64.

``positions`` explains a message's *position*, and why clients disagree about counting a map's *entry*.
"""

import base64
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from typing import Any, Self

from google.protobuf import descriptor_pb2, json_format, message_factory
from google.protobuf.message import DecodeError, EncodeError, Message

from walrusmq.schemas.building import Builder
from walrusmq.schemas.errors import AmbiguousMessage, DoesNotFit, InvalidSchema, Problem
from walrusmq.schemas.limits import MAX_PROBLEMS, MAX_SCHEMA_BYTES
from walrusmq.schemas.objects import MAX_CACHED_CLASSES, is_object
from walrusmq.schemas.protobuf import compatibility
from walrusmq.schemas.protobuf.linker import Names, add_built_in, link, loadable, loadable_name
from walrusmq.schemas.protobuf.parser import Parser
from walrusmq.schemas.protobuf.positions import Positions
from walrusmq.schemas.protobuf.printer import Printer
from walrusmq.schemas.protobuf.python_values import fields_of, with_objects_as_json
from walrusmq.schemas.schema import FieldForm, FieldKind, Schema

_OWN_NAME = "default"
_META_FILE = "confluent/meta.proto"
_FIRST = (0,)
"""The position of a file's first message. A record names it with one zero."""


class ProtobufSchema(Schema):
    """One ``.proto`` file with its imports, in a descriptor pool that nothing else shares."""

    def __init__(self, parser: Parser, references: Mapping[str, Self]) -> None:
        self._file = file = parser.file
        self._references = references
        self._imports: dict[str, Any] = {}  # in dependency order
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
        self._pool = link(file, self._imports, self._names, parser.custom_options)
        self.positions = Positions(file, parser.implied_entries)
        self._writings: dict[str | None, tuple[bytes, Any]] = {}
        self._found: dict[tuple[int, ...], list[Any]] = {}
        """Finding a message takes longer than encoding it. These keep what was found, by name and by position."""
        self._top_level_names = {message.name for message in file.message_type}
        self._lacks_meta_import = ".confluent.Meta" not in self._names.kinds and any(
            option.path[0].lstrip("(.").startswith("confluent.") for option in parser.custom_options
        )

    @classmethod
    def parse(cls, text: str, references: Mapping[str, Self]) -> Self:
        parser = _parsed(text)
        if _is_descriptor(text):
            # Print the descriptor and parse the result, so that both forms get the same checks and the stored text
            # parses.
            try:
                return cls.parse(cls(parser, references).canonical(), references)
            except (DecodeError, TypeError, LookupError, AttributeError, UnicodeError) as error:
                raise InvalidSchema(f"the descriptor is damaged: {error}") from None
        return cls(parser, references)

    @staticmethod
    def imports(text: str) -> list[str]:
        """The names that a text imports, built-in ones included."""
        return list(_parsed(text).file.dependency)

    def canonical(self, *, normalize: bool = False) -> str:
        # When a Java client asks for normalization, it never counts map entries, whether it sent text or a descriptor.
        entries = self.positions.map_entries() if normalize else self.positions.foldable_entries()
        return Printer(self._file, self._pool, self._names, entries, normalize).text()

    def identity(self, *, normalize: bool = False) -> str:
        """A key for lookups. Two texts whose messages have different positions always get different keys."""
        return Printer(self._file, self._pool, self._names, self.positions.foldable_entries(), normalize).text()

    def field_forms(self, message: str | None = None) -> dict[str, FieldForm]:
        kind, *_ = self._classes(self._position(message))

        forms = {}
        for field in kind.DESCRIPTOR.fields:
            symbols = tuple(field.enum_type.values_by_name) if field.enum_type else ()
            is_single = field.cpp_type == field.CPPTYPE_FLOAT
            form = FieldForm(_kind_of(field), field.has_presence, symbols, is_single=is_single)
            forms[field.name] = forms[field.json_name] = form

        return forms

    def field_names(self) -> set[str]:
        return {field.name for message in self._file.message_type for field in message.field}

    def serialized(self) -> str:
        """The ``FileDescriptorProto`` in base64, as ``format=serialized`` asks."""
        whole = self
        if self._lacks_meta_import:  # Clients need Confluent's options, such as the tags of encrypted fields.
            whole = self.parse(f'{self.canonical()}import "{_META_FILE}";', self._references)
        return base64.b64encode(loadable(whole._file, whole._imports).SerializeToString()).decode()

    def with_maps(self) -> str:
        """The text with every map entry written as ``map<K, V>``, even if that changes a position for Java."""
        return Printer(self._file, self._pool, self._names, self.positions.map_entries(), False).text()

    def counterpart(self) -> str:
        """Return the descriptor form of a schema that came as text, and the reverse.

        A registry stores the two forms as different schemas if a nested message follows a map.
        """
        text = self.with_maps()
        return self.serialized() if text == self.canonical() else text

    def settle(self, count_map_entries: bool) -> None:
        """See `Positions.settle`."""
        self.positions.settle(count_map_entries)
        self._writings.clear()
        self._found.clear()

    def has_agreed_position(self, message: str) -> bool:
        """Whether all clients give this message the same position. Raises ``DoesNotFit`` if it doesn't exist."""
        return len(set(self.positions.readings(self.positions.indexes_of(message)))) == 1

    def problems(self, writer: Self) -> list[Problem]:
        readers, writers = ([*schema._imports.values(), schema._file] for schema in (self, writer))
        return list(islice(compatibility.problems(readers, writers), MAX_PROBLEMS))

    def encode(self, value: Any, *, as_json: bool = False, message: str | None = None) -> bytes:
        """Encode an instance of a generated class, an object, or a dict in Protobuf's JSON mapping.

        For the last two, ``message`` names the message type. The default is the top-level message with the name of the
        object's class, or else the schema's first message.
        """
        if isinstance(value, Message):
            message = value.DESCRIPTOR.full_name
        elif is_object(value):
            message = message or self._top_level(type(value).__name__)
        elif not isinstance(value, dict):
            raise DoesNotFit(f"expected a message, a dict, a dataclass or a pydantic model, got {type(value).__name__}")

        prefix, kind = self._writings.get(message) or self._writing(message)
        try:
            body: bytes = (value if isinstance(value, Message) else self._filled(kind, value)).SerializeToString()
        except (json_format.Error, EncodeError, TypeError) as error:
            raise DoesNotFit(str(error)) from None
        return prefix + body

    def _writing(self, message: str | None) -> tuple[bytes, Any]:
        """The bytes that name a message in a record, and its class."""
        position = self._position(message)
        kind, *others = self._classes(position)
        if others:
            raise DoesNotFit(
                f"Java would read a {message} as a {others[0].DESCRIPTOR.full_name}, because the schema declares it "
                "after a map. Name it as `message` and let the serializer register it, "
                "or pass count_map_entries=True if no Java client reads it"
            )

        prefix = b"".join(map(_zigzag, position if position == _FIRST else (len(position), *position)))
        return self._writings.setdefault(message, (prefix, kind))

    def _filled(self, kind: Any, value: Any) -> Any:
        """Few dicts hold objects, so those are looked for only if the library refuses something."""
        if isinstance(value, dict):
            with suppress(json_format.Error, TypeError):
                return json_format.ParseDict(value, kind(), descriptor_pool=self._pool)

        value = with_objects_as_json(kind.DESCRIPTOR, value, kind.DESCRIPTOR.name)
        return json_format.ParseDict(value, kind(), descriptor_pool=self._pool)

    def decode(self, data: bytes, *, as_json: bool = False, into: Any = None) -> Any:
        """Decode a record into an instance of the class ``into``.

        Without ``into``, the result is a dict in Protobuf's JSON mapping, with the schema's field names.
        """
        kinds, at = self._possible_classes(data)
        if into is not None and _is_same_message(into, kinds[0]):  # A generated class counts the entries.
            return self._read(kinds[0], data[at:], into)

        names = [kind.DESCRIPTOR.full_name for kind in kinds]
        if into is not None and into.DESCRIPTOR.full_name not in names:
            raise DoesNotFit(f"the record holds a {' or a '.join(names)}, not a {into.DESCRIPTOR.full_name}")
        if into is None:
            value = self._read(kinds[0], data[at:], None)
            if len(kinds) == 1 or self._read(kinds[1], data[at:], None) == value:
                return value
        raise AmbiguousMessage(
            f"the record holds a {names[0]}, or a {names[1]} if Java wrote it, because the schema declares them "
            "after a map. A SchemaDeserializer reads the first with count_map_entries=True, and the second with False"
        )

    def record_name(self, value: Any, message: str | None) -> str:
        if isinstance(value, Message):
            return str(value.DESCRIPTOR.full_name)
        message = message or (self._top_level(type(value).__name__) if is_object(value) else None)
        return str(self._classes(self._position(message))[0].DESCRIPTOR.full_name)

    def kind_in(self, data: bytes) -> str:
        (kind, *_), _ = self._possible_classes(data)
        return str(kind.DESCRIPTOR.full_name)

    def holds_only_dicts(self) -> bool:
        return self._file.package != "google.protobuf"  # A Timestamp, for example, is text.

    def build(self, data: bytes, builder: Builder) -> Any:
        return builder.build(self.decode_for_class(data, builder.kind.__name__))

    def decode_for_class(self, data: bytes, name: str) -> Any:
        """Decode a value for the class with this name. Messages keep their names, as `Fields`."""
        (kind, *others), at = self._possible_classes(data)
        if others:
            self.decode(data)  # It raises unless both messages read the same.
        if self._top_level(name) and name != kind.DESCRIPTOR.name:
            raise DoesNotFit(f"the record holds a {kind.DESCRIPTOR.name}, not a {name}")
        message = self._read(kind, data[at:], kind)
        try:
            return fields_of(message)
        except (json_format.Error, TypeError, ValueError, OverflowError) as error:
            raise DoesNotFit(f"not a {kind.DESCRIPTOR.full_name}: {error}") from None

    def _top_level(self, name: str) -> str | None:
        """The name, if a top-level message has it."""
        return name if name in self._top_level_names else None

    def _possible_classes(self, data: bytes) -> tuple[list[Any], int]:
        """The one or two messages that a record may hold, and where its body begins."""
        if data and not data[0]:
            return self._classes(_FIRST), 1

        count, at = _read_zigzag(data, 0)
        indexes = []
        for _ in range(min(count, 100)):  # messages never nest this deeply, so a longer path fails below
            index, at = _read_zigzag(data, at)
            indexes.append(index)
        kinds = self._classes(tuple(indexes) or _FIRST)
        if len(kinds) > 1:
            kinds = [kind for kind in kinds if _has_all_fields(kind, data[at:])] or kinds
        return kinds, at

    def _read(self, kind: Any, body: bytes, into: type[Message] | None) -> Any:
        try:
            if into is not None:
                return into.FromString(body)
            return json_format.MessageToDict(
                kind.FromString(body),
                always_print_fields_with_no_presence=True,
                preserving_proto_field_name=True,
                descriptor_pool=self._pool,
            )
        except (DecodeError, json_format.Error, TypeError, ValueError) as error:
            raise DoesNotFit(f"not a {kind.DESCRIPTOR.full_name}: {error}") from None

    def _position(self, message: str | None) -> tuple[int, ...]:
        return _FIRST if message is None else tuple(self.positions.indexes_of(message))

    def _classes(self, position: tuple[int, ...]) -> list[Any]:
        """The classes of the one or two messages that clients mean by a position."""
        if found := self._found.get(position):
            return found

        indexes = list(position)
        names = [loadable_name(name[1:]) for name in dict.fromkeys(self.positions.readings(indexes)) if name]
        if not names:
            raise DoesNotFit(f"the schema has no message at position {indexes}")
        found = [message_factory.GetMessageClass(self._pool.FindMessageTypeByName(name)) for name in names]
        return self._found.setdefault(position, found)


@lru_cache(MAX_CACHED_CLASSES)
def _is_same_message(generated: Any, own: Any) -> bool:
    return bool(generated.DESCRIPTOR.full_name == own.DESCRIPTOR.full_name)


def _has_all_fields(kind: Any, data: bytes) -> bool:
    """Whether a message's class knows each field in the data."""
    try:
        message = kind.FromString(data)
    except DecodeError:
        return False
    size_bytes = len(message.SerializePartialToString())
    message.DiscardUnknownFields()
    return len(message.SerializePartialToString()) == size_bytes


def _is_descriptor(text: str) -> bool:
    return bool(re.fullmatch(r"\ufeff?\s*[A-Za-z0-9+/]+=*\s*", text))


def _parsed(text: str) -> Parser:
    """A parser with the file that the text defines, or that it holds in base64."""
    if len(text.encode(errors="replace")) > MAX_SCHEMA_BYTES:
        raise InvalidSchema(f"the schema is longer than {MAX_SCHEMA_BYTES} bytes")
    text = text.removeprefix("\ufeff")
    if not text.strip():
        raise InvalidSchema("the schema is empty")
    if _is_descriptor(text):
        parser = Parser("")
        try:
            parser.file.ParseFromString(base64.b64decode(text))
        except ValueError, DecodeError:
            raise InvalidSchema("neither .proto text nor a FileDescriptorProto in base64") from None
        return parser
    parser = Parser(text)
    parser.parse()
    return parser


def _zigzag(number: int) -> bytes:
    number = number << 1
    result = bytearray()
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


def _kind_of(field: Any) -> FieldKind:
    is_repeated = field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED
    if is_repeated or field.enum_type:
        return FieldKind.OTHER

    if message := field.message_type:
        if message.file.name == "google/protobuf/wrappers.proto":
            return _kind_of(message.fields_by_name["value"])
        return FieldKind.TIMESTAMP if message.full_name == "google.protobuf.Timestamp" else FieldKind.OTHER

    kinds = {
        field.CPPTYPE_STRING: FieldKind.TEXT,
        field.CPPTYPE_BOOL: FieldKind.BOOLEAN,
        field.CPPTYPE_FLOAT: FieldKind.FLOAT,
        field.CPPTYPE_DOUBLE: FieldKind.FLOAT,
    }
    return kinds.get(field.cpp_type, FieldKind.INTEGER)

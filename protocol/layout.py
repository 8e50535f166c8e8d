"""Builds a plain construct from a declaration and a version. This is the reference for the wire format.

``layout(ProduceRequest, 9)`` parses and builds a ``ProduceRequest`` using only the ``construct`` library. Each declared
class becomes a ``construct.Struct`` inside a `StructAdapter`, which converts to and from objects. The struct's members
are the declared fields in order, with `Absent` for fields that the version lacks. Flexible versions end with
`TaggedFields`. The compilers walk this same tree to generate fast code.
"""

from io import BytesIO
from typing import Any

from construct import Adapter, Construct, ConstructError, Struct, stream_read, stream_write

from walrusmq.protocol.errors import MalformedMessage, UnsupportedField, UnsupportedVersion, ValueOutOfRange
from walrusmq.protocol.primitives import (
    MAX_LENGTH,
    Array,
    OrNull,
    Prefixed,
    RecordBytes,
    Uvarint,
    remaining_bytes,
    spend,
)
from walrusmq.protocol.schema import Field, is_declared, schema_of

TAGGED_FIELDS = "(tagged fields)"
"""The name of the last member of a flexible struct. No field can have this name."""
MIN_TAGGED_FIELD_BYTES = 2
MAX_REQUEST_ELEMENTS = 1 << 17
"""The limit on array elements and tagged fields in a request.

Each can be as small as two bytes on the wire, but costs about a microsecond and a hundred bytes of memory. Without a
limit, a frame of 100 MiB could stop a node for a minute, and fill its memory. The limit is ten times what a client of
10,000 partitions sends.
"""


class Absent(Construct):  # type: ignore[misc]
    """A field that the version doesn't have: no bytes, read as its default."""

    def __init__(self, field: Field) -> None:
        super().__init__()
        self.field = field
        self.flagbuildnone = True

    def _parse(self, stream: BytesIO, context: Any, path: str) -> Any:
        return self.field.make_default()

    def _build(self, value: Any, stream: BytesIO, context: Any, path: str) -> Any:
        if not self.field.ignorable and value != self.field.default:
            raise UnsupportedField(f"{path}: this version can't carry {value!r}")
        return value


class TaggedField:
    """A tagged field in a version: its declaration, and how its value is written."""

    __slots__ = ("field", "subcon", "tag")

    def __init__(self, field: Field, subcon: Any) -> None:
        assert field.tag is not None, f"{field.name} is tagged, but has no tag"
        assert not isinstance(subcon, RecordBytes), f"{field.name}: records can't be tagged, as they aren't copied"
        self.tag = field.tag
        self.field = field
        self.subcon = subcon


class TaggedFields(Construct):  # type: ignore[misc]
    """The tagged fields that end each struct in a flexible version (KIP-482). Parses to the values by name.

    Like Kafka's reader, this accepts tags in any order, and keeps the last value of a repeated tag. Unlike Kafka's, it
    refuses a value that doesn't match its declared size. Unknown tags are skipped.
    """

    def __init__(self, fields: list[TaggedField]) -> None:
        super().__init__()
        self.fields = sorted(fields, key=lambda tagged: tagged.tag)
        self.by_tag = {tagged.tag: tagged for tagged in fields}

    def _parse(self, stream: BytesIO, context: Any, path: str) -> dict[str, Any]:
        values = {tagged.field.name: tagged.field.make_default() for tagged in self.fields}
        count = Uvarint._parse(stream, context, path)
        if count * MIN_TAGGED_FIELD_BYTES > remaining_bytes(stream):
            raise MalformedMessage(f"{path}: {count} tagged fields, but {remaining_bytes(stream)} bytes are left")
        spend(context, count, path)

        for _ in range(count):
            tag = Uvarint._parse(stream, context, path)
            size = Uvarint._parse(stream, context, path)
            if size > remaining_bytes(stream):
                raise MalformedMessage(f"{path}: tag {tag} has {size} bytes, but {remaining_bytes(stream)} are left")

            known = self.by_tag.get(tag)
            if known is None:
                stream_read(stream, size, path)
                continue

            end = stream.tell() + size
            values[known.field.name] = known.subcon._parse(stream, context, f"{path} -> {known.field.name}")
            if stream.tell() != end:
                raise MalformedMessage(f"{path} -> {known.field.name}: the value isn't {size} bytes long")
        return values

    def _build(self, values: dict[str, Any], stream: BytesIO, context: Any, path: str) -> Any:
        present = [tagged for tagged in self.fields if values[tagged.field.name] != tagged.field.default]
        Uvarint._build(len(present), stream, context, path)
        for tagged in present:
            inner = BytesIO()
            tagged.subcon._build(values[tagged.field.name], inner, context, f"{path} -> {tagged.field.name}")
            Uvarint._build(tagged.tag, stream, context, path)
            Uvarint._build(len(inner.getvalue()), stream, context, path)
            stream_write(stream, inner.getvalue(), len(inner.getvalue()), path)
        return values


class StructAdapter(Adapter):  # type: ignore[misc]
    """Converts between an object of a declared class and the container that its ``Struct`` parses and builds."""

    def __init__(self, cls: type, subcon: Struct) -> None:
        super().__init__(subcon)
        self.cls = cls
        self.fields = schema_of(cls).fields
        self.names = [declared.name for declared in self.fields]

    def _decode(self, container: Any, context: Any, path: str) -> Any:
        values = {**container, **container.get(TAGGED_FIELDS, {})}
        return self.cls(**{name: values[name] for name in self.names})

    def _encode(self, value: Any, context: Any, path: str) -> dict[str, Any]:
        if not isinstance(value, self.cls):
            raise ValueOutOfRange(f"{path}: {type(value).__name__} instead of {self.cls.__name__}")
        values = {name: getattr(value, name) for name in self.names}
        return {**values, TAGGED_FIELDS: values}


_LAYOUTS: dict[tuple[type, int], StructAdapter] = {}


def layout(cls: type, version: int) -> StructAdapter:
    """The construct of a message in a version; made once. Raises UnsupportedVersion."""
    known = _LAYOUTS.get((cls, version))
    if known is None:
        schema = schema_of(cls)
        if version not in schema.versions:
            raise UnsupportedVersion(f"{schema.name} has no version {version}")
        known = _LAYOUTS[cls, version] = _resolve_struct(cls, version, version in schema.flexible)
    return known


def parse(construct: StructAdapter, data: bytes) -> tuple[Any, int]:
    """Parse with construct alone. Returns the message and where it ended. Raises MalformedMessage."""
    stream = BytesIO(data)
    try:
        message = construct.parse_stream(stream, elements_left=max_elements(construct))
    except ConstructError as error:
        raise MalformedMessage(_one_line(error)) from None
    return message, stream.tell()


def max_elements(construct: StructAdapter) -> int:
    """How many elements and tagged fields a message may have. Only requests, which are untrusted, get a low limit."""
    return MAX_REQUEST_ELEMENTS if schema_of(construct.cls).kind == "request" else MAX_LENGTH


def build(construct: StructAdapter, message: Any) -> bytes:
    """Build with construct alone. Raises a subclass of UnencodableMessage."""
    try:
        data: bytes = construct.build(message)
    except ConstructError as error:
        raise ValueOutOfRange(_one_line(error)) from None
    return data


def _one_line(error: ConstructError) -> str:
    return " ".join(str(error).removeprefix("Error in path ").split())


def _resolve_struct(cls: type, version: int, flexible: bool) -> StructAdapter:
    members: list[Any] = []
    tagged: list[TaggedField] = []
    for field in schema_of(cls).fields:
        if version in field.tagged and flexible:
            tagged.append(TaggedField(field, _resolve_type(field, version, flexible)))
        elif version in field.versions:
            members.append(field.name / _resolve_type(field, version, flexible))
        else:
            members.append(field.name / Absent(field))
    if flexible:
        members.append(TAGGED_FIELDS / TaggedFields(tagged))
    return StructAdapter(cls, Struct(*members))


def _resolve_type(field: Field, version: int, flexible: bool) -> Any:
    nullable = version in field.nullable
    compact = flexible if field.flexible is None else version in field.flexible
    if is_declared(field.type):
        inner = _resolve_struct(field.type, version, flexible)
        return OrNull(inner, is_tagged=version in field.tagged) if nullable else inner
    if isinstance(field.type, Array):
        return field.type.with_element(_resolve_element(field.type.element, version, flexible, compact)).resolve_form(
            compact=compact, nullable=nullable
        )
    return _resolve_plain(field.type, compact, nullable)


def _resolve_element(element: Any, version: int, flexible: bool, compact: bool) -> Any:
    # An array may be nullable, but its elements never are.
    if is_declared(element):
        return _resolve_struct(element, version, flexible)
    return _resolve_plain(element, compact, nullable=False)


def _resolve_plain(primitive: Any, compact: bool, nullable: bool) -> Any:
    return primitive.resolve_form(compact=compact, nullable=nullable) if isinstance(primitive, Prefixed) else primitive

"""Generates the Python function that encodes a message, from its layout (see ``layout``). `Codec` uses this.

In the generated code, ``o`` is the list of output bytes, ``n`` is a length or count, and ``s`` is the content to write
next. ``left`` is how many more array elements may be written without a pause. For longer messages, each encoder has a
second form: a generator that yields after each element.
"""

import struct
from collections.abc import Callable, Generator
from typing import Any

from construct import FormatField

from walrusmq.protocol.compiler import UUID_FORMAT, FieldRun, format_character
from walrusmq.protocol.errors import LongMessage, UnencodableMessage, ValueOutOfRange
from walrusmq.protocol.layout import Absent, StructAdapter, TaggedFields, build
from walrusmq.protocol.packed import PACKED_PER_ELEMENT, EncodedElement
from walrusmq.protocol.primitives import (
    MAX_LENGTH,
    ZERO_UUID,
    Array,
    Blob,
    OrNull,
    Prefixed,
    RecordBytes,
    SignedVarint,
    Text,
    UnsignedVarint,
    UuidBytes,
    write_uvarint,
)
from walrusmq.protocol.schema import is_declared
from walrusmq.protocol.source import Source

type Encoder = Callable[..., None]
type SteppedEncoder = Callable[..., Generator[None]]

PIECES_PER_PART = 4096
"""The pieces of a long message are joined in groups of this size, since joining millions at once takes long."""


def compile_encoder(layout: StructAdapter, label: str) -> Encoder:
    """Make ``encode_parts(message, parts, left=…)`` for a layout: appends bytes, and values of ``records`` fields."""
    return _EncoderWriter(layout, label).write()


def compile_stepped_encoder(layout: StructAdapter, label: str) -> SteppedEncoder:
    """Make the encoder as a generator function, which yields after each element."""
    return _EncoderWriter(layout, label, in_steps=True).write()


def explain(layout: StructAdapter, message: Any, error: Exception) -> UnencodableMessage:
    """Get a precise error for a message that failed to encode, by encoding it again with ``construct``."""
    try:
        build(layout, message)
    except UnencodableMessage as named:
        return named
    return ValueOutOfRange(str(error))


def long_length(length: int, max_length: int) -> bytes:
    """Write a compact length (one more than the length) that takes several bytes."""
    if length > max_length + 1:
        raise ValueOutOfRange(f"length {length - 1} is above {max_length}")
    if length < 1 << 14:
        return bytes((length & 0x7F | 0x80, length >> 7))
    if length < 1 << 21:
        return bytes((length & 0x7F | 0x80, length >> 7 & 0x7F | 0x80, length >> 14))
    return write_uvarint(length)


_SHARED_NAMES = {
    "EncodedElement": EncodedElement,
    "LongMessage": LongMessage,
    "BYTE": tuple(bytes((value,)) for value in range(0x80)),
    "StructError": struct.error,
    "explain": explain,
    "join": b"".join,
    "long_length": long_length,
    "pack": struct.pack,
    "write_uvarint": write_uvarint,
}


class _EncoderWriter:
    def __init__(self, layout: StructAdapter, label: str, *, in_steps: bool = False) -> None:
        self.layout = layout
        self.label = label
        self.in_steps = in_steps
        self.source = Source()
        self.source.namespace.update(_SHARED_NAMES, LAYOUT=layout)
        self.is_tagged = False
        """Whether a tagged field is being written. Those are small, and each has its own function."""
        self.run = FieldRun()
        self.pending_functions: list[Callable[[], None]] = []

    def write(self) -> Callable[..., Any]:
        source = self.source
        parameters = "message, parts" if self.in_steps else f"message, parts, left={MAX_LENGTH}"
        with source.block(f"def encode_parts({parameters}):"):
            if self.in_steps:
                source.line("yield")
            source.line("start = len(parts)")
            source.line("o = []")

            with source.block("try:"):
                self._members(self.layout, "message")
                self._flush()
                with source.block("if o:"):
                    source.line("parts.append(join(o))")
            if not self.in_steps:
                with source.block("except LongMessage:"):
                    source.line("del parts[start:]")
                    source.line("raise")
            with source.block("except (StructError, TypeError, AttributeError, ValueError, OverflowError) as error:"):
                source.line("del parts[start:]")
                source.line("raise explain(LAYOUT, message, error) from None")

        self.is_tagged = True
        while self.pending_functions:
            self.pending_functions.pop()()
        return source.function("encode_parts", self.label)

    def _members(self, layout: StructAdapter, message: str) -> None:
        for member in layout.subcon.subcons:
            if isinstance(member.subcon, TaggedFields):
                self._tagged_fields(member.subcon, message)
            else:
                self._value(member.subcon, f"{message}.{member.name}")

    def _value(self, construct: Any, expression: str) -> None:
        match construct:
            case FormatField():
                self.run.add(format_character(construct), expression)
            case UuidBytes():
                self._uuid(expression)
            case Absent():
                self._absent(construct, expression)
            case Text() | Blob():
                self._content(construct, expression)
            case Array():
                self._elements(construct, expression)
            case StructAdapter():
                inner = self.source.fresh("m")
                self.source.line(f"{inner} = {expression}")
                self._members(construct, inner)
            case OrNull():
                self._nullable_struct(construct, expression)
            case UnsignedVarint():
                self._flush()
                name = self.source.constant("signed" if isinstance(construct, SignedVarint) else "unsigned", construct)
                self.source.line(f"o.append({name}.build({expression}))")
            case _:
                raise TypeError(f"can't generate an encoder for {construct!r}")

    def _flush(self) -> None:
        """Write code that packs the pending fixed-width fields with one ``struct`` call."""
        format, items = self.run.pop_all()
        if format:
            self.source.line(f"o.append({self._pack(format, items)})")

    def _flush_with(self, condition: str, format: str, item: str | None, otherwise: str) -> None:
        """Write code for the pending fields and one more item.

        If ``condition`` holds at run time, the item is packed with them. If not, the expression ``otherwise`` encodes
        it.
        """
        run, items = self.run.pop_all()
        more = [] if item is None else [item]
        if not run:
            short = f"BYTE[{item}]" if item else self._pack(format, more)
            self.source.line(f"o.append({short} if {condition} else {otherwise})")
            return
        with self.source.block(f"if {condition}:"):
            self.source.line(f"o.append({self._pack(run + format, items + more)})")
        with self.source.block("else:"):
            self.source.line(f"o.append({self._pack(run, items)})")
            self.source.line(f"o.append({otherwise})")

    def _pack(self, format: str, items: list[str]) -> str:
        if not items:
            return repr(struct.pack(">" + format))
        return f"{self.source.struct_method('pack', format)}({', '.join(items)})"

    def _uuid(self, expression: str) -> None:
        value = self.source.fresh("u")
        self.source.line(f"{value} = {expression}")
        # struct would truncate or pad a value of the wrong length.
        with self.source.block(f"if len({value}) != {len(ZERO_UUID)}:"):
            self.source.line("raise ValueError('a UUID has 16 bytes')")
        self.run.add(UUID_FORMAT, value)

    def _absent(self, construct: Absent, expression: str) -> None:
        if not construct.field.ignorable:
            with self.source.block(f"if {self._differs(construct.field, expression)}:"):
                self.source.line("raise ValueError('the version has no such field')")

    def _differs(self, field: Any, expression: str) -> str:
        """An expression for "the value isn't the default". Most structs are the shared default, so it tests ``is``."""
        default = self.source.constant("default", field.default)
        if is_declared(field.type) and field.default is not None:
            return f"{expression} is not {default} and {expression} != {default}"
        return f"{expression} is not None" if field.default is None else f"{expression} != {default}"

    def _length(self, construct: Prefixed) -> None:
        """Write code that encodes the pending fields and the length ``n``.

        In the compact form, ``n`` is the length plus one.
        """
        if construct.compact:
            self._flush_with("n < 128", "B", "n", f"long_length(n, {construct.max_length})")
        else:
            self.run.add(format_character(construct.plain_length), "n")
            self._flush()

    def _content(self, construct: Text | Blob, expression: str) -> None:
        source = self.source
        more = " + 1" if construct.compact else ""
        value = self._text(construct, expression) if isinstance(construct, Text) else expression
        if construct.nullable:
            source.line(f"s = {expression}")
            with source.block("if s is None:"):
                source.line(f"n, s = {0 if construct.compact else -1}, b''")
            with source.block("else:"):
                if isinstance(construct, Text):
                    source.line(f"s = {self._text(construct, 's')}")
                source.line(f"n = len(s){more}")
        else:
            source.line(f"s = {value}")
            source.line(f"n = len(s){more}")

        self._length(construct)
        if isinstance(construct, RecordBytes):
            with source.block(f"if n > {1 if construct.compact else 0}:"):
                source.line("parts.append(join(o))")
                source.line("parts.append(s)")
                source.line("o = []")
        else:
            source.line("o.append(s)")

    def _text(self, construct: Text, expression: str) -> str:
        if type(construct) is Text:
            return f"{expression}.encode()"
        return f"{self.source.constant('text', construct)}.encode_text({expression})"

    def _elements(self, construct: Array, expression: str) -> None:
        source = self.source
        more = " + 1" if construct.compact else ""
        elements = source.fresh("a")
        source.line(f"{elements} = {expression}")
        if construct.nullable:
            source.line(f"n = {0 if construct.compact else -1} if {elements} is None else len({elements}){more}")
        else:
            source.line(f"n = len({elements}){more}")
        self._length(construct)

        if isinstance(construct.element, FormatField):
            with source.block(f"if {elements}:"):
                character = format_character(construct.element)
                source.line(f"o.append(pack(f'>{{len({elements})}}{character}', *{elements}))")
            return

        self._spend(f"n // {PACKED_PER_ELEMENT}" if construct.is_repetitive else "n")
        element = source.fresh("m")
        with source.block(f"for {element} in {elements}{' or ()' if construct.nullable else ''}:"):
            if construct.is_repetitive:
                with source.block(f"if type({element}) is EncodedElement:"):
                    source.line(f"o.append({element})")
                    self._end_step()
                    source.line("continue")
                self._spend("1")

            if isinstance(construct.element, StructAdapter):
                self._members(construct.element, element)
            else:
                self._value(construct.element, element)
            self._flush()
            self._end_step()

    def _spend(self, elements: str) -> None:
        """Write code that counts elements towards the limit on what is written in one go."""
        if not self.in_steps and not self.is_tagged:
            self.source.line(f"left -= {elements}")
            with self.source.block("if left < 0:"):
                self.source.line("raise LongMessage")

    def _end_step(self) -> None:
        if self.in_steps and not self.is_tagged:
            with self.source.block(f"if len(o) > {PIECES_PER_PART}:"):
                self.source.line("parts.append(join(o))")
                self.source.line("o = []")
            self.source.line("yield")

    def _nullable_struct(self, construct: OrNull, expression: str) -> None:
        source = self.source
        inner = self.source.fresh("m")
        self._flush()
        source.line(f"{inner} = {expression}")
        with source.block(f"if {inner} is None:"):
            source.line(f"o.append({struct.pack('>b', construct.null_marker)!r})")
        with source.block("else:"):
            source.line("o.append(b'\\x01')")
            self._members(construct.subcon, inner)
            self._flush()

    def _tagged_fields(self, construct: TaggedFields, message: str) -> None:
        if not construct.fields:
            self.run.add("x")
            return
        name = self.source.fresh("tagged_fields")
        self.pending_functions.append(lambda: self._tagged_fields_function(name, construct))
        defaults = " and ".join(self._is_plainly_default(tagged.field, message) for tagged in construct.fields)
        self._flush_with(defaults, "x", None, f"{name}({message})")

    def _is_plainly_default(self, field: Any, message: str) -> str:
        """A cheap condition that holds for nearly all default values, and for no others."""
        expression = f"{message}.{field.name}"
        default = self.source.constant("default", field.default)
        if field.default is None or is_declared(field.type):
            return f"{expression} is {default}"
        return f"{expression} == {default}"

    def _tagged_fields_function(self, name: str, construct: TaggedFields) -> None:
        source = self.source
        with source.block(f"def {name}(message):"):
            source.line("fields = []")
            for tagged in construct.fields:
                expression = f"message.{tagged.field.name}"
                with source.block(f"if {self._differs(tagged.field, expression)}:"):
                    source.line("o = []")
                    self._value(tagged.subcon, expression)
                    self._flush()
                    source.line("value = join(o)")
                    source.line(f"fields.append({write_uvarint(tagged.tag)!r} + write_uvarint(len(value)) + value)")
            source.line("return write_uvarint(len(fields)) + join(fields)")

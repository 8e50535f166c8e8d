"""The codec of a message in one version. Its code is compiled from the declaration when it is first used."""

from collections.abc import Generator
from functools import cached_property
from typing import Any, Protocol

from walrusmq.protocol.layout import layout
from walrusmq.protocol.schema import schema_of


class Decode[Read](Protocol):
    """Read a message that begins at ``position``. Returns the message and where it ends.

    ``left`` limits the number of array elements and tagged fields. A message with more raises TooManyElements.
    """

    def __call__(self, buffer: Any, position: int = 0, left: int = ...) -> tuple[Read, int]: ...


class DecodeInSteps[Read](Protocol):
    """Read a message one element at a time."""

    def __call__(self, buffer: Any, position: int = 0) -> Generator[None, None, tuple[Read, int]]: ...


class EncodeParts[Written](Protocol):
    """Append a message's bytes to ``parts``. Raises LongMessage if it has more than ``left`` array elements."""

    def __call__(self, message: Written, parts: list[Any], left: int = ...) -> None: ...


class EncodeInSteps[Written](Protocol):
    """Append the bytes of a message to ``parts``, one element at a time."""

    def __call__(self, message: Written, parts: list[Any]) -> Generator[None]: ...


class Codec[T]:
    """Reads and writes one kind of message in one version.

    ``decode`` and ``encode_parts`` are compiled on first use. For long messages, ``decode_in_steps`` and
    ``encode_in_steps`` are generators that yield after each array element, so that the event loop can run in between.
    """

    def __init__(self, cls: type[T], version: int) -> None:
        self.cls = cls
        self.version = version
        self.layout = layout(cls, version)
        self.label = f"{schema_of(cls).name} v{version}"

    @cached_property
    def decode(self) -> Decode[T]:
        """``decode(buffer, position=0) -> (message, end)``.

        ``buffer`` is bytes or a memoryview of bytes, and ends where the frame does. A value of a ``records`` field is a
        memoryview of the buffer; everything else is copied. Raises MalformedMessage for invalid input, and never
        anything else.
        """
        from walrusmq.protocol.decoder_compiler import compile_decoder

        return compile_decoder(self.layout, self.label)

    @cached_property
    def decode_packed(self) -> Decode[T]:
        """Like ``decode``, for a request. A repetitive array may be a read-only `PackedArray` in place of a list."""
        from walrusmq.protocol.decoder_compiler import compile_packing_decoder

        return compile_packing_decoder(self.layout, self.label)

    @cached_property
    def decode_in_steps(self) -> DecodeInSteps[T]:
        """Like ``decode``, but in steps. ``buffer`` must not change in the meantime."""
        from walrusmq.protocol.decoder_compiler import compile_stepped_decoder

        return compile_stepped_decoder(self.layout, self.label)

    @cached_property
    def encode_parts(self) -> EncodeParts[T]:
        """``encode_parts(message, parts)``: values of ``records`` fields are appended as they are, all else as bytes.

        A value of a ``records`` field is bytes, a memoryview, a FileRegion or whatever else has a length. Raises a
        subclass of UnencodableMessage, and then appends nothing.
        """
        from walrusmq.protocol.encoder_compiler import compile_encoder

        return compile_encoder(self.layout, self.label)

    @cached_property
    def encode_in_steps(self) -> EncodeInSteps[T]:
        """Like ``encode_parts``, but in steps and in many parts. ``message`` must not change in the meantime."""
        from walrusmq.protocol.encoder_compiler import compile_stepped_encoder

        return compile_stepped_encoder(self.layout, self.label)

    def element_encoder(self, *path: str) -> EncodeParts[Any]:
        """Compile ``encode_parts`` for one element of an array. ``path`` names the nested arrays that lead to it."""
        from walrusmq.protocol.encoder_compiler import compile_encoder

        element = self.layout
        for name in path:
            element = next(member.subcon.element for member in element.subcon.subcons if member.name == name)
        return compile_encoder(element, ".".join([self.label, *path]))

    def encode(self, message: T) -> bytes:
        """Write a message whose records, if any, are in memory. Raises a subclass of UnencodableMessage."""
        parts: list[Any] = []
        self.encode_parts(message, parts)
        return parts[0] if len(parts) == 1 else b"".join(parts)


_CODECS: dict[tuple[type, int], Codec[Any]] = {}


def codec[T](cls: type[T], version: int) -> Codec[T]:
    """The codec of a message class in one version. Raises UnsupportedVersion."""
    known = _CODECS.get((cls, version))
    if known is None:
        known = _CODECS[cls, version] = Codec(cls, version)
    return known

"""Frames between nodes, without I/O: an int32 size, a header, a body, as on Kafka's wire.

Requests use version 2 of Kafka's request header, without a client id. Responses use version 1 of its response header.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Any, NamedTuple

from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.foreign import foreign_protocol
from walrusmq.protocol.messages import FIRST_INTERNAL_KEY
from walrusmq.protocol.messages.headers import RequestHeader, ResponseHeader

_TLS_RECORDS = (b"\x15\x03", b"\x16\x03")
"""The first bytes of a TLS alert and of a TLS handshake."""
FIRST_BUFFER_BYTES = 1 << 12
"""The buffer of a new connection."""
KEPT_BUFFER_BYTES = 1 << 17
"""A buffer that has grown for a large frame shrinks to this size afterwards."""
PREFIX_BYTES = 4

_SIZE = Struct(">i")
_API_KEY = Struct(">h")
_PLAIN_REQUEST_HEADER = Struct(">hhi3s")
_NO_CLIENT_ID_NO_TAGS = b"\xff\xff\0"
_PLAIN_RESPONSE_HEADER = Struct(">ib")
_REQUEST_START = Struct(">ihhihb")
_RESPONSE_START = Struct(">iib")
MIN_FRAME_BYTES = _RESPONSE_START.size - PREFIX_BYTES
REQUEST_HEADER_BYTES = _REQUEST_START.size - PREFIX_BYTES
MAX_CORRELATION_ID = 0x7FFF_FFFF

_decode_request_header = codec(RequestHeader, 2).decode
_decode_response_header = codec(ResponseHeader, 1).decode
_new_tuple = tuple.__new__
"""Makes a `RequestStart` at half the cost of its own constructor."""


class RequestStart(NamedTuple):
    """The header of a request, and where its body starts in the frame."""

    api_key: int
    api_version: int
    correlation_id: int
    body: int


def request_frame(api_key: int, api_version: int, correlation_id: int, body: bytes) -> bytes:
    """A whole request."""
    return request_start(api_key, api_version, correlation_id, len(body)) + body


def request_start(api_key: int, api_version: int, correlation_id: int, body_bytes: int) -> bytes:
    """The bytes that come before a request's body."""
    return _REQUEST_START.pack(REQUEST_HEADER_BYTES + body_bytes, api_key, api_version, correlation_id, -1, 0)


def response_frame(correlation_id: int, body: bytes) -> bytes:
    """A whole answer."""
    return _RESPONSE_START.pack(MIN_FRAME_BYTES + len(body), correlation_id, 0) + body


def read_request(frame: Any) -> RequestStart:
    """Read the header of a request. ``frame`` is a complete frame without its size prefix. Raises MalformedMessage."""
    if len(frame) >= REQUEST_HEADER_BYTES:
        api_key, api_version, correlation_id, rest = _PLAIN_REQUEST_HEADER.unpack_from(frame)
        if rest == _NO_CLIENT_ID_NO_TAGS and api_key >= FIRST_INTERNAL_KEY:  # as `request_start` writes it
            return _new_tuple(RequestStart, (api_key, api_version, correlation_id, REQUEST_HEADER_BYTES))
    (api_key,) = _API_KEY.unpack_from(frame)
    if 0 <= api_key < FIRST_INTERNAL_KEY:
        raise MalformedMessage(f"API {api_key} is for clients, which must connect to the address in listen")
    header, end = _decode_request_header(frame)
    return RequestStart(header.api_key, header.api_version, header.correlation_id, end)


def read_response(frame: Any) -> tuple[int, int]:
    """The correlation id of an answer, and where its body starts. Raises MalformedMessage."""
    if len(frame) >= MIN_FRAME_BYTES:
        correlation_id, tags = _PLAIN_RESPONSE_HEADER.unpack_from(frame)
        if not tags:
            return correlation_id, MIN_FRAME_BYTES
    header, end = _decode_response_header(frame)
    return header.correlation_id, end


class FrameReader:
    """Splits a byte stream into frames. Read into ``space()``, then pass the byte count to ``received``.

    The buffer grows as bytes of a frame really arrive: an announced size costs nothing.
    """

    __slots__ = ("_buffer", "_have", "_is_first", "kept_bytes", "max_frame_bytes")

    def __init__(self, max_frame_bytes: int) -> None:
        self.max_frame_bytes = max_frame_bytes
        self._buffer = memoryview(bytearray(FIRST_BUFFER_BYTES))
        self.kept_bytes = KEPT_BUFFER_BYTES
        self._have = 0
        self._is_first = True

    @property
    def is_mid_frame(self) -> bool:
        """Whether a part of a frame was received."""
        return self._have > 0

    @property
    def buffer_bytes(self) -> int:
        """The size of the buffer."""
        return len(self._buffer)

    def space(self) -> memoryview:
        """A non-empty buffer for the next bytes."""
        return self._buffer[self._have :]

    def received(self, count: int) -> Iterator[memoryview]:
        """Yield each complete frame without its size prefix. A frame is valid until the next frame is requested.

        Iterate to the end, unless the connection ends. Raises MalformedMessage for an invalid size. ``max_frame_bytes``
        may be changed between two frames.
        """
        have = self._have = self._have + count
        buffer = self._buffer
        position = 0
        while have - position >= PREFIX_BYTES:
            end = position + PREFIX_BYTES + self._size_at(position)
            if end > have:
                break

            with buffer[position + PREFIX_BYTES : end] as frame:
                yield frame
            self._is_first = False
            position = end

        if position == have and len(buffer) <= self.kept_bytes:
            self._have = 0
        else:
            self._make_room(position)

    def _size_at(self, position: int) -> int:
        (size,) = _SIZE.unpack_from(self._buffer, position)
        if MIN_FRAME_BYTES <= size <= self.max_frame_bytes:
            return int(size)
        foreign = foreign_protocol(bytes(self._buffer[position : self._have][:8])) if self._is_first else None
        if self._is_first and bytes(self._buffer[position : position + 2]) in _TLS_RECORDS:
            raise MalformedMessage(
                "this looks like a TLS handshake, but this node doesn't use TLS between nodes: set the same "
                "security.inter.broker.protocol on all"
            )
        if foreign is not None:
            raise MalformedMessage(f"this looks like {foreign}; this port is for WalrusMQ's own nodes")
        raise MalformedMessage(f"a frame of {size} bytes is announced, at most {self.max_frame_bytes} are allowed")

    def _make_room(self, used: int) -> None:
        """Drop the handled frames, and make room for the rest of the next one."""
        rest = self._have - used
        need = PREFIX_BYTES + 1
        if rest >= PREFIX_BYTES:
            need = PREFIX_BYTES + self._size_at(used)

        size = len(self._buffer)
        if rest == 0 and size > self.kept_bytes:
            size = self.kept_bytes
        elif need > size and rest * 2 > size:
            size = min(need, 2 * size)

        if size != len(self._buffer):
            larger = memoryview(bytearray(size))
            larger[:rest] = self._buffer[used : self._have]
            self._buffer = larger
        elif used:
            self._buffer[:rest] = self._buffer[used : self._have]
        self._have = rest

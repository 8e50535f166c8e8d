"""Frames: an int32 size, a header, a body. The size counts what follows it."""

import struct
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from walrusmq.protocol.codec import Codec, codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.messages import API_BY_KEY, FIRST_INTERNAL_KEY
from walrusmq.protocol.messages.headers import RequestHeader, ResponseHeader
from walrusmq.protocol.schema import schema_of

__all__ = [
    "FRAME_SIZE_BYTES",
    "LARGEST_FRAME_BYTES",
    "MAX_FRAME_BYTES",
    "FileHandle",
    "FileRegion",
    "FrameReader",
    "RequestHeader",
    "ResponseHeader",
    "decode_request_header",
    "decode_response",
    "encode_request",
    "encode_response_header",
    "read_frame_size",
    "request_header_version",
    "response_header_version",
]

MAX_FRAME_BYTES = 100 * 1024 * 1024
"""The default of ``socket.request.max.bytes``, as in Kafka: a larger frame is refused before it is read."""
LARGEST_FRAME_BYTES = 2**31 - 1
"""The most that a frame's size field can say. It is the only limit on frames that carry acknowledged batches.

A batch's size is checked once, when it is produced. The settings may change afterwards, and differ between nodes. So
every later limit on bytes lets a single batch pass, whatever its size.
"""
FRAME_SIZE_BYTES = 4
MAX_HEADER_FIELDS = 1000
"""The limit on tagged fields in a request header. No client sends any yet, and they are read in one go."""
API_VERSIONS_KEY = 18

_FRAME_SIZE = struct.Struct(">i")
_API_AND_VERSION = struct.Struct(">hh")
_PLAIN_RESPONSE_HEADER = struct.Struct(">i")
_FLEXIBLE_RESPONSE_HEADER = struct.Struct(">ix")

_header_codecs: dict[tuple[int, ...], Codec[RequestHeader]] = {}
"""The codecs of request headers, by API key and version. Unknown versions aren't cached, which bounds the cache."""


class FileHandle(Protocol):
    """An open file in a cache. The cache may close it at any time, unless it is pinned."""

    fd: int
    has_failed: bool
    """Set by a reader that couldn't get a region's bytes."""

    def pin(self) -> None:
        """Keep the file open until the matching ``unpin``."""

    def unpin(self) -> None:
        """Let the file be closed again."""


class FileRegion:
    """A file range that is sent to a socket without passing through Python. It replaces bytes in a message.

    Whoever queues it pins the handle, and unpins it when the bytes have been sent.
    """

    __slots__ = ("handle", "position", "size")

    def __init__(self, handle: FileHandle, position: int, size: int) -> None:
        self.handle = handle
        self.position = position
        self.size = size

    def __len__(self) -> int:
        return self.size

    def __repr__(self) -> str:
        return f"FileRegion(fd={self.handle.fd}, position={self.position}, size={self.size})"


class FrameReader:
    """Splits the bytes from a broker into frames, for a buffered protocol. It does no I/O.

    A frame that arrives in pieces gets a buffer of its own, so that it isn't copied. Between two reads the receive
    buffer holds nothing, so readers can share one.
    """

    def __init__(self, receive_buffer: memoryview, max_bytes: int, allocate: Callable[[int], Any] = bytearray) -> None:
        self.max_bytes = max_bytes
        self.start: bytes | memoryview = b""
        """The part of the current frame received so far, including its size field.

        It is empty once the frame has its own buffer.
        """
        self.announced_bytes = 0
        """How much the next call of `buffer` will allocate."""
        self._receive_buffer = receive_buffer
        self._allocate = allocate
        self._frame: memoryview | None = None
        self._missing_bytes = 0

    @property
    def is_mid_frame(self) -> bool:
        """Whether a part of a frame has been received."""
        return bool(self._missing_bytes or self.start)

    def buffer(self, read_bytes: int | None = None) -> memoryview:
        """Where the next bytes go. ``read_bytes`` limits a read that may begin new frames."""
        if self.announced_bytes:
            self._frame = memoryview(self._allocate(self.announced_bytes))
            self._frame[: len(self.start)] = self.start
            self._await_rest()
        if self._frame is not None:
            return self._frame[-self._missing_bytes :]
        return self._receive_buffer[: self._missing_bytes or read_bytes]

    def frames(self, count: int) -> Iterator[memoryview]:
        """Yield the frames that ``count`` new bytes complete, without their size fields. Raises MalformedMessage.

        The yielded views remain valid after later reads.
        """
        if self._missing_bytes:
            self._missing_bytes -= count
            if not self._missing_bytes:
                frame = self._frame
                self._frame = None
                yield memoryview(b"") if frame is None else frame[FRAME_SIZE_BYTES:]
            return
        self.start = data = memoryview(b"".join((self.start, self._receive_buffer[:count])))
        while len(data) >= FRAME_SIZE_BYTES:
            end = FRAME_SIZE_BYTES + read_frame_size(data, 0, self.max_bytes)
            if end > len(data):
                self.announced_bytes = end
                break
            yield data[FRAME_SIZE_BYTES:end]
            self.start = data = data[end:]
        self.start = bytes(data)

    def skip(self) -> None:
        """Discard the current frame instead of buffering it. `frames` yields an empty view in its place."""
        self._frame = None
        if self.announced_bytes:
            self._await_rest()

    def _await_rest(self) -> None:
        self._missing_bytes = self.announced_bytes - len(self.start)
        self.start = b""
        self.announced_bytes = 0


def encode_request(request: Any, version: int, correlation_id: int = 0, client_id: str | None = None) -> bytes:
    """A request's whole frame. Raises UnencodableMessage if the version is too old for its fields."""
    api_key = schema_of(type(request)).api_key
    assert api_key is not None
    header = RequestHeader(api_key=api_key, api_version=version, correlation_id=correlation_id, client_id=client_id)
    parts: list[Any] = [b""]
    codec(RequestHeader, request_header_version(api_key, version)).encode_parts(header, parts)
    codec(type(request), version).encode_parts(request, parts)
    parts[0] = _FRAME_SIZE.pack(sum(map(len, parts)))
    return b"".join(parts)


def decode_response(frame: Any, api_key: int, version: int, correlation_id: int | None = None) -> tuple[Any, int]:
    """Read a frame without its size. Returns the response and where it ends.

    Raises MalformedMessage if the frame is invalid, or doesn't have the given ``correlation_id``.
    """
    header, body_at = codec(ResponseHeader, response_header_version(api_key, version)).decode(frame, 0)
    if correlation_id not in (None, header.correlation_id):
        raise MalformedMessage(f"the answer to request {header.correlation_id}, not to {correlation_id}")
    return codec(API_BY_KEY[api_key].response, version).decode(frame, body_at)


def read_frame_size(buffer: Any, position: int = 0, max_bytes: int = MAX_FRAME_BYTES) -> int:
    """Read a frame's four-byte size. Raises MalformedMessage if it is negative or above the limit."""
    size: int = _FRAME_SIZE.unpack_from(buffer, position)[0]
    if not 0 <= size <= max_bytes:
        raise MalformedMessage(f"a frame of {size} bytes, where at most {max_bytes} are allowed")
    return size


def request_header_version(api_key: int, api_version: int) -> int:
    """The header version for this request. It is defined even for versions that the API doesn't have.

    Raises MalformedMessage for an unknown API: its header can't be read, and Kafka closes the connection.
    """
    api = API_BY_KEY.get(api_key)
    if api is None:
        whose = (
            "" if api_key < FIRST_INTERNAL_KEY else ", which nodes use among themselves: join must name internal.listen"
        )
        raise MalformedMessage(f"unknown api key {api_key}{whose}")
    return 2 if api_version in schema_of(api.request).flexible else 1


def response_header_version(api_key: int, api_version: int) -> int:
    """The version of a response's header. It is always 0 for ApiVersions, so that any client can read it."""
    if api_key == API_VERSIONS_KEY:
        return 0
    return 1 if api_version in schema_of(API_BY_KEY[api_key].response).flexible else 0


def decode_request_header(buffer: Any, position: int = 0) -> tuple[RequestHeader, int]:
    """Read a request header of any version. Returns it and the body's position. Raises MalformedMessage."""
    try:
        api_and_version = _API_AND_VERSION.unpack_from(buffer, position)
    except struct.error:
        raise MalformedMessage("the frame ends inside the request header") from None
    header_codec = _header_codecs.get(api_and_version) or _find_header_codec(*api_and_version)
    return header_codec.decode(buffer, position, MAX_HEADER_FIELDS)


def _find_header_codec(api_key: int, api_version: int) -> Codec[RequestHeader]:
    header_codec = codec(RequestHeader, request_header_version(api_key, api_version))
    if api_version in schema_of(API_BY_KEY[api_key].request).versions:
        _header_codecs[api_key, api_version] = header_codec
    return header_codec


def encode_response_header(correlation_id: int, flexible: bool) -> bytes:
    """Write a response's header: version 1 (with no tagged fields) if flexible, else version 0."""
    header = _FLEXIBLE_RESPONSE_HEADER if flexible else _PLAIN_RESPONSE_HEADER
    return header.pack(correlation_id)

"""Records as users see them."""

import datetime as dt
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple

from walrusmq.protocol.records.batch import Headers

RECORD_OBJECTS_BYTES = 250
HEADER_OBJECTS_BYTES = 130
"""Roughly what Python needs for a record and for each of its headers, beside their bytes."""

type IsolationLevel = Literal["read_committed", "read_uncommitted"]
type HeadersLike = Mapping[str, bytes | str | None] | Iterable[tuple[str, bytes | str | None]]
"""The headers that a producer accepts. Pairs may repeat a name, and keep their order."""


class Record[K = bytes, V = bytes](NamedTuple):
    """A record as a consumer gets it.

    Key and value are bytes, or what the consumer's deserializers return: ``Record[str, Order]``.

    >>> record = Record("orders", 0, 7, 1_700_000_000_000, b"key", b"value", (("source", b"docs"),))
    >>> record.offset, record.header("source"), record.datetime.year
    (7, b'docs', 2023)

    Args:
        topic: The topic's name.
        partition: The partition's number, counted from 0.
        offset: The record's offset in its partition.
        timestamp: The record's time, in ms since 1970.
        key: The record's key, or None.
        value: The record's value, or None for a tombstone.
        headers: Pairs of a name and a value, in order. A name may be repeated.
    """

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: K | None
    value: V | None
    headers: Headers = ()

    @property
    def datetime(self) -> dt.datetime:
        """The timestamp, in UTC."""
        return dt.datetime.fromtimestamp(self.timestamp / 1000, dt.UTC)

    def header(self, name: str) -> bytes | None:
        """The value of the last header with this name. None if there is none, or if it has no value."""
        return next((value for key, value in reversed(self.headers) if key == name), None)


class LoadingSerializer(ABC):
    """A serializer that must register or fetch a schema for each topic. The producer awaits that first."""

    @abstractmethod
    async def load(self, topic: str, *, is_key: bool = False) -> None:
        """Load the schema for a topic's keys or values. Returns at once if it is loaded already."""

    async def _load_for(self, value: Any, topic: str, *, is_key: bool = False) -> None:
        """Load the schema for one value. A subclass overrides this if the schema can depend on the value's class."""
        await self.load(topic, is_key=is_key)

    @abstractmethod
    def __call__(self, value: Any, topic: str = "", *, is_key: bool = False) -> bytes:
        """Serialize. This needs no I/O once the schema is loaded."""


def as_bytes(value: object) -> bytes | None:
    """Encode strings as UTF-8. Raises TypeError for any other type except bytes."""
    if type(value) is bytes:
        return value
    if isinstance(value, str):
        return value.encode()
    if value is None or isinstance(value, (bytes, bytearray, memoryview)):
        return value if value is None else bytes(value)
    raise TypeError(
        f"keys and values must be bytes or text, not {type(value).__name__}: encode it, or use a serializer"
    )


def encode_headers(headers: HeadersLike | None) -> Headers:
    """Headers in the form that records carry.

    >>> encode_headers({"source": "docs"})
    (('source', b'docs'),)
    """
    if not headers:
        return ()
    pairs: Any = headers
    if type(headers) is not list and isinstance(headers, (dict, Mapping)):  # the abstract class is slow to check
        pairs = headers.items()
    encoded = []
    for name, value in pairs:
        if not isinstance(name, str):
            raise TypeError(f"a header name must be a string, not {type(name).__name__}")
        text = name if type(name) is str else str.__str__(name)  # a subclass's equality would mislead a cache of names
        encoded.append((text, value if type(value) is bytes else as_bytes(value)))
    return tuple(encoded)


def memory_bytes(record: Record) -> int:
    """Roughly the memory that a record takes, with Python's objects."""
    return RECORD_OBJECTS_BYTES + HEADER_OBJECTS_BYTES * len(record.headers) + payload_bytes(record)


def payload_bytes(record: Record) -> int:
    """The size of a record's key, value and headers, before they are deserialized."""
    size_bytes = len(record.key or b"") + len(record.value or b"")
    for name, value in record.headers:
        size_bytes += len(name) + len(value or b"")
    return size_bytes

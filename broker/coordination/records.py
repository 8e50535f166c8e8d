"""The records of the coordinators' topics, in Kafka's formats, and the partition that stores each key.

A key begins with an int16 that gives the record's type, and a value with an int16 that gives its version.
"""

from collections.abc import Callable
from functools import lru_cache
from struct import Struct, error, iter_unpack
from typing import Any, NamedTuple

from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.records.batch import MAX_INT32, Record
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.timing.time_slicer import Steps

MAX_PLACES_KEPT = 16_384
"""The size of the cache from key to partition, which every heartbeat needs."""
MAX_KEPT_LENGTH = 255
"""Longer keys aren't cached, or a client could make the node keep half a gigabyte of them."""

_PREFIX = Struct(">h")


class StateRecord(NamedTuple):
    """A key and a value: message objects, or bytes once `RecordTable.prepare` has run. A None value deletes the key."""

    key: Any
    value: Any


class RecordType(NamedTuple):
    """One kind of record."""

    number: int
    key: type
    value: type
    version: Callable[[Any], int] = lambda _: 0
    """The version in which a value is written."""


class UnknownRecord(ValueError):
    """A record of a kind or version that this node doesn't know, or an incomplete one."""


class RecordTable:
    """The kinds of records in one topic. If several have the same key class, the last one is written."""

    def __init__(self, *types: RecordType) -> None:
        self._by_number = {kind.number: kind for kind in types}
        self._by_key = {kind.key: kind for kind in types}

    def encode(self, record: StateRecord, timestamp_ms: int, offset: int) -> Record:
        """The record as a log has it. Raises UnencodableMessage."""
        return Record(offset, timestamp_ms, *self.encode_pair(record))

    def encode_pair(self, record: StateRecord) -> tuple[bytes, bytes | None]:
        """The key and the value to append. Raises UnencodableMessage."""
        key, value = record
        if isinstance(key, bytes):
            return record

        kind = self._by_key[type(key)]
        encoded_key = _PREFIX.pack(kind.number) + codec(kind.key, 0).encode(key)
        if value is None:
            return encoded_key, None

        version = kind.version(value)
        return encoded_key, _PREFIX.pack(version) + codec(kind.value, version).encode(value)

    def prepare(self, record: StateRecord) -> Steps[StateRecord]:
        """Encode a record that may be large, in steps. `encode` then has nothing left to do."""
        kind = self._by_key[type(record.key)]
        key = _PREFIX.pack(kind.number) + codec(kind.key, 0).encode(record.key)
        yield
        if record.value is None:
            return StateRecord(key, None)
        version = kind.version(record.value)
        parts = [_PREFIX.pack(version)]
        yield from codec(kind.value, version).encode_in_steps(record.value, parts)
        return StateRecord(key, b"".join(parts))

    def decode(self, record: Record) -> StateRecord:
        """Decode a record. Raises UnknownRecord."""
        if record.key is None:
            raise UnknownRecord("a record without a key")

        try:
            (number,) = _PREFIX.unpack_from(record.key)
            kind = self._by_number.get(number)
            if kind is None:
                raise UnknownRecord(f"a key of type {number}")
            key = _decode_message(kind.key, 0, record.key)
            if record.value is None:
                return StateRecord(key, None)

            (version,) = _PREFIX.unpack_from(record.value)
            if version not in schema_of(kind.value).versions:
                raise UnknownRecord(f"a value of version {version}")
            return StateRecord(key, _decode_message(kind.value, version, record.value))
        except (MalformedMessage, error) as fault:
            raise UnknownRecord(f"an incomplete record: {fault}") from fault


def _decode_message(kind: type, version: int, data: bytes) -> Any:
    message: Any
    message, _ = codec(kind, version).decode(memoryview(data), _PREFIX.size)
    return message


def partition_for(key: str, partitions: int) -> int:
    """The partition for a group id or transactional id. As in Kafka, Java's ``String.hashCode`` decides."""
    if len(key) > MAX_KEPT_LENGTH:
        return _partition_by_hash(key, partitions)
    return _partition_kept(key, partitions)


@lru_cache(MAX_PLACES_KEPT)
def _partition_kept(key: str, partitions: int) -> int:
    return _partition_by_hash(key, partitions)


def _partition_by_hash(key: str, partitions: int) -> int:
    value = 0
    for (unit,) in iter_unpack(">H", key.encode("utf-16-be", "surrogatepass")):
        value = (31 * value + unit) & 0xFFFFFFFF
    distance = value if value <= MAX_INT32 else (1 << 32) - value
    return 0 if distance > MAX_INT32 else distance % partitions

"""Committed offsets: their in-memory form, their expiry, and their record format."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import lru_cache
from struct import Struct, error, iter_unpack
from typing import Any, NamedTuple

from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.messages.group_records import (
    RECORD_TYPES,
    GroupMetadataKey,
    GroupMetadataValue,
    OffsetCommitKey,
    OffsetCommitValue,
)
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.protocol.records.batch import Record
from walrusmq.runtime.shares import Shares

NO_EPOCH = -1
NO_EXPIRY_MS = -1
#: The memory per offset, excluding metadata: 180 to 430 bytes, depending on the partitions per topic.
OFFSET_BYTES = 300

MAX_PLACES_KEPT = 16_384
"""The size of the cache from group id to partition, which every heartbeat needs."""
MAX_KEPT_LENGTH = 255
"""Longer group ids aren't cached, or a client could make the node keep half a gigabyte of them."""
_PREFIX = Struct(">h")
_KEY_TYPES = {number: kind for kind, number in RECORD_TYPES.items()} | {0: OffsetCommitKey}
_VALUE_TYPES: dict[type, type] = {OffsetCommitKey: OffsetCommitValue, GroupMetadataKey: GroupMetadataValue}
#: The value versions that Kafka writes. The one with an expiry time has no fields for epoch and topic id.
OFFSET_VERSION = 4
EXPIRING_OFFSET_VERSION = 1
GROUP_VERSION = 3
MAX_VALUE_VERSION = 4
MAX_INT32 = 2**31 - 1

TopicPartition = tuple[str, int]


class CommittedOffset(NamedTuple):
    """A group's position in one partition."""

    offset: int
    leader_epoch: int = NO_EPOCH
    metadata: str = ""
    commit_ms: int = -1
    expire_ms: int = NO_EXPIRY_MS
    """When it expires, if the client said so (OffsetCommit up to version 4); else the node's retention decides."""
    topic_id: bytes = ZERO_UUID
    """The topic's id, which tells a recreated topic from the old one. All zeros if unknown."""
    owner: str = ""
    """The client that is charged for its memory. Empty if it was loaded from the log."""


OffsetsByTopic = Mapping[str, Mapping[int, CommittedOffset]]
"""The offsets of one group, by topic and partition."""


class Offsets:
    """The offsets of every group that has some, by topic and partition."""

    __slots__ = ("_by_group", "_memory")

    def __init__(self, memory: Shares) -> None:
        self._memory = memory
        self._by_group: dict[str, dict[str, dict[int, CommittedOffset]]] = {}

    def __contains__(self, group_id: str) -> bool:
        return group_id in self._by_group

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_group)

    def of(self, group_id: str) -> OffsetsByTopic:
        """A group's offsets, which may be empty. Don't modify them."""
        return self._by_group.get(group_id, {})

    def growth_bytes(self, group_id: str, committed: Mapping[TopicPartition, CommittedOffset]) -> int:
        """The change in memory use if these are set. It may be negative."""
        held = self.of(group_id)
        growth = sum(map(bytes_of_offset, committed.values()))
        for topic, partition in committed if held else ():
            present = held.get(topic, {}).get(partition)
            if present is not None:
                growth -= bytes_of_offset(present)
        return growth

    def set(self, group_id: str, key: TopicPartition, committed: CommittedOffset) -> None:
        """Apply a stored commit."""
        topic, partition = key
        partitions = self._by_group.setdefault(group_id, {}).setdefault(topic, {})
        present = partitions.get(partition)
        if present is not None:
            self._memory.give_back(present.owner, bytes_of_offset(present))
        partitions[partition] = committed
        self._memory.take(committed.owner, bytes_of_offset(committed))

    def remove(self, group_id: str, key: TopicPartition) -> None:
        """Apply a stored removal. A missing offset is ignored."""
        topic, partition = key
        topics = self._by_group.get(group_id, {})
        partitions = topics.get(topic, {})
        removed = partitions.pop(partition, None)
        if removed is not None:
            self._memory.give_back(removed.owner, bytes_of_offset(removed))
        if not partitions:
            topics.pop(topic, None)
        if not topics:
            self._by_group.pop(group_id, None)

    def drop(self, group_id: str) -> None:
        """Forget all of a group's offsets."""
        for partitions in self._by_group.pop(group_id, {}).values():
            for committed in partitions.values():
                self._memory.give_back(committed.owner, bytes_of_offset(committed))


def bytes_of_offset(committed: CommittedOffset) -> int:
    """The memory used by a committed offset."""
    return OFFSET_BYTES + len(committed.metadata)


def expired(
    partitions: Mapping[int, CommittedOffset], *, empty_since_ms: int | None, retention_ms: int, now_ms: int
) -> list[int]:
    """The partitions with expired offsets, in a topic that has no subscribers (KIP-211).

    ``empty_since_ms`` is when the group lost its last member, or None to use the commit times. An expiry time from the
    client takes precedence.
    """
    return [index for index, each in partitions.items() if now_ms >= _end_ms(each, empty_since_ms, retention_ms)]


def _end_ms(committed: CommittedOffset, empty_since_ms: int | None, retention_ms: int) -> int:
    if committed.expire_ms != NO_EXPIRY_MS:
        return committed.expire_ms
    return (committed.commit_ms if empty_since_ms is None else empty_since_ms) + retention_ms


class OffsetRecord(NamedTuple):
    """One record. A value of None deletes the key."""

    key: OffsetCommitKey | GroupMetadataKey
    value: OffsetCommitValue | GroupMetadataValue | None


class UnknownRecord(ValueError):
    """A record of a kind or version that this node doesn't know, or an incomplete one."""


def partition_for(group_id: str, partitions: int) -> int:
    """The partition of ``__consumer_offsets`` that stores a group, chosen by Java's hash of its id, as in Kafka."""
    if len(group_id) > MAX_KEPT_LENGTH:
        return _partition_by_hash(group_id, partitions)
    return _partition_kept(group_id, partitions)


@lru_cache(MAX_PLACES_KEPT)
def _partition_kept(group_id: str, partitions: int) -> int:
    return _partition_by_hash(group_id, partitions)


def _partition_by_hash(group_id: str, partitions: int) -> int:
    value = 0
    for (unit,) in iter_unpack(">H", group_id.encode("utf-16-be", "surrogatepass")):
        value = (31 * value + unit) & 0xFFFFFFFF
    distance = value if value <= MAX_INT32 else (1 << 32) - value
    return 0 if distance > MAX_INT32 else distance % partitions


def encode_record(record: OffsetRecord, timestamp_ms: int, offset: int) -> Record:
    """The record to append. Raises UnencodableMessage."""
    kind = type(record.key)
    key = _PREFIX.pack(RECORD_TYPES[kind]) + codec(kind, 0).encode(record.key)
    value = None
    if record.value is not None:
        version = _version(record.value)
        value = _PREFIX.pack(version) + codec(type(record.value), version).encode(record.value)
    return Record(offset, timestamp_ms, key, value)


def decode_record(record: Record) -> OffsetRecord:
    """Decode a record. Raises UnknownRecord."""
    if record.key is None:
        raise UnknownRecord("a record without a key")
    try:
        (number,) = _PREFIX.unpack_from(record.key)
        kind = _KEY_TYPES.get(number)
        if kind is None:
            raise UnknownRecord(f"a key of type {number}")
        key = _decoded(kind, 0, record.key)
        if record.value is None:
            return OffsetRecord(key, None)
        (version,) = _PREFIX.unpack_from(record.value)
        if not 0 <= version <= MAX_VALUE_VERSION:
            raise UnknownRecord(f"a value of version {version}")
        return OffsetRecord(key, _decoded(_VALUE_TYPES[kind], version, record.value))
    except (MalformedMessage, error) as fault:
        raise UnknownRecord(f"an incomplete record: {fault}") from fault


def offset_record(group_id: str, key: TopicPartition, committed: CommittedOffset) -> OffsetRecord:
    """The record of a commit."""
    topic, partition = key
    return OffsetRecord(
        OffsetCommitKey(group=group_id, topic=topic, partition=partition),
        OffsetCommitValue(
            offset=committed.offset,
            leader_epoch=committed.leader_epoch,
            metadata=committed.metadata,
            commit_timestamp=committed.commit_ms,
            expire_timestamp=committed.expire_ms,
            topic_id=committed.topic_id,
        ),
    )


def offset_removal(group_id: str, key: TopicPartition) -> OffsetRecord:
    """The record that deletes an offset."""
    topic, partition = key
    return OffsetRecord(OffsetCommitKey(group=group_id, topic=topic, partition=partition), None)


def group_record(group_id: str, value: GroupMetadataValue | None) -> OffsetRecord:
    """The record of a group's state; without a value it deletes the group."""
    return OffsetRecord(GroupMetadataKey(group=group_id), value)


def committed_of(value: OffsetCommitValue) -> CommittedOffset:
    """Decode a stored commit."""
    return CommittedOffset(
        offset=value.offset,
        leader_epoch=value.leader_epoch,
        metadata=value.metadata,
        commit_ms=value.commit_timestamp,
        expire_ms=value.expire_timestamp,
        topic_id=value.topic_id,
    )


def _version(value: OffsetCommitValue | GroupMetadataValue) -> int:
    if isinstance(value, GroupMetadataValue):
        return GROUP_VERSION
    return OFFSET_VERSION if value.expire_timestamp == NO_EXPIRY_MS else EXPIRING_OFFSET_VERSION


def _decoded(kind: type, version: int, data: bytes) -> Any:
    message: Any
    message, _ = codec(kind, version).decode(memoryview(data), _PREFIX.size)
    return message

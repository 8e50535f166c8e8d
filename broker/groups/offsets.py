"""Committed offsets: their in-memory form, their expiry, and their record format."""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from walrusmq.broker.coordination.records import RecordTable, RecordType, StateRecord
from walrusmq.broker.groups.read_meter import ReadMeter
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.protocol.messages import consumer_group_records as consumers
from walrusmq.protocol.messages import share_group_records as shares
from walrusmq.protocol.messages.group_records import (
    RECORD_TYPES,
    GroupMetadataKey,
    GroupMetadataValue,
    OffsetCommitKey,
    OffsetCommitValue,
    ResetFenceKey,
    ResetFenceValue,
    SilentMembersKey,
    SilentMembersValue,
)
from walrusmq.protocol.primitives import ZERO_UUID

NO_EPOCH = -1
NO_EXPIRY_MS = -1
#: The memory per offset, excluding metadata: 180 to 430 bytes, depending on the partitions per topic.
OFFSET_BYTES = 300
#: A group without members or commits for this long gives way if memory is short. Its lag in a topic raises no alert
#: once it has been without members, and without commits in that topic, for as long.
IDLE_MS = 7 * 86_400_000

#: The value versions that Kafka writes. The version with an expiry time has no fields for epoch and topic id.
OFFSET_VERSION = 4
EXPIRING_OFFSET_VERSION = 1
GROUP_VERSION = 3

type TopicPartition = tuple[str, int]


class CommittedOffset(NamedTuple):
    """A group's position in one partition."""

    offset: int
    leader_epoch: int = NO_EPOCH
    metadata: str = ""
    commit_ms: int = -1
    expire_ms: int = NO_EXPIRY_MS
    """The expiry time, which a client can set up to OffsetCommit version 4. Otherwise the node's retention applies."""
    topic_id: bytes = ZERO_UUID
    """The topic's id, which distinguishes a recreated topic from the old one. All zeros if unknown."""
    owner: str = ""
    """The client that is charged for its memory. Empty if it was loaded from the log."""
    unchecked_client: str | None = None
    """The id of the client, if it committed in a transaction without naming a member. No rebalance stops it."""
    first_commit_ms: int = -1
    """When this offset was first committed, if it has been committed again since. Kept in memory only."""
    first_partition_count: int = 0
    """How many partitions the topic had at the group's first commit in it. Any others are newer than the group."""
    is_standalone: bool = False
    """Whether it came from outside the group, and wasn't declared a reset. Flink commits like that."""

    @property
    def moved_ms(self) -> int:
        """When the group reached this offset. Some clients commit it again every few seconds."""
        return self.commit_ms if self.first_commit_ms < 0 else self.first_commit_ms


type OffsetsByTopic = Mapping[str, Mapping[int, CommittedOffset]]
"""The offsets of one group, by topic and partition."""


class Offsets:
    """The offsets of every group that has some, by topic and partition."""

    __slots__ = ("_by_group", "_memory", "_meters")

    def __init__(self, memory: FairBudget) -> None:
        self._memory = memory
        self._by_group: dict[str, dict[str, dict[int, CommittedOffset]]] = {}
        self._meters: dict[tuple[str, str], ReadMeter] = {}
        """By group and topic, once an offset has moved. Each goes with the last offset in its topic."""

    def __contains__(self, group_id: str) -> bool:
        return group_id in self._by_group

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_group)

    def __len__(self) -> int:
        return len(self._by_group)

    def of(self, group_id: str) -> OffsetsByTopic:
        """A group's offsets, which may be empty. Don't modify them."""
        return self._by_group.get(group_id, {})

    def bytes_of(self, group_id: str) -> int:
        """The memory that a group's offsets use."""
        return sum(sum(map(bytes_of_offset, by_index.values())) for by_index in self.of(group_id).values())

    def read_per_s(self, group_id: str, topic: str, now_ms: int) -> float | None:
        """How fast a group's offsets in a topic have advanced lately, if that is known."""
        meter = self._meters.get((group_id, topic))
        return None if meter is None else meter.per_s(now_ms)

    def growth_bytes(self, group_id: str, committed: Mapping[TopicPartition, CommittedOffset]) -> int:
        """The change in memory use if these are set. It may be negative."""
        held = self.of(group_id)
        growth = sum(map(bytes_of_offset, committed.values()))
        if not held:
            return growth

        for topic, partition in committed:
            present = held.get(topic, {}).get(partition)
            if present is not None:
                growth -= bytes_of_offset(present)
        return growth

    def set(self, group_id: str, key: TopicPartition, committed: CommittedOffset) -> None:
        """Apply a stored commit."""
        topic, partition = key
        partitions = self._by_group.setdefault(group_id, {}).setdefault(topic, {})
        present = partitions.get(partition)
        if present is not None and present.offset == committed.offset:
            committed = committed._replace(first_commit_ms=present.moved_ms)
        elif present is not None:
            if (meter := self._meters.get((group_id, topic))) is None:
                meter = self._meters[group_id, topic] = ReadMeter()
            meter.count(committed.offset - present.offset, committed.commit_ms)
        else:
            self._meters.pop((group_id, topic), None)  # it has missed what was read in this partition
        partitions[partition] = committed

        size_bytes = bytes_of_offset(committed)
        if present is None:
            self._memory.reserve(committed.owner, size_bytes)
        elif present.owner != committed.owner or bytes_of_offset(present) != size_bytes:
            self._memory.give_back(present.owner, bytes_of_offset(present))
            self._memory.reserve(committed.owner, size_bytes)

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
            self._meters.pop((group_id, topic), None)
        if not topics:
            self._by_group.pop(group_id, None)

    def drop(self, group_id: str) -> None:
        """Forget all of a group's offsets."""
        for topic, partitions in self._by_group.pop(group_id, {}).items():
            self._meters.pop((group_id, topic), None)
            for committed in partitions.values():
                self._memory.give_back(committed.owner, bytes_of_offset(committed))


def bytes_of_offset(committed: CommittedOffset) -> int:
    """The memory used by a committed offset."""
    return OFFSET_BYTES + len(committed.metadata) + len(committed.unchecked_client or "")


def find_expired_partitions(
    partitions: Mapping[int, CommittedOffset],
    *,
    empty_since_ms: int | None,
    retention_ms: int,
    now_ms: int,
    dated: Callable[[int], int] = int,
) -> list[int]:
    """The partitions with expired offsets, in a topic that has no subscribers (KIP-211).

    The retention counts from the commit, or from ``empty_since_ms``, when the group lost its last member, whichever is
    later. An expiry time from the client takes precedence. ``dated`` corrects a time that lies ahead.
    """

    def end_ms(committed: CommittedOffset) -> int:
        if committed.expire_ms != NO_EXPIRY_MS:
            return committed.expire_ms
        return max(dated(committed.commit_ms), dated(empty_since_ms or 0)) + retention_ms

    return [index for index, committed in partitions.items() if now_ms >= end_ms(committed)]


def offset_record(group_id: str, key: TopicPartition, committed: CommittedOffset) -> StateRecord:
    """The record of a commit."""
    topic, partition = key
    return StateRecord(
        OffsetCommitKey(group=group_id, topic=topic, partition=partition),
        OffsetCommitValue(
            offset=committed.offset,
            leader_epoch=committed.leader_epoch,
            metadata=committed.metadata,
            commit_timestamp=committed.commit_ms,
            expire_timestamp=committed.expire_ms,
            topic_id=committed.topic_id,
            unchecked_client=committed.unchecked_client,
            first_partition_count=committed.first_partition_count,
            is_standalone=committed.is_standalone,
        ),
    )


def offset_removal(group_id: str, key: TopicPartition) -> StateRecord:
    """The record that deletes an offset."""
    topic, partition = key
    return StateRecord(OffsetCommitKey(group=group_id, topic=topic, partition=partition), None)


def group_record(group_id: str, value: GroupMetadataValue | None) -> StateRecord:
    """The record of a group's state; without a value it deletes the group."""
    return StateRecord(GroupMetadataKey(group=group_id), value)


def committed_of(value: OffsetCommitValue) -> CommittedOffset:
    """Decode a stored commit."""
    return CommittedOffset(
        offset=value.offset,
        leader_epoch=value.leader_epoch,
        metadata=value.metadata,
        commit_ms=value.commit_timestamp,
        expire_ms=value.expire_timestamp,
        topic_id=value.topic_id,
        unchecked_client=value.unchecked_client,
        first_partition_count=value.first_partition_count,
        is_standalone=value.is_standalone,
    )


def _offset_version(value: OffsetCommitValue) -> int:
    return OFFSET_VERSION if value.expire_timestamp == NO_EXPIRY_MS else EXPIRING_OFFSET_VERSION


GROUP_RECORDS = RecordTable(
    RecordType(0, OffsetCommitKey, OffsetCommitValue),  # before Kafka 0.9
    RecordType(RECORD_TYPES[OffsetCommitKey], OffsetCommitKey, OffsetCommitValue, _offset_version),
    RecordType(RECORD_TYPES[GroupMetadataKey], GroupMetadataKey, GroupMetadataValue, lambda _: GROUP_VERSION),
    RecordType(RECORD_TYPES[SilentMembersKey], SilentMembersKey, SilentMembersValue),
    RecordType(RECORD_TYPES[ResetFenceKey], ResetFenceKey, ResetFenceValue),
    *(
        RecordType(consumers.RECORD_TYPES[key], key, value)
        for key, value in (
            (consumers.ConsumerGroupMetadataKey, consumers.ConsumerGroupMetadataValue),
            (consumers.ConsumerGroupMemberMetadataKey, consumers.ConsumerGroupMemberMetadataValue),
            (consumers.ConsumerGroupCurrentMemberAssignmentKey, consumers.ConsumerGroupCurrentMemberAssignmentValue),
        )
    ),
    *(
        RecordType(shares.RECORD_TYPES[key], key, value)
        for key, value in (
            (shares.ShareGroupMetadataKey, shares.ShareGroupMetadataValue),
            (shares.ShareGroupMemberMetadataKey, shares.ShareGroupMemberMetadataValue),
            (shares.ShareGroupCurrentMemberAssignmentKey, shares.ShareGroupCurrentMemberAssignmentValue),
            (shares.ShareStateKey, shares.ShareStateValue),
        )
    ),
)
"""The records of ``__consumer_offsets``."""

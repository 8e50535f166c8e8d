"""The settings of one partition's log, resolved from the topic's configs and the node's settings."""

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES, Codec

FOREVER = 2**63 - 1
"""Kafka's value for "no limit"."""


class Durability(Enum):
    """When an appended batch is acknowledged (setting `fsync`)."""

    BATCH = "batch"
    """Acknowledge after fdatasync, so the batch survives power loss."""
    INTERVAL = "interval"
    """Acknowledge after the write. Files are synced every `fsync.interval.ms`."""
    NEVER = "never"
    """Acknowledge after the write. The operating system decides when the data reaches the disk."""


class TimestampType(Enum):
    """Whose clock stamps a record (`message.timestamp.type`)."""

    CREATE_TIME = "CreateTime"
    LOG_APPEND_TIME = "LogAppendTime"


class Compaction(NamedTuple):
    """How a log is compacted. Times are in ms."""

    min_lag_ms: int = 0
    """Records younger than this are never compacted."""
    max_lag_ms: int = FOREVER
    """Records older than this are compacted, whatever `min_dirty_ratio` is."""
    min_dirty_ratio: float = 0.5
    """The fraction of the log that must be new before it is compacted again."""
    delete_retention_ms: int = 86_400_000
    """How long a tombstone is kept."""


@dataclass(slots=True, frozen=True)
class LogConfig:
    """The settings of a topic's partitions. Built when the topic is first used, and when its configs change.

    Most attributes are named after Kafka's settings. `max_segment_entries`, `durability` and `rotates` are ours.
    """

    max_segment_entries: int = 1_000_000
    segment_bytes: int = 1 << 30
    segment_ms: int = 604_800_000
    max_message_bytes: int = 1_048_588
    timestamp_type: TimestampType = TimestampType.CREATE_TIME
    timestamp_before_max_ms: int = FOREVER
    timestamp_after_max_ms: int = 3_600_000
    durability: Durability = Durability.BATCH
    flush_messages: int = FOREVER
    """The number of unsynced entries that triggers a sync. The append that triggers it waits for the sync."""
    flush_ms: int = FOREVER
    """Age of the oldest unsynced entry at which a sync is due."""
    file_delete_delay_ms: int = 60_000
    """How long compacted or dropped files are kept, so that a running backup still finds them."""
    codec: Codec | None = None
    """The codec for stored batches (`compression.type`). None keeps the producer's codec."""
    retention_ms: int = 604_800_000
    """The age at which sealed segments are removed. Negative means never, as when `cleanup.policy` lacks delete."""
    retention_bytes: int = -1
    """The size of a partition above which its oldest sealed segments are removed. Negative means no limit."""
    is_hidden: bool = False
    """Whether the topic is deleted, and only kept for a restore. It takes nothing but the ends of open transactions."""
    is_mirror: bool = False
    """Whether only ``walrusmq copy`` may append."""
    ages_by_timestamp: bool = False
    """Kafka's rule, for a strict test broker: the time of writing doesn't count for `retention_ms`."""
    compaction: Compaction | None = None
    """None if `cleanup.policy` lacks compact."""
    is_only_compacted: bool = False
    """Whether records are removed only when later ones with the same key replace them."""
    rotates: bool = True
    """Whether the next segment opens on the next node (`walrus.rotation`)."""
    is_reserved: bool = False
    """Whether only the node itself appends, and producers are refused."""
    min_insync_replicas: int | None = None
    """None if the setting is unset. The default depends on the replication factor."""
    allows_unclean_election: bool = False
    is_stored: bool | None = None
    """Whether sealed segments are uploaded to the object store (tiered storage).

    None if nothing is uploaded, but stored segments stay: this node has no store, or the topic has paused its uploads.
    """
    local_retention_ms: int = -2
    local_retention_bytes: int = -2
    """With `local_retention_ms`, the limits at which local replicas of uploaded segments are removed.

    Negative means never.
    """

    @property
    def relies_on_store(self) -> bool:
        """Whether an uploaded segment needs no local replicas.

        Internal topics keep theirs, so that coordinators never wait for the object store.
        """
        return bool(self.is_stored) and not self.is_reserved

    @property
    def has_local_retention(self) -> bool:
        return self.relies_on_store and max(self.local_retention_ms, self.local_retention_bytes) >= 0

    @property
    def needs_keys(self) -> bool:
        """Whether records without a key are refused."""
        return self.compaction is not None

    @property
    def checks_each_record(self) -> bool:
        """Whether a batch's header is too little. It has neither the keys nor the earliest timestamp."""
        has_oldest_time = self.timestamp_before_max_ms < FOREVER and self.timestamp_type is TimestampType.CREATE_TIME
        return self.needs_keys or has_oldest_time

    @property
    def rotates_leader(self) -> bool:
        """Whether each new segment opens on another node.

        Compacted and internal topics don't rotate, because their leader needs all segments locally.
        """
        return self.rotates and self.compaction is None and not self.is_reserved

    @property
    def inspects_records(self) -> bool:
        """Whether an append may need more than a look at a batch's header."""
        return self.codec is not None or self.checks_each_record or self.is_reserved

    @property
    def max_unpacked_bytes(self) -> int:
        """The limit on a batch's unpacked size. It is at least the size of the largest uncompressed batch."""
        return max(MAX_UNPACKED_BYTES, self.max_message_bytes)

    @property
    def effective_durability(self) -> Durability:
        """The durability in effect: `flush.messages=1` syncs every batch, regardless of `fsync`."""
        return Durability.BATCH if self.flush_messages <= 1 else self.durability

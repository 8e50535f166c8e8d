"""The default settings of topics. As in Kafka, they are node settings, which a topic's own configs override."""

from __future__ import annotations

import dataclasses
from typing import Literal

from walrusmq.broker.settings.sources import kafkas, ours
from walrusmq.broker.settings.value_types import (
    AS_PRODUCED,
    COMPRESSION_TYPE,
    MAX_INT64,
    Choice,
    Decimal,
    Integer,
    WordList,
)


@dataclasses.dataclass(slots=True, kw_only=True, eq=False, repr=False)
class TopicDefaults:
    """The part of `Settings` that topics inherit."""

    # New topics
    num_partitions: int = kafkas(Integer(1), 1, "The default number of partitions for new topics.")
    default_replication_factor: int = kafkas(
        Integer(1, 32767), 1, "The default replication factor for new topics. Only 1 is supported so far."
    )

    # Records
    message_max_bytes: int = kafkas(
        Integer(0),
        1048588,
        "The largest record batch, after compression. Topics: max.message.bytes.",
        is_changeable=True,
    )
    compression_type: str = kafkas(
        COMPRESSION_TYPE,
        AS_PRODUCED,
        "The codec that batches are stored in. producer: the codec that the producer chose. Topics: compression.type.",
        is_changeable=True,
    )
    log_message_timestamp_type: Literal["CreateTime", "LogAppendTime"] = kafkas(
        Choice("CreateTime", "LogAppendTime"),
        "CreateTime",
        "CreateTime keeps the timestamps of producers, LogAppendTime sets the time of arrival. Topics: "
        "message.timestamp.type.",
        is_changeable=True,
    )
    log_message_timestamp_before_max_ms: int = kafkas(
        Integer(0, MAX_INT64),
        MAX_INT64,
        "How far a record's timestamp may be in the past. Topics: message.timestamp.before.max.ms.",
        is_changeable=True,
    )
    log_message_timestamp_after_max_ms: int = kafkas(
        Integer(0, MAX_INT64),
        3_600_000,
        "How far a record's timestamp may be in the future. Topics: message.timestamp.after.max.ms.",
        is_changeable=True,
    )

    # Segments and retention
    max_segment_entries: int = ours(
        Integer(1, MAX_INT64),
        1_000_000,
        "The number of records at which a segment is sealed. Topics: walrus.segment.entries.",
        is_changeable=True,
    )
    segment_rotation: str = ours(
        Choice("on", "off"),
        "on",
        "Whether the next segment opens on the next node, so that load spreads. Topics: walrus.rotation.",
        is_changeable=True,
    )
    log_segment_bytes: int = kafkas(
        Integer(1 << 20), 1 << 30, "The size at which a segment is sealed. Topics: segment.bytes.", is_changeable=True
    )
    log_roll_ms: int = kafkas(
        Integer(1, MAX_INT64),
        604_800_000,
        "The age at which a segment is sealed, unless it is empty. Topics: segment.ms.",
        is_changeable=True,
    )
    log_segment_delete_delay_ms: int = kafkas(
        Integer(0, MAX_INT64),
        60_000,
        "How long a segment's files are kept after it is compacted or removed. Raise it if copying the data folder "
        "of a running node takes longer. Topics: file.delete.delay.ms.",
        is_changeable=True,
    )
    log_retention_ms: int = kafkas(
        Integer(-1, MAX_INT64, but_not=0),
        604_800_000,
        "The age at which sealed segments are removed. -1: never. Topics: retention.ms.",
        is_changeable=True,
    )
    log_retention_bytes: int = kafkas(
        Integer(-MAX_INT64 - 1, MAX_INT64),
        -1,
        "The size of a partition above which its oldest sealed segments are removed. -1: no limit. Topics: "
        "retention.bytes.",
        is_changeable=True,
    )

    # Compaction
    log_cleanup_policy: tuple[str, ...] = kafkas(
        WordList("compact", "delete"),
        ("delete",),
        "What happens to old segments. delete: they are removed. compact: only the last value of each key stays. "
        "Topics: cleanup.policy.",
        is_changeable=True,
    )
    log_cleaner_delete_retention_ms: int = kafkas(
        Integer(0, MAX_INT64),
        86_400_000,
        "How long a deleted key (a record without a value) stays after compaction. Topics: delete.retention.ms.",
        is_changeable=True,
    )
    log_cleaner_max_compaction_lag_ms: int = kafkas(
        Integer(1, MAX_INT64),
        MAX_INT64,
        "The age at which a record is compacted even if little of the log is new. Topics: max.compaction.lag.ms.",
        is_changeable=True,
    )
    log_cleaner_min_cleanable_ratio: float = kafkas(
        Decimal(1),
        0.5,
        "The share of a log that must be new before it is compacted again. Topics: min.cleanable.dirty.ratio.",
        is_changeable=True,
    )
    log_cleaner_min_compaction_lag_ms: int = kafkas(
        Integer(0, MAX_INT64),
        0,
        "The age below which a record is never compacted. Topics: min.compaction.lag.ms.",
        is_changeable=True,
    )

    # Syncing
    log_flush_interval_messages: int = kafkas(
        Integer(1, MAX_INT64),
        MAX_INT64,
        "Sync a log each time it has gained this many records. Topics: flush.messages.",
        is_changeable=True,
    )
    log_flush_interval_ms: int = kafkas(
        Integer(0, MAX_INT64),
        MAX_INT64,
        "Sync a log when its oldest unsynced record is this old. Topics: flush.ms.",
        is_changeable=True,
    )

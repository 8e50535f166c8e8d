"""The settings of topics, with their defaults. As in Kafka, a default is a node setting with a name of its own."""

import dataclasses
from typing import Any, Literal

from walrusmq.broker.settings.scopes import (
    Measure,
    Scope,
    more_if_false,
    more_if_higher,
    more_if_true,
    more_with_fewer_policies,
)
from walrusmq.broker.settings.sources import TopicConfig, kafkas, ours, section
from walrusmq.broker.settings.value_types import (
    AS_PRODUCED,
    COMPRESSION_TYPE,
    MAX_INT64,
    Boolean,
    Choice,
    Decimal,
    Integer,
    Short,
    ValueType,
    WordList,
)

#: The real defaults of these settings depend on the number of nodes. The help and the manual show these texts, since
#: the declared default is only right for a one-node cluster.
EFFECTIVE_DEFAULTS = {
    "default.replication.factor": "3, or the number of nodes if that is lower",
    "offsets.topic.replication.factor": "3, or the number of nodes if that is lower",
    "min.insync.replicas": "2 with three or more replicas, otherwise 1",
}
PROTECTION = "walrus.deletion.protection"
RESTORE_MS = "walrus.restore.ms"
NO_UPLOADS = "remote.log.copy.disable"


def default_of(
    name: str,
    value_type: ValueType,
    default: Any,
    meaning: str,
    *,
    topic_type: ValueType | None = None,
    is_node_setting_ours: bool = False,
    scope: Scope | None = None,
    keeps: Measure | None = None,
) -> Any:
    """Declare the topic setting ``name``, and the node setting that is its default and can change at run time.

    ``topic_type`` is for a topic setting whose bounds differ from those of the node setting.
    """
    is_kafkas = not (is_node_setting_ours or name.startswith("walrus."))
    row = (value_type, default, f"{meaning} Topics: {name}.", is_kafkas, True)
    topic = (name, topic_type or value_type, meaning)
    return dataclasses.field(default=default, metadata={"row": row, "topic": topic, "scope": scope, "keeps": keeps})


@section("Defaults for topics", Scope.CLUSTER)
class TopicDefaults:
    """The part of `Settings` that topics inherit."""

    __slots__ = ()

    # New topics
    num_partitions: int = kafkas(Integer(1), 1, "The default number of partitions for new topics.")
    default_replication_factor: int = kafkas(
        Integer(1, 32767),
        1,
        "The number of replicas of a new topic. With the default, topics gain replicas as the cluster grows to three.",
    )
    offsets_topic_replication_factor: int = kafkas(
        Short(1),
        1,
        "The number of replicas of __consumer_offsets when it is created, limited by the number of nodes.",
    )
    allow_fewer_replicas: bool = ours(
        Boolean(),
        False,
        "Accept a replication factor above the number of nodes. The missing replicas are made as nodes join.",
        is_changeable=True,
    )

    # Replication
    min_insync_replicas: int = default_of(
        "min.insync.replicas",
        Integer(1),
        1,
        "Refuse records unless this many nodes can store them. The value is capped at the number of replicas "
        "that the topic can have in this cluster.",
    )
    unclean_leader_election_enable: bool = default_of(
        "unclean.leader.election.enable",
        Boolean(),
        False,
        "Let an out-of-sync replica become the leader if all in-sync replicas are down. Records may be lost.",
        keeps=more_if_false,
    )

    # Records
    message_max_bytes: int = default_of(
        "max.message.bytes", Integer(0), 1048588, "The largest record batch in bytes, after compression."
    )
    compression_type: str = default_of(
        "compression.type",
        COMPRESSION_TYPE,
        AS_PRODUCED,
        "The codec that batches are stored and sent in. producer: batches stay as the producer compressed them. "
        "snappy needs the `codecs` extra.",
    )
    log_message_timestamp_type: Literal["CreateTime", "LogAppendTime"] = default_of(
        "message.timestamp.type",
        Choice("CreateTime", "LogAppendTime"),
        "CreateTime",
        "CreateTime keeps the timestamps of producers. LogAppendTime sets the time of arrival.",
    )
    log_message_timestamp_before_max_ms: int = default_of(
        "message.timestamp.before.max.ms",
        Integer(0, MAX_INT64),
        MAX_INT64,
        "How many milliseconds a record's timestamp may be behind the node's clock. No effect if "
        "message.timestamp.type is LogAppendTime.",
    )
    log_message_timestamp_after_max_ms: int = default_of(
        "message.timestamp.after.max.ms",
        Integer(0, MAX_INT64),
        3_600_000,
        "How many milliseconds a record's timestamp may be ahead of the node's clock. No effect if "
        "message.timestamp.type is LogAppendTime.",
    )

    # Segments and retention
    max_segment_entries: int = default_of(
        "walrus.segment.entries",
        Integer(1, MAX_INT64),
        1_000_000,
        "The number of records at which a segment is sealed and the next one opened.",
    )
    segment_rotation: str = default_of(
        "walrus.rotation",
        Choice("on", "off"),
        "on",
        "Whether the next segment opens on the next node, so that load spreads. Compacted topics stay where they are.",
    )
    log_segment_bytes: int = default_of(
        "segment.bytes",
        Integer(1 << 20),
        1 << 30,
        "The size in bytes at which a segment is sealed and the next one opened.",
    )
    log_roll_ms: int = default_of(
        "segment.ms",
        Integer(1, MAX_INT64),
        604_800_000,
        "The age in milliseconds at which a segment is sealed and the next one opened, unless it is empty.",
    )
    log_segment_delete_delay_ms: int = default_of(
        "file.delete.delay.ms",
        Integer(0, MAX_INT64),
        60_000,
        "How many milliseconds the files of a segment stay after it was compacted or removed. Raise it if copying the "
        "data folder of a running node takes longer.",
    )
    log_retention_ms: int = default_of(
        "retention.ms",
        Integer(-1, MAX_INT64, but_not=0),
        604_800_000,
        "How many milliseconds a sealed segment is kept after its last write, or its newest timestamp if that is "
        "later. -1: forever.",
        topic_type=Integer(-1, MAX_INT64),
        keeps=more_if_higher,
    )
    log_retention_bytes: int = default_of(
        "retention.bytes",
        Integer(-MAX_INT64 - 1, MAX_INT64),
        -1,
        "The size in bytes above which a partition loses its oldest sealed segments. -1: no limit.",
        keeps=more_if_higher,
    )
    topic_deletion_protection: bool = default_of(
        PROTECTION,
        Boolean(),
        False,
        "Refuse to delete the topic. Retention and DeleteRecords still remove its records.",
        keeps=more_if_true,
    )

    # The object store
    topic_restore_ms: int = default_of(
        RESTORE_MS,
        Integer(0, MAX_INT64),
        604_800_000,
        "How many milliseconds a deleted topic, or deleted records, stay in the object store for `walrusmq topics "
        "restore`. 0: deletions are final.",
        keeps=more_if_higher,
    )
    log_remote_storage_enable: bool = default_of(
        "remote.storage.enable",
        Boolean(),
        True,
        "Whether sealed segments go to the object store, if remote.storage.url is set. false: stored segments are "
        "copied back to the nodes, and then leave the store.",
        is_node_setting_ours=True,
        keeps=more_if_true,
    )
    log_local_retention_ms: int = default_of(
        "local.retention.ms",
        Integer(-2, MAX_INT64),
        -2,
        "How many milliseconds after its newest record the nodes keep a segment that is in the object store. -1 or "
        "-2: as long as the topic keeps it.",
        keeps=more_if_higher,
    )
    log_local_retention_bytes: int = default_of(
        "local.retention.bytes",
        Integer(-2, MAX_INT64),
        -2,
        "How many bytes of a partition's newest segments the nodes keep, if the older ones are in the object store. "
        "-1 or -2: no limit.",
        keeps=more_if_higher,
    )

    # Compaction
    log_cleanup_policy: tuple[str, ...] = default_of(
        "cleanup.policy",
        WordList("compact", "delete"),
        ("delete",),
        "What happens to old segments. delete: they are removed according to retention.ms and retention.bytes. "
        "compact: only the last value of each key stays.",
        keeps=more_with_fewer_policies,
    )
    log_cleaner_delete_retention_ms: int = default_of(
        "delete.retention.ms",
        Integer(0, MAX_INT64),
        86_400_000,
        "How many milliseconds a deleted key (a record without a value) stays after compaction, so that consumers "
        "learn of the deletion.",
        keeps=more_if_higher,
    )
    log_cleaner_max_compaction_lag_ms: int = default_of(
        "max.compaction.lag.ms",
        Integer(1, MAX_INT64),
        MAX_INT64,
        "The age in milliseconds at which a record is compacted even if little of the log is new.",
        keeps=more_if_higher,
    )
    log_cleaner_min_cleanable_ratio: float = default_of(
        "min.cleanable.dirty.ratio",
        Decimal(1),
        0.5,
        "The fraction of a compacted log that must be new before it is compacted again.",
    )
    log_cleaner_min_compaction_lag_ms: int = default_of(
        "min.compaction.lag.ms",
        Integer(0, MAX_INT64),
        0,
        "How many milliseconds a record is safe from compaction after it was written, or after its timestamp if that "
        "is later.",
        keeps=more_if_higher,
    )

    # Syncing
    log_flush_interval_messages: int = default_of(
        "flush.messages",
        Integer(1, MAX_INT64),
        MAX_INT64,
        "Unless fsync is batch: also sync the log each time it has gained this many records. With flush.messages=1, "
        "every acknowledged batch is on disk.",
        scope=Scope.NODE,
    )
    log_flush_interval_ms: int = default_of(
        "flush.ms",
        Integer(0, MAX_INT64),
        MAX_INT64,
        "Unless fsync is batch: also sync the log when its oldest unsynced record is this many milliseconds old.",
        scope=Scope.NODE,
    )


def _topic_config(field: dataclasses.Field[Any]) -> TopicConfig:
    name, value_type, meaning = field.metadata["topic"]
    return TopicConfig(name, value_type, field.name.replace("_", "."), meaning)


#: The settings that a topic can have, in the order of their names.
TOPIC_CONFIGS: dict[str, TopicConfig] = {
    config.name: config
    for config in sorted(
        _topic_config(field) for field in dataclasses.fields(TopicDefaults) if "topic" in field.metadata
    )
}

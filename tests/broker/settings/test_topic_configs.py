"""Topic configs: Kafka's ranges, and how they turn into a log's settings."""

import dataclasses
from operator import attrgetter

import pytest

from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.config_rows import ConfigSource, Synonym
from walrusmq.broker.settings.store_settings import SEAL
from walrusmq.broker.settings.topic_configs import (
    SHORTEST_SEGMENT_MS,
    STORED,
    check_together,
    describe,
    inherited_text,
    log_config,
    plain_config,
    validate,
)
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS, TopicDefaults
from walrusmq.broker.settings.value_types import CODECS
from walrusmq.broker.settings.without_effect import TOPIC_CONFIGS_WITHOUT_EFFECT
from walrusmq.protocol.errors import ErrorCode, InvalidConfig
from walrusmq.protocol.records.compression import Codec
from walrusmq.segments.log_config import FOREVER, Compaction, Durability, LogConfig, TimestampType

MAX_INT64 = str(2**63 - 1)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("cleanup.policy", "delete"),
        ("cleanup.policy", "delete,delete"),
        ("cleanup.policy", "compact"),
        ("cleanup.policy", "compact, delete"),
        ("cleanup.policy", ""),
        ("cleanup.policy", " "),
        ("delete.retention.ms", "0"),
        ("max.compaction.lag.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("min.cleanable.dirty.ratio", "1.0"),
        ("min.cleanable.dirty.ratio", ".5"),
        ("min.cleanable.dirty.ratio", "1e-3"),
        ("min.compaction.lag.ms", MAX_INT64),
        ("compression.type", "producer"),
        ("flush.messages", "1"),
        ("flush.messages", MAX_INT64),
        ("flush.ms", "0"),
        ("max.message.bytes", "0"),
        ("max.message.bytes", "2147483647"),
        ("message.timestamp.before.max.ms", "0"),
        ("message.timestamp.after.max.ms", MAX_INT64),
        ("message.timestamp.type", "LogAppendTime"),
        ("min.insync.replicas", "1"),
        ("retention.bytes", "-1"),
        ("retention.bytes", "-5"),
        ("retention.ms", "-1"),
        ("retention.ms", " 5 "),
        ("retention.ms", "+05"),
        ("segment.bytes", "1048576"),
        ("segment.bytes", "2147483647"),
        ("segment.ms", "1"),
        ("walrus.segment.entries", "1"),
    ],
)
def test_valid_values_are_accepted(name: str, value: str) -> None:
    validate(name, value)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("cleanup.policy", "DELETE"),
        ("cleanup.policy", "delete,"),
        ("cleanup.policy", ","),
        ("compression.type", "rar"),
        ("delete.retention.ms", "-1"),
        ("max.compaction.lag.ms", "0"),
        ("min.cleanable.dirty.ratio", "1.01"),
        ("min.cleanable.dirty.ratio", "-0.1"),
        ("min.cleanable.dirty.ratio", "nan"),
        ("min.cleanable.dirty.ratio", ""),
        ("flush.messages", "0"),
        ("flush.ms", "-1"),
        ("max.message.bytes", "-5"),
        ("max.message.bytes", "2147483648"),
        ("message.timestamp.type", "createtime"),
        ("retention.ms", ""),
        ("retention.ms", "abc"),
        ("retention.ms", "-2"),
        ("retention.ms", "1_000"),
        ("retention.ms", "99999999999999999999"),
        ("segment.bytes", "1048575"),
        ("segment.ms", "0"),
        ("walrus.segment.entries", "0"),
    ],
)
def test_the_error_for_a_bad_value_has_its_name_and_allowed_values(name: str, value: str) -> None:
    with pytest.raises(InvalidConfig) as caught:
        validate(name, value)
    assert name in str(caught.value)
    assert f"Invalid value {value} for configuration {name}" in str(caught.value)
    assert TOPIC_CONFIGS[name].type.allowed in str(caught.value)
    assert caught.value.code is ErrorCode.INVALID_CONFIG


def test_a_null_value_is_refused() -> None:
    with pytest.raises(InvalidConfig, match="Null value not supported"):
        validate("retention.ms", None)


@pytest.mark.parametrize("name", ["compression.type", "message.timestamp.type", "cleanup.policy", "retention.ms"])
def test_whitespace_around_a_value_is_ignored(name: str) -> None:
    """Kafka strips it too."""
    value = inherited_text(name, Settings.load())
    validate(name, f" {value} ")
    assert log_config({name: f" {value} "}, Settings.load()) == log_config({name: value}, Settings.load())


@pytest.mark.parametrize(("value", "codec"), CODECS.items())
def test_batches_get_the_codec_that_the_topic_names(value: str, codec: Codec | None) -> None:
    assert log_config({"compression.type": value}, Settings.load()).codec is codec


def test_keys_are_required_if_the_cleanup_policy_compacts() -> None:
    for policy, are_needed in (("delete", False), ("compact", True), ("delete,compact", True)):
        assert log_config({"cleanup.policy": policy}, Settings.load()).needs_keys is are_needed


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("retention", "did you mean retention.ms?"),
        ("message.max.bytes", "did you mean max.message.bytes?"),
        ("log.roll.ms", "did you mean segment.ms?"),
        ("max.segment.entries", "did you mean walrus.segment.entries?"),
        ("zzz", "Unknown topic config name: zzz"),
    ],
)
def test_the_error_for_an_unknown_name_suggests_the_closest(name: str, advice: str) -> None:
    with pytest.raises(InvalidConfig) as caught:
        validate(name, "1")
    assert advice in str(caught.value)


def test_without_any_config_a_log_has_kafkas_defaults_and_syncs_each_batch() -> None:
    assert log_config({}, Settings.load()) == LogConfig()
    assert log_config({}, Settings.load()).durability is Durability.BATCH


def test_a_log_uses_the_topics_values_and_falls_back_to_the_nodes() -> None:
    settings = Settings.load(
        {
            "message.max.bytes": "2000",
            "max.segment.entries": "50",
            "log.segment.bytes": "2097152",
            "log.roll.ms": "7000",
            "log.message.timestamp.type": "LogAppendTime",
            "log.message.timestamp.before.max.ms": "10",
            "log.message.timestamp.after.max.ms": "11",
        }
    )
    assert log_config({"max.message.bytes": "3000", "message.timestamp.after.max.ms": "12"}, settings) == LogConfig(
        max_segment_entries=50,
        segment_bytes=2097152,
        segment_ms=7000,
        max_message_bytes=3000,
        timestamp_type=TimestampType.LOG_APPEND_TIME,
        timestamp_before_max_ms=10,
        timestamp_after_max_ms=12,
    )


@pytest.mark.parametrize(
    ("topic", "node", "durability", "flush_messages", "flush_ms"),
    [
        ({}, {}, Durability.BATCH, FOREVER, FOREVER),
        ({}, {"fsync": "never"}, Durability.NEVER, FOREVER, FOREVER),
        ({}, {"fsync": "interval"}, Durability.INTERVAL, FOREVER, FOREVER),
        ({}, {"log.flush.interval.messages": "100"}, Durability.BATCH, 100, FOREVER),
        ({}, {"log.flush.interval.ms": "100", "fsync": "batch"}, Durability.BATCH, FOREVER, 100),
        ({}, {"log.flush.interval.ms": "100", "fsync": "interval"}, Durability.INTERVAL, FOREVER, 100),
        ({"flush.messages": "1"}, {"fsync": "never"}, Durability.NEVER, 1, FOREVER),
        ({"flush.messages": MAX_INT64}, {}, Durability.BATCH, FOREVER, FOREVER),
        ({"flush.ms": "50"}, {"log.flush.interval.messages": "7"}, Durability.BATCH, 7, 50),
    ],
)
def test_flush_settings_never_replace_the_nodes_syncs(
    topic: dict[str, str], node: dict[str, str], durability: Durability, flush_messages: int, flush_ms: int
) -> None:
    config = log_config(topic, Settings.load(node))
    assert (config.durability, config.flush_messages, config.flush_ms) == (durability, flush_messages, flush_ms)


def test_retention_uses_the_topics_values_and_falls_back_to_the_nodes() -> None:
    assert retention({}, Settings.load()) == (604_800_000, -1)
    assert retention({"retention.ms": "-1", "retention.bytes": "5"}, Settings.load()) == (-1, 5)
    assert retention({"retention.ms": "7"}, Settings.load({"log.retention.bytes": "6"})) == (7, 6)


def retention(configs: dict[str, str], settings: Settings) -> tuple[int, int]:
    config = log_config(configs, settings)
    return config.retention_ms, config.retention_bytes


def test_a_description_lists_every_config_with_its_documentation() -> None:
    rows = describe({}, Settings.load())
    assert [row.name for row in rows] == sorted({*TOPIC_CONFIGS, *TOPIC_CONFIGS_WITHOUT_EFFECT})
    assert all(row.documentation for row in rows)
    assert all(row.source is ConfigSource.DEFAULT and not row.is_read_only for row in rows)


def test_a_broker_config_without_a_default_in_kafka_is_only_a_synonym_when_set() -> None:
    (row,) = (row for row in describe({}, Settings.load()) if row.name == "retention.ms")
    assert (row.value, row.source, row.synonyms) == ("604800000", ConfigSource.DEFAULT, ())
    (row,) = (row for row in describe({}, Settings.load({"log.retention.ms": "5"})) if row.name == "retention.ms")
    assert row.synonyms == (Synonym("log.retention.ms", "5", ConfigSource.NODE_AT_START),)


@pytest.mark.parametrize(
    ("configs", "segment_bytes", "segment_ms"),
    [
        ({}, 1 << 30, 604_800_000),
        ({"retention.bytes": "5000"}, 5000, 604_800_000),
        ({"retention.bytes": "0"}, 1, 604_800_000),
        ({"retention.ms": "60000"}, 1 << 30, 60_000),
        ({"retention.ms": "1"}, 1 << 30, SHORTEST_SEGMENT_MS),
        ({"retention.ms": "-1", "segment.ms": "70"}, 1 << 30, 70),
        ({"cleanup.policy": "compact", "retention.bytes": "5000", "retention.ms": "60000"}, 1 << 30, 604_800_000),
        ({"cleanup.policy": "compact", "max.compaction.lag.ms": "50000"}, 1 << 30, 50_000),
        ({"max.compaction.lag.ms": "50000"}, 1 << 30, 604_800_000),
        ({"cleanup.policy": "compact,delete", "retention.ms": "7000", "max.compaction.lag.ms": "5"}, 1 << 30, 1000),
    ],
)
def test_an_open_segment_is_sealed_in_time_for_retention_and_compaction(
    configs: dict[str, str], segment_bytes: int, segment_ms: int
) -> None:
    config = log_config(configs, Settings.load())
    assert (config.segment_bytes, config.segment_ms) == (segment_bytes, segment_ms)


def test_retention_does_not_apply_to_a_compact_only_topic() -> None:
    configs = {"cleanup.policy": "compact", "retention.ms": "1", "retention.bytes": "1"}
    assert retention(configs, Settings.load()) == (-1, -1)
    assert log_config(configs, Settings.load()).compaction == Compaction(0, 2**63 - 1, 0.5, 86_400_000)
    assert log_config({"cleanup.policy": "delete"}, Settings.load()).compaction is None


def test_a_topic_without_a_cleanup_policy_keeps_everything() -> None:
    configs = {"cleanup.policy": "", "retention.ms": "1", "retention.bytes": "1"}
    assert retention(configs, Settings.load()) == (-1, -1)
    assert log_config(configs, Settings.load()).compaction is None
    assert {row.name: row.value for row in describe(configs, Settings.load())}["cleanup.policy"] == ""


@pytest.mark.parametrize(
    ("policy", "is_only_so"), [("compact", True), ("compact,delete", False), ("delete", False), ("", False)]
)
def test_compact_only_can_come_from_the_topic_or_the_node(policy: str, is_only_so: bool) -> None:
    assert log_config({"cleanup.policy": policy}, Settings.load()).is_only_compacted is is_only_so
    assert log_config({}, Settings.load({"log.cleanup.policy": policy})).is_only_compacted is is_only_so


def test_the_default_of_every_topic_config_is_in_topic_defaults() -> None:
    inherited = {config.node_config for config in TOPIC_CONFIGS.values()}
    declared = {field.name.replace("_", ".") for field in dataclasses.fields(TopicDefaults)}
    assert declared == inherited | {
        "num.partitions",
        "default.replication.factor",
        "offsets.topic.replication.factor",
        "allow.fewer.replicas",
    }


@pytest.mark.parametrize(
    ("name", "text", "field", "value"),
    [
        ("walrus.segment.entries", "7", "max_segment_entries", 7),
        ("walrus.rotation", "off", "rotates", False),
        ("max.message.bytes", "7", "max_message_bytes", 7),
        ("message.timestamp.before.max.ms", "7", "timestamp_before_max_ms", 7),
        ("message.timestamp.after.max.ms", "7", "timestamp_after_max_ms", 7),
        ("file.delete.delay.ms", "7", "file_delete_delay_ms", 7),
        ("min.insync.replicas", "1", "min_insync_replicas", 1),
        ("unclean.leader.election.enable", "true", "allows_unclean_election", True),
        ("local.retention.ms", "7", "local_retention_ms", 7),
        ("local.retention.bytes", "7", "local_retention_bytes", 7),
    ],
)
def test_a_config_changes_only_its_own_field_whether_the_topic_or_the_node_has_it(name, text, field, value) -> None:
    usual = log_config({}, Settings())
    expected = dataclasses.replace(usual, **{field: value})
    assert expected != usual

    assert log_config({name: text}, Settings()) == expected
    assert log_config({}, Settings.load({TOPIC_CONFIGS[name].node_config or name: text})) == expected


STORE = {"remote.storage.url": "file:///bucket"}
OPT_IN = STORE | {TOPIC_CONFIGS[STORED].node_config: "false"}


@pytest.mark.parametrize(
    ("node", "topic", "usual", "reserved"),
    [
        ({}, {}, None, None),
        ({}, {STORED: "false"}, False, False),
        ({TOPIC_CONFIGS[STORED].node_config: "false"}, {}, False, False),
        (STORE, {}, True, True),
        (STORE, {STORED: "false"}, False, False),
        (OPT_IN, {}, False, True),
        (OPT_IN | {"remote.snapshot.interval.ms": "0"}, {}, False, False),
    ],
)
def test_reserved_topics_are_uploaded_for_snapshots_unless_they_opt_out(node, topic, usual, reserved) -> None:
    settings = Settings.load(node)
    assert [log_config(topic, settings, is_reserved=each).is_stored for each in (False, True)] == [usual, reserved]


@pytest.mark.parametrize(
    ("seal_ms", "local_bytes", "expected"),
    [
        (None, -1, (9000, 2**22)),
        (0, 0, (9000, 2**20)),
        (1, 2**21, (SHORTEST_SEGMENT_MS, 2**21)),
        (5000, 2**23, (5000, 2**22)),
        (10_000, -2, (9000, 2**22)),
    ],
)
def test_a_store_shortens_only_the_segments_of_users_topics_that_it_gets(seal_ms, local_bytes, expected) -> None:
    settings = Settings.load(STORE | ({} if seal_ms is None else {SEAL: seal_ms}))
    topic = {"segment.ms": "9000", "segment.bytes": str(2**22), "local.retention.bytes": str(local_bytes)}
    limits = attrgetter("segment_ms", "segment_bytes")

    assert limits(log_config(topic, settings)) == expected
    assert limits(log_config(topic, settings, is_reserved=True)) == (9000, 2**22)
    assert limits(log_config(topic | {STORED: "false"}, settings)) == (9000, 2**22)


def test_configs_may_not_contradict_each_other_or_the_node() -> None:
    check_together({"min.compaction.lag.ms": "5", "max.compaction.lag.ms": "5", STORED: "false"}, Settings())
    check_together({STORED: "true"}, Settings.load(STORE))

    with pytest.raises(InvalidConfig, match="conflict"):
        check_together({"min.compaction.lag.ms": "6", "max.compaction.lag.ms": "5"}, Settings())
    with pytest.raises(InvalidConfig, match="needs an object store"):
        check_together({STORED: "true"}, Settings())


def test_units_are_read_for_all_names_that_have_one() -> None:
    names = ("retention.ms", "log.roll.ms", "unknown.ms", "unknown.name")
    assert [plain_config(name, "2s") for name in names] == ["2000", "2000", "2000", "2s"]
    assert plain_config("unknown.name", "1e3") == "1e3"

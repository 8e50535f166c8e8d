"""Checks and describes the settings of a topic, and configures its log with them.

They are declared in ``topic_defaults``. Kafka's other topic settings are in ``without_effect``.
"""

from collections.abc import Mapping
from operator import itemgetter
from typing import Any

from walrusmq.broker.settings.config_rows import ConfigRow, ConfigSource, Synonym, node_synonyms
from walrusmq.broker.settings.node_settings import SETTINGS, Settings, find_setting
from walrusmq.broker.settings.sources import TopicConfig
from walrusmq.broker.settings.store_settings import SEAL
from walrusmq.broker.settings.topic_defaults import NO_UPLOADS, PROTECTION, TOPIC_CONFIGS
from walrusmq.broker.settings.typed_values import MAX_QUANTITY_CHARACTERS, WrongValue, plain_text, unit_of
from walrusmq.broker.settings.value_types import (
    CODECS,
    COMPRESSION_TYPE,
    Boolean,
    Integer,
    ValueType,
    invalid_value,
    missing_codec,
)
from walrusmq.protocol.errors import InvalidConfig
from walrusmq.protocol.mirrors import Mirror
from walrusmq.segments.log_config import Compaction, Durability, LogConfig, TimestampType

#: The attribute of `Settings` that applies if the topic doesn't set the config.
_ATTRIBUTES = {name: SETTINGS[config.node_config or name].attribute for name, config in TOPIC_CONFIGS.items()}
#: Kafka lists no default for these, because it takes their defaults from settings such as ``log.retention.hours``.
_UNSET_IN_KAFKA = frozenset(("flush.ms", "remote.storage.enable", "retention.ms", "segment.ms"))


#: A short retention doesn't seal segments that are younger than this, or each batch would get its own segment.
SHORTEST_SEGMENT_MS = 1000

#: A small ``local.retention.bytes`` doesn't shrink segments below this size, since each segment becomes one object in
#: the object store.
SMALLEST_STORED_BYTES = 1 << 20
STORED = "remote.storage.enable"
TINY_SEGMENTS = Integer(14)

DELETE = "delete"
COMPACT = "compact"


def find_topic_config(name: str) -> TopicConfig | None:
    """The topic setting with this name. This includes Kafka's settings without effect."""
    config = TOPIC_CONFIGS.get(name)
    if config is None:
        from walrusmq.broker.settings.without_effect import TOPIC_CONFIGS_WITHOUT_EFFECT

        config = TOPIC_CONFIGS_WITHOUT_EFFECT.get(name)
    return config


def stored_type(config: TopicConfig) -> ValueType:
    """The values that a topic may have. On a test broker, that includes the tiny segments that Kafka 3 allowed."""
    return TINY_SEGMENTS if config.name == "segment.bytes" else config.type


def plain_config(name: str, text: str) -> str:
    """Kafka's plain form of a value of the topic or broker config with this name: ``7d`` becomes ``604800000``.

    Unknown names, unknown words and bounds are left for the broker to judge. Raises ValueError, with a message for
    the user, if a duration or size can't be read.
    """
    try:
        value_type = (find_topic_config(name) or find_setting(name)).type
    except KeyError:
        if unit_of(name) is None:
            return text
        value_type = Integer(0)
    try:
        return plain_text(name, value_type, text)
    except WrongValue as error:
        raise ValueError(f"{name} can't be {text[:MAX_QUANTITY_CHARACTERS]!r}: {error}") from None


def validate(name: str, value: str | None, settings: Settings | None = None) -> None:
    """Raise ``InvalidConfig`` unless the value is valid for this topic setting."""
    config = find_topic_config(name)
    if config is None:
        raise InvalidConfig(_describe_unknown_name(name))
    if value is None:
        raise InvalidConfig(f"Null value not supported for topic configs: {name}")

    if settings is not None and settings.allows_tiny_segments:
        config = config._replace(type=stored_type(config))
    try:
        config.type.parse(value)
    except ValueError:
        raise InvalidConfig(invalid_value(name, value, config.type)) from None
    if config.type is COMPRESSION_TYPE and (missing := missing_codec(value)) is not None:
        raise InvalidConfig(f"Invalid value {value} for configuration {name}: {missing}")


def check_together(configs: Mapping[str, str], settings: Settings) -> None:
    """Raise ``InvalidConfig`` if a topic's configs contradict each other or the node's settings."""
    values = values_of(configs, settings)
    minimum = values["min.compaction.lag.ms"]
    maximum = values["max.compaction.lag.ms"]
    if minimum > maximum:
        raise InvalidConfig(
            f"conflict topic config setting min.compaction.lag.ms ({minimum}) > max.compaction.lag.ms ({maximum})"
        )
    if STORED in configs and values[STORED] and settings.remote_storage_url is None:
        raise InvalidConfig(f"{STORED} needs an object store: set remote.storage.url on all nodes")


def log_config(configs: Mapping[str, str], settings: Settings, *, is_reserved: bool = False) -> LogConfig:
    """The configuration of a topic's logs. The configs must be valid."""
    values = values_of(configs, settings)
    policy = values["cleanup.policy"]
    retention_ms = values["retention.ms"]
    retention_bytes = values["retention.bytes"]
    if DELETE not in policy:
        retention_ms = retention_bytes = -1

    compaction = None
    if COMPACT in policy:
        compaction = Compaction(
            min_lag_ms=values["min.compaction.lag.ms"],
            max_lag_ms=values["max.compaction.lag.ms"],
            min_dirty_ratio=values["min.cleanable.dirty.ratio"],
            delete_retention_ms=values["delete.retention.ms"],
        )

    if is_reserved and STORED not in configs and settings.remote_storage_url and settings.remote_snapshot_interval_ms:
        values[STORED] = True  # A restore needs the committed offsets, even if other topics aren't uploaded by default.
    can_upload = settings.remote_storage_url is not None and not forbids_uploads(configs)
    is_stored = None if values[STORED] and not can_upload else values[STORED]

    segment_bytes = _segment_bytes(values["segment.bytes"], -1 if settings.seals_only_on_append else retention_bytes)
    if is_stored and not is_reserved and values["local.retention.bytes"] >= 0:
        segment_bytes = min(segment_bytes, max(values["local.retention.bytes"], SMALLEST_STORED_BYTES))
    segment_ms = _segment_ms(values["segment.ms"], -1 if settings.seals_only_on_append else retention_ms, compaction)
    if is_stored and not is_reserved and settings.remote_storage_seal_ms and settings.is_given(SEAL):
        segment_ms = min(segment_ms, max(settings.remote_storage_seal_ms, SHORTEST_SEGMENT_MS))

    has_min_insync = _is_given("min.insync.replicas", configs, settings)
    return LogConfig(
        max_segment_entries=values["walrus.segment.entries"],
        segment_bytes=segment_bytes,
        segment_ms=segment_ms,
        max_message_bytes=values["max.message.bytes"],
        timestamp_type=TimestampType(values["message.timestamp.type"]),
        timestamp_before_max_ms=values["message.timestamp.before.max.ms"],
        timestamp_after_max_ms=values["message.timestamp.after.max.ms"],
        durability=Durability(settings.fsync),
        flush_messages=values["flush.messages"],
        flush_ms=values["flush.ms"],
        file_delete_delay_ms=values["file.delete.delay.ms"],
        codec=CODECS[values["compression.type"]],
        retention_ms=retention_ms,
        retention_bytes=retention_bytes,
        ages_by_timestamp=settings.has_kafkas_expiry,
        compaction=compaction,
        is_only_compacted=COMPACT in policy and DELETE not in policy,
        rotates=values["walrus.rotation"] == "on",
        is_reserved=is_reserved,
        is_mirror=not is_reserved and Mirror.of(configs) is not None,
        min_insync_replicas=values["min.insync.replicas"] if has_min_insync else None,
        allows_unclean_election=values["unclean.leader.election.enable"],
        is_stored=is_stored,
        local_retention_ms=values["local.retention.ms"],
        local_retention_bytes=values["local.retention.bytes"],
    )


def forbids_uploads(configs: Mapping[str, str]) -> bool:
    """Whether a topic has Kafka's config that keeps its new records out of the object store."""
    return bool(Boolean().parse(configs.get(NO_UPLOADS, "false")))


def is_protected(configs: Mapping[str, str], settings: Settings) -> bool:
    """Whether a topic must not be deleted."""
    return bool(values_of(configs, settings)[PROTECTION])


def syncs_each_batch(configs: Mapping[str, str], settings: Settings) -> bool:
    """Whether this node syncs a topic's batches before it acknowledges them."""
    return log_config(configs, settings).effective_durability is Durability.BATCH


def _is_given(name: str, configs: Mapping[str, str], settings: Settings) -> bool:
    return name in configs or settings.is_given(name)


def values_of(configs: Mapping[str, str], settings: Settings) -> dict[str, Any]:
    """The value of each config that has an effect: the topic's own value, or else the node's default."""
    values = {name: getattr(settings, attribute) for name, attribute in _ATTRIBUTES.items()}
    for name, text in configs.items():
        if name in values:
            values[name] = stored_type(TOPIC_CONFIGS[name]).parse(text)
    return values


def _segment_bytes(size_bytes: int, retention_bytes: int) -> int:
    """Cap the size of a segment at ``retention.bytes``, because retention only removes sealed segments."""
    return size_bytes if retention_bytes < 0 else max(min(size_bytes, retention_bytes), 1)


def _segment_ms(age_ms: int, retention_ms: int, compaction: Compaction | None) -> int:
    """Cap the age of an open segment at the retention time and the maximum compaction lag.

    Only sealed segments are removed or compacted.
    """
    if retention_ms >= 0:
        age_ms = min(age_ms, max(retention_ms, SHORTEST_SEGMENT_MS))
    if compaction is not None:
        age_ms = min(age_ms, max(compaction.max_lag_ms, SHORTEST_SEGMENT_MS))
    return age_ms


def inherited_text(name: str, settings: Settings) -> str:
    """The value of a config if the topic doesn't set it."""
    config = find_topic_config(name)
    assert config is not None, "the config's name was already validated"
    return _list_synonyms(config, settings)[0].value or ""


def topic_defaults(settings: Settings) -> dict[str, str]:
    """The value of each config that has an effect, for a topic that doesn't set it."""
    return {name: text for name, config in TOPIC_CONFIGS.items() if (text := _list_synonyms(config, settings)[0].value)}


def describe(configs: Mapping[str, str], settings: Settings) -> list[ConfigRow]:
    """All configs of a topic in the order of their names, with the source of each value."""
    if not settings.inherited_configs:
        from walrusmq.broker.settings.without_effect import TOPIC_CONFIGS_WITHOUT_EFFECT

        known = sorted((*TOPIC_CONFIGS.values(), *TOPIC_CONFIGS_WITHOUT_EFFECT.values()), key=itemgetter(0))
        settings.inherited_configs = tuple(_inherited_row(config, settings) for config in known)
    return [_with_own(row, configs[row.name]) if row.name in configs else row for row in settings.inherited_configs]


def _list_synonyms(config: TopicConfig, settings: Settings) -> tuple[Synonym, ...]:
    if config.node_config is None:
        return (Synonym(config.name, config.default, ConfigSource.DEFAULT),)
    if config.name == STORED and settings.remote_storage_url is None:
        return (Synonym(config.name, "false", ConfigSource.DEFAULT),)
    return node_synonyms(config.node_config, settings)


def _inherited_row(config: TopicConfig, settings: Settings) -> ConfigRow:
    """The config of a topic that doesn't set it."""
    inherited = _list_synonyms(config, settings)
    value = inherited[0].value
    source = inherited[0].source
    if config.name in _UNSET_IN_KAFKA or config.node_config is None:
        inherited = tuple(synonym for synonym in inherited if synonym.source is not ConfigSource.DEFAULT)
    return ConfigRow(
        config.name, value, source, inherited, config.type.config_type, config.documentation, is_read_only=False
    )


def _with_own(row: ConfigRow, own: str) -> ConfigRow:
    """Override an inherited row with the value that the topic sets itself."""
    config = find_topic_config(row.name)
    assert config is not None, "every config row has a definition"
    value = config.type.render(stored_type(config).parse(own))
    source = ConfigSource.TOPIC
    return row._replace(value=value, source=source, synonyms=(Synonym(row.name, value, source), *row.synonyms))


def _describe_unknown_name(name: str) -> str:
    """The message for an unknown name: Kafka's words, and the name that was probably meant."""
    import difflib

    nearest = difflib.get_close_matches(name, TOPIC_CONFIGS, n=1)
    if not nearest and name in SETTINGS:
        nearest = [config.name for config in TOPIC_CONFIGS.values() if config.node_config == name]
    return f"Unknown topic config name: {name}" + (f" (did you mean {nearest[0]}?)" if nearest else "")

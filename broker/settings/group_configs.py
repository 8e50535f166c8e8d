"""Checks and describes the configs of a group. They override the node's settings, within the node's bounds."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from walrusmq.broker.settings.config_rows import ConfigRow, ConfigSource, Synonym, node_synonyms
from walrusmq.broker.settings.node_settings import SETTINGS, Settings, find_setting
from walrusmq.broker.settings.share_settings import TAKES_DEAD_LETTERS
from walrusmq.broker.settings.value_types import Boolean, Choice, Integer, Text, ValueType, invalid_value
from walrusmq.protocol.errors import InvalidConfig

#: With the limit on groups that have configs, this bounds the memory that they use.
MAX_VALUE_LENGTH = 255

SESSION_TIMEOUT = "consumer.session.timeout.ms"
HEARTBEAT_INTERVAL = "consumer.heartbeat.interval.ms"
RESET = "share.auto.offset.reset"
ISOLATION = "share.isolation.level"
DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"
COPIES_DEAD_RECORDS = "errors.deadletterqueue.copy.record.enable"
KAFKAS_DEFAULTS = {RESET: "latest", ISOLATION: "read_uncommitted"}
"""With them, a new share group skips the jobs that wait for it, and runs those of aborted transactions."""
_NO_EFFECT = "One of Kafka's group configs. It has no effect here."
_DURATION = r"[Pp](?=.)(?:[0-9]+[Dd])?(?:[Tt](?=.)(?:[0-9]+[Hh])?(?:[0-9]+[Mm])?(?:[0-9]+(?:[.,][0-9]{0,9})?[Ss])?)?"
"""Narrower than what `parse_iso_duration_ms` reads: as in Kafka, only the seconds may have a fraction."""


class GroupConfig(NamedTuple):
    """A group config. If ``default`` is None, three node settings supply its default and its bounds.

    For ``consumer.x`` they are ``group.consumer.x``, ``group.consumer.min.x`` and ``group.consumer.max.x``.
    """

    type: ValueType
    default: str | None = None
    meaning: str = _NO_EFFECT


GROUP_CONFIGS = {
    SESSION_TIMEOUT: GroupConfig(Integer(1), meaning="How long a member stays in the group without a heartbeat."),
    HEARTBEAT_INTERVAL: GroupConfig(Integer(1), meaning="The time between heartbeats while the group is stable."),
    "consumer.assignment.interval.ms": GroupConfig(Integer(0)),
    COPIES_DEAD_RECORDS: GroupConfig(
        Boolean(),
        "false",
        "Whether a dead letter has the key and value of its record. If neither this nor the group's dead-letter topic "
        "is set, it has them on a cluster without ACLs.",
    ),
    DEAD_LETTER_TOPIC: GroupConfig(
        Text("a name that doesn't begin with __", r"(?!__).*"),
        "",
        "The topic for the dead letters of a share group. If it isn't set, records that run out of deliveries go to "
        "dlq.share.TOPIC. Set it to an empty name for none.",
    ),
    "share.assignment.interval.ms": GroupConfig(Integer(0)),
    RESET: GroupConfig(
        Text("earliest, latest, or by_duration: and a time such as PT1H", f"earliest|latest|by_duration:{_DURATION}"),
        "earliest",
        "Where a share group begins in a partition that it hasn't read.",
    ),
    "share.delivery.count.limit": GroupConfig(
        Integer(2), meaning="How often a record is delivered before the group gives up."
    ),
    "share.heartbeat.interval.ms": GroupConfig(
        Integer(1), meaning="The time between heartbeats while a share group is stable."
    ),
    ISOLATION: GroupConfig(
        Choice("read_committed", "read_uncommitted"),
        "read_committed",
        "Whether a share group gets the records of open and aborted transactions.",
    ),
    "share.partition.max.record.locks": GroupConfig(
        Integer(100), meaning="How many records of a partition may be in flight."
    ),
    "share.record.lock.duration.ms": GroupConfig(Integer(1000), meaning="How long a member may hold a record."),
    "share.renew.acknowledge.enable": GroupConfig(Boolean(), "true", "Whether members may renew their locks."),
    "share.session.timeout.ms": GroupConfig(
        Integer(1), meaning="How long a member stays in a share group without a heartbeat."
    ),
}


def validate(name: str, value: str) -> None:
    """Raise InvalidConfig unless the value has the type of this group config."""
    config = GROUP_CONFIGS.get(name)
    if config is None:
        raise InvalidConfig(f"Unknown group config name: {name}")
    if len(value) > MAX_VALUE_LENGTH:
        raise InvalidConfig(f"The value of {name} can have at most {MAX_VALUE_LENGTH} characters")
    try:
        config.type.parse(value)
    except ValueError:
        raise InvalidConfig(invalid_value(name, value, config.type)) from None


def check_together(configs: Mapping[str, str], settings: Settings) -> None:
    """Raise InvalidConfig if a group's valid configs are outside the node's bounds, or contradict each other."""
    for name, value in configs.items():
        if GROUP_CONFIGS[name].default is None:
            least, most = _bounds(name, settings)
            if not least <= int(value) <= most:
                raise InvalidConfig(
                    f"{name} must be from {least} to {most}: see {_setting_name(name, 'min.')} and "
                    f"{_setting_name(name, 'max.')}"
                )

    for kind in ("consumer", "share"):
        session = f"{kind}.session.timeout.ms"
        interval = f"{kind}.heartbeat.interval.ms"
        is_set = session in configs or interval in configs
        if is_set and number(session, configs, settings) <= number(interval, configs, settings):
            raise InvalidConfig(f"{session} must be greater than {interval}")


def number(name: str, configs: Mapping[str, str], settings: Settings) -> int:
    """The effective value of a numeric config. The bounds may have changed since it was set."""
    value = configs.get(name)
    if value is None:
        return int(_node_value(_setting_name(name), settings))
    least, most = _bounds(name, settings)
    return min(max(int(value), least), most)


def text(name: str, configs: Mapping[str, str], settings: Settings) -> str:
    """The effective value of a config that isn't numeric, in its plain form."""
    config = GROUP_CONFIGS[name]
    return config.type.render(config.type.parse(configs.get(name, _default(name, settings) or ""))) or ""


def accepts_dead_letters(topic_configs: Mapping[str, str]) -> bool:
    """Whether share groups may write dead letters to a topic with these configs (KIP-1191)."""
    return bool(Boolean().parse(topic_configs.get(TAKES_DEAD_LETTERS, "false")))


def describe_group(configs: Mapping[str, str], settings: Settings) -> list[ConfigRow]:
    """All configs of a group, by name."""
    rows = []
    for name, config in sorted(GROUP_CONFIGS.items()):
        synonyms: tuple[Synonym, ...] = (Synonym(name, _default(name, settings), ConfigSource.DEFAULT),)
        if config.default is None:
            synonyms = node_synonyms(_setting_name(name), settings)
        if name in configs:
            synonyms = (
                Synonym(name, config.type.render(config.type.parse(configs[name])), ConfigSource.GROUP),
                *synonyms,
            )

        _, value, source = synonyms[0]
        rows.append(
            ConfigRow(
                name=name,
                value=value,
                source=source,
                synonyms=synonyms,
                type=config.type.config_type,
                documentation=config.meaning,
                is_read_only=False,
            )
        )
    return rows


def _default(name: str, settings: Settings) -> str | None:
    default = GROUP_CONFIGS[name].default
    return KAFKAS_DEFAULTS.get(name, default) if settings.has_kafkas_share_defaults else default


def _setting_name(name: str, bound: str = "") -> str:
    kind, _, rest = name.partition(".")
    return f"group.{kind}.{bound}{rest}"


def _bounds(name: str, settings: Settings) -> tuple[int, int]:
    return _node_value(_setting_name(name, "min."), settings), _node_value(_setting_name(name, "max."), settings)


def _node_value(name: str, settings: Settings) -> Any:
    if name in SETTINGS:
        return settings.value(name)
    return find_setting(name).type.parse(node_synonyms(name, settings)[0].value or "")

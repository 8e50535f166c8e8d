"""Checks and describes subscriptions to clients' metrics (KIP-714). They are kept, but no metrics are collected."""

from collections.abc import Mapping

from walrusmq.broker.settings.config_rows import ConfigRow, ConfigSource, Synonym
from walrusmq.broker.settings.value_types import MAX_INT32, ConfigType, Integer, invalid_value
from walrusmq.protocol.errors import InvalidConfig, InvalidRequest

#: With the limit on subscriptions, this bounds their memory.
MAX_VALUE_LENGTH = 4096
#: Kafka's bounds.
LEAST_INTERVAL_MS = 100
MOST_INTERVAL_MS = 3_600_000

INTERVAL = "interval.ms"
MATCH = "match"
METRICS = "metrics"
DEFAULTS = {INTERVAL: "300000", MATCH: "", METRICS: ""}
#: The properties of a client that a pattern in ``match`` may refer to.
SELECTORS = frozenset(
    {
        "client_id",
        "client_instance_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    }
)

_NUMBER = Integer(-MAX_INT32 - 1)
_MEANING = "One of Kafka's configs for client metrics. It has no effect here."


def validate(name: str, value: str) -> None:
    """Raise InvalidRequest or InvalidConfig, as Kafka does, unless the value is valid for this config."""
    if name not in DEFAULTS:
        raise InvalidRequest(f"Unknown client metrics configuration: {name}")
    if len(value) > MAX_VALUE_LENGTH:
        raise InvalidConfig(f"The value of {name} can have at most {MAX_VALUE_LENGTH} characters")

    if name == INTERVAL:
        try:
            interval_ms = _NUMBER.parse(value)
        except ValueError:
            raise InvalidConfig(invalid_value(name, value, _NUMBER)) from None
        if not LEAST_INTERVAL_MS <= interval_ms <= MOST_INTERVAL_MS:
            raise InvalidRequest(f"{name} must be between {LEAST_INTERVAL_MS} and {MOST_INTERVAL_MS}")
    elif name == MATCH:
        for item in _items(value):  # the patterns are in Java's syntax, and never used, so they aren't checked
            selector, *patterns = item.split("=")
            if selector.strip() not in SELECTORS or len(patterns) != 1 or not patterns[0]:
                raise InvalidConfig(f"Illegal client matching pattern: {item}")


def describe_subscription(configs: Mapping[str, str]) -> list[ConfigRow]:
    """All configs of a subscription, by name."""
    rows = []
    for name, default in DEFAULTS.items():
        text = configs.get(name, default)
        kind = ConfigType.INT if name == INTERVAL else ConfigType.LIST
        value = str(_NUMBER.parse(text)) if name == INTERVAL else ",".join(_items(text))
        source = ConfigSource.CLIENT_METRICS if name in configs else ConfigSource.DEFAULT
        synonyms = (Synonym(name, value, source),) if name in configs else ()
        rows.append(
            ConfigRow(
                name=name,
                value=value,
                source=source,
                synonyms=synonyms,
                type=kind,
                documentation=_MEANING,
                is_read_only=False,
            )
        )
    return rows


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",")] if text.strip() else []

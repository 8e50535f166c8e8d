"""Reads the settings of a topic, and tells which records they keep."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.parsing.moments import duration_text
from walrusmq.client.errors import BrokerError
from walrusmq.protocol.error_codes import ErrorCode

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

PROTECTION = "walrus.deletion.protection"
POLICY = "cleanup.policy"
RETENTION_MS = "retention.ms"
RETENTION_BYTES = "retention.bytes"
DELETING_CONFIGS = frozenset({POLICY, RETENTION_MS, RETENTION_BYTES})

type Configs = Mapping[str, str]


async def readable_configs(admin: Admin, topic: str) -> dict[str, str]:
    """The values of a topic's settings. Empty if the user may not read them."""
    try:
        configs = await admin.describe_configs(topic)
    except BrokerError as error:
        if error.code is not ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise
        return {}

    return {name: config.value for name, config in configs.items() if config.value is not None}


class NewTopic(NamedTuple):
    """What a topic gets by default. It has no partitions and no settings if the broker doesn't say."""

    partitions: int
    configs: Configs


async def rehearse_creation(admin: Admin, topic: str) -> NewTopic:
    """Ask what a new topic of this name would get (KIP-525). Nothing is created."""
    from walrusmq.client.admin.topic_reports import find_defaults

    return NewTopic(*await find_defaults(admin, topic))


def is_protected(configs: Configs) -> bool:
    """Whether a topic with these settings may not be deleted or purged."""
    return configs.get(PROTECTION, "").strip().lower() == "true"


def is_compacted(configs: Configs) -> bool:
    """Whether a topic with these settings keeps only the last record of each key."""
    return "compact" in configs.get(POLICY, "").lower()


def retention_lines(described: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Say what a topic keeps. ``described`` has the value and the source of each of the `DELETING_CONFIGS`."""
    if not DELETING_CONFIGS.issubset(described):
        return []

    configs = {name: each["value"] for name, each in described.items()}
    sources = {name: each["source"] for name, each in described.items()}
    policy = f"cleanup policy: {configs[POLICY] or 'none'} ({sources[POLICY]})"
    if "delete" not in configs[POLICY]:
        return [policy, "retention: no limit with this policy"]

    retention_ms = int(configs[RETENTION_MS])
    retention = f"retention: {'forever' if retention_ms < 0 else age_text(retention_ms)} ({sources[RETENTION_MS]})"
    if (retention_bytes := int(configs[RETENTION_BYTES])) >= 0:
        retention += f", up to {retention_bytes:,} bytes in each partition ({sources[RETENTION_BYTES]})"
    return [policy, retention]


def age_text(age_ms: float) -> str:
    """Such as 7d, or 7ms."""
    return duration_text(age_ms / 1000) if age_ms >= 1000 else f"{age_ms}ms"


def retention_limit(configs: Configs, name: str) -> float:
    """A limit of retention, which is infinite unless it applies."""
    try:
        limit = int(configs.get(name, -1))
    except ValueError:  # the broker refuses such a value
        limit = -1

    applies = limit >= 0 and "delete" in configs.get(POLICY, "").lower()
    return limit if applies else float("inf")

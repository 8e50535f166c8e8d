"""Tells what a change of a topic's settings does to the records that it has."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from walrusmq.cli.parsing.commands import tell
from walrusmq.cli.parsing.moments import duration_text
from walrusmq.client.errors import BrokerError
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.shell_commands import command

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

PROTECTION = "walrus.deletion.protection"
POLICY = "cleanup.policy"
RETENTION_MS = "retention.ms"
RETENTION_BYTES = "retention.bytes"
DELETING_CONFIGS = frozenset({POLICY, RETENTION_MS, RETENTION_BYTES})

Configs = Mapping[str, str]


async def readable_configs(admin: Admin, topic: str) -> dict[str, str]:
    """The values of a topic's settings. Empty if the user may not read them."""
    try:
        configs = await admin.describe_configs(topic)
    except BrokerError as error:
        if error.code is not ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise
        return {}

    return {name: config.value for name, config in configs.items() if config.value is not None}


def is_protected(configs: Configs) -> bool:
    """Whether a topic with these settings may not be deleted or purged."""
    return configs.get(PROTECTION, "").strip().lower() == "true"


def is_compacted(configs: Configs) -> bool:
    """Whether a topic with these settings keeps only the last record of each key."""
    return "compact" in configs.get(POLICY, "")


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
    retention = f"retention: {'forever' if retention_ms < 0 else _age_text(retention_ms)} ({sources[RETENTION_MS]})"
    if (retention_bytes := int(configs[RETENTION_BYTES])) >= 0:
        retention += f", up to {retention_bytes:,} bytes in each partition ({sources[RETENTION_BYTES]})"
    return [policy, retention]


def _age_text(age_ms: float) -> str:
    return duration_text(age_ms / 1000) if age_ms >= 1000 else f"{age_ms}ms"


async def alter_configs(admin: Admin, topic: str, changes: Mapping[str, str | None]) -> None:
    """Change a topic's settings, and warn if it keeps fewer records from now on."""
    if DELETING_CONFIGS.isdisjoint(changes):
        await admin.alter_configs(topic, changes)
        return

    before = await readable_configs(admin, topic)
    await admin.alter_configs(topic, changes)
    if not before:
        return

    # The node that answers may not have the change yet.
    after = await readable_configs(admin, topic)
    after |= {name: value for name, value in changes.items() if value is not None}

    if losses := _losses(before, after):
        changed = sorted(name for name in DELETING_CONFIGS if before.get(name) != after.get(name))
        undo = [word for name in changed for word in ("--config", f"{name}={before[name]}")]
        advice = f"If that is a mistake, run at once: {command('topics alter', topic, *undo)}"
        tell(f"{topic} now deletes {', and '.join(losses)}. {advice}", err=True)


def _losses(before: Configs, after: Configs) -> list[str]:
    losses = []
    if is_compacted(after) and not is_compacted(before):
        losses.append("all but the last record of each key")

    retention_ms = retention_limit(after, RETENTION_MS)
    if retention_ms < retention_limit(before, RETENTION_MS):
        losses.append(f"records that are older than {_age_text(retention_ms)}")

    retention_bytes = retention_limit(after, RETENTION_BYTES)
    if retention_bytes < retention_limit(before, RETENTION_BYTES):
        losses.append(f"the oldest records of a partition with more than {retention_bytes:,} bytes")

    return losses


def retention_limit(configs: Configs, name: str) -> float:
    """A limit of retention, which is infinite unless it applies."""
    limit = int(configs.get(name, -1))
    applies = limit >= 0 and "delete" in configs.get(POLICY, "")
    return limit if applies else float("inf")

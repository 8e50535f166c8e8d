"""Creates a topic on the target, with the source's partitions and settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.cli.copy.waypoints import Key
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import Config, TopicDescription
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

INHERITED = frozenset(
    {
        "cleanup.policy",
        "delete.retention.ms",
        "max.message.bytes",
        "message.timestamp.after.max.ms",
        "min.compaction.lag.ms",
        "retention.bytes",
        "retention.ms",
    }
)
"""These configs decide which records are kept, so they are copied even if the topic only inherits them."""
NO_LIMIT = str(2**63 - 1)
FOR_OLD_RECORDS = {
    "message.timestamp.type": "CreateTime",
    "message.timestamp.before.max.ms": NO_LIMIT,
    "message.timestamp.difference.max.ms": NO_LIMIT,
}
"""With other values, the target would replace the records' timestamps, or refuse them."""
ABOUT_NODES = frozenset(
    {"min.insync.replicas", "follower.replication.throttled.replicas", "leader.replication.throttled.replicas"}
)
REFUSALS = frozenset({ErrorCode.INVALID_CONFIG, ErrorCode.INVALID_REQUEST, ErrorCode.POLICY_VIOLATION})


class TopicPair(NamedTuple):
    """A topic's ids on both sides. A topic that is deleted and created again has a new one."""

    name: str
    source_id: bytes
    target_id: bytes

    def key(self, partition: int) -> Key:
        """How the journal names one of its partitions."""
        return self.name, self.target_id.hex(), partition


class RetentionPolicy(NamedTuple):
    """A topic's retention policy. -1 means no limit."""

    is_compacted: bool
    retention_ms: int
    retention_bytes: int

    @classmethod
    async def of(cls, side: Side, name: str) -> RetentionPolicy:
        """Read a topic's retention policy from a cluster."""
        configs = await side.retried(f"asking for the settings of {name}", lambda: side.describe_configs(name))
        values = {setting: config.value for setting, config in configs.items()}
        policy = values.get("cleanup.policy") or ""

        is_compacted = "compact" in policy
        if "delete" not in policy:
            return cls(is_compacted, retention_ms=-1, retention_bytes=-1)
        return cls(
            is_compacted,
            retention_ms=int(values.get("retention.ms") or -1),
            retention_bytes=int(values.get("retention.bytes") or -1),
        )

    def expires_before(self, other: RetentionPolicy) -> bool:
        """Whether this policy may delete a record that the policy ``other`` keeps."""
        by_time = _is_stricter(self.retention_ms, other.retention_ms)
        by_size = _is_stricter(self.retention_bytes, other.retention_bytes)
        return by_time or by_size


def _is_stricter(limit: int, other: int) -> bool:
    """Compare two retention limits. A negative one means no limit."""
    if limit < 0:
        return False
    return other < 0 or limit < other


def check_partitions(source: TopicDescription, target: TopicDescription) -> None:
    """Raise Failed if keys would hash to other partitions on the target."""
    if len(target.partitions) > len(source.partitions):
        raise Failed(
            f"{source.name} has {counted(len(source.partitions), 'partition')} on the source, but "
            f"{len(target.partitions)} on the target: delete it there, and the copy creates it"
        )


async def create_or_grow_topic(
    target: Side, topic: TopicDescription, existing: TopicDescription | None, replicas: int, progress: CopyProgress
) -> TopicDescription:
    """Create the topic on the target, or add the partitions that it lacks."""
    name = topic.name
    partitions = len(topic.partitions)
    if existing is None:
        await target.call(target.create_topic(name, partitions=partitions, replication_factor=replicas))
    elif len(existing.partitions) < partitions:
        await target.call(target.add_partitions(name, partitions))
    else:
        return existing

    (made,) = await target.retried(f"describing {name}", lambda: target.describe_topics(name))
    if existing is None:
        progress.say(f"created {name} with {counted(partitions, 'partition')}")
        target_replicas = len(made.partitions[0].replicas)
        source_replicas = len(topic.partitions[0].replicas)
        if target_replicas < source_replicas:
            progress.notify(
                f"{name} has {counted(target_replicas, 'replica')} on the target, and {source_replicas} on the source"
            )
    return made


async def copy_settings(source: Side, target: Side, name: str, progress: CopyProgress) -> None:
    """Copy a topic's configs to the target, except for configs that the target topic already overrides."""
    source_configs = await source.call(source.describe_configs(name))
    target_configs = await target.retried(f"asking for the settings of {name}", lambda: target.describe_configs(name))

    wanted = {}
    for setting, value in (_to_copy(source_configs, target_configs) | _for_old_records(target_configs)).items():
        if setting in ABOUT_NODES:
            progress.notify(f"{name}: {setting}={value} isn't copied, since it is about the source's nodes")
        elif setting not in target_configs or target_configs[setting].is_default:
            wanted[setting] = value
        elif target_configs[setting].value != value:
            progress.notify(
                f"{name} keeps its own {setting}={target_configs[setting].value} on the target, instead of {value}"
            )

    # If the target refuses the configs together, set them one by one.
    if wanted and await _try_alter_configs(target, name, wanted):
        for setting, value in wanted.items():
            if reason := await _try_alter_configs(target, name, {setting: value}):
                progress.notify(f"{name}: the target refuses {setting}={value}: {reason}")

    for setting in FOR_OLD_RECORDS.keys() & source_configs.keys() & target_configs.keys():
        if (value := source_configs[setting].value or "") != FOR_OLD_RECORDS[setting]:
            progress.notify(
                f"{name}: set {setting}={value} after the switch. Until then, records keep their timestamps"
            )


def _to_copy(source_configs: Mapping[str, Config], target_configs: Mapping[str, Config]) -> dict[str, str]:
    return {
        name: config.value
        for name, config in source_configs.items()
        if config.value is not None and name not in FOR_OLD_RECORDS
        if not config.is_default
        or (name in INHERITED and name in target_configs and target_configs[name].value != config.value)
    }


def _for_old_records(target_configs: Mapping[str, Config]) -> dict[str, str]:
    return {
        name: value
        for name, value in FOR_OLD_RECORDS.items()
        if name in target_configs and target_configs[name].value != value
    }


async def _try_alter_configs(target: Side, name: str, settings: Mapping[str, str]) -> str | None:
    """Change settings. Returns why the target refuses them, if it does."""
    try:
        await target.call(target.alter_configs(name, settings))
    except SideFailed as failure:
        if failure.code not in REFUSALS:
            raise
        return str(getattr(failure.error, "message", None) or failure.error)
    return None

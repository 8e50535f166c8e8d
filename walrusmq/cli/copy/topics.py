"""Creates a topic on the target with the source's partitions, and reads a topic's retention."""

from collections.abc import Mapping
from typing import NamedTuple

from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.sides import Side
from walrusmq.cli.copy.waypoints import Key, TopicKey
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import Config, TopicDescription
from walrusmq.runtime.text.plurals import counted


class TopicPair(NamedTuple):
    """A topic's ids on both sides. A topic that is deleted and created again has a new one."""

    name: str
    source_id: bytes
    target_id: bytes

    @property
    def topic_key(self) -> TopicKey:
        """How the journal names it."""
        return self.name, self.target_id.hex()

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
        return cls.in_configs(await side.configs(name))

    @classmethod
    def in_configs(cls, configs: Mapping[str, Config]) -> RetentionPolicy:
        """The policy that a topic's settings give."""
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
            f"{len(target.partitions)} on the target, so keys would go to other partitions there"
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

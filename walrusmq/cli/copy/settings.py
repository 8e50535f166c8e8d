"""Carries a topic's settings to the target, and compares them."""

import asyncio
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.cli.copy.waypoints import TopicKey
from walrusmq.client.admin.descriptions import Config
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol import mirrors
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.timing import clocks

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
OF_COMPACTION = ("delete.retention.ms", "min.compaction.lag.ms")
NO_LIMIT = str(2**63 - 1)
FOR_OLD_RECORDS = {
    "message.timestamp.type": "CreateTime",
    "message.timestamp.before.max.ms": NO_LIMIT,
    "message.timestamp.difference.max.ms": NO_LIMIT,
}
"""With other values, the target would replace the records' timestamps, or refuse them. It gets those at the end."""
ABOUT_NODES = frozenset(
    {"min.insync.replicas", "follower.replication.throttled.replicas", "leader.replication.throttled.replicas"}
)
REFUSALS = frozenset({ErrorCode.INVALID_CONFIG, ErrorCode.INVALID_REQUEST, ErrorCode.POLICY_VIOLATION})
SPREAD_S = 1.0
"""Kafka's brokers learn of a changed setting a moment after it is confirmed."""

type Configs = Mapping[str, Config]


class RetentionPolicy(NamedTuple):
    """A topic's retention policy. -1 means no limit."""

    is_compacted: bool
    retention_ms: int
    retention_bytes: int

    @classmethod
    def of(cls, configs: Configs) -> RetentionPolicy:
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

    async def first_unexpired(self, side: Side, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        """Where the records begin that aren't yet old enough to be deleted."""
        if self.retention_ms < 0:
            return await side.starts(partitions)
        return await side.call(side.offsets_at(partitions, max(0, clocks.wall_ms() - self.retention_ms)))


def _is_stricter(limit: int, other: int) -> bool:
    """Compare two retention limits. A negative one means no limit."""
    if limit < 0:
        return False
    return other < 0 or limit < other


async def is_compacted(job: Job, name: str) -> bool:
    """Whether either side compacts a topic."""
    return any([RetentionPolicy.of(await side.configs(name)).is_compacted for side in (job.source, job.target)])


def carried(theirs: Configs) -> dict[str, str]:
    """The settings of the source's topic that the target's should have."""
    return {
        name: config.value
        for name, config in theirs.items()
        if config.value is not None and name not in (*mirrors.CONFIGS, mirrors.DROPPED_MS)
        if not config.is_default or name in INHERITED or name in FOR_OLD_RECORDS
    }


async def follow(job: Job, topic: TopicKey, *, is_new: bool) -> None:
    """Carry over what has changed on the source. A value that somebody has given the target's topic stays.

    If the topic isn't new, and no earlier settings are known, none can be told to have changed.
    """
    name = topic[0]
    theirs = await job.source.configs(name)
    present = carried(theirs)
    before = job.journal.state(topic).settings
    if present == before:
        return

    if before is not None or is_new:
        changes = _find_changes(theirs, before or {}, await job.target.configs(name))
        await job.journal.hold_lease(topic)
        await _alter_each(job, name, changes)
    await job.journal.update(topic, settings=present)


def _find_changes(theirs: Configs, before: Mapping[str, str], ours: Configs) -> dict[str, str | None]:
    present = carried(theirs)
    changes: dict[str, str | None] = {}

    for name in sorted((present.keys() | before.keys()) - ABOUT_NODES - FOR_OLD_RECORDS.keys()):
        value = present.get(name)
        own = ours.get(name)
        is_own = own is not None and not own.is_default and own.value != before.get(name)
        is_inherited = value is not None and theirs[name].is_default and (own is None or own.value == value)
        if value != before.get(name) and not (is_own or is_inherited):
            changes[name] = value
    return changes


async def _alter_each(job: Job, name: str, changes: Mapping[str, str | None]) -> None:
    """If the target refuses the changes together, they are made one by one."""
    async with job.changing:
        if changes and await try_to_alter(job.target, name, changes):
            for setting, value in changes.items():
                if reason := await try_to_alter(job.target, name, {setting: value}):
                    job.progress.notify(f"{name}: the target refuses {setting}={value}: {reason}")


async def try_to_alter(target: Side, name: str, settings: Mapping[str, str | None]) -> str | None:
    """Change settings. Returns why the target refuses them, if it does."""
    try:
        await target.alter_configs(name, settings)
    except SideFailed as failure:
        if failure.code not in REFUSALS:
            raise
        return str(getattr(failure.error, "message", None) or failure.error)
    return None


def _differing(wanted: Mapping[str, str], ours: Configs) -> dict[str, str]:
    """Those of the ``wanted`` settings for timestamps that the target knows, and has another value for."""
    known = FOR_OLD_RECORDS.keys() & wanted.keys() & ours.keys()
    return {name: wanted[name] for name in sorted(known) if ours[name].value != wanted[name]}


async def admit_old_records(job: Job, name: str) -> None:
    """Make the target keep the timestamps of the records that are about to be written."""
    if changes := _differing(FOR_OLD_RECORDS, await job.target.configs(name)):
        async with job.changing:
            await job.target.alter_configs(name, changes)
        await asyncio.sleep(SPREAD_S)


async def restore_timestamps(job: Job, name: str, theirs: Mapping[str, str]) -> None:
    """Undo `admit_old_records`: new records get their timestamps as on the source."""
    await _alter_each(job, name, _differing(theirs, await job.target.configs(name)))


def find_losses(name: str, theirs: Configs, ours: Configs) -> Iterator[str]:
    """The settings with which the target keeps less than the source."""
    their_policy = RetentionPolicy.of(theirs)
    our_policy = RetentionPolicy.of(ours)
    lower = []

    if our_policy.is_compacted and not their_policy.is_compacted:
        lower = ["cleanup.policy"]
    elif our_policy.expires_before(their_policy):
        lower = [each for each in ("cleanup.policy", "retention.ms", "retention.bytes") if _differs(each, theirs, ours)]
    elif our_policy.is_compacted:
        changed = (each for each in OF_COMPACTION if _differs(each, theirs, ours))
        lower = [each for each in changed if int(ours[each].value or 0) < int(theirs[each].value or 0)]

    if lower:
        wanted = ", ".join(f"{each}={theirs[each].value}" for each in lower)
        yield f"{name} deletes records sooner on the target: give it {wanted} there"


def _differs(name: str, theirs: Configs, ours: Configs) -> bool:
    return name in theirs and name in ours and theirs[name].value != ours[name].value


def find_other_timestamps(name: str, theirs: Configs, ours: Configs) -> Iterator[str]:
    """The settings by which the target would date new records otherwise."""
    for setting, value in _differing(carried(theirs), ours).items():
        yield f"{name} treats timestamps otherwise on the target: give it {setting}={value} there"


def find_remarks(name: str, theirs: Configs, ours: Configs) -> Iterator[str]:
    """The settings that the target doesn't have as the source does."""
    for setting, value in carried(theirs).items():
        own = ours[setting].value if setting in ours else None
        if own == value or setting in FOR_OLD_RECORDS or (own is None and theirs[setting].is_default):
            continue

        if setting in ABOUT_NODES:
            yield f"{name}: {setting}={value} isn't copied, since it is about the source's nodes"
        else:
            there = "no such setting" if own is None else own
            yield f"{name} has {setting}={value} on the source, and {there} on the target"

"""Finds the stored records that a change of settings would delete, for ``topics alter`` and ``node set``."""

import secrets
from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.topics.setting_effects import (
    DELETING_CONFIGS,
    POLICY,
    RETENTION_BYTES,
    RETENTION_MS,
    Configs,
    age_text,
    is_compacted,
    readable_configs,
    rehearse_creation,
    retention_limit,
)
from walrusmq.client.errors import ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.runtime.text.shell_commands import command
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, TopicDescription

KEEPS_ALL = {POLICY: "delete", RETENTION_MS: "-1", RETENTION_BYTES: "-1"}
"""What settings that can't be read are taken for, so that each limit counts as a new one."""
MAX_STEM_CHARACTERS = 200
"""Of a topic's name, so that a suffix still fits."""


class Change(NamedTuple):
    """A topic's settings before and after."""

    topic: TopicDescription
    before: Configs
    after: Configs

    def losses(self) -> dict[str, str]:
        """What each setting deletes from now on, if that is more than before."""
        losses = {}
        if is_compacted(self.after) and not is_compacted(self.before):
            losses[POLICY] = "all but the last record of each key"

        retention_ms = retention_limit(self.after, RETENTION_MS)
        if retention_ms < retention_limit(self.before, RETENTION_MS):
            losses[RETENTION_MS] = f"records that are older than {age_text(retention_ms)}"

        retention_bytes = retention_limit(self.after, RETENTION_BYTES)
        if retention_bytes < retention_limit(self.before, RETENTION_BYTES):
            losses[RETENTION_BYTES] = f"the oldest records of a partition with more than {retention_bytes:,} bytes"

        return losses

    def tell_undo(self) -> None:
        """Once the change is made, say what it deletes, and how to take it back."""
        if (losses := self.losses()) and self.before is not KEEPS_ALL:
            changed = sorted(name for name in DELETING_CONFIGS if self.before.get(name) != self.after.get(name))
            undo = [word for name in changed for word in ("--config", f"{name}={self.before[name]}")]
            advice = f"To undo that, run {command('topics alter', self.topic.name, *undo)}"
            tell(f"{self.topic.name} now deletes {', and '.join(losses.values())}. {advice}", err=True)


async def foresee_change(
    admin: Admin, topic: TopicDescription, changes: Mapping[str, str | None], doubts: Doubts
) -> Change:
    """Warn if these changes would delete stored records. None resets a setting."""
    if DELETING_CONFIGS.isdisjoint(changes):
        return Change(topic, {}, {})

    before = await readable_configs(admin, topic.name) or KEEPS_ALL
    after = {**before, **{name: value for name, value in changes.items() if value is not None}}

    if before is KEEPS_ALL and POLICY in changes:
        doubts.add(f"what another {POLICY} deletes from {topic.name} can't be told without the right DESCRIBE_CONFIGS")

    if resets := sorted(name for name in DELETING_CONFIGS if name in changes and changes[name] is None):
        unused_name = f"{topic.name[:MAX_STEM_CHARACTERS]}-{secrets.token_hex(8)}"  # a prefixed ACL covers it too
        defaults = (await rehearse_creation(admin, unused_name)).configs
        after |= {name: defaults[name] for name in resets if name in defaults}
        if not defaults:
            doubts.add(f"the broker doesn't say what its {listed(resets)} is, so {topic.name} may lose records")

    change = Change(topic, before, after)
    await warn_of_losses(admin, change, doubts)
    return change


async def warn_of_losses(admin: Admin, change: Change, doubts: Doubts) -> None:
    """Warn if the topic has records that the new settings delete, or if that can't be ruled out."""
    name = change.topic.name
    for setting, loss in change.losses().items():
        try:
            if partitions := await _find_affected(admin, change, setting):
                doubts.add(f"{name} would delete {loss}, which affects what is stored in {listed(partitions)}")
        except ClientError as error:
            doubts.add(f"{name} would delete {loss}, and may have such records: {explained(error).rstrip('.')}")


async def _find_affected(admin: Admin, change: Change, setting: str) -> list[TopicPartition]:
    """A partition without a leader counts, since it can't be examined."""
    name = change.topic.name
    led = [part.partition for part in change.topic.partitions if part.leader >= 0]
    leaderless = [TopicPartition(name, part.partition) for part in change.topic.partitions if part.leader < 0]

    firsts = await admin.find_offsets(name, "earliest", partitions=led)
    if setting == RETENTION_MS:
        oldest_kept_ms = max(clocks.wall_ms() - int(change.after[RETENTION_MS]), 0)
        ends = await admin.find_offsets(name, oldest_kept_ms, partitions=led)
    else:
        ends = await admin.find_offsets(name, partitions=led)
    affected = [where for where, end in ends.items() if end > firsts[where]]

    if setting == RETENTION_BYTES and affected:
        limit_bytes = int(change.after[RETENTION_BYTES])
        sizes = await _find_sizes(admin, name, led)
        affected = [where for where in affected if not 0 < sizes[where.partition] <= limit_bytes]

    return [*affected, *leaderless]


async def _find_sizes(admin: Admin, topic: str, partitions: list[int]) -> Counter[int]:
    """The bytes of each partition: those on a node's disk, and those of the segments elsewhere. 0 if none says."""
    from walrusmq.client.admin.node_reports import find_folders

    sealed = [segment for segment in await admin.describe_segments(topic) if segment.end_offset is not None]

    sizes: Counter[int] = Counter()
    for node in (await admin.describe_cluster()).nodes:
        elsewhere: Counter[int] = Counter()
        for segment in sealed:
            elsewhere[segment.partition] += 0 if node.node_id in segment.nodes else segment.size_bytes

        for folder in await find_folders(admin, node.node_id, {topic: partitions}):
            for (_, index), size_bytes in folder.sizes.items():
                sizes[index] = max(sizes[index], size_bytes + elsewhere[index])

    return sizes

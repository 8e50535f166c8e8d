"""Keeps the partitions' first offsets equal, in a copy that keeps offsets."""

from collections.abc import Collection

from walrusmq.cli.copy.job import MAX_SKIPPING, Job
from walrusmq.cli.copy.kept_offsets import PlacingCopy
from walrusmq.cli.copy.sides import Side, for_each
from walrusmq.cli.copy.topics import RetentionPolicy
from walrusmq.cli.topics.setting_effects import is_protected
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.offsets.lookups import EARLIEST


async def reach_starts(copies: Collection[PlacingCopy], job: Job) -> None:
    """Move new partitions of the target to the offsets at which they begin on the source."""

    async def reach(copy: PlacingCopy) -> None:
        async with job.skipping:
            await copy.reach_start()

    behind = [copy for copy in copies if copy.is_before_start]
    ranges = {copy.where: (copy.target_end, copy.position, ()) for copy in behind}
    with job.progress.working_on(ranges, "skipping to the first offsets"):
        await for_each(behind, reach, MAX_SKIPPING)


async def follow_starts(copies: Collection[PlacingCopy], job: Job) -> None:
    """Delete the copied records that the source has deleted since, unless the target's topic is set to keep them."""
    source, target, progress = job.source, job.target, job.progress
    theirs = await source.offsets([copy.where for copy in copies], EARLIEST, READ_COMMITTED)
    ours = await target.offsets(theirs, EARLIEST, READ_UNCOMMITTED)
    starts = {copy.where: min(theirs[copy.where], copy.target_end) for copy in copies}
    moved = [where for where, start in starts.items() if ours[where] < start]

    for topic in sorted({where.topic for where in moved}):
        if reason := await _why_kept(topic, source, target):
            progress.notify(f"{topic} keeps records on the target that the source has deleted, since {reason}")
            continue

        progress.notify(f"{topic}: the source has deleted its oldest records, so they are deleted on the target too")
        own = [where for where in moved if where.topic == topic]
        await for_each(own, lambda where: target.delete_before(where, starts[where]))


async def _why_kept(topic: str, source: Side, target: Side) -> str | None:
    if (await RetentionPolicy.of(source, topic)).expires_before(await RetentionPolicy.of(target, topic)):
        return "its retention is longer there"

    configs = await target.configs(topic)
    return "it is protected" if is_protected({name: each.value or "" for name, each in configs.items()}) else None

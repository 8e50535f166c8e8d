"""Compares a topic on both sides, and names all that stands in the way of a switch. It writes nothing."""

from dataclasses import dataclass, field

from walrusmq.cli.copy import late_records, settings, writers
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.copy.topics import RetentionPolicy
from walrusmq.cli.copy.verification import verify
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.runtime.text.plurals import counted, first_few
from walrusmq.runtime.timing import clocks

MAX_NAMED = 5


@dataclass(slots=True)
class TopicReport:
    """Its fields are the keys of ``--check --json``."""

    topic: str
    state: str = Stage.NEW.value
    lag: int = 0
    """How many offsets the source has that aren't copied."""
    open_transactions: list[str] = field(default_factory=list)
    writers: list[str] = field(default_factory=list)
    differences: list[str] = field(default_factory=list)


async def inspect(job: Job, topic: TopicCopy, report: TopicReport) -> None:
    """Fill in a report. The source counts as written to if it has grown since the topic was last observed."""
    earlier_ends = topic.source_ends
    await topic.observe()
    grown = [where for where, end in topic.source_ends.items() if end != earlier_ends.get(where)]
    report.state = (Stage.MIRROR if topic.is_mirror else Stage.COPIED) if topic.stage.is_fed else topic.stage
    if topic.stage is Stage.REFLECTED:
        return

    stable = await job.source.offsets(topic.partitions, LATEST, READ_COMMITTED)
    held = {where: offset for where, offset in stable.items() if offset < topic.source_ends[where]}
    report.writers, report.open_transactions = await writers.find(job.source, grown, held)
    report.lag = await count_lag(job, topic)

    if topic.stage is Stage.NEW:
        report.differences.append(f"{topic.name} isn't copied yet")
    elif topic.stage.is_fed:
        await _inspect_copied(job, topic, report, is_written=bool(grown))
    else:
        await _inspect_live(job, topic, report)

    report.differences += [
        f"an open transaction holds back the rest of {where}, from offset {offset}" for where, offset in held.items()
    ]
    if job.options.verifies and topic.copies:
        report.differences += await verify(job, topic)


async def count_lag(job: Job, topic: TopicCopy) -> int:
    """How many offsets the copy lacked when the source was last observed."""
    positions = await job.source.offsets(topic.partitions, EARLIEST, READ_COMMITTED)
    if topic.copies:
        state = job.journal.state(topic.pair.topic_key)
        for copy in topic.copies:
            position = late_records.first_missing(state, copy.where.partition, copy.position)
            positions[copy.where] = max(positions[copy.where], position)
    return sum(max(0, topic.usable(where, topic.source_ends[where]) - start) for where, start in positions.items())


async def find_late(job: Job, topic: TopicCopy) -> str:
    """What to say of the records that have reached the source since the switch. Empty if there are none."""
    state = job.journal.state(topic.pair.topic_key)
    ends = await job.source.offsets(topic.partitions, LATEST, READ_COMMITTED)
    positions = dict.fromkeys(ends, 0) | {copy.where: copy.position for copy in topic.copies}
    counts = []

    async def count(where: TopicPartition) -> None:
        if (start := late_records.first_missing(state, where.partition, positions[where])) < ends[where]:
            counts.append(await late_records.count(job.source, where, topic.theirs.topic_id, start, ends[where]))

    await job.read_each(ends, count)
    if not any(counts):
        return ""

    late = counted(sum(counts), "record") + (" or more" if max(counts) >= late_records.MAX_COUNTED else "")
    return (
        f"{topic.name} has {late} on the source from after the switch: stop its producers there, and add --append-late "
        "to append them on the target"
    )


async def _inspect_live(job: Job, topic: TopicCopy, report: TopicReport) -> None:
    if late := await find_late(job, topic):
        report.differences.append(late)

    if topic.stage is Stage.IN_USE and not job.options.promotes:
        report.differences.append(
            f"{topic.state.foreign}, so its copy has ended. If its producers have switched, confirm that with --promote"
        )

    if await topic.is_closed() and not job.options.promotes:
        report.differences.append(f"the promotion of {topic.name} was interrupted: run it again")


async def _inspect_copied(job: Job, topic: TopicCopy, report: TopicReport, *, is_written: bool) -> None:
    name = topic.name
    options = job.options
    ends = await topic.stable_ends()
    report.lag = await count_lag(job, topic)
    is_behind = len(topic.copies) < len(topic.partitions) or any(
        ends[copy.where] > copy.position for copy in topic.copies
    )

    if is_written or (is_behind and not options.only_checks):
        by = f", by {first_few(report.writers, MAX_NAMED)}" if report.writers else ""
        report.differences.append(f"{name} is still being written on the source{by}: stop that, and run this again")
    elif is_behind:
        lacking = counted(report.lag, "offset") if report.lag else "some partitions"
        report.differences.append(f"{name} lacks {lacking} on the target")

    if topic.is_mirror and not (options.follows or options.promotes or options.only_checks):
        report.differences.append(f"{name} is still a mirror, and refuses producers: add --promote")

    theirs = await job.source.configs(name)
    ours = await job.target.configs(name)
    report.differences += settings.find_losses(name, theirs, ours)
    if not (topic.is_mirror or options.follows or options.promotes or options.only_checks):  # a promotion sets them
        report.differences += settings.find_other_timestamps(name, theirs, ours)
    for remark in settings.find_remarks(name, theirs, ours):
        job.progress.notify(remark)

    policies = RetentionPolicy.in_configs(theirs), RetentionPolicy.in_configs(ours)
    report.differences += await _find_missing(job, topic, *policies)


async def _find_missing(job: Job, topic: TopicCopy, theirs: RetentionPolicy, ours: RetentionPolicy) -> list[str]:
    """Name the records that were never copied, or that only the target has removed."""
    copies = {copy.where: copy for copy in topic.copies}
    starts = await job.target.offsets(copies, EARLIEST, READ_UNCOMMITTED)
    found = [
        copy.hole_in_words(*copy.hole[:2])
        for where, copy in copies.items()
        if copy.hole and starts[where] < copy.hole[2]
    ]

    if not job.options.follows:  # which deletes them too
        their_starts = await job.source.offsets(copies, EARLIEST, READ_COMMITTED)
        if any(
            starts[where] < min(copy.chain.forth(their_starts[where]), copy.target_end)
            for where, copy in copies.items()
        ):
            job.progress.notify(
                f"{topic.name} on the target keeps records that the source has deleted since their copy"
            )

    # Retention removes whole segments, so the target may be first to drop records that have expired on both.
    if 0 <= theirs.retention_bytes <= ours.retention_bytes or (theirs.is_compacted and ours == theirs):
        return found

    at = EARLIEST if theirs.retention_ms < 0 else max(0, clocks.wall_ms() - theirs.retention_ms)
    firsts = await job.source.offsets([where for where in copies if starts[where]], at, READ_COMMITTED)
    for where, first in firsts.items():
        if min(copies[where].chain.forth(first), copies[where].target_end) < starts[where]:
            found.append(f"{where} on the target has deleted records that the source still has: check its retention")
    return found

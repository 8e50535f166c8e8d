"""Compares a topic on both sides, and names all that stands in the way of a switch. It writes nothing."""

import contextlib
from collections.abc import Awaitable, Collection, Mapping
from dataclasses import dataclass, field

from walrusmq.cli.copy import late_records, settings
from walrusmq.cli.copy.comparison import verify
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.settings import RetentionPolicy
from walrusmq.cli.copy.sides import Side, SideFailed, tolerating
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.copy.translation import Translation
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.raw_batches import Offsets
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted, first_few
from walrusmq.runtime.timing import clocks

MAX_NAMED = 5
MAX_ASKED = 4
"""How many of a topic's partitions are asked for their producers."""
RECENT_MS = 30_000


@dataclass(slots=True)
class TopicReport:
    """Its fields are the keys of ``--check --json``."""

    topic: str
    state: str = Stage.NEW.value
    lag: int = 0
    """How many offsets the source has that aren't copied."""
    open_transactions: list[str] = field(default_factory=list)
    writers: list[str] = field(default_factory=list)
    keeps_older_records: bool = False
    """Whether the target has records from before the source's first offsets. They are no difference."""
    differences: list[str] = field(default_factory=list)


async def inspect(job: Job, topic: TopicCopy, report: TopicReport) -> None:
    """Fill in a report. The source counts as written to if it has grown since the topic was last observed."""
    name = topic.name
    earlier_ends = topic.source_ends
    await topic.observe()
    grown = [where for where, end in topic.source_ends.items() if end != earlier_ends.get(where)]
    report.state = (Stage.MIRROR if topic.is_mirror else Stage.COPIED) if topic.stage.is_fed else topic.stage
    if topic.stage is Stage.REFLECTED:
        return

    stable = await job.source.stable_ends(topic.partitions)
    held = {where: offset for where, offset in stable.items() if offset < topic.source_ends[where]}
    report.writers, report.open_transactions = await _find_writers(job.source, grown, held)
    ends = await topic.stable_ends() if topic.stage.is_fed else {}
    starts = await job.source.starts(topic.partitions)
    missing = _first_missing(topic)
    report.lag = sum(
        max(0, topic.usable(where, end) - max(starts[where], missing[where]))
        for where, end in topic.source_ends.items()
    )

    if topic.stage is Stage.NEW:
        report.differences.append(f"{name} isn't copied yet")
    elif topic.stage.is_fed:
        is_behind = len(ends) < len(starts) or any(ends[copy.where] > copy.position for copy in topic.copies)
        if grown or (is_behind and not job.options.only_checks):
            by = f", by {first_few(report.writers, MAX_NAMED)}" if report.writers else ""
            report.differences.append(f"{name} is still being written on the source{by}: stop that, and run this again")
        elif is_behind:
            lacking = counted(report.lag, "offset") if report.lag else "some partitions"
            report.differences.append(f"{name} lacks {lacking} on the target")
        await _inspect_copied(job, topic, report, starts)
    else:
        await _inspect_live(job, topic, report)

    report.differences += [
        f"an open transaction holds back the rest of {where}, from offset {offset}" for where, offset in held.items()
    ]
    report.keeps_older_records = await _keeps_older_records(job, topic, starts)
    if report.keeps_older_records:
        job.progress.notify(f"{name} on the target keeps records that the source has deleted since their copy")
    if job.options.verify and topic.copies:
        report.differences += await verify(job, name, topic.copies)


async def _keeps_older_records(job: Job, topic: TopicCopy, their_starts: Offsets) -> bool:
    """A purge can't be told from retention, and the target may have the only copy. So such records are only named."""
    translation = Translation(topic)
    starts = await job.target.starts(copy.where for copy in topic.copies)
    for copy in topic.copies:
        end = translation.of(copy.where, their_starts[copy.where]).offset or 0
        with tolerating(ErrorCode.OFFSET_OUT_OF_RANGE):  # they have just expired there too
            if await copy.ours.has_records(starts[copy.where], end):
                return True
    return False


def _first_missing(topic: TopicCopy) -> dict[TopicPartition, int]:
    """For each partition, the source's offset of the first record that is neither copied nor appended."""
    found = {copy.where: topic.state.first_missing(copy.where.partition, copy.position) for copy in topic.copies}
    return dict.fromkeys(topic.partitions, 0) | found


async def find_late(job: Job, topic: TopicCopy) -> str:
    """What to say of the records that have reached the source since the switch. Empty if there are none."""
    starts = _first_missing(topic)
    ends = await job.source.stable_ends(starts)
    logs = [topic.logs(where.partition)[0] for where in ends]
    counts = await job.read_each(logs, lambda log: late_records.count(log, starts[log.where], ends[log.where]))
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

    if topic.stage is Stage.IN_USE and not job.options.promote:
        report.differences.append(
            f"{topic.state.foreign}, so its copy has ended. If its producers have switched, confirm that with --promote"
        )

    if await topic.is_closed() and not job.options.promote:
        report.differences.append(f"the promotion of {topic.name} was interrupted: run it again")


async def _inspect_copied(job: Job, topic: TopicCopy, report: TopicReport, their_starts: Offsets) -> None:
    """Compare the settings, and name the records that were never copied, or that only the target has removed."""
    name = topic.name
    theirs = await job.source.configs(name)
    ours = await job.target.configs(name)
    if topic.is_mirror and job.options.is_plain:
        report.differences.append(f"{name} is still a mirror, and refuses producers: add --promote")

    report.differences += settings.find_losses(name, theirs, ours)
    if job.options.is_plain and not topic.is_mirror:  # a promotion sets them
        report.differences += settings.find_other_timestamps(name, theirs, ours)
    for remark in settings.find_remarks(name, theirs, ours):
        job.progress.notify(remark)

    copies = {copy.where: copy for copy in topic.copies}
    starts = await job.target.starts(copies)
    holed = (copy for copy in topic.copies if copy.hole and starts[copy.where] < copy.hole[2])
    report.differences += [copy.hole_in_words() for copy in holed]

    # Retention removes whole segments, so the target may be first to drop records that have expired on both.
    policy, our_policy = RetentionPolicy.of(theirs), RetentionPolicy.of(ours)
    if 0 <= policy.retention_bytes <= our_policy.retention_bytes or (policy.is_compacted and our_policy == policy):
        return

    cut = [where for where in copies if starts[where]]
    firsts = their_starts if policy.retention_ms < 0 else await policy.first_unexpired(job.source, cut)
    report.differences += [
        f"{where} on the target has deleted records that the source still has: check its retention"
        for where in cut
        if min(copies[where].chain.forth(firsts[where]), copies[where].target_end) < starts[where]
    ]


async def _find_writers(
    source: Side, grown: Collection[TopicPartition], held: Mapping[TopicPartition, int]
) -> tuple[list[str], list[str]]:
    """The producers of the partitions that have ``grown``, and the transactions that have ``held`` others back.

    A user may lack the rights to ask, and a producer without an id leaves no trace. Those have no names.
    """
    writing: set[str] = set()
    holding: set[str] = set()
    if not (grown or held):
        return [], []

    names = await _if_told(source, source.transactional_ids()) or {}
    for where in [*sorted(held)[:MAX_ASKED], *sorted(grown)[:MAX_ASKED]]:
        for producer in await _if_told(source, source.producers(where)) or ():
            name = names.get(producer.producer_id, f"producer {producer.producer_id}")
            if producer.current_txn_start_offset >= 0:
                holding.add(name)
            if where in grown and producer.last_timestamp >= clocks.wall_ms() - RECENT_MS:
                writing.add(name)

    if grown:
        topic = next(iter(grown)).topic
        writing = (await recent_clients(source, topic)).get(topic) or writing or {"an unknown producer"}
    return sorted(writing), sorted(holding or ({"an unknown transaction"} if held else ()))


async def recent_clients(source: Side, topic: str | None = None) -> dict[str, set[str]]:
    """For each topic, the connected clients that have lately written to it. Only WalrusMQ lists its connections."""
    found: dict[str, set[str]] = {}
    for client in await _if_told(source, source.list_clients(topic=topic)) or ():
        for writing in client.writes if client.idle_ms < RECENT_MS else ():
            found.setdefault(writing.topic, set()).add(f"{client.client_id} at {client.address.rpartition(':')[0]}")
    return found


async def _if_told[T](side: Side, question: Awaitable[T]) -> T | None:
    """None if the side doesn't answer. A difference is then reported without its culprit's name."""
    with contextlib.suppress(SideFailed):
        return await side.call(question)
    return None

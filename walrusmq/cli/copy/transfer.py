"""Runs ``walrusmq copy`` in passes. A pass copies everything that the source had when the pass began."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial

from walrusmq.cli.copy import journal, late_records, mirrors, modes, settings
from walrusmq.cli.copy.access import Access
from walrusmq.cli.copy.comparison import has_all
from walrusmq.cli.copy.groups import Groups
from walrusmq.cli.copy.inspection import TopicReport, inspect
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.partitions import Broken
from walrusmq.cli.copy.registries import Schemas
from walrusmq.cli.copy.sides import Refused, SideFailed, for_each
from walrusmq.cli.copy.states import Stage, TopicState
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.metadata import TopicPartition
from walrusmq.findings.wording import printable
from walrusmq.runtime.text.plurals import counted, first_few
from walrusmq.runtime.timing import clocks

LAST_PASSES = 3
"""The most times that the final pass runs. It is repeated if the source has grown, for example by a late marker."""
QUIET_S = 2.0
"""A topic counts as quiet once it hasn't grown for this long."""
MAX_NAMED = 10
FAILOVER = "--failover opens it for producers"


class Transfer:
    """One run of ``walrusmq copy``. All topics are handled side by side, and share their requests.

    A pass reads the groups' offsets before it copies records, so that the records before those offsets get copied.
    """

    def __init__(self, job: Job) -> None:
        self.job = job
        self.topics: dict[str, TopicCopy] = {}
        self.groups = Groups(job, self.topics)
        self.schemas = Schemas(job, self.topics)
        self.access = Access(job)
        self.reports: list[TopicReport] = []
        self.promoted: list[str] = []
        self._selection = job.selection

    async def start(self) -> None:
        """Plan all topics, without writing. Raises Failed if the user has to decide something first."""
        job = self.job
        await self.schemas.open()
        job.why_not_placed = await modes.why_not_placed(job.target)
        await job.journal.open()
        await self.open_source_journal()
        await self.find_topics()
        await self._check_selection()

        await self.on_each(lambda topic: topic.plan())
        if not job.options.only_checks:
            await self.schemas.look_for_clashes()
            await self.on_each(self.schemas.check)

        refused = [topic for topic in self.topics.values() if topic.trouble and not topic.chains]
        if refused and not job.options.only_checks and (not job.options.follow or len(refused) == len(self.topics)):
            raise next(topic.trouble for topic in refused if topic.trouble)

    async def open_source_journal(self) -> None:
        """Read what the source knows of copies into it, if the user may."""
        with contextlib.suppress(Refused):
            await self.job.source_journal.open()

    async def _check_selection(self) -> None:
        source, target = self.job.source, self.job.target
        if missing := [name for name in self._selection.names if name not in self.topics]:
            raise Failed((await self.find_orphans()).get(missing[0]) or f"the source has no topic {missing[0]}")

        # Containers from one image may have the same cluster id, so compare the topic ids too.
        ids = [(topic.theirs.topic_id, topic.ours and topic.ours.topic_id) for topic in self.topics.values()]
        if source.cluster_id == target.cluster_id and all(theirs == ours for theirs, ours in ids):
            raise Failed(f"the source and the target are the same cluster, {source.cluster_id}")

        if not self.topics and not self.job.options.follow and not self._selection.is_all:
            nothing = f"no topic of the source matches {', '.join(self._selection.patterns)}"
            raise Failed(next(iter((await self.find_orphans()).values()), nothing))

        for line in await self._selection.find_typos(source):
            self.job.progress.notify(line)

    async def find_orphans(self) -> dict[str, str]:
        """What to say of each of this source's mirrors whose topic it doesn't have. Other mirrors are only noted."""
        job = self.job
        found = {}

        async def look_at(ours: TopicDescription) -> None:
            chain = job.journal.chains.get((ours.name, ours.topic_id.hex(), 0))
            is_from_here = chain is not None and chain.last.source.startswith(f"{job.source.cluster_id}/")
            mirror = await mirrors.find(job, ours.name)
            if mirror and (is_from_here or mirrors.is_of(mirror, job.source)):
                found[ours.name] = f"{ours.name} is a mirror of a topic that the source doesn't have: {FAILOVER}"
            elif mirror:
                job.progress.notify(f"{ours.name} stays a mirror of {printable(mirror.source)}")

        names = self._selection.names
        listed = await (
            job.target.topics() if self._selection.patterns else job.target.topics(*names, hidden_is_missing=True)
        )
        chosen = (each for name, each in listed.items() if name in names or self._selection.matches(name))
        await for_each((each for each in chosen if each.name not in self.topics), look_at)
        return dict(sorted(found.items()))

    async def find_topics(self) -> None:
        """Look for new, changed and deleted topics."""
        job = self.job
        had_journal = job.journal.exists
        theirs = await self._selection.among(job.source)
        ours = await job.target.topics(journal.TOPIC, *theirs, hidden_is_missing=True)
        if had_journal and journal.TOPIC not in ours:
            raise journal.JournalFailed(journal.LOST)

        for name in self.topics.keys() - theirs.keys():
            advice = f". {FAILOVER}" if self.topics.pop(name).is_mirror else ""
            job.progress.notify(f"{name} was deleted on the source, and stays on the target{advice}")

        for name, topic in sorted(theirs.items()):
            if name not in self.topics:
                self.topics[name] = TopicCopy(job, topic, ours.get(name))
            else:
                self.topics[name].update(topic, ours.get(name))

    async def has_other_topics(self) -> bool:
        """A quicker look than `find_topics`."""
        return (await self._selection.among(self.job.source)).keys() != self.topics.keys()

    async def on_each(self, work: Callable[[TopicCopy], Awaitable[object]]) -> None:
        """Work on all topics that have no trouble."""
        well = [topic for topic in self.topics.values() if not topic.trouble]
        await for_each(well, lambda topic: topic.attempt(partial(work, topic)), len(well))

    async def finish(self) -> bool:
        """Make the last passes, report each difference, and promote if that is due. Returns whether all went well."""
        options = self.job.options
        opens = options.follow or options.promote
        await self._copy_rest()
        await self.access.copy()

        if opens:
            await self.wait_for_quiet()
        else:
            await self.on_each(self._keep_for_now)
        await self.inspect()

        is_good = self.is_good
        await self.on_each(self._promote if opens and is_good else self._let_go)
        for topic in self.topics.values():
            if topic.trouble:
                self.job.progress.fail(topic.trouble.message)

        await self.inspect_target()
        await self.shorten_journal()
        has_trouble = any(each.topic not in self.topics or self.topics[each.topic].trouble for each in self.reports)
        if opens and (has_trouble or not is_good):
            self.job.progress.say("not all topics were promoted" if self.promoted else "nothing was promoted")
        return self.is_good

    async def shorten_journal(self) -> None:
        """Do that if it is due. The copy is right without it, so a failure is only reported."""
        if not self.job.journal.is_long:
            return

        try:
            await self.job.journal.shorten(await self.groups.all_on_target())
        except SideFailed as failure:
            self.job.progress.state("journal", "long", f"{journal.TOPIC} keeps growing: {failure.message}")

    @property
    def is_good(self) -> bool:
        """Whether the exit code is 0. No option allows a topic's trouble."""
        has_trouble = any(topic.trouble for topic in self.topics.values())
        return not has_trouble and (self.job.options.allow_differences or not self.job.progress.differences)

    async def _copy_rest(self) -> None:
        self.groups.check_again()
        await self.schemas.keep_up(is_thorough=True)

        for number in range(LAST_PASSES):
            if number:
                await self.find_topics()
            await self.on_each(lambda topic: topic.set_up())
            groups = await self.groups.read()
            await self.on_each(self._copy_last)
            await self.groups.write(groups)

            if all(topic.trouble or topic.is_complete for topic in self.topics.values()):
                break

    async def _copy_last(self, topic: TopicCopy) -> None:
        job = self.job
        await topic.catch_up(self.schemas.bring, is_thorough=True)
        await self.schemas.bring(topic)  # an earlier run may have copied records without theirs
        if topic.stage.is_fed and (job.options.follow or (job.options.promote and topic.is_mirror)):
            await settings.follow(job, topic.key, is_new=False)
        if topic.stage in (Stage.PROMOTED, Stage.IN_USE) and job.options.append_late:
            await self._append_late(topic)
        await topic.observe()

    async def _append_late(self, topic: TopicCopy) -> None:
        job = self.job
        if len(topic.copies) < len(topic.partitions):
            raise Failed(f"{topic.name} has gained partitions on the source since the switch, which can't be appended")

        await topic.take_over(holds=True)
        await job.journal.change(topic.key, TopicState.promoted)
        await late_records.append(job, topic.key, topic.copies)
        await topic.release()

    async def wait_for_quiet(self) -> None:
        """Wait until a topic that isn't written to can be told from one that is."""
        watched = (topic.grown_s for topic in self.topics.values() if topic.stage is Stage.NEW or topic.stage.is_fed)
        await asyncio.sleep(max(0.0, max(watched, default=-QUIET_S) + QUIET_S - clocks.steady_s()))

    async def _keep_for_now(self, topic: TopicCopy) -> None:
        """After a copy that makes no mirror, producers may come at any time."""
        if topic.stage.is_fed and not topic.is_mirror:
            await topic.open()

    async def inspect(self) -> None:
        """Compare both sides, and report each difference."""
        progress, only_groups = self.job.progress, self.job.options.only_groups
        reports = {name: TopicReport(name) for name in self.topics}

        async def check_copied(topic: TopicCopy) -> None:
            if topic.stage.is_fed:
                await topic.find_positions()

        await self.on_each(check_copied)
        await self.on_each(TopicCopy.check_seams)
        if not only_groups:
            await self.on_each(lambda topic: inspect(self.job, topic, reports[topic.name]))
            self.reports = [reports[name] for name in sorted(reports)]
        await self.groups.inspect()

        for report in self.reports:
            if (topic := self.topics[report.topic]).trouble:
                report.state = Stage.DIVERGED if topic.ours and topic.state.divergence else "failed"
                report.differences.append(topic.trouble.message)
            for line in report.differences:
                progress.fail(line)
            if self.job.options.verify and isinstance(topic.trouble, Broken):
                await self._advise(topic)
        for name, group in sorted(self.groups.reports.items()):
            for line in group.differences:
                progress.fail(f"group {name} isn't up to date: {line}")

        if not only_groups:
            await self._inspect_rest()

    async def _advise(self, topic: TopicCopy) -> None:
        """No other advice deletes a topic. One that producers may write to is never safe."""
        assert topic.ours is not None
        is_live = topic.earlier or topic.state.foreign or topic.state.stage is Stage.PROMOTED
        numbers = range(len(topic.ours.partitions))
        if len(numbers) > len(topic.partitions) or not all([await has_all(*topic.logs(each)) for each in numbers]):
            self.job.progress.notify(f"{topic.name} on the target has records that the source lacks, so keep it")
        elif not is_live:
            self.job.progress.notify(
                f"the source has all records of {topic.name}, so you may delete it on the target, and copy it again"
            )

    async def inspect_target(self) -> None:
        """Report the differences that hold up no promotion. A closed mirror would only drop more records."""
        found = [
            TopicReport(name, "only on the target", differences=[line])
            for name, line in (await self.find_orphans()).items()
        ]
        self.reports += found

        async def find_dropped(report: TopicReport) -> None:
            topic = self.topics.get(report.topic)
            is_there = topic is None or (topic.copies and not topic.trouble)
            if is_there and (line := await mirrors.find_dropped(self.job, report.topic)):
                report.differences.append(line)

        await for_each(self.reports, find_dropped, len(self.reports))
        for line in (line for report in self.reports for line in report.differences):
            self.job.progress.fail(line)

    async def _inspect_rest(self) -> None:
        job = self.job
        await self.schemas.inspect()
        await self.access.inspect()
        if await self._selection.may_miss_topics(job.source):
            job.progress.fail("the source's ACLs may hide topics from this user: name the topics to copy")

        changes: dict[str, list[str]] = {}
        for where, (theirs, ours) in self.changed_ends.items():
            changes.setdefault(where.topic, []).append(f"{where}: {theirs} is now {ours}")
        for name, some in changes.items():
            job.progress.notify(f"the end offsets of {name} differ on the target ({', '.join(some)})")

    @property
    def changed_ends(self) -> dict[TopicPartition, tuple[int, int]]:
        """Where the copied records end on the source and on the target, if that differs."""
        ends = {
            copy.where: (topic.real(copy.where, copy.position), copy.target_end)
            for topic in self.topics.values()
            for copy in topic.copies
        }
        return {where: pair for where, pair in sorted(ends.items()) if pair[0] != pair[1]}

    async def _promote(self, topic: TopicCopy) -> None:
        if topic.copies and await topic.promote():
            self.promoted.append(topic.name)

    async def _let_go(self, topic: TopicCopy) -> None:
        if topic.stage.is_fed:
            await topic.release()

    def summary(self) -> str:
        """What this run has copied."""
        records = self.job.progress.records.total()
        topics = next(iter(self.topics)) if len(self.topics) == 1 else counted(len(self.topics), "topic")
        groups = counted(len(self.groups.copied), "group")
        promoted = f". Promoted {first_few(sorted(self.promoted), MAX_NAMED)}" if self.promoted else ""
        return f"copied {counted(records, 'record')} of {topics}, and the offsets of {groups}{promoted}"

"""Translates each group's committed offsets for ``walrusmq copy``, so that it resumes at the same records.

A group has *moved* once it has members or commits of its own on the target. See `GroupState` for when that ends.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.journal import TakenOver
from walrusmq.cli.copy.selection import may_miss_groups
from walrusmq.cli.copy.sides import Refused, Side, for_each, tolerating
from walrusmq.cli.copy.states import MARK, GroupStage, GroupState, Sighting, is_due
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.copy.translation import Translation
from walrusmq.client.admin.admin import HAS_MEMBERS
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.raw_batches import Commit, Commits
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

SHARE = "share"
STREAMS = "streams"
NO_SUCH_GROUP = "the source has no such group. Check the name after --group"
IS_USED = HAS_MEMBERS | {ErrorCode.NON_EMPTY_GROUP}


class SourceGroup(NamedTuple):
    """A group on the source, as far as it concerns the copied topics."""

    kind: str
    is_active: bool
    commits: Commits
    """For a share group, the start offsets."""
    problem: str = ""


@dataclass(slots=True)
class GroupReport:
    """Its fields are the keys of ``--check --json``."""

    group: str
    has_moved: bool = False
    lag: int = 0
    """By how many offsets the group is further on the source than on the target."""
    readers: list[str] = field(default_factory=list)
    """Its members on the source."""
    differences: list[str] = field(default_factory=list)


class Groups:
    """Copies the offsets of the groups that read the copied topics."""

    def __init__(self, job: Job, topics: Mapping[str, TopicCopy]) -> None:
        self.reports: dict[str, GroupReport] = {}
        """The result of the last `write` or `inspect`."""
        self._job = job
        self._names = set(job.options.group)
        """Those that the user has chosen, if any."""
        self._latest_topics = topics
        self._topics: dict[str, TopicCopy] = {}
        """The run's topics at the last `read`."""
        self._settled: dict[str, tuple[SourceGroup, bool]] = {}
        """What each group's report was made from: the source's group, and whether it had members on the target."""
        self._refusals: dict[str, str] = {}
        """Why a group's last commit has failed."""
        self._configured: set[str] = set()
        self._gap = ""
        """What the source's last listing has lacked."""

    @property
    def copied(self) -> list[str]:
        """The groups that have their offsets on the target because of this copy."""
        return sorted(name for name, report in self.reports.items() if not (report.has_moved or report.differences))

    async def all_on_target(self) -> set[str] | None:
        """The names of the target's groups. None if some may be missing."""
        target = self._job.target
        listing = await target.groups()
        return None if listing.gap or await may_miss_groups(target) else set(listing.protocols)

    async def read(self, *, is_final: bool = False) -> dict[str, SourceGroup]:
        """The source's groups in the topics. If some are missing from its listing, the others are still copied."""
        if self._job.options.no_groups:
            return {}

        self._topics = dict(self._latest_topics)
        listing = await self._job.source.groups()
        self._gap = listing.gap
        if not listing.is_checked and not self._names:
            self._job.progress.notify(
                "groups without a coordinator on the source would go unnoticed: that check needs the right to describe "
                "__consumer_offsets"
            )

        found = {}

        async def read_one(name: str) -> None:
            group = await self._read_one(name, listing.protocols.get(name, ""), name in listing.active, is_final)
            if group.commits or group.problem or (is_final and group.is_active):
                found[name] = group
            elif self._names:
                is_known = name in listing.protocols or listing.gap
                problem = "it has no offsets in these topics on the source" if is_known else NO_SUCH_GROUP
                found[name] = group._replace(problem=problem)

        await for_each(self._names or listing.protocols, read_one)
        return found

    async def _read_one(self, name: str, kind: str, is_active: bool, is_final: bool) -> SourceGroup:
        try:
            commits, pending = await _commits(self._job.source, name, kind, is_stable=is_final)
        except Refused as failure:
            return SourceGroup(kind, is_active, {}, failure.message)

        def is_wanted(where: TopicPartition, commit: Commit) -> bool:
            topic = self._topics.get(where.topic)
            return topic is not None and not (commit.metadata == MARK and topic.earlier)  # it came from the target

        wanted = {where: commit for where, commit in commits.items() if is_wanted(where, commit)}
        is_open = any(where.topic in self._topics for where in pending)
        return SourceGroup(kind, is_active, wanted, "an open transaction is about to commit for it" if is_open else "")

    def check_again(self) -> None:
        """Make the next `write` look at every group, since groups may have been used or deleted on the target."""
        self._settled.clear()

    async def write(self, groups: Mapping[str, SourceGroup], *, only_checks: bool = False) -> None:
        """Translate and commit offsets that were read before the records were copied."""
        used = (await self._job.target.groups()).active if groups else set()
        changed = {name: group for name, group in groups.items() if (group, name in used) != self._settled.get(name)}
        names = {where.topic for group in changed.values() for where in group.commits}
        if any(self._topics[name].earlier for name in names):
            await self._job.source_journal.catch_up()
        translations = {name: Translation(self._topics[name]) for name in names}
        self.reports = {name: report for name, report in self.reports.items() if name in groups}

        async def write_one(name: str) -> None:
            group = changed[name]
            report = GroupReport(name, has_moved=name in used)
            wanted: Commits = {}
            inexact = ""
            for where, (offset, text) in group.commits.items():
                found, problem = translations[where.topic].of(where, offset)
                if found is None:
                    report.differences = report.differences or ([problem] if problem else [])
                else:
                    inexact = inexact or problem
                    wanted[where] = Commit(found, "" if group.kind == SHARE else text or MARK)

            report.differences += [group.problem] if group.problem else []
            try:
                await self._settle(group, wanted, report, only_checks)
            except Refused as failure:
                report.differences.append(failure.message)
                self._refusals[name] = failure.message
            except TakenOver as failure:
                report.differences.append(failure.message)

            if inexact and not report.has_moved:
                report.differences.insert(0, inexact)
            self.reports[name] = report
            self._settled.pop(name, None)
            if not report.differences:
                self._settled[name] = group, name in used

        await for_each(changed, write_one)

    async def _settle(self, group: SourceGroup, wanted: Commits, report: GroupReport, only_checks: bool) -> None:
        name = report.group
        if not wanted:
            return

        job = self._job
        has_members = report.has_moved
        present, _ = await _commits(job.target, name, group.kind, is_stable=False)
        states: list[GroupState] = []
        changes: Commits = {}

        for topic in (self._topics[each] for each in sorted({where.topic for where in wanted})):
            own = {where: commit for where, commit in wanted.items() if where.topic == topic.name}
            seen = {where: Sighting(group.commits[where].offset, own[where], present.get(where)) for where in own}
            states.append(await self._sight(name, group.kind, topic, seen, has_members=has_members))
            changes |= {where: each.wanted for where, each in seen.items() if is_due(each, states[-1].stage)}

        if not only_checks:
            if changes and await self._commit(name, group.kind, changes):
                present |= changes
                changes = {}
                self._refusals.pop(name, None)
            has_members |= bool(changes)

            await job.journal.create()
            unwritten = {where.topic for where in changes}
            await for_each((state for state in states if state.key[0] not in unwritten), job.journal.add_group)

        stages = {state.stage for state in states}
        report.has_moved = has_members or (GroupStage.MOVED in stages and GroupStage.CONTESTED not in stages)
        self._judge(report, wanted, present, is_contested=GroupStage.CONTESTED in stages)

    async def _sight(
        self, name: str, kind: str, topic: TopicCopy, seen: Mapping[TopicPartition, Sighting], *, has_members: bool
    ) -> GroupState:
        """A group's next state. Only a conflict is worth reading the target to see whether it concerns a record."""
        is_marking = kind != SHARE and any(chain.last.marks_commits for chain in topic.chains.values())
        sighted = partial(self._state(name, topic).sighted, is_marking=is_marking, has_members=has_members)
        sightings = {str(where.partition): each for where, each in seen.items()}
        if (state := sighted(sightings)).stage is not GroupStage.CONTESTED:
            return state

        for where, each in seen.items():
            _, log = topic.logs(where.partition)
            if each.present and each.wanted.offset < each.present.offset <= await log.stable_end():
                skips = await log.has_records(await log.start(each.wanted.offset), each.present.offset)
                sightings[str(where.partition)] = each._replace(is_level=not skips)
        return sighted(sightings)

    def _state(self, name: str, topic: TopicCopy) -> GroupState:
        """What this turn has stored about a group, or else the turn before it."""
        key = *topic.key, name
        turn = topic.turn
        if (own := self._job.journal.groups.get(key)) and own.turn == turn:
            return own

        other = self._job.source_journal.groups.get((topic.name, topic.theirs.topic_id.hex(), name))
        return other.turned(key) if other and other.turn == turn - 1 else GroupState(key, turn)

    def _judge(self, report: GroupReport, wanted: Commits, present: Commits, *, is_contested: bool) -> None:
        name = report.group
        lags = [commit.offset - present[where].offset for where, commit in wanted.items() if where in present]
        report.lag = sum(lag for lag in lags if lag > 0)

        missing = sorted(wanted.keys() - present.keys())
        if name in self._refusals and (missing or any(lags)):
            report.differences.append(self._refusals[name])
        elif missing:
            advice = ". Stop its members there for a moment" if report.has_moved else " yet"
            report.differences.append(f"it has no offset for {missing[0]} on the target{advice}")
        elif is_contested and not report.has_moved:
            report.differences.append(
                "it has committed on both sides, and is further on the target. Delete the group on the side whose "
                "offsets shouldn't count"
            )
        elif not report.has_moved and any(lags):
            report.differences.append("its latest offsets aren't on the target yet")
        elif is_contested:
            self._job.progress.notify(
                f"group {name} has committed on the source after it had moved, so both sides have read some records"
            )
        elif report.has_moved and report.lag:
            self._job.progress.notify(
                f"group {name} has its own offsets on the target, behind those on the source. To replace them, delete "
                "the group there"
            )

    async def _commit(self, name: str, kind: str, changes: Commits) -> bool:
        """Returns False if the group has members on the target."""
        target = self._job.target
        for topic in {where.topic for where in changes}:
            await self._topics[topic].hold_lease()

        with tolerating(*IS_USED), target.blamed():
            if kind == SHARE:
                await self._configure(name)
                await target.reset_share_group(name, {where: commit.offset for where, commit in changes.items()})
            else:
                await target.commit(name, changes)
            return True
        return False

    async def _configure(self, name: str) -> None:
        """Give a share group the settings that it has on the source, unless it has its own."""
        source, target = self._job.source, self._job.target
        if name in self._configured:
            return

        theirs = await source.call(source.describe_group_configs(name))
        ours = await target.call(target.describe_group_configs(name))
        stated = {key: config.value for key, config in theirs.items() if not config.is_default}
        if wanted := {key: value for key, value in stated.items() if key not in ours or ours[key].is_default}:
            await target.call(target.alter_group_configs(name, wanted))
        self._configured.add(name)

    async def inspect(self) -> None:
        """Compare all groups without writing, and add to their reports who still reads on the source."""
        job = self._job
        groups = await self.read(is_final=True)
        self.check_again()
        await self.write(groups, only_checks=True)
        await for_each(groups, lambda name: self._inspect_one(name, groups[name]))

        if self._names or job.options.no_groups:
            return
        if self._gap:
            job.progress.fail(f"on the source, {self._gap}. Start its nodes, and run this again")
        if await may_miss_groups(job.source):
            job.progress.fail(
                "the source's ACLs may hide groups from this user: give it the right Describe on the cluster, or "
                "choose with --group or --no-groups"
            )

    async def _inspect_one(self, name: str, group: SourceGroup) -> None:
        report = self.reports[name]
        if group.is_active:
            report.readers = await _find_readers(self._job.source, name, group, self._topics)

        if report.readers and report.has_moved:
            report.differences.insert(
                0, "it runs on both sides. Stop its members on the source, or delete it on the target"
            )
        elif report.readers:
            report.differences = ["it still has members on the source. Stop them, and run this again"]
        elif not (group.commits or report.differences) and not self._names:
            del self.reports[name]
        elif group.kind == SHARE and not report.has_moved:
            report.differences += await _find_finished_jobs(self._job.source, name, self._topics)

        if group.kind == STREAMS and group.commits and not self._job.why_not_placed:
            self._job.progress.notify(
                f"group {name} needs group.protocol=classic on the target, which has no streams groups"
            )


async def _commits(side: Side, name: str, kind: str, *, is_stable: bool) -> tuple[Commits, list[TopicPartition]]:
    with tolerating(ErrorCode.GROUP_ID_NOT_FOUND), side.blamed():
        if kind != SHARE:
            return await side.commits(name, is_stable=is_stable)
        starts = {where: each.start_offset for where, each in (await side.share_group_offsets(name)).items()}
        return {where: Commit(start, "") for where, start in starts.items() if start is not None}, []
    return {}, []


async def _find_readers(source: Side, name: str, group: SourceGroup, topics: Mapping[str, TopicCopy]) -> list[str]:
    """The members of an active group that may read these topics."""
    try:
        members = (await source.call(source.describe_group(name))).members
    except Refused:
        return ["unknown members"] if group.commits else []  # such as those of a streams group

    readers = [member for member in members if any(where.topic in topics for where in member.partitions)]
    if group.commits and not any(member.partitions for member in members):  # during a rebalance
        readers = [*members]
    return sorted(f"{member.client_id} at {member.host.removeprefix('/')}" for member in readers)


async def _find_finished_jobs(source: Side, name: str, topics: Mapping[str, TopicCopy]) -> list[str]:
    """Only a share group's start offsets can be set, so the jobs that it has finished beyond those would run again."""
    found = []
    for where, (start, backlog, _) in (await source.call(source.share_group_offsets(name))).items():
        end = topics[where.topic].source_ends.get(where, 0) if where.topic in topics else 0
        if start is not None and backlog is not None and (finished := end - start - backlog) > 0:
            found.append(
                f"up to {counted(finished, 'finished job')} of {where} would run again. Let its workers on the source "
                f"finish the job at offset {start}"
            )
    return found

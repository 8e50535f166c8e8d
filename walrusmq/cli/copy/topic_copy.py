"""Copies one topic: plans it without writing, sets it up on the target, and brings it up to date."""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import replace

from walrusmq.cli.copy import journal, mirrors, modes, settings
from walrusmq.cli.copy.chains import Chain
from walrusmq.cli.copy.comparison import check_seams
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.journal import JournalFailed, TakenOver
from walrusmq.cli.copy.kept_offsets import PlacingCopy, follow_starts, reach_starts
from walrusmq.cli.copy.modes import Mode
from walrusmq.cli.copy.partitions import Broken, Diverged, InUse, PartitionCopy, spoilt
from walrusmq.cli.copy.sides import Log, SideFailed, for_each
from walrusmq.cli.copy.states import Stage, TopicState
from walrusmq.cli.copy.way_back import EarlierCopy
from walrusmq.cli.copy.waypoints import KEPT_OFFSETS, TopicKey, Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.raw_batches import Offsets
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

FAR_BEHIND = 1_000_000
"""A partition this far behind is checked for gaps in its offsets, which would distort the progress bar."""
AT_ONCE = 1_000
"""How many partitions of a topic write to the journal at a time. Their records share a batch."""
HOLD_S = 30.0
"""With --follow: how long a topic is left to another run after its last sign of life."""
SPOILT = "spoilt"
"""0.14.0 stored this as `Waypoint.origin`, for a partition with wrong records."""


class TopicCopy:
    """One topic in one run. Its trouble concerns no other topic."""

    def __init__(self, job: Job, theirs: TopicDescription, ours: TopicDescription | None) -> None:
        self.name = theirs.name
        self.theirs = theirs
        self.ours = ours
        self.copies: list[PartitionCopy] = []
        self.trouble: Failed | None = None
        self.is_mirror = False
        """Whether the target was last seen to refuse other producers."""
        self.source_ends: dict[TopicPartition, int] = {}
        """With the records of open transactions, as last seen."""
        self.grown_s = -math.inf
        """When `source_ends` last changed."""

        self._job = job
        self._latest: tuple[TopicDescription, TopicDescription | None] | None = None
        self._mode = Mode.PLACED
        self._beginnings: modes.Beginnings = {}
        """The partitions that need a first waypoint."""
        self._is_planned = self._is_set_up = self._admits_old_records = False
        self._may_turn = True
        self._is_reflected = False
        self._unstored: Callable[[TopicState], TopicState] | None = None
        """A transition that this run has seen, and may not store."""
        self._last_jumps: dict[TopicPartition, tuple[int, int]] = {}

    @property
    def key(self) -> TopicKey:
        """How the journal names it. The target must have it. A topic that is created again has a new id."""
        assert self.ours is not None
        return self.name, self.ours.topic_id.hex()

    def logs(self, number: int) -> tuple[Log, Log]:
        """A partition on the source and on the target, which must have the topic."""
        assert self.ours is not None
        where = TopicPartition(self.name, number)
        return Log(self._job.source, where, self.theirs.topic_id), Log(self._job.target, where, self.ours.topic_id)

    @property
    def partitions(self) -> list[TopicPartition]:
        """Those of the source."""
        return [TopicPartition(self.name, number) for number in range(len(self.theirs.partitions))]

    @property
    def chains(self) -> dict[int, Chain]:
        """The waypoints of earlier runs and of this one, by partition."""
        numbers = range(len(self.ours.partitions)) if self.ours else ()
        return {number: chain for number in numbers if (chain := self.chain(number))}

    def chain(self, number: int) -> Chain | None:
        """The waypoints of one partition."""
        return self.ours and self._job.journal.chains.get((*self.key, number))

    @property
    def earlier(self) -> EarlierCopy | None:
        """The copy in the other direction, if there was one."""
        has_come = (self.name, self.theirs.topic_id.hex(), 0) in self._job.source_journal.chains
        earlier = EarlierCopy(self._job, self.theirs, self.ours) if self.ours and has_come else None
        return earlier if earlier and earlier.chains else None

    @property
    def flows_back(self) -> bool:
        """Whether the copy in the other direction is the later one."""
        earlier = self.earlier
        return earlier is not None and earlier.turn > max((each.last.turn for each in self.chains.values()), default=-1)

    @property
    def state(self) -> TopicState:
        """What the journal says. The target must have the topic."""
        state = self._job.journal.state(self.key)
        return self._unstored(state) if self._unstored else state

    @property
    def stage(self) -> Stage:
        """The stored stage, once this run has gone on from the waypoints."""
        if self._is_reflected:
            return Stage.REFLECTED
        return self.state.stage if self.copies else Stage.NEW

    @property
    def turn(self) -> int:
        """See `Waypoint.turn`."""
        earlier = self.earlier
        return max([earlier.turn + 1 if earlier else 0, *(each.last.turn for each in self.chains.values())])

    @property
    def lag(self) -> int:
        """How many offsets weren't copied when the source was last observed."""
        ends = ((copy, self.usable(copy.where, self.source_ends.get(copy.where, 0))) for copy in self.copies)
        return sum(max(0, end - copy.position) for copy, end in ends)

    @property
    def is_complete(self) -> bool:
        """Whether another pass would have nothing to copy."""
        return not (self.stage.is_fed and self.lag)

    def update(self, theirs: TopicDescription, ours: TopicDescription | None) -> None:
        """Give the next `attempt` new descriptions. If ids or partitions have changed, the topic is planned again."""
        self._latest = theirs, ours

    def forget(self) -> None:
        """Rely on nothing that was found out about the target."""
        self._is_planned = self._is_set_up = self._admits_old_records = False

    async def attempt(self, work: Callable[[], Awaitable[object]]) -> None:
        """Do some work, and keep its failure as the topic's `trouble`."""
        if self._latest is not None:
            theirs, ours = self._latest
            self._latest = None
            if (_shape(theirs), _shape(ours)) != (_shape(self.theirs), _shape(self.ours)):
                self.forget()
            self.theirs = theirs

        self.trouble = None
        try:
            try:
                await work()
            except InUse as in_use:
                await self._give_way(in_use)
        except JournalFailed:
            raise
        except Failed as failure:
            self.forget()
            self.trouble = Broken(failure.fact, self._advice()) if isinstance(failure, Broken) else failure
            if isinstance(failure, Diverged):
                await self._store_divergence(failure.fact)

    def _advice(self) -> str:
        hint = "" if self._job.options.verify else ", which --verify finds out"
        advice = f"The target may have the only copy of some records{hint}. --exclude leaves the topic out"
        can_open = self.chains and self.state.stage is not Stage.PROMOTED
        return f"{advice}, and --failover promotes it as it is" if can_open else advice

    async def _store_divergence(self, fact: str) -> None:
        """Even --check does this."""
        job = self._job
        try:
            await job.journal.create()
            job.journal.claim(self.key)
            await job.journal.change(self.key, lambda state: state.diverged(fact))
        except (SideFailed, TakenOver) as failure:
            self._unstored = lambda state: state.diverged(fact)
            job.progress.notify(f"later runs may not know that {self.name} has diverged: {failure.message}")

    async def plan(self) -> None:
        """Find out what has to be done, without writing. Raises Failed if the topic can't be copied."""
        if self._is_planned:
            return

        job = self._job
        if self.source_ends:  # this isn't the first plan, so the description may be outdated
            self.ours = (await job.target.topics(self.name)).get(self.name)
            await job.journal.catch_up()
        await self.observe()

        self.copies = []
        self._beginnings = {}
        self._is_reflected = False
        chains = self.chains
        earlier = self.earlier

        if self.ours and self.state.divergence and (self.state.stage is Stage.DIVERGED or self.flows_back):
            raise Broken(self.state.divergence)
        if earlier and self.flows_back:
            await self._plan_way_back(earlier)
        elif chains:
            await self._plan_rest(chains)
        else:
            await self._plan_beginnings(self.partitions)
            self._mode = await modes.choose(job, self.theirs, self._beginnings, None)

        if job.options.keep_offsets and self._mode is Mode.RENUMBERED:
            raise Failed(f"the copy of {self.name} began with new offsets, and goes on so: leave out --keep-offsets")
        self._is_planned = True

    async def _plan_way_back(self, earlier: EarlierCopy) -> None:
        if not (self._may_turn and await earlier.has_ended()):
            self._may_turn = False  # or two runs that follow would turn a topic around at each promotion
            self._is_reflected = True
        await self._check_earlier()
        if self._is_reflected:
            return

        ends = await self._target_ends(self.partitions)
        await earlier.check_target()
        starts = await self._job.source.starts(self.partitions) | earlier.starts()
        self._beginnings = {where: (start, ends.get(where, 0)) for where, start in starts.items()}
        self._mode = await modes.choose(self._job, self.theirs, self._beginnings, earlier.state.late_producers)

    async def _plan_rest(self, chains: Mapping[int, Chain]) -> None:
        job = self._job
        self._may_turn = False
        for number, chain in chains.items():
            if chain.last.origin == SPOILT:
                raise spoilt(TopicPartition(self.name, number))
            if chain.last.source != job.source.origin(self.theirs):
                cause = "was copied from another cluster, or from an earlier topic of that name"
                raise Broken(f"{self.name} on the target {cause}")

        if max(chains) >= len(self.partitions):
            raise Diverged(f"{self.name} on the source has lost partitions that were copied")

        self._mode = Mode.of(next(iter(chains.values())).last)
        self.adopt()
        if self.stage.is_fed:
            await self._plan_beginnings([where for where in self.partitions if where.partition not in chains])
            if self._mode is Mode.PLACED and (obstacle := await modes.find_obstacle(job.source, self._beginnings)):
                raise Broken(obstacle)

    def adopt(self) -> None:
        """Go on from the journal's waypoints."""
        skipped = earlier.state.late_producers if (earlier := self.earlier) else ()
        self.copies = [
            (PlacingCopy if chain.last.keeps_offsets else PartitionCopy)(self._job, *self.logs(number), skipped)
            for number, chain in self.chains.items()
        ]

    async def check_seams(self) -> None:
        """Raise Broken if copied records differ, also those that went the other way."""
        if self.copies and self.state.divergence:
            raise Broken(self.state.divergence)
        if self.copies:
            await check_seams(self._job, self.copies)
            await self._check_earlier()

    async def _check_earlier(self) -> None:
        if not (self.ours and self.earlier):
            return

        other = TopicCopy(self._job.reversed(), self.ours, self.theirs)
        if other.state.divergence:
            raise Diverged(f"{self.name} has diverged in the other direction, where {other.state.divergence}")

        other.adopt()
        if self._is_reflected and other.stage.is_fed:
            with contextlib.suppress(InUse):  # the copied records end before those
                await other.find_positions()
        await check_seams(other._job, other.copies)

    async def _plan_beginnings(self, partitions: list[TopicPartition]) -> None:
        job = self._job
        ends = await self._target_ends(partitions)
        if ends != await job.target.starts(ends):
            raise Failed(
                f"{self.name} on the target has records that no copy wrote, and they would be mixed with the source's. "
                "Leave it out with --exclude. Deleting it there would lose those records"
            )

        starts = await job.source.starts(partitions)
        self._beginnings = {where: (start, ends.get(where, 0)) for where, start in starts.items()}

    async def _target_ends(self, partitions: list[TopicPartition]) -> Offsets:
        """Of those that the target has. Raises Failed if it has more partitions than the source."""
        present = len(self.ours.partitions) if self.ours else 0
        if present > len(self.partitions):
            raise Failed(
                f"{self.name} has {counted(len(self.partitions), 'partition')} on the source, but {present} on the "
                "target, so keys would go to other partitions there"
            )
        return await self._job.target.ends(where for where in partitions if where.partition < present)

    async def set_up(self) -> None:
        """Prepare the target, and take the topic over from earlier runs."""
        await self.plan()
        if self._is_set_up or not (self.stage is Stage.NEW or self.stage.is_fed):
            return

        job = self._job
        await job.journal.create()
        async with job.changing:
            await self._create_or_grow()

        key = self.key
        is_new = not self.chains and not self.earlier
        if job.options.follow and self._is_held and clocks.steady_s() - job.journal.others_seen_s[key] < HOLD_S:
            raise TakenOver(f"another `walrusmq copy` is promoting {self.name}")

        job.journal.claim(key)
        if is_new or job.options.follow:
            await settings.follow(job, key, is_new=is_new)
        if self._beginnings:
            await self._begin()

        await self.take_over(holds=job.options.promote)
        await self.find_positions()
        await self.check_seams()
        if not self.is_mirror:
            await job.journal.change(key, TopicState.found_open)
        if job.options.follow and not self.is_mirror and await mirrors.close(job, key):
            self.is_mirror = True
            await self._check_target()
            await job.journal.change(key, TopicState.closed)
        self._is_set_up = True

    async def _create_or_grow(self) -> None:
        job, name, partitions = self._job, self.name, len(self.partitions)
        target, replicas = job.target, job.options.replication_factor
        is_new = self.ours is None
        if self.ours and len(self.ours.partitions) >= partitions:
            return

        with target.blamed():
            if is_new:
                await target.create_topic(name, partitions=partitions, replication_factor=replicas)
            else:
                await target.add_partitions(name, partitions)
        (self.ours,) = await target.retried(f"describing {name}", lambda: target.describe_topics(name))

        if is_new:
            job.progress.say(f"created {name} with {counted(partitions, 'partition')}")
            theirs, ours = (len(topic.partitions[0].replicas) for topic in (self.theirs, self.ours))
            if ours < theirs:
                job.progress.notify(f"{name} has {counted(ours, 'replica')} on the target, and {theirs} on the source")

    @property
    def _is_held(self) -> bool:
        """Whether another run has begun to promote the topic, or to append its late records."""
        return self.state.holder not in ("", self._job.journal.run)

    async def _begin(self) -> None:
        job = self._job
        chains = self.chains
        turn = self.turn
        producer_id = await job.target.call(job.target.new_producer_id())
        ends = await job.target.ends(self._beginnings)
        if self.flows_back:
            await job.journal.change(self.key, TopicState.begun)

        async def begin(where: TopicPartition) -> None:
            start, planned_end = self._beginnings[where]
            if ends[where] != planned_end and self._mode is not Mode.RENUMBERED:
                raise Failed(
                    f"{where} on the target ends at offset {ends[where]}, and not at {planned_end} as expected"
                )

            first = Waypoint(
                key=(*self.key, where.partition),
                number=chains[where.partition].last.number + 1 if where.partition in chains else 0,
                run="",
                origin=job.source.origin(self.theirs) + (KEPT_OFFSETS if self._mode is Mode.PLACED else ""),
                source_offset=start,
                target_offset=ends[where],
                producer_id=producer_id,
                sequence=0,
                has_unchecked_keys=False,
                turn=turn,
                is_exact=self._mode is Mode.EXACT,
                marks_commits=not turn,
            )
            await job.journal.add(first)

        await for_each(self._beginnings, begin, AT_ONCE)
        self._beginnings = {}
        self._may_turn = False
        self.adopt()

    async def take_over(self, *, holds: bool) -> None:
        """Fence other runs. If this one ``holds`` the topic, one that follows leaves it alone until `release`."""
        job = self._job
        was_held = self._is_held
        job.journal.claim(self.key)
        await job.journal.update(self.key, holder=job.journal.run if holds else "")

        fenced = await for_each(self.copies, PartitionCopy.take_over, AT_ONCE)
        if was_held or any(fenced):
            await asyncio.sleep(journal.TAKEOVER_S)

    async def release(self) -> None:
        """Store final waypoints, and let other runs have the topic."""
        await for_each(self.copies, lambda copy: copy.finish(), AT_ONCE)
        await self._job.journal.update(self.key, holder="")

    async def hold_lease(self) -> None:
        """Call this before writing for the topic. One that has ended belongs to no run, and has no lease to hold."""
        if self.stage.is_fed:
            await self._job.journal.hold_lease(self.key)

    async def promote(self) -> bool:
        """End the copy for good, and open the topic for producers. Returns False if both were done before."""
        if self.stage is not Stage.PROMOTED:
            await for_each(self.copies, lambda copy: copy.finish(), AT_ONCE)
            await self._job.journal.change(self.key, lambda state: replace(state.promoted(), holder=""))
        elif not await self.is_closed():
            return False

        await self.open()
        return True

    async def is_closed(self) -> bool:
        """Whether the target refuses producers."""
        return await mirrors.mirror_of(self._job, self.name) is not None

    async def find_positions(self) -> None:
        """Find out how far each partition has got. A mirror is read for that only if its offsets have jumped."""
        job = self._job
        ends = await job.target.ends([copy.where for copy in self.copies])
        await job.journal.catch_up()
        self.is_mirror = await self.is_closed()

        unsure = [copy for copy in self.copies if ends[copy.where] != copy.target_end]
        if unsure and self.is_mirror and self.state.stage is Stage.MIRROR:
            gaps = await job.target.gaps([self.name])
            jumped = {where: found[-1][1] for where, found in gaps.items() if found}
            steady = {copy for copy in unsure if jumped.get(copy.where, 0) <= copy.target_end}
            unsure = [copy for copy in unsure if not (copy in steady and copy.trust(ends[copy.where]))]
        await job.read_each(unsure, PartitionCopy.check_target)

    async def _check_target(self) -> None:
        ends = await self._job.target.ends([copy.where for copy in self.copies])
        unsure = [copy for copy in self.copies if ends[copy.where] != copy.target_end]
        await self._job.read_each(unsure, PartitionCopy.check_target)

    async def _give_way(self, in_use: InUse) -> None:
        """End the copy where the other producers' records begin."""

        async def find_end(copy: PartitionCopy) -> None:
            with contextlib.suppress(InUse):
                await copy.check_target()

        job = self._job
        await job.read_each(self.copies, find_end)
        if job.options.only_checks:
            self._unstored = lambda state: state.used(in_use.message)
            return

        await self.release()
        await job.journal.change(self.key, lambda state: state.used(in_use.message))
        await self.open()

    async def open(self) -> None:
        """Let producers write to the target's topic as they do on the source."""
        job = self._job
        theirs = self.state.settings or {}
        if not job.options.failover:
            theirs = settings.carried(await job.source.configs(self.name))

        await settings.restore_timestamps(job, self.name, theirs)
        await mirrors.open_to_producers(job, self.name)
        self.is_mirror = self._admits_old_records = False

    async def observe(self) -> None:
        """Look at the source's ends."""
        ends = await self._job.source.ends(self.partitions)
        if ends != self.source_ends:
            self.source_ends = ends
            self.grown_s = clocks.steady_s()

    async def stable_ends(self) -> dict[TopicPartition, int]:
        """How far the source can be copied now."""
        ends = await self._job.source.stable_ends(copy.where for copy in self.copies)
        lags = {copy.where: self.usable(copy.where, ends[copy.where]) - copy.position for copy in self.copies}
        far = {where for where, lag in lags.items() if lag > modes.MAX_GAP}

        if far and self._mode is Mode.PLACED:
            for where, gaps in (await self._job.source.gaps([self.name])).items():
                if where in far and gaps and gaps[-1][1] - gaps[-1][0] > modes.MAX_GAP:
                    self._last_jumps[where] = gaps[-1]
        return {where: self.usable(where, end) for where, end in ends.items()}

    def usable(self, where: TopicPartition, offset: int) -> int:
        """An offset of the source. One in a gap that is too long for the target stands for that gap's start."""
        first, after = self._last_jumps.get(where, (0, 0))
        return first if first < offset <= after else offset

    def real(self, where: TopicPartition, offset: int) -> int:
        """The inverse of `usable`, for a partition's end."""
        first, after = self._last_jumps.get(where, (0, 0))
        return after if offset == first else offset

    async def catch_up(self, before_writing: Callable[[TopicCopy], Awaitable[None]], *, is_thorough: bool) -> None:
        """Copy what the source has now. Unless it is thorough, it looks at the target only if there are new records."""
        await self.set_up()
        if not self.stage.is_fed:
            return

        job = self._job
        ends = await self.stable_ends()
        behind = [copy for copy in self.copies if copy.position != ends[copy.where]]
        if not (behind or is_thorough):
            return

        await job.journal.hold_lease(self.key)
        await self._check_target()
        await check_seams(job, behind)
        placing = [copy for copy in self.copies if isinstance(copy, PlacingCopy)]
        await reach_starts(placing, job)

        if behind:
            await before_writing(self)
            await self._copy_records(behind, ends)
        await self._check_keys()
        if is_thorough and job.options.follow:
            await follow_starts(placing, job)

    async def _copy_records(self, copies: Collection[PartitionCopy], ends: Mapping[TopicPartition, int]) -> None:
        job = self._job
        if not self._admits_old_records:
            await settings.admit_old_records(job, self.name)
            self._admits_old_records = True

        is_far = any(ends[copy.where] - copy.position > FAR_BEHIND for copy in copies)
        gaps = await job.source.gaps([self.name]) if is_far else {}
        ranges = {copy.where: (copy.position, ends[copy.where], gaps.get(copy.where, ())) for copy in copies}
        with job.progress.working_on(ranges):
            await job.read_each(copies, lambda copy: copy.copy_to(ends[copy.where]))

    async def _check_keys(self) -> None:
        if unchecked := [copy for copy in self.copies if copy.has_unchecked_keys]:
            is_compacted = await settings.is_compacted(self._job, self.name)
            at_once = 1 if is_compacted else AT_ONCE
            await for_each(unchecked, lambda copy: copy.check_keys(is_compacted=is_compacted), at_once)


def _shape(topic: TopicDescription | None) -> object:
    return topic and (topic.topic_id, len(topic.partitions))

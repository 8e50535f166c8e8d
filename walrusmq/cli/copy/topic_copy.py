"""Copies one topic: plans it without writing, sets it up on the target, and brings it up to date."""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import replace

from walrusmq.cli.copy import journal, mirrors, modes, settings
from walrusmq.cli.copy.chains import Chain
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.journal import JournalFailed, TakenOver
from walrusmq.cli.copy.kept_offsets import PlacingCopy
from walrusmq.cli.copy.modes import Mode
from walrusmq.cli.copy.partitions import Broken, Diverged, InUse, PartitionCopy, spoilt
from walrusmq.cli.copy.seams import check_seams
from walrusmq.cli.copy.sides import SideFailed, for_each
from walrusmq.cli.copy.starts import follow_starts, reach_starts
from walrusmq.cli.copy.states import Stage, TopicState
from walrusmq.cli.copy.topics import RetentionPolicy, TopicPair, check_partitions, create_or_grow_topic
from walrusmq.cli.copy.way_back import EarlierCopy
from walrusmq.cli.copy.waypoints import KEPT_OFFSETS, Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.admin.offset_queries import find_gaps
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.runtime.timing import clocks

FAR_BEHIND = 1_000_000
"""A partition this far behind is checked for gaps in its offsets, which would distort the progress bar."""
AT_ONCE = 1_000
"""How many partitions of a topic write to the journal at a time. Their records share a batch."""
HOLD_S = 30.0
"""With --follow: how long a topic is left to another run after its last sign of life."""
KEEP_IT = "The target may have the only copy of some records, which --verify finds out. --exclude leaves the topic out"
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
    def pair(self) -> TopicPair:
        """The topic's ids. The target must have it."""
        assert self.ours is not None
        return TopicPair(self.name, self.theirs.topic_id, self.ours.topic_id)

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
        return self.ours and self._job.journal.chains.get(self.pair.key(number))

    @property
    def earlier(self) -> EarlierCopy | None:
        """The copy in the other direction, if there was one."""
        has_come = self.ours and (self.name, self.theirs.topic_id.hex(), 0) in self._job.source_journal.chains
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
        state = self._job.journal.state(self.pair.topic_key)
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
    def keeps_offsets(self) -> bool:
        """Whether each copied record has its offset."""
        return all(Mode.of(chain.last) is not Mode.RENUMBERED for chain in self.chains.values())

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
        can_open = self.chains and self.state.stage is not Stage.PROMOTED
        return f"{KEEP_IT}, and --failover promotes it as it is" if can_open else KEEP_IT

    async def _store_divergence(self, fact: str) -> None:
        """Even --check does this."""
        job = self._job
        try:
            await job.journal.create(job.options.replicas)
            job.journal.claim(self.pair.topic_key)
            await job.journal.change(self.pair.topic_key, lambda state: state.diverged(fact))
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

        if job.options.insists_on_offsets and self._mode is Mode.RENUMBERED:
            raise Failed(f"the copy of {self.name} began with new offsets, and goes on so: leave out --keep-offsets")
        self._is_planned = True

    async def _plan_way_back(self, earlier: EarlierCopy) -> None:
        if not (self._may_turn and await earlier.has_ended()):
            self._may_turn = False  # or two runs that follow would turn a topic around at each promotion
            self._is_reflected = True
        await self._check_earlier()
        if self._is_reflected:
            return

        assert self.ours is not None
        check_partitions(self.theirs, self.ours)
        await earlier.check_target()

        starts = await self._job.source.offsets(self.partitions, EARLIEST, READ_COMMITTED)
        ends = await self._job.target.offsets(self.partitions[: len(self.ours.partitions)], LATEST, READ_UNCOMMITTED)
        self._beginnings = {where: (start, ends.get(where, 0)) for where, start in (starts | earlier.starts()).items()}
        self._mode = await modes.choose(self._job, self.theirs, self._beginnings, earlier.late_producers)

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
        job = self._job
        earlier = self.earlier
        self.copies = [
            PlacingCopy(job, self.pair, number)
            if chain.last.keeps_offsets
            else PartitionCopy(job, self.pair, number, earlier.late_producers if earlier else ())
            for number, chain in self.chains.items()
        ]

    async def check_seams(self) -> None:
        """Raise Broken if copied records differ, also those that went the other way."""
        if self.copies and self.state.divergence:
            raise Broken(self.state.divergence)
        if self.copies:
            await check_seams(self._job, self.pair, self.copies)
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
        await check_seams(other._job, other.pair, other.copies)

    async def _plan_beginnings(self, partitions: list[TopicPartition]) -> None:
        job = self._job
        if self.ours is not None:
            check_partitions(self.theirs, self.ours)

        present = [where for where in partitions if self.ours and where.partition < len(self.ours.partitions)]
        ends = await job.target.offsets(present, LATEST, READ_UNCOMMITTED)
        if ends != await job.target.offsets(present, EARLIEST, READ_UNCOMMITTED):
            raise Failed(
                f"{self.name} on the target has records that no copy wrote, and they would be mixed with the source's. "
                "Leave it out with --exclude. Deleting it there would lose those records"
            )

        starts = await job.source.offsets(partitions, EARLIEST, READ_COMMITTED)
        self._beginnings = {where: (start, ends.get(where, 0)) for where, start in starts.items()}

    async def set_up(self) -> None:
        """Prepare the target, and take the topic over from earlier runs."""
        await self.plan()
        if self._is_set_up or not (self.stage is Stage.NEW or self.stage.is_fed):
            return

        job = self._job
        await job.journal.create(job.options.replicas)
        async with job.changing:
            self.ours = await create_or_grow_topic(
                job.target, self.theirs, self.ours, job.options.replicas, job.progress
            )

        key = self.pair.topic_key
        is_new = not self.chains and not self.earlier
        await self._wait_for_other_run()
        job.journal.claim(key)
        if is_new or job.options.follows:
            await settings.follow(job, key, is_new=is_new)
        if self._beginnings:
            await self._begin()

        await self.take_over(holds=job.options.promotes)
        await self.find_positions()
        await self.check_seams()
        if not self.is_mirror:
            await job.journal.change(key, TopicState.found_open)
        if job.options.follows and not self.is_mirror and await mirrors.close(job, key):
            self.is_mirror = True
            await self._check_target()
            await job.journal.change(key, TopicState.closed)
        self._is_set_up = True

    async def _wait_for_other_run(self) -> None:
        """With --follow, raise TakenOver while another run promotes the topic. Its last record may be its last sign."""
        journal_ = self._job.journal
        key = self.pair.topic_key
        is_held = journal_.state(key).holder not in ("", journal_.run)
        if is_held and self._job.options.follows and clocks.steady_s() - journal_.others_seen_s[key] < HOLD_S:
            raise TakenOver(f"another `walrusmq copy` is promoting {self.name}")

    async def _begin(self) -> None:
        job = self._job
        chains = self.chains
        turn = self.turn
        producer_id = await job.target.new_producer_id()
        ends = await job.target.offsets(self._beginnings, LATEST, READ_UNCOMMITTED)
        if self.flows_back:
            await job.journal.change(self.pair.topic_key, TopicState.begun)

        async def begin(where: TopicPartition) -> None:
            start, planned_end = self._beginnings[where]
            if ends[where] != planned_end and self._mode is not Mode.RENUMBERED:
                raise Failed(
                    f"{where} on the target ends at offset {ends[where]}, and not at {planned_end} as expected"
                )

            first = Waypoint(
                key=self.pair.key(where.partition),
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
        key = self.pair.topic_key
        was_held = job.journal.state(key).holder not in ("", job.journal.run)
        job.journal.claim(key)
        await job.journal.update(key, holder=job.journal.run if holds else "")

        fenced = []

        async def take(copy: PartitionCopy) -> None:
            fenced.append(await copy.take_over())

        await for_each(self.copies, take, AT_ONCE)
        if was_held or any(fenced):
            await asyncio.sleep(journal.TAKEOVER_S)

    async def release(self) -> None:
        """Store final waypoints, and let other runs have the topic."""
        await for_each(self.copies, lambda copy: copy.finish(), AT_ONCE)
        await self._job.journal.update(self.pair.topic_key, holder="")

    async def hold_lease(self) -> None:
        """Call this before writing for the topic. One that has ended belongs to no run, and has no lease to hold."""
        if self.stage.is_fed:
            await self._job.journal.hold_lease(self.pair.topic_key)

    async def promote(self) -> None:
        """End the copy for good, and open the topic for producers."""
        if self.stage is not Stage.PROMOTED:
            await for_each(self.copies, lambda copy: copy.finish(), AT_ONCE)
            await self._job.journal.change(self.pair.topic_key, lambda state: replace(state.promoted(), holder=""))
            await self.open()
        elif await self.is_closed():
            await self.open()

    async def is_closed(self) -> bool:
        """Whether the target refuses producers."""
        return await mirrors.mirror_of(self._job, self.name) is not None

    async def find_positions(self) -> None:
        """Find out how far each partition has got. A mirror is read for that only if its offsets have jumped."""
        job = self._job
        ends = await job.target.offsets([copy.where for copy in self.copies], LATEST, READ_UNCOMMITTED)
        await job.journal.catch_up()
        self.is_mirror = await self.is_closed()

        unsure = [copy for copy in self.copies if ends[copy.where] != copy.target_end]
        if unsure and self.is_mirror and self.state.stage is Stage.MIRROR:
            gaps = await job.target.call(find_gaps(job.target, [self.name]))
            jumped = {where: found[-1][1] for where, found in gaps.items() if found}
            unsure = [
                copy
                for copy in unsure
                if jumped.get(copy.where, 0) > copy.target_end or not copy.trust(ends[copy.where])
            ]
        await job.read_each(unsure, lambda copy: copy.check_target())

    async def _check_target(self) -> None:
        ends = await self._job.target.offsets([copy.where for copy in self.copies], LATEST, READ_UNCOMMITTED)
        unsure = [copy for copy in self.copies if ends[copy.where] != copy.target_end]
        await self._job.read_each(unsure, lambda copy: copy.check_target())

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
        await job.journal.change(self.pair.topic_key, lambda state: state.used(in_use.message))
        await self.open()

    async def open(self) -> None:
        """Let producers write to the target's topic as they do on the source."""
        job = self._job
        theirs = self.state.settings or {}
        if not job.options.fails_over:
            theirs = settings.carried(await job.source.configs(self.name))

        await settings.restore_timestamps(job, self.name, theirs)
        await mirrors.open_to_producers(job, self.name)
        self.is_mirror = self._admits_old_records = False

    async def observe(self) -> bool:
        """Look at the source's ends. Returns whether they have changed."""
        ends = await self._job.source.offsets(self.partitions, LATEST, READ_UNCOMMITTED)
        if ends == self.source_ends:
            return False

        self.source_ends = ends
        self.grown_s = clocks.steady_s()
        return True

    async def stable_ends(self) -> dict[TopicPartition, int]:
        """How far the source can be copied now."""
        source = self._job.source
        ends = await source.offsets([copy.where for copy in self.copies], LATEST, READ_COMMITTED)

        far = [
            copy.where
            for copy in self.copies
            if self.usable(copy.where, ends[copy.where]) - copy.position > modes.MAX_GAP
        ]
        if far and self._mode is Mode.PLACED:
            for where, gaps in (await source.call(find_gaps(source, [self.name]))).items():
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

        await job.journal.hold_lease(self.pair.topic_key)
        await self._check_target()
        await check_seams(job, self.pair, behind)
        placing = [copy for copy in self.copies if isinstance(copy, PlacingCopy)]
        await reach_starts(placing, job)

        if behind:
            await before_writing(self)
            await self._copy_records(behind, ends)
        await self._check_keys()
        if is_thorough and job.options.follows:
            await follow_starts(placing, job)

    async def _copy_records(self, copies: Collection[PartitionCopy], ends: Mapping[TopicPartition, int]) -> None:
        job = self._job
        if not self._admits_old_records:
            await settings.admit_old_records(job, self.name)
            self._admits_old_records = True

        is_far = any(ends[copy.where] - copy.position > FAR_BEHIND for copy in copies)
        gaps = await job.source.call(find_gaps(job.source, [self.name])) if is_far else {}
        ranges = {copy.where: (copy.position, ends[copy.where], gaps.get(copy.where, ())) for copy in copies}
        with job.progress.working_on(ranges):
            await job.read_each(copies, lambda copy: copy.copy_to(ends[copy.where]))

    async def _check_keys(self) -> None:
        job = self._job
        if not (unchecked := [copy for copy in self.copies if copy.has_unchecked_keys]):
            return

        policies = [await RetentionPolicy.of(side, self.name) for side in (job.source, job.target)]
        is_compacted = any(policy.is_compacted for policy in policies)
        await for_each(
            unchecked, lambda copy: copy.check_keys(is_compacted=is_compacted), 1 if is_compacted else AT_ONCE
        )


def _shape(topic: TopicDescription | None) -> object:
    return topic and (topic.topic_id, len(topic.partitions))

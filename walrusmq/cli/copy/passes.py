"""Runs ``walrusmq copy`` in passes. A pass copies everything that the source had when the pass began."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Mapping

from walrusmq.cli.copy import journal, requirements
from walrusmq.cli.copy.groups import Groups, Offsets
from walrusmq.cli.copy.kept_offsets import PlacingCopy
from walrusmq.cli.copy.partitions import SPOILT, START_AGAIN, PartitionCopy, spoilt_in_words
from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.sides import Side, SideFailed, for_each
from walrusmq.cli.copy.starts import follow_starts, reach_starts
from walrusmq.cli.copy.topics import (
    RetentionPolicy,
    TopicPair,
    check_partitions,
    copy_settings,
    create_or_grow_topic,
)
from walrusmq.cli.copy.waypoints import KEPT_OFFSETS, Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.admin.offset_queries import find_gaps
from walrusmq.client.consumer.isolation import READ_COMMITTED, READ_UNCOMMITTED
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

PAUSE_S = 0.5
"""With --follow: the pause between two passes."""
FULL_PASS_EVERY_S = 3.0
"""With --follow: how often a pass also looks for new partitions, and copies the groups' offsets."""
RECHECK_GROUPS_S = 300.0
"""With --follow: how often unchanged offsets are compared again. They expire on the target, where nobody uses them."""
FAR_BEHIND = 1_000_000
"""A partition this far behind is checked for gaps in its offsets, which would distort the progress bar."""
LAST_PASSES = 3
"""The most times that the final pass runs.

It is repeated if the source has grown, for example by a late transaction marker.
"""


class Transfer:
    """One run of ``walrusmq copy``, for the named topics, or for all if there are no names.

    A pass reads the groups' offsets before it copies records, so that the records before those offsets get copied.
    """

    def __init__(
        self,
        source: Side,
        target: Side,
        topics: Collection[str],
        groups: Collection[str] | None,
        replicas: int,
        progress: CopyProgress,
        *,
        keeps_offsets: bool = False,
    ) -> None:
        self.topics: dict[str, TopicPair] = {}
        self.left_out = {journal.TOPIC}
        """The topics that --all skips."""
        self.changed_ends: dict[TopicPartition, tuple[int, int]] = {}
        """After `finish`: where the copied records end on the source and on the target, if that differs."""
        self._source = source
        self._target = target
        self._names = topics
        self._replicas = replicas
        self._progress = progress
        self._keeps_offsets = keeps_offsets
        self._comparing = asyncio.Lock()
        self._journal = journal.Journal(target)
        self.groups = Groups(groups, source, target, self._journal, progress)
        self._copies: dict[TopicPartition, PartitionCopy] = {}
        self._cluster_id: str | None = None
        self._producer_id: int | None = None
        self._alone_at_s = 0.0
        """The time at which the leases of all earlier runs have expired, so that this run may write."""

    async def start(self) -> None:
        """Connect, and copy what the source has."""
        for side in (self._source, self._target):
            await side.call(side.start())
        self._cluster_id = (await self._source.call(self._source.describe_cluster())).cluster_id
        if self._cluster_id == (await self._target.call(self._target.describe_cluster())).cluster_id:
            # Containers from one image may have the same cluster id, so compare the topic ids too.
            theirs = await self._source_topics()
            ours = await self._target_topics()
            if all(name in ours and ours[name].topic_id == topic.topic_id for name, topic in theirs.items()):
                raise Failed(f"the source and the target are the same cluster, {self._cluster_id}")
        if self._keeps_offsets:
            await requirements.check_nodes(self._target)

        await self._journal.open()
        await self._prepare_topics()
        await self._copy_records()

    async def follow(self, stop: asyncio.Event) -> None:
        """Keep the target up to date until ``stop`` is set. It waits for a cluster that is down."""
        full_at_s = recheck_at_s = 0.0
        while not stop.is_set():
            if clocks.steady_s() >= recheck_at_s:
                self.groups.check_again()
                recheck_at_s = clocks.steady_s() + RECHECK_GROUPS_S

            try:
                if clocks.steady_s() >= full_at_s or await self._have_topics_changed():
                    await self._full_pass()
                    full_at_s = clocks.steady_s() + FULL_PASS_EVERY_S
                    self._progress.status(f"caught up: {self.summary()}. Ctrl-C copies the rest, and stops")
                else:
                    await self._copy_records()
            except SideFailed as failure:
                if not failure.error.is_retriable:
                    raise
                self._progress.say(f"{failure.message}. Trying again")
                full_at_s = 0.0

            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), PAUSE_S)

    async def _have_topics_changed(self) -> bool:
        ids = {name: topic.topic_id for name, topic in (await self._source_topics()).items()}
        return ids != {name: pair.source_id for name, pair in self.topics.items()}

    async def finish(self) -> bool:
        """Make the last pass, and report each difference. Returns whether the target equals the source."""
        self.groups.check_again()
        for _ in range(LAST_PASSES):
            offsets = await self._full_pass()
            ends = await self._source.offsets(self._copies, LATEST, READ_UNCOMMITTED)
            if all(ends[where] <= copy.position for where, copy in self._copies.items()):
                break

        await for_each(self._copies.values(), lambda copy: copy.finish())
        await self._name_missing()
        await self.groups.name_active(self._copies, offsets)

        stable = await self._source.offsets(self._copies, LATEST, READ_COMMITTED)
        ends = await self._source.offsets(self._copies, LATEST, READ_UNCOMMITTED)
        arrived = await self._target.offsets(self._copies, LATEST, READ_UNCOMMITTED)

        for where, copy in self._copies.items():
            if arrived[where] != copy.target_end:
                await copy.check_target()
            if stable[where] > copy.position:
                self._progress.fail(f"{where.topic} is still being written on the source: run this again for the rest")
            elif ends[where] > copy.position:
                self._progress.fail(f"an open transaction holds back the rest of {where}, from offset {copy.position}")

        self._name_changed_ends()
        return not (self._progress.has_failed or self.groups.left_out)

    def _name_changed_ends(self) -> None:
        """Give the new end offsets, for programs that store their own."""
        by_topic: dict[str, list[str]] = {}
        for where, copy in sorted(self._copies.items()):
            if copy.position != copy.target_end:
                self.changed_ends[where] = copy.position, copy.target_end
                by_topic.setdefault(where.topic, []).append(f"{where}: {copy.position} is now {copy.target_end}")

        for topic, changes in by_topic.items():
            self._progress.notify(f"the end offsets of {topic} differ on the target ({', '.join(changes)})")

    async def _name_missing(self) -> None:
        """Report records that the target's own retention or compaction has removed, or that were never copied."""
        policies = await self._retention_policies(self.topics)
        for name, (theirs, ours) in policies.items():
            if ours.is_compacted and not theirs.is_compacted:
                self._progress.fail(f"{name} is compacted only on the target, so it loses records there: {START_AGAIN}")
            elif ours.expires_before(theirs):
                self._progress.notify(
                    f"{name} deletes records sooner on the target: check its retention and its policy"
                )

        starts = await self._target.offsets(self._copies, EARLIEST, READ_UNCOMMITTED)
        firsts = {}
        for where, copy in self._copies.items():
            if copy.hole and starts[where] < copy.hole[2]:
                self._progress.fail(copy.hole_in_words(*copy.hole[:2]))

            # Retention removes whole segments, so the target may be first to drop records that have expired on both.
            theirs, ours = policies[where.topic]
            is_by_size = 0 <= theirs.retention_bytes <= ours.retention_bytes
            if starts[where] and not is_by_size and not (theirs.is_compacted and ours == theirs):
                at = EARLIEST if theirs.retention_ms < 0 else max(0, clocks.wall_ms() - theirs.retention_ms)
                firsts[where] = copy.key, (await self._source.offsets([where], at, READ_COMMITTED))[where]

        translated = await self._journal.translate(firsts.values())
        for where, place in firsts.items():
            if min(translated[place], self._copies[where].target_end) < starts[where]:
                self._progress.fail(
                    f"{where} on the target has deleted records that the source still has: check its retention, and "
                    f"{START_AGAIN}"
                )

    def summary(self) -> str:
        """What this run has copied."""
        records = self._progress.records.total()
        groups = len(self.groups.copied.keys() - self.groups.left_out.keys())
        topics = next(iter(self.topics)) if len(self.topics) == 1 else counted(len(self.topics), "topic")
        return f"copied {counted(records, 'record')} of {topics}, and the offsets of {counted(groups, 'group')}"

    async def _full_pass(self) -> dict[str, Offsets]:
        """Copy topics, records and offsets. Returns the groups' offsets on the source."""
        await self._prepare_topics()
        offsets = await self.groups.read(self._copies)  # first, so that the records before them get copied
        await self._copy_records()
        await follow_starts(self._placing_copies(), self._source, self._target, self._progress)
        await self.groups.write(offsets, self._copies)
        return offsets

    def _placing_copies(self) -> list[PlacingCopy]:
        return [copy for copy in self._copies.values() if isinstance(copy, PlacingCopy)]

    async def _copy_records(self) -> None:
        copies = self._copies
        await asyncio.sleep(self._alone_at_s - clocks.steady_s())

        arrived = await self._target.offsets(copies, LATEST, READ_UNCOMMITTED)
        unsure = [copy for where, copy in copies.items() if arrived[where] != copy.target_end]
        await for_each(unsure, lambda copy: copy.check_target())

        await reach_starts(self._placing_copies(), self._progress)
        for copy in copies.values():
            copy.compare_offsets()

        ends = await self._source.offsets(copies, LATEST, READ_COMMITTED)
        ranges = {where: (copy.position, ends[where]) for where, copy in copies.items()}
        for where, (position, end) in ranges.items():
            if end < position:
                raise Failed(f"{where} on the source has lost the records from offset {end} on: {START_AGAIN}")

        far = [where.topic for where, (position, end) in ranges.items() if end - position > FAR_BEHIND]
        gaps = await self._source.call(find_gaps(self._source, far))
        self._progress.begin({where: (*span, gaps.get(where, ())) for where, span in ranges.items()})
        try:
            await for_each(ends, lambda where: copies[where].copy_to(ends[where]))
            self._progress.end()
            await self._check_keys()
        finally:
            self._progress.end()

    async def _check_keys(self) -> None:
        unchecked = [copy for copy in self._copies.values() if copy.has_unchecked_keys]
        policies = await self._retention_policies({copy.where.topic for copy in unchecked})
        for copy in unchecked:  # one at a time, since a check holds a partition's keys in memory
            await copy.check_keys(is_compacted=any(policy.is_compacted for policy in policies[copy.where.topic]))

    async def _retention_policies(self, topics: Collection[str]) -> dict[str, tuple[RetentionPolicy, RetentionPolicy]]:
        """The retention policy of each topic, as a pair for the source and the target."""
        found = {}

        async def ask(name: str) -> None:
            found[name] = await RetentionPolicy.of(self._source, name), await RetentionPolicy.of(self._target, name)

        await for_each(topics, ask)
        return found

    async def _source_topics(self) -> dict[str, TopicDescription]:
        try:
            topics = await self._source.call(self._source.describe_topics(*self._names))
        except SideFailed as failure:
            if failure.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:  # waiting wouldn't help
                raise Failed(failure.message) from failure
            raise
        for topic in topics:
            if self._names and (topic.is_internal or topic.name == journal.TOPIC):
                raise Failed(f"{topic.name} belongs to its cluster, and can't be copied")
        return {topic.name: topic for topic in topics if topic.name not in self.left_out}

    async def _target_topics(self) -> dict[str, TopicDescription]:
        return {topic.name: topic for topic in await self._target.call(self._target.describe_topics())}

    async def _prepare_topics(self) -> None:
        """Check all topics before changing any. Then set up those that are new, or have new partitions."""
        theirs = await self._source_topics()
        ours = await self._target_topics()

        for name in self.topics.keys() - theirs.keys():  # only with --all
            self._progress.notify(f"{name} was deleted on the source, and stays on the target")
            del self.topics[name]
            self._copies = {where: copy for where, copy in self._copies.items() if where.topic != name}

        for name, known in self.topics.items():
            for side, topics, topic_id in (("source", theirs, known.source_id), ("target", ours, known.target_id)):
                if name not in topics or topics[name].topic_id != topic_id:
                    raise Failed(f"{name} was deleted on the {side} during the copy")
            check_partitions(theirs[name], ours[name])
        if self.topics and journal.TOPIC not in ours:
            raise Failed(journal.LOST)

        new = [topic for name, topic in theirs.items() if (name, len(topic.partitions) - 1) not in self._copies]
        await for_each(
            [topic for topic in new if topic.name in ours], lambda topic: self._check(topic, ours[topic.name])
        )
        if new and self._keeps_offsets:
            await self._check_offsets(new, ours)
        if new:
            await self._journal.create(self._replicas)
        await for_each(new, lambda topic: self._set_up(topic, ours.get(topic.name)))
        await for_each(self._copies.values(), self._take_over)

    async def _check_offsets(self, topics: list[TopicDescription], existing: Mapping[str, TopicDescription]) -> None:
        """Raise Failed unless the target can give these topics' records their offsets."""
        ends = {TopicPartition(topic.name, at): 0 for topic in topics for at in range(len(topic.partitions))}
        unmarked = []
        for topic in topics:
            if (ours := existing.get(topic.name)) is not None:
                present = [TopicPartition(topic.name, at) for at in range(len(ours.partitions))]
                ends |= await self._target.offsets(present, LATEST, READ_UNCOMMITTED)
                pair = TopicPair(topic.name, topic.topic_id, ours.topic_id)
                unmarked += self._find_unmarked_partitions(pair, len(present))

        for where, start in (await self._source.offsets(unmarked, EARLIEST, READ_COMMITTED)).items():
            requirements.check_start(where, ends[where], start)
        await requirements.check_gaps(self._source, ends)

    async def _take_over(self, copy: PartitionCopy) -> None:
        if await copy.take_over():
            self._alone_at_s = clocks.steady_s() + journal.TAKEOVER_S

    def _origin(self, topic: TopicDescription) -> str:
        return f"{self._cluster_id}/{topic.topic_id.hex()}{KEPT_OFFSETS if self._keeps_offsets else ''}"

    def _find_unmarked_partitions(self, pair: TopicPair, partitions: int) -> list[TopicPartition]:
        return [TopicPartition(pair.name, at) for at in range(partitions) if pair.key(at) not in self._journal.chains]

    async def _check(self, topic: TopicDescription, existing: TopicDescription) -> None:
        check_partitions(topic, existing)
        pair = TopicPair(topic.name, topic.topic_id, existing.topic_id)
        source = self._origin(topic).removesuffix(KEPT_OFFSETS)

        for number in range(len(existing.partitions)):
            chain = self._journal.chains.get(pair.key(number))
            if chain is not None and chain.last.origin == SPOILT:
                raise Failed(spoilt_in_words(TopicPartition(topic.name, number)))
            if chain is not None and chain.last.origin.removesuffix(KEPT_OFFSETS) != source:
                raise Failed(
                    f"{topic.name} on the target was copied from another cluster, or from an earlier topic of that "
                    f"name: {START_AGAIN}"
                )
            if chain is not None and chain.last.keeps_offsets != self._keeps_offsets:
                how, change = ("without", "leave out") if self._keeps_offsets else ("with", "add")
                raise Failed(
                    f"{topic.name} on the target was copied {how} --keep-offsets: {change} that option, "
                    f"or {START_AGAIN}"
                )
        await self._empty_ends(self._find_unmarked_partitions(pair, len(existing.partitions)))

    async def _empty_ends(self, partitions: list[TopicPartition]) -> Mapping[TopicPartition, int]:
        """Where the first records will go. Raises Failed unless the target's partitions are empty."""
        starts = await self._target.offsets(partitions, EARLIEST, READ_UNCOMMITTED)
        ends = await self._target.offsets(partitions, LATEST, READ_UNCOMMITTED)
        for where in partitions:
            if starts[where] != ends[where]:
                raise Failed(
                    f"{where.topic} on the target has records that no copy wrote, and they would be mixed with the "
                    "source's: delete the topic there, or leave it out"
                )
        return ends

    async def _set_up(self, topic: TopicDescription, existing: TopicDescription | None) -> None:
        name = topic.name
        partitions = len(topic.partitions)
        made = await create_or_grow_topic(self._target, topic, existing, self._replicas, self._progress)
        pair = TopicPair(name, topic.topic_id, made.topic_id)

        unmarked = self._find_unmarked_partitions(pair, partitions)
        if len(unmarked) == partitions:
            await copy_settings(self._source, self._target, name, self._progress)

        starts = await self._source.offsets(unmarked, EARLIEST, READ_COMMITTED)
        ends = await self._empty_ends(unmarked)
        for number in range(partitions):
            self._journal.claim(pair.key(number))

        for where in unmarked:
            if self._keeps_offsets:
                requirements.check_start(where, ends[where], starts[where])
            if self._producer_id is None:
                self._producer_id = await self._target.new_producer_id()
            key = pair.key(where.partition)
            origin = self._origin(topic)
            first_waypoint = Waypoint(
                key=key,
                number=0,
                run="",
                origin=origin,
                source_offset=starts[where],
                target_offset=ends[where],
                producer_id=self._producer_id,
                sequence=0,
                has_unchecked_keys=False,
            )
            await self._journal.add(first_waypoint)

        self.topics[name] = pair
        for number in range(partitions):
            parts = pair, number, self._source, self._target, self._journal, self._progress
            copy = PlacingCopy(*parts, self._comparing) if self._keeps_offsets else PartitionCopy(*parts)
            self._copies.setdefault(copy.where, copy)

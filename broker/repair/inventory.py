"""Compares this node's files of sealed segments with the cluster metadata (the *image*).

All segments are checked at startup, and each again when a metadata command changes it. A log that is longer than its
sealed size is truncated, and a corrupt log is passed to ``replica_repair``. ``removal_rule`` decides about a log that
the metadata doesn't list for this node. Compaction rewrites logs, so a segment may have files of several *generations*.
"""

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    CompactSegment,
    DeleteTopic,
    MoveLogStart,
    MoveSegment,
    RolloverSegment,
    SetHolders,
)
from walrusmq.broker.metadata.image_parts import HoldersChanged, RolledOver
from walrusmq.broker.repair.removal_rule import (
    Evidence,
    Origin,
    UnlistedLog,
    Verdict,
    find_origin,
    judge,
    sharing_segments,
)
from walrusmq.broker.repair.repair_needs import RepairNeeds
from walrusmq.broker.repair.replica_repair import ReplicaRepair
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.sealed.replica_files import cut, first_offsets_in
from walrusmq.segments.segment import SealedSegment, place_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from walrusmq.broker.metadata.image import TopicImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.repair.holder_changes import HolderChanges
    from walrusmq.broker.repair.replica_reads import ReplicaReads
    from walrusmq.segments.log_config import LogConfig
    from walrusmq.segments.segment import PartitionKey, SealedSegment
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.repair")

SEGMENTS_AT_ONCE = 50
"""How many segments are checked at once, so that their commands share entries of the metadata log."""
RETRY_POLICY = RetryPolicy(0.25, 30.0)
"""The pauses before an unfinished check of a segment, or a failed listing, is repeated."""
URGENT = 0
USUAL = 1


@dataclass(slots=True)
class _Findings:
    """The state of a segment whose files don't match the metadata yet."""

    unneeded_since_s: dict[int, float | None] = field(default_factory=dict)
    """For each generation that may have a log here: since when it has been unneeded, or None while it is needed."""
    corruption: dict[int, str] = field(default_factory=dict)
    may_be_put_back: bool = False
    """Whether an older generation may be a backup's file, which the operator has put back after a salvage."""
    may_be_unknown: bool = False
    """Whether the metadata may lack this segment only because it was restored from an older backup.

    The log is then set aside instead of deleted.
    """

    def expect(self, generations: Iterable[int]) -> None:
        """Note that these generations may have a log here."""
        for generation in generations:
            self.unneeded_since_s.setdefault(generation, None)


class _Check(NamedTuple):
    """A segment as its check found it at the beginning."""

    name: SegmentName
    topic: TopicImage
    current: LocalSegment | None
    folder: PartitionFolder
    findings: _Findings


class _Outcome(NamedTuple):
    """What a check leaves to do, besides its findings."""

    is_outdated: bool = False
    """Whether the metadata changed while the logs were measured."""
    delays_s: Sequence[float] = ()
    """How long each of the delayed removals must still wait."""


class Inventory:
    """Keeps the files of the sealed segments that the cluster needs from this node, and reports the corrupt ones.

    While the node runs, it never touches the files of the open segment, or of a segment with a higher id.
    """

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        changes: HolderChanges,
        replica_reads: ReplicaReads,
        log_config: Callable[[TopicImage], LogConfig],
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._store = store
        self._local = changes.transfers.local
        self._kept = changes.transfers.kept
        self._kept.on_abandoned = self._check_abandoned
        self._log_config = log_config
        self.replica_repair = ReplicaRepair(parts, store, changes, replica_reads)
        self._needs = RepairNeeds(parts.image, store, changes.transfers, self.replica_repair, self._is_corrupt)

        self._tasks = Tasks(logger)
        self._checks = WorkQueue(
            self._check_segment, SEGMENTS_AT_ONCE, logger, "checking a segment's files", RETRY_POLICY
        )
        self._relistings = WorkQueue(self._list, 1, logger, "listing a partition's files", RETRY_POLICY)
        self._listings: WorkQueue[None] = WorkQueue(self._list_all, 1, logger, "listing the segments' files")
        self._measurings: WorkQueue[None] = WorkQueue(self._measure_new, 1, logger, "measuring new segments")

        self._new: list[tuple[RolloverSegment, SealedSegment, str]] = []
        """The segments that have just been sealed here, with their logs' paths, until they are measured."""
        self._findings: dict[SegmentName, _Findings] = {}
        self._mismatched: set[SegmentName] = set()
        """The segments whose files didn't match the metadata in a directory listing, until they are checked."""
        self._state: object = None
        self._is_first_listing = True
        self._never_listed: set[PartitionKey] = set()
        """The partitions whose first listing has failed."""

    async def stop(self) -> None:
        """Abandon the work. The next start finds what is left."""
        for queue in (self._measurings, self._listings, self._checks, self._relistings):
            await queue.stop()
        await self._tasks.end()

    @property
    def is_checking(self) -> bool:
        """Whether checks are still running. Until they end, the metadata may list replicas that this node has lost."""
        return bool(len(self._listings) or self._mismatched)

    def catch_up(self) -> None:
        """Check all files. This runs at startup, and after a snapshot has replaced the image."""
        self._state = self._relevant_state()
        self._listings.add(None)

    def _relevant_state(self) -> object:
        """Return the cluster-wide facts that affect all segments. When they change, all files are checked again."""
        return len(self._image.removed_nodes), self._is_leaving()

    def _is_leaving(self) -> bool:
        me = self._image.nodes.get(self._parts.me.node_id)
        return me is None or me.is_leaving

    def follow(self, change: MetadataChange) -> None:
        """Look at the segments that an applied command concerns."""
        command = change.command
        match command:
            case RolloverSegment():  # even the leader's own file may be missing, or have bytes of a failed write
                self._sealed(command, change.result_as(RolledOver).sealed)
            case SetHolders():
                changed = change.result_as(HoldersChanged)
                self._changed(command, [*changed.merged, changed.old])
            case MoveSegment():
                self._changed(command, [change.result_as(SealedSegment)])
            case MoveLogStart() if self._store.get(command.topic_id, command.partition) is None:
                self._tasks.run(self._dropped(command, change.result_as(tuple)), "removing old segments")
            case CompactSegment() if self._store.get(command.topic_id, command.partition) is None:
                self._tasks.run(self._list((command.topic_id, command.partition)), "listing a partition's files")
            case DeleteTopic() | MoveLogStart():
                self._tasks.run(self._check_kept(), "looking at the replicas that were kept")
            case _ if self._state != self._relevant_state():
                self.catch_up()

    def report_corruption(self, folder: PartitionFolder, segment: SealedSegment, why: str) -> bool:
        """See `StoreResources.report_corruption`."""
        name = SegmentName(folder.topic_id, folder.index, segment.id)
        if self.replica_repair.is_given_up(name, segment):
            return False

        findings = self._findings.setdefault(name, _Findings())
        if segment.generation not in findings.corruption:
            self._record_corruption(folder, segment, findings, why)
            self._add(name, (), URGENT)
        return True

    def _is_corrupt(self, name: SegmentName) -> bool:
        findings = self._findings.get(name)
        return findings is not None and bool(findings.corruption)

    def _record_corruption(
        self, folder: PartitionFolder, segment: SealedSegment, findings: _Findings, why: str
    ) -> None:
        findings.corruption[segment.generation] = why
        self._store.counters.damaged_replicas += 1
        self.replica_repair.log(logging.WARNING, "%s (%s) is damaged: %s", folder.log_of(segment), folder.topic, why)

    def _changed(
        self, command: RolloverSegment | SetHolders | MoveSegment | MoveLogStart, segments: Iterable[SealedSegment]
    ) -> None:
        for segment in segments:
            name = SegmentName(command.topic_id, command.partition, segment.id)
            self._store.held.forget((*name, segment.generation))

            # The change has outdated the segment's pins, which compaction may forget before the check runs.
            self._add(name, [segment.generation, *self._kept.known_generations(name)])

    def _sealed(self, command: RolloverSegment, segment: SealedSegment) -> None:
        if not (segment.size_bytes and self._store.holds(segment)):
            self._changed(command, [segment])
            return

        folder = self._store.folders.folder_of("", command.topic_id, command.partition)
        self._new.append((command, segment, folder.log_of(segment)))
        self._measurings.add(None)

    async def _measure_new(self, _: None) -> None:
        """Check only those new segments whose logs have a wrong size. A failover seals thousands at once."""
        new = self._new
        self._new = []
        size_of = self._store.files.size_of
        run = self._store.resources.searches.run
        with suppress(OSError):  # each segment's own check then reports it
            new = await run(
                lambda: [(seal, segment, log) for seal, segment, log in new if size_of(log) != segment.size_bytes]
            )
        for command, segment, _log in new:
            self._changed(command, [segment])

    async def _dropped(self, command: MoveLogStart, segments: Iterable[SealedSegment]) -> None:
        async for segment in self._parts.slicer.each(segments):
            self._changed(command, [segment])

    async def _check_kept(self) -> None:
        async for name in self._parts.slicer.each(self._kept.segments()):
            self._add(name, ())

    def _check_abandoned(self, name: SegmentName, generation: int) -> None:
        findings = self._findings.setdefault(name, _Findings())
        findings.expect([generation])
        if name not in self._checks:  # a repair that has failed keeps its backoff
            self._checks.add(name, USUAL)

    def _add(self, name: SegmentName, generations: Iterable[int], rank: int = USUAL) -> None:
        findings = self._findings.setdefault(name, _Findings())
        findings.expect(generations)
        self._checks.add(name, rank)

    async def _list_all(self, _: None) -> None:
        await self._check_kept()

        try:
            names = await self._store.resources.searches.run(self._store.folders.partitions_on_disk)
        except OSError as error:
            logger.error("the partitions' folders can't be listed, so each one is tried: %s", error)
            names = None

        for topic in list(self._image.topics.values()):
            async for index in self._parts.slicer.each(range(len(topic.partitions))):
                if topic.partitions[index].sealed or names is None or (topic.id, index) in names:
                    await self._list((topic.id, index))
        self._is_first_listing = False

    async def _list(self, key: PartitionKey) -> None:
        """List a partition's files, and queue a check for each segment whose files differ from the metadata."""
        topic_id, index = key
        topic = self._image.topics.get(topic_id)
        if topic is None or index >= len(topic.partitions):
            self._never_listed.discard(key)
            return

        sealed = list(topic.partitions[index].sealed)
        open_id = topic.partitions[index].open.id
        try:
            found = await self._store.resources.searches.run(
                self._store.folders.own_folder(topic.name, topic_id, index).log_sizes
            )
        except OSError as error:
            if key not in self._relistings:
                text = "the files of %s-%d can't be listed, which is tried again later: %s"
                self.replica_repair.log(logging.ERROR, text, topic.name, index, error)
            if self._is_first_listing:
                self._never_listed.add(key)
            self._relistings.retry(key)
            return

        is_first = self._is_first_listing or key in self._never_listed
        self._never_listed.discard(key)

        async for segment in self._parts.slicer.each(sealed):
            if self._store.holds(segment):
                sizes = found.pop(segment.id, {})
                size = sizes.pop(segment.generation, 0)
                if sizes or size != segment.size_bytes:
                    name = SegmentName(topic_id, index, segment.id)
                    self._mismatched.add(name)
                    self._add(name, sizes, URGENT)
                    self._findings[name].may_be_put_back |= is_first and self._log_config(topic).compaction is None

        # Only a partition with one replica can have segments that restored metadata doesn't know. In a replicated
        # partition, the other replicas have kept the metadata current. So there, a segment that the metadata lacks was
        # removed by compaction.
        is_doubted = is_first and self._store.is_restored and not topic.partitions[index].open.is_replicated
        async for segment_id, sizes in self._parts.slicer.each(found.items()):
            if segment_id < open_id:
                name = SegmentName(topic_id, index, segment_id)
                self._add(name, sizes)
                self._findings[name].may_be_unknown |= is_doubted and place_of(sealed, segment_id) is None

    async def _check_segment(self, name: SegmentName) -> None:
        findings = self._findings.setdefault(name, _Findings())
        try:
            outcome = await self._put_in_order(name, findings)
        except (KafkaError, OSError) as error:
            if self._checks.retry(name, USUAL) >= RETRY_POLICY.longest_s:
                self.replica_repair.log(logging.WARNING, "a segment's files can't be put in order yet: %s", error)
            # The repair may be waiting for a dead node. That must not keep this node from becoming ready.
            if len(self._image.live_nodes) < len(self._image.nodes):
                self._mismatched.discard(name)
            return

        self._mismatched.discard(name)
        if outcome.delays_s:
            self._checks.add_later(name, min(*outcome.delays_s, RETRY_POLICY.longest_s), USUAL)
        elif outcome.is_outdated or findings.unneeded_since_s or findings.corruption:
            self._checks.retry(name, USUAL)
        else:
            del self._findings[name]

    async def _put_in_order(self, name: SegmentName, findings: _Findings) -> _Outcome:
        """Truncate, repair or remove a segment's files as needed. Raises KafkaError, OSError."""
        since_s = findings.unneeded_since_s
        findings.expect(self._kept.known_generations(name))
        self._kept.forget_outdated(name)

        topic = self._image.topics.get(name.topic_id)
        if topic is None or name.partition >= len(topic.partitions):
            since_s.clear()
            findings.corruption.clear()
            return _Outcome()

        # Measure the logs of all generations that may be here.
        current = find_sealed(self._image, name)
        folder = self._store.folder_of(topic.name, topic.id, name.partition)
        asked = set(since_s)
        if current is not None:
            asked.add(current.segment.generation)
        sizes = await self._measure(name, folder, asked)
        if find_sealed(self._image, name) != current or name.topic_id not in self._image.topics:
            return _Outcome(is_outdated=True)

        # Check the log that the metadata lists for this node.
        held = current if current is not None and self._store.holds(current.segment) else None
        findings.corruption = {
            key: why for key, why in findings.corruption.items() if held and key == held.segment.generation
        }
        if held is not None:
            size = sizes.pop(held.segment.generation, 0)
            since_s.pop(held.segment.generation, None)
            if not await self._check_held(held, folder, findings, size, sizes):
                return _Outcome()

        # Remove the other logs, unless a transfer keeps them.
        kept = self._kept.generations(name)
        for generation in asked - sizes.keys() - kept:
            since_s.pop(generation, None)
        findings.expect(sizes)

        unlisted = {generation: sizes[generation] for generation in sizes.keys() - kept}
        outcome = await self._remove_unneeded(_Check(name, topic, current, folder, findings), unlisted)
        if held is None and not since_s and not self._kept.generations(name):
            await self._local.run(name, partial(folder.remove_companions, name.segment_id))
        return outcome

    async def _measure(self, name: SegmentName, folder: PartitionFolder, generations: set[int]) -> dict[int, int]:
        """The sizes of those generations that have a log here, once they are safe to cut. Raises OSError."""
        if (thread := self._store.resources.file_thread(folder)).is_busy:
            await thread.drained()  # this node may have followed the segment, and still be writing

        await self._local.set_aside_surplus(name)
        return await self._local.run(name, partial(self._sizes, folder, name.segment_id, generations))

    def _sizes(self, folder: PartitionFolder, segment_id: int, generations: Iterable[int]) -> dict[int, int]:
        sizes = {
            generation: self._store.files.size_of(folder.file(segment_id, LOG, generation))
            for generation in generations
        }
        return {generation: size for generation, size in sizes.items() if size is not None}

    async def _check_held(
        self, held: LocalSegment, folder: PartitionFolder, findings: _Findings, size: int, others: dict[int, int]
    ) -> bool:
        """Return whether a log that this node should have is complete. If it isn't, start its repair."""
        segment = held.segment
        name = SegmentName(held.topic_id, held.index, held.segment.id)

        if size < segment.size_bytes and not findings.corruption and not self.replica_repair.is_given_up(name, segment):
            self._record_corruption(
                folder, segment, findings, f"only {size} of its {segment.size_bytes} bytes are there"
            )

        older = [
            generation
            for generation, other in others.items()
            if generation < segment.generation and other > segment.size_bytes
        ]
        if older and findings.may_be_put_back and self._store.holds_alone(segment) and size >= segment.size_bytes:
            await self.replica_repair.undo_salvage(held, min(older))
            findings.may_be_put_back = False
            self._add(name, others)
            return False

        if size < segment.size_bytes or findings.corruption:
            await self._repair(held, folder, findings)
            return False

        if size > segment.size_bytes > 0:
            path = folder.log_of(segment)
            logger.info("%s is cut from %d to the %d bytes at which it was sealed", path, size, segment.size_bytes)
            await self._local.run(name, partial(cut, self._store.files, path, segment.size_bytes))
        return True

    async def _repair(self, held: LocalSegment, folder: PartitionFolder, findings: _Findings) -> None:
        """Start the repair of a damaged log, with the best log of another generation. Raises KafkaError, OSError.

        A repair may give records up. So the logs are measured after the damage is known, and generation 0 always is: an
        operator may just have put a backup's log here.
        """
        name = name_of(held)
        own = held.segment.generation
        since_s = findings.unneeded_since_s
        sizes = await self._local.run(name, partial(self._sizes, folder, name.segment_id, {0, own, *since_s}))
        size = sizes.pop(own, 0)
        findings.expect(sizes)
        if find_sealed(self._image, name) != held:
            return  # the change has queued another check

        # A log that is shorter than this one may be what a crash has left of a salvage or a compaction.
        spare = min((generation for generation, other in sizes.items() if other >= max(size, 1)), default=None)
        await self.replica_repair.repair(held, has_bytes=size > 0, spare_generation=spare)
        findings.corruption.clear()

    async def _remove_unneeded(self, check: _Check, sizes: dict[int, int]) -> _Outcome:
        """Carry out the verdict on each of these generations. Raises KafkaError, OSError."""
        delays_s = []
        for generation, size in sizes.items():
            found = await self._gather_evidence(check, generation, size)
            match judge(found):
                case Verdict.REMOVE:
                    await self._dispose(check, generation, check.folder.remove_log)
                case Verdict.SET_ASIDE:
                    await self._dispose(check, generation, check.folder.set_aside_unknown)
                case Verdict.WAIT:
                    delays_s.append(found.delay_left_s)
                case verdict:
                    assert verdict is Verdict.KEEP, "each question was answered"
        return _Outcome(delays_s=delays_s)

    async def _gather_evidence(self, check: _Check, generation: int, size: int) -> Evidence:
        """Read a log's beginning, and answer the rule's questions. Raises KafkaError, OSError."""
        if not size:
            return Evidence(Origin.NO_RECORDS)

        name, topic, current, folder, findings = check
        config = self._log_config(topic)
        path = folder.file(name.segment_id, LOG, generation)
        offsets = await self._local.run(name, partial(first_offsets_in, self._store.files, path))
        log = UnlistedLog(
            segment_id=name.segment_id,
            generation=generation,
            first_offsets=offsets,
            partition=topic.partitions[name.partition],
            segment=None if current is None else current.segment,
            is_topic_compacted=config.compaction is not None,
            may_be_unknown=findings.may_be_unknown,
        )
        found = Evidence(find_origin(log))

        if judge(found) is Verdict.ASK_HOLDERS:
            sharing = sharing_segments(log)
            is_needed = current is not None and await self._needs.is_needed(current, generation, size)
            if is_needed or await self._needs.is_any_in_need(topic, name.partition, sharing):
                findings.unneeded_since_s[generation] = None
                return found._replace(is_needed=True)

            found = found._replace(is_needed=False, delay_left_s=self._count_down(findings, generation, config))

        if judge(found) is Verdict.ASK_STORE:
            is_last = current is not None and await self._needs.is_last_replica(current)
            found = found._replace(is_last_replica=is_last)
        return found

    def _count_down(self, findings: _Findings, generation: int, config: LogConfig) -> float:
        """Begin an unneeded log's ``file.delete.delay.ms`` unless it has begun. Returns the seconds that are left."""
        if self._is_leaving() or self._parts.disk.is_full():  # a leaving node may be gone after the delay
            return 0.0

        now_s = asyncio.get_running_loop().time()
        since_s = findings.unneeded_since_s[generation] or now_s
        findings.unneeded_since_s[generation] = since_s
        return since_s + config.file_delete_delay_ms / 1000 - now_s

    async def _dispose(self, check: _Check, generation: int, how: Callable[[int, int], object]) -> None:
        """Take a log out of its folder, unless a change has outdated the evidence. Raises OSError."""
        name = check.name
        if find_sealed(self._image, name) != check.current or generation in self._kept.generations(name):
            return

        await self._local.run(name, partial(how, name.segment_id, generation))
        del check.findings.unneeded_since_s[generation]

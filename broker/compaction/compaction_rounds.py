"""Decides when a partition is due for compaction, and runs its compaction round on a thread.
After a round, small segments are merged in the same way.

Each rewritten segment is a new *generation* of its log, which the other replicas then copy. A generation replaces the
old one only when the metadata log records it, so a round can be interrupted at any moment.
"""

import logging
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from walrusmq.broker.compaction.store_limit import NO_LIMIT, StoreLimit
from walrusmq.broker.metadata.commands import Confirmation, MarkCleaned
from walrusmq.broker.metadata.image import StaleCompaction, StaleMove
from walrusmq.broker.metadata.image_parts import Cleaned
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.metadata.tails import held_from
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.placement.holders import wanted_holders
from walrusmq.broker.repair.holder_changes import Answers, HolderChanges, refusals
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.protocol.errors import KafkaError, NotEnoughReplicas, UnknownTopicId
from walrusmq.protocol.records.batch import NO_TIMESTAMP
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.timing.clocks import is_ahead, is_dated
from walrusmq.runtime.work.background import Background, Pace
from walrusmq.segments.chain import newest_ms
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import crossing_aborts
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.log_config import FOREVER, Compaction, LogConfig
from walrusmq.segments.sealed.compacted_files import CompactedFiles, RenumberedEpoch, first_timestamp
from walrusmq.segments.sealed.compaction import (
    DEFAULT_MAX_KEYS,
    CleaningPlan,
    CompactionRules,
    NewestOffsets,
    plan_cleaning,
)
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.sealed.merging import plan_merges
from walrusmq.segments.segment import SealedSegment
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.cleaner")


_start_of = attrgetter("first_offset")
_end_of = attrgetter("end_offset")


class DueRound(NamedTuple):
    """A partition that is to be compacted, and how."""

    partition: Partition
    rules: Compaction
    plan: CleaningPlan
    cleaned: Cleaned
    keeps_tombstones: bool = False
    start_offset: int = 0
    """The round leaves out the segments before this offset, because one of them must be uploaded as it is."""


class _SegmentsGone(Exception):
    """The segments were removed, or the partition moved. The round ends, and the next one starts afresh."""


class _WhileLed(Pace):
    """Ends a round when its partition leaves this node, since its result would be refused."""

    def __init__(self, pace: Pace, partition: Partition) -> None:
        super().__init__()
        self._pace = pace
        self._partition = partition

    def step(self) -> None:
        self._pace.step()
        if self._partition.is_gone:
            raise _SegmentsGone


class CompactionRounds:
    """Runs rounds for `Cleaner`. Each call may raise KafkaError, OSError, CorruptLog, or WorkStopped after `stop`."""

    def __init__(self, parts: NodeParts, changes: HolderChanges, store: SegmentStore) -> None:
        self._parts = parts
        self._clock = parts.clock
        self._image = parts.image
        self._changes = changes
        self._store = store
        self._metrics = parts.metrics
        self._background = Background("walrus-cleaner")
        self._pace = Pace()
        self._unrecorded: dict[Partition, tuple[Cleaned, int]] = {}
        """The progress that the metadata lacks, and the leader epoch for which it holds."""
        self._lost: dict[Partition, set[SealedSegment]] = {}
        """The segments whose only log is gone. They stay in the metadata, and rounds skip them as consumers do."""
        self._renumbered: dict[Partition, set[int]] = {}
        """The ids of the segments for which a merge has raised `RenumberedEpoch`."""
        self._merged_at: dict[Partition, tuple[int, int]] = {}
        """The chain's count of changes and the cleaned offset, when nothing was left to merge."""
        self._partly_cleaned: dict[Partition, int] = {}
        """How far the rounds with a `DueRound.start_offset` have come."""

    def abandon(self) -> None:
        """Make the thread give up its work."""
        self._pace.stop()

    async def stop(self) -> None:
        """Abandon the current round, and stop the thread."""
        self.abandon()
        await self._background.stop()

    def forget_closed(self) -> None:
        """Forget the partitions that are gone."""
        for known in (self._unrecorded, self._lost, self._renumbered, self._merged_at, self._partly_cleaned):
            for partition in [partition for partition in known if partition.is_gone]:
                del known[partition]

    def _readable(self, partition: Partition) -> list[SealedSegment]:
        lost = self._lost.get(partition)
        sealed = partition.chain.sealed
        return [segment for segment in sealed if segment not in lost] if lost else list(sealed)

    def _is_whole(self, partition: Partition) -> bool:
        return len(self._readable(partition)) == len(partition.chain.sealed)

    def _get_progress(self, partition: Partition) -> Cleaned:
        recorded = self._image.partition(partition.topic_id, partition.index).cleaned
        known, epoch = self._unrecorded.get(partition, (recorded, None))
        return known if epoch == partition.leader_epoch and known.erased_index == recorded.erased_index else recorded

    def is_idle(self, partition: Partition) -> bool:
        """Whether the partition certainly needs no round. This doesn't look at its older segments."""
        if partition.is_gone or not partition.chain.sealed or partition.topic_id not in self._image.topics:
            return True
        cleaned = self._get_progress(partition)
        return partition.chain.sealed[-1].end_offset <= cleaned.offset and self._clock.now_ms() < cleaned.expiry_ms

    async def due(self, partition: Partition, rules: Compaction, limit: StoreLimit = NO_LIMIT) -> DueRound | None:
        """The round that is due for a partition, if any."""
        try:
            return await self._due(partition, rules, limit)
        except _SegmentsGone:
            return None

    async def _due(self, partition: Partition, rules: Compaction, limit: StoreLimit) -> DueRound | None:
        if self.is_idle(partition) or len(self._image.live_nodes) < self._count_needed_holders(partition):
            return None

        folder = partition.log.folder
        now_ms = self._clock.now_ms()
        cleaned = self._get_progress(partition)
        start_offset, end_offset = self._usable_offsets(partition, limit)
        if start_offset:
            cleaned = cleaned._replace(offset=max(start_offset, self._partly_cleaned.get(partition, 0)))

        sealed = self._readable(partition)
        del sealed[bisect_right(sealed, end_offset, key=_end_of) :]
        del sealed[: bisect_left(sealed, start_offset, key=_start_of)]

        clean = bisect_right(sealed, cleaned.offset, key=_end_of)
        dirty = sealed[clean:]
        if rules.min_lag_ms:
            dating = partial(_date_segments, self._store.files, folder, dirty, now_ms, partition.config)
            sealed[clean:] = await self._read(partition, dirty, dating)
        plan = await self._parts.slicer.run(plan_cleaning(sealed, cleaned.offset, now_ms, rules.min_lag_ms))
        plan = plan._replace(dirty=dirty[: len(plan.dirty)])  # `_read` compares them with the metadata

        has_expired = now_ms >= cleaned.expiry_ms and not limit.is_store_behind
        is_due = has_expired or (plan.dirty and plan.dirty_ratio > rules.min_dirty_ratio)
        if not is_due and plan.dirty and rules.max_lag_ms != FOREVER:
            judging = partial(_is_any_overdue, self._store.files, folder, plan.dirty, now_ms, rules.max_lag_ms)
            is_due = await self._read(partition, plan.dirty, judging)
        if not is_due:
            return None

        return DueRound(
            partition, rules, plan, cleaned, keeps_tombstones=limit.is_store_behind, start_offset=start_offset
        )

    def _usable_offsets(self, partition: Partition, limit: StoreLimit) -> tuple[int, int]:
        """The start and the end of the offsets that a round may read and rewrite."""
        end_offset = min(partition.last_stable_offset, limit.end_offset)
        if not partition.config.is_stored:
            return 0, end_offset

        # The object store lacks the open segment, so a restore aborts the transactions that reach into it. Their
        # records must therefore not replace older values yet, even if they are committed.
        known = self._image.partition(partition.topic_id, partition.index)
        end_offset = min([end_offset, *(transaction.first_offset for transaction in known.open.transactions)])

        sealed_tails = [tail for tail in known.tails if tail.segment_id != known.open.id]
        if limit.is_store_behind and sealed_tails:
            return sealed_tails[-1].end_offset, end_offset
        return 0, min(end_offset, held_from(known.tails))

    async def run(self, due: DueRound) -> None:
        """Compact a partition as far as its keys fit in memory."""
        partition = due.partition
        dirty = due.plan.dirty
        if partition.is_gone:
            return

        began_s = self._clock.monotonic()
        epoch = partition.leader_epoch
        sealed = partition.chain.sealed
        newest = NewestOffsets(DEFAULT_MAX_KEYS)
        files = self._files_of(partition, due.rules, keeps_tombstones=due.keeps_tombstones)
        old_bytes = 0
        new_bytes = 0

        try:
            end_offset = dirty[-1].end_offset if dirty else due.cleaned.offset
            await self._restore_gaps(partition, sealed[: bisect_right(sealed, end_offset, key=_end_of)])
            await self._read(partition, dirty, partial(files.collect_keys, dirty, due.cleaned.offset, newest))

            segments = self._readable(partition)
            for segment in segments[bisect_left(segments, due.start_offset, key=_start_of) :]:
                if segment.first_offset >= newest.end_offset:
                    break
                if self._is_outdated(due):
                    raise _SegmentsGone
                old_bytes += segment.size_bytes
                # keep the last segment, or readers would find nothing before an empty open segment
                may_leave = segment is not segments[-1]
                new_bytes += await self._compact(partition, files, segment, newest, may_leave=may_leave)

            cleaned_offset = max(newest.end_offset, due.cleaned.offset)
            if due.start_offset:
                self._partly_cleaned[partition] = cleaned_offset
            else:
                # If it has kept the tombstones, another round is due as soon as the store has caught up.
                expiry_ms = 0 if due.keeps_tombstones else files.expiry_ms
                await self._mark(partition, due.cleaned._replace(offset=cleaned_offset, expiry_ms=expiry_ms), epoch)
        except _SegmentsGone:
            return
        finally:
            # The thread of an abandoned round may still use the keys.
            if not self._background.is_busy:  # pragma: no branch (such a round leaves by its cancellation)
                self._parts.slicer.work_off(newest.release_some)

        self._metrics.compactions += 1
        self._metrics.compaction_bytes += max(0, old_bytes - new_bytes)
        if newest.unread:
            logger.warning(
                "%s: compaction kept %d batches that it can't read; the last is at %s",
                partition,
                newest.unread,
                newest.why_unread,
            )
        logger.info(
            "compacted %s up to offset %d in %.1f s: %d bytes of sealed segments became %d",
            partition,
            cleaned_offset,
            self._clock.monotonic() - began_s,
            old_bytes,
            new_bytes,
        )

    def _is_outdated(self, due: DueRound) -> bool:
        """Whether a repair may have brought old values back. The round must then remove no more tombstones."""
        partition = due.partition
        if partition.is_gone or partition.topic_id not in self._image.topics:
            return True
        return self._get_progress(partition).erased_index != due.cleaned.erased_index

    async def _mark(self, partition: Partition, cleaned: Cleaned, epoch: int) -> None:
        """Record how far a round has come. Raises _SegmentsGone."""
        self._unrecorded[partition] = cleaned, epoch
        # If a skipped log is put back, this round's keys must still be applied to it.
        if not self._is_whole(partition):
            return
        try:
            await self._parts.proposer.propose(
                MarkCleaned(topic_id=partition.topic_id, partition=partition.index, **cleaned._asdict())
            )
        except (StaleCompaction, UnknownTopicId) as error:
            raise _SegmentsGone from error
        except KafkaError as error:
            logger.info("%s is compacted, but another leader may repeat the round: %s", partition, error)
        else:
            del self._unrecorded[partition]

    def _files_of(self, partition: Partition, rules: Compaction, *, keeps_tombstones: bool = False) -> CompactedFiles:
        partition.load()
        now_ms = self._clock.now_ms()
        producers = partition.producers
        return CompactedFiles(
            self._store.files,
            partition.log.folder,
            CompactionRules(
                now_ms,
                rules.delete_retention_ms,
                producers.last_offsets(now_ms),
                partition.config.max_unpacked_bytes,
                producers.last_markers(now_ms),
                may_expire=self._is_whole(partition) and not keeps_tombstones,
            ),
            _WhileLed(self._pace, partition),
            crossing_aborts(partition),
        )

    async def _restore_gaps(self, partition: Partition, segments: Sequence[SealedSegment]) -> None:
        """Get the lists of gaps that this node lacks. Raises _SegmentsGone, ReplicaNotAvailable, OSError.

        Without its list, a log's wrong offset would look valid, and the new generation would spread it to all replicas.
        """
        async for segment in self._parts.slicer.each(segments):
            if not segment.generation:
                continue
            current = find_sealed(self._image, SegmentName(partition.topic_id, partition.index, segment.id))
            if partition.is_gone or current is None or current.segment.generation != segment.generation:
                raise _SegmentsGone
            try:
                await self._changes.transfers.restore_gaps(current)
            except StaleMove as error:
                raise _SegmentsGone from error

    async def _compact(
        self,
        partition: Partition,
        files: CompactedFiles,
        segment: SealedSegment,
        newest: NewestOffsets,
        *,
        may_leave: bool,
    ) -> int:
        """Compact one segment, and return its new size. Raises _SegmentsGone."""
        new = await self._rewrite(
            partition, [segment], lambda now, generation: files.compact(now[0], newest, generation, may_leave=may_leave)
        )
        return (new or segment).size_bytes

    def may_merge(self, partition: Partition) -> bool:
        """Whether `merge` could find work. This doesn't look at the segments."""
        if not partition.config.is_only_compacted:
            return False
        if partition.is_gone or partition.topic_id not in self._image.topics:
            return False
        is_known = self._merged_at.get(partition) == (partition.chain.changes, self._get_progress(partition).offset)
        return not is_known and len(self._image.live_nodes) >= self._count_needed_holders(partition)

    async def merge(self, partition: Partition, rules: Compaction) -> None:
        """Merge the runs of small segments that are compacted. The last segment stays, as the next one builds on it."""
        config = partition.config
        cleaned_offset = self._get_progress(partition).offset
        state = (partition.chain.changes, cleaned_offset)
        lost = self._lost.get(partition, set())
        renumbered = self._renumbered.get(partition, set())

        def may_merge(segment: SealedSegment) -> bool:
            # A restore from an older snapshot looks for the objects that the pieces had before their compaction.
            was_stored = bool(segment.stored_key or segment.generation) or not config.is_stored
            is_ready = segment.end_offset <= cleaned_offset and was_stored
            return is_ready and self._store.holds(segment) and segment.id not in renumbered and segment not in lost

        runs = await self._parts.slicer.run(plan_merges(partition.chain.sealed[:-1], config.segment_bytes, may_merge))
        for pieces in runs:
            if partition.is_gone:
                return
            try:
                await self._rewrite(partition, pieces, self._files_of(partition, rules).merge)
            except RenumberedEpoch as error:
                self._renumbered.setdefault(partition, set()).add(error.segment_id)
                return
            except _SegmentsGone:
                return

            self._metrics.merged_segments += len(pieces)
            logger.info("merged segments %d to %d of %s", pieces[0].id, pieces[-1].id, partition)

        self._merged_at[partition] = state

    async def _rewrite(
        self,
        partition: Partition,
        pieces: Sequence[SealedSegment],
        write: Callable[[Sequence[SealedSegment], int], SealedSegment | None],
    ) -> SealedSegment | None:
        """Replace segments with the new generation of the last, unless ``write`` returns None. Raises _SegmentsGone."""
        await self._restore_gaps(partition, pieces)  # again, because a round can take minutes
        segment = pieces[-1]
        name = SegmentName(partition.topic_id, partition.index, segment.id)
        current = find_sealed(self._image, name)
        if partition.is_gone or current is None or current.segment.generation != segment.generation:
            raise _SegmentsGone

        confirmed = self._changes.own_confirmation()
        try:
            current, generation = await self._changes.begin_generation(current)
            pieces = [*pieces[:-1], current.segment]
            new = None
            try:
                new = await self._read(partition, pieces, partial(write, pieces, generation))
            finally:
                if new is None:  # no other node knows the number, so the next attempt may use it again
                    self._changes.transfers.kept.abandon(name, generation)
            if new is None:
                return None
            try:
                await self._record(partition, current, new, confirmed, pieces[:-1])
            except StaleCompaction, StaleMove, UnknownTopicId:
                await self._background.run(partial(partition.log.folder.remove_log, segment.id, generation))
                if len(pieces) > 1 and find_sealed(self._image, name) == current:  # another piece has changed
                    await self._changes.record(current, current.segment.holders)  # the other nodes drop their replicas
                raise
        except (StaleCompaction, StaleMove, UnknownTopicId) as error:
            raise _SegmentsGone from error
        finally:
            self._changes.transfers.kept.forget_outdated(name)
        return new

    async def _record(
        self,
        partition: Partition,
        current: LocalSegment,
        new: SealedSegment,
        answers: Answers,
        merged: Sequence[SealedSegment],
    ) -> None:
        """Have the other replicas copy a new generation, and then record it in the metadata log. Raises KafkaError."""
        image = self._image
        changes = self._changes
        if partition.is_gone or find_sealed(image, name_of(current)) != current:
            raise StaleMove("the segment has changed")
        if not new.size_bytes:
            await changes.record(current, [], new=new)
            return

        answers |= await self._ask_holders(partition, current, new, answers, merged)

        holders = [node_id for node_id, answer in answers.items() if isinstance(answer, Confirmation)]
        if partition.is_gone or find_sealed(image, name_of(current)) != current:
            raise StaleMove("the segment has changed")

        has_enough = len(holders) >= self._count_needed_holders(partition)
        if not has_enough or not changes.is_safe(current, holders, answers, merged):
            # Raise the segment's version, so that all nodes discard their replicas of the new generation.
            await changes.record(current, current.segment.holders)
            raise NotEnoughReplicas(f"too few nodes have copied the compacted segment {new.id}: {refusals(answers)}")

        await changes.record_move(current, holders, answers, new, merged=merged)

    async def _ask_holders(
        self,
        partition: Partition,
        current: LocalSegment,
        new: SealedSegment,
        answers: Answers,
        merged: Sequence[SealedSegment],
    ) -> Answers:
        """Ask the wanted holders to copy a new generation. If a new holder refuses, an old one keeps its place."""
        image = self._image
        unstored = replace(current.segment, stored_key="")  # the store has only the old generation
        while not partition.is_gone and find_sealed(image, name_of(current)) == current:
            known = image.partition(partition.topic_id, partition.index)
            refusing = [node_id for node_id, answer in answers.items() if isinstance(answer, KafkaError)]
            wanted = wanted_holders(image, known, unstored, partition.config, passed_over=refusing, is_settled=False)
            unasked = [node_id for node_id in wanted if node_id not in answers and image.is_live(node_id)]
            if not unasked:
                break
            answers = answers | await self._changes.ask(current, unasked, new, merged=merged)
        return answers

    def _count_needed_holders(self, partition: Partition) -> int:
        """How many nodes must have a new generation before it counts."""
        return min_insync(self._image, self._image.partition(partition.topic_id, partition.index), partition.config)

    async def _read[T](self, partition: Partition, segments: Sequence[SealedSegment], work: Callable[[], T]) -> T:
        """Run `work` on the thread.

        Raises _SegmentsGone if it fails because a segment has changed or is being repaired.
        """
        try:
            return await self._background.run(work)
        except (FileNotFoundError, CorruptLog) as error:
            for segment in segments:
                current = find_sealed(self._image, SegmentName(partition.topic_id, partition.index, segment.id))
                if (
                    current is None
                    or current.segment != segment
                    or await self._changes.transfers.local.was_repaired(current)
                ):
                    raise _SegmentsGone from error
                if await self._is_lost(partition, segment):
                    logger.error("%s is compacted without segment %d, whose only log is gone", partition, segment.id)
                    self._lost.setdefault(partition, set()).add(segment)
                    raise _SegmentsGone from error
            raise

    async def _is_lost(self, partition: Partition, segment: SealedSegment) -> bool:
        size_of = partial(self._store.files.size_of, partition.log.folder.log_of(segment))
        return bool(segment.size_bytes) and self._store.holds_alone(segment) and not await self._background.run(size_of)


def _is_any_overdue(
    files: Files, folder: PartitionFolder, dirty: Sequence[SealedSegment], now_ms: int, max_lag_ms: int
) -> bool:
    """Judge each segment by its first batch, as Kafka does. In doubt, it is overdue. Raises OSError, CorruptLog."""
    times_ms = (first_timestamp(files, folder, segment) for segment in dirty)
    return any(not is_dated(time_ms, now_ms) or time_ms <= now_ms - max_lag_ms for time_ms in times_ms)


def _date_segments(
    files: Files, folder: PartitionFolder, sealed: Sequence[SealedSegment], now_ms: int, config: LogConfig
) -> list[SealedSegment]:
    """Return the segments, each with the time from which retention counts its age. Raises OSError.

    If the metadata has no such time, the file's counts. If that lies ahead, the next segment's does.
    """
    dated = []
    later_ms = now_ms
    for segment in reversed(sealed):
        written_ms = NO_TIMESTAMP if config.ages_by_timestamp else segment.written_ms
        if (time_ms := newest_ms(segment.max_timestamp, written_ms, now_ms)) is None:
            time_ms = files.modified_ms(folder.log_of(segment)) if segment.size_bytes else segment.max_timestamp
        time_ms = later_ms if is_ahead(time_ms, now_ms) else time_ms
        later_ms = time_ms if segment.size_bytes else later_ms
        dated.append(segment if time_ms == segment.max_timestamp else replace(segment, max_timestamp=time_ms))
    return dated[::-1]

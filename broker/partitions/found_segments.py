"""At startup, brings the metadata of this node's partitions in line with its files, before any partition is opened.

Segments may have been sealed or compacted after the metadata was saved: those are recorded. And after a restore,
clients may have seen records that no file has. So each partition then continues after a gap, in a new leader epoch. A
restore also raises the *floors*, which are the lowest leader epoch and producer id that the cluster may assign.
Replicated partitions are skipped here, because a failover recovers them.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from walrusmq.broker.metadata.commands import Command
from walrusmq.broker.metadata.floors import EPOCH_MS, floors_beyond, offset_beyond
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.metadata.tails import end_of, extend_over_tails, stored_of
from walrusmq.broker.metadata.topics import is_compacted
from walrusmq.broker.metadata.transaction_facts import compaction_command
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.doubts import put_in_doubt, report_doubts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.rollovers import RETRY_S, rollover_command
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.time_slicer import batches
from walrusmq.runtime.work.tasks import all_of
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.restarts.unrecorded import FoundSegments, set_aside_later_logs
from walrusmq.segments.restarts.verdict import Action, Finding, FolderVerdict
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import PartitionKey, SealedSegment, place_of
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.partitions")

MAX_FAILURES = 20
"""How many times a metadata command is tried before giving up. It can fail during an election, for example."""
PARTITIONS_AT_ONCE = 50
"""How many partitions are handled together, so that their commands share a sync of the metadata log."""
MOVE_ADVICE = (
    ". A folder that is only moved keeps its offsets if you run `walrusmq node recover --moved` on it, between a clean "
    "stop and its next start: see docs/guides/clusters.md"
)


class StartupRepair:
    """Records the segments that are on the disk and not in the metadata. It runs once, after the registration."""

    def __init__(self, parts: NodeParts, store: SegmentStore) -> None:
        self._parts = parts
        self._me = parts.me
        self._clock = parts.clock
        self._image = parts.image
        self._store = store
        self._lost_ends: set[PartitionKey] = set()
        """The partitions that must skip offsets. A check that fails halfway may have removed the evidence for that."""
        self._is_whole_copy = False
        """Whether the folder was only moved or restored. Its coordinators then still owe all missing markers."""

    async def run(self, verdict: FolderVerdict, led: LedPartitions) -> None:
        """Check each partition that this node leads.

        Normally, a partition whose files fail stays closed until its check succeeds. After a restore, the KafkaError or
        OSError is raised, because the next start would no longer know that the partition must skip offsets.
        """
        if is_restored := verdict.demands(Action.SKIP_OFFSETS):
            _warn_of_gaps(verdict, len(self._led_alone()))
            self._is_whole_copy = not verdict.has_losses
        if verdict.demands(Action.RAISE_FLOORS):
            await self._raise_floors()

        self._note_uploaded_ends()
        check = self._continue_after_gap if is_restored else partial(self._check_or_postpone, led)
        for some in batches(self._led_alone(), PARTITIONS_AT_ONCE):
            checks = [check(topic, index) for topic, index in some if is_restored or self._is_suspect(topic, index)]
            await all_of(*checks)

        if len(self._image.nodes) > 1:
            await self._set_aside_later_logs()

    def _note_uploaded_ends(self) -> None:
        """Tell recovery which bytes of the open logs can be repaired from tails."""
        for topic, index in self._led_alone():
            partition = topic.partitions[index]
            if tails := stored_of(partition.tails, partition.open.id):
                path = self._store.folder_of(topic.name, topic.id, index).file(partition.open.id, LOG)
                self._store.resources.uploaded_ends[path] = end_of(tails, self._clock.now_ms())

    def _led_alone(self) -> list[tuple[TopicImage, int]]:
        led = self._image.partitions_led_by(self._me.node_id)
        return [(topic, index) for topic, index, partition in led if not partition.open.is_replicated]

    async def _set_aside_later_logs(self) -> None:
        """Set aside the logs of segments that the metadata hasn't opened here, before their numbers are used again."""
        store = self._store
        me = self._me.node_id
        firsts = []
        for topic, index, partition in self._image.partitions():
            opened = partition.open
            if store.opener.has_files((topic.id, index)) and (opened.is_replicated or opened.leader != me):
                # Keep the open segment's own log (generation 0) if this node is or was its member, or may have copied
                # it during a failover.
                has_written = me in opened.members or me in opened.dropped_members
                keeps_open_log = has_written or (opened.is_replicated and not store.is_restored)
                first_generation = 1 if keeps_open_log else 0
                first = (opened.id, first_generation)
                try:
                    firsts.append((store.folders.own_folder(topic.name, topic.id, index), first))
                except OSError as error:
                    if store.is_restored:
                        raise
                    logger.error("%s-%d can't be read: the node continues without it: %s", topic.name, index, error)

        await store.background.run(partial(set_aside_later_logs, firsts))

    async def _raise_floors(self) -> None:
        now_ms = self._clock.now_ms()
        # A restored node becomes the controller only if most voters were restored. Otherwise the original cluster is
        # still running, and keeps its folder in the object store.
        keeps_folder = self._parts.proposer.log.leader != self._me.node_id
        await self._propose(lambda: floors_beyond(self._image, now_ms, keeps_folder=keeps_folder))
        await asyncio.sleep((EPOCH_MS - now_ms % EPOCH_MS) / 1000)  # so that the next restore gets a higher epoch

    def _is_suspect(self, topic: TopicImage, index: int) -> bool:
        """Whether the files may differ from the metadata. After a clean stop, only compaction causes that."""
        opener = self._store.opener
        key = (topic.id, index)
        partition = topic.partitions[index]
        is_compacted_here = is_compacted(topic, self._parts.settings) and opener.has_files(key)
        may_have_lost = opener.may_have_lost(key, partition.sealed, partition.open)
        return is_compacted_here or may_have_lost or self._ends_before_tails(topic, index)

    def _ends_before_tails(self, topic: TopicImage, index: int) -> bool:
        """Whether the open log lacks records that the object store has."""
        partition = self._image.partition(topic.id, index)
        if not (tails := stored_of(partition.tails, partition.open.id)):
            return False

        path = self._store.folder_of(topic.name, topic.id, index).file(partition.open.id, LOG)
        try:
            return (self._store.files.size_of(path) or 0) < tails[-1].end_position
        except OSError:  # opening the partition reports it
            return False

    async def _check_or_postpone(self, led: LedPartitions, topic: TopicImage, index: int) -> None:
        try:
            await self._check(topic, index)
        except (OSError, KafkaError) as error:
            led.open_later(topic, index, error, partial(self._check, topic, index))

    async def _check(self, topic: TopicImage, index: int) -> None:
        try:
            await self._record_found(topic, index)
            if (topic.id, index) in self._lost_ends or await self._has_lost_end(topic, index):
                self._lost_ends.add((topic.id, index))
                await self._continue_after_gap(topic, index)
                self._lost_ends.remove((topic.id, index))
        except KafkaError as error:
            if (topic.id, index) in self._lost_ends:  # it must not open before its gap is recorded
                raise
            logger.error("segments of %s-%d can't be recorded, and are set aside: %s", topic.name, index, error)

    async def _has_lost_end(self, topic: TopicImage, index: int) -> bool:
        """Whether the open log is missing or short, so that nobody knows its last offset. Raises OSError."""
        store = self._store
        key = (topic.id, index)
        partition = self._image.partition(topic.id, index)
        if self._ends_before_tails(topic, index):
            logger.error(
                "%s-%d has lost the end of its open segment. What the object store has is brought back, and the "
                "partition continues after a gap in its offsets",
                topic.name,
                index,
            )
            return True

        if not store.opener.may_have_lost(key, partition.sealed, partition.open):
            return False

        verdict = await store.background.run(store.opener.check_size(topic.name, key, partition.sealed, partition.open))
        if verdict.is_loss:
            logger.error(
                "%s-%d has lost records from offset %d or later on: %s %s. It continues after a gap in its offsets",
                topic.name,
                index,
                partition.open.first_offset,
                store.folder_of(topic.name, *key).file(partition.open.id, LOG),
                verdict.value,
            )
        return verdict.is_loss

    async def _continue_after_gap(self, topic: TopicImage, index: int) -> None:
        try:
            found = await self._record_found(topic, index)
            partition = self._image.partition(topic.id, index)
            if not is_compacted(topic, self._parts.settings):
                chain = list(partition.sealed), partition.open, partition.log_start_offset
                await self._store.background.run(partial(found.set_aside_given_up, *chain))

            if found.has_log(partition.open.id) or stored_of(partition.tails, partition.open.id):
                await self._seal(topic, index, found, leader_epoch=partition.open.leader_epoch)

            first_offset = self._image.partition(topic.id, index).open.first_offset
            beyond = offset_beyond(first_offset, self._clock.now_ms())
            await self._seal(topic, index, found, min_end_offset=beyond, may_lack_markers=not self._is_whole_copy)
            await self._drop_gaps(topic, index)
        except KafkaError:
            if topic.id in self._image.topics:
                raise

    async def _record_found(self, topic: TopicImage, index: int) -> FoundSegments:
        """Record what the metadata lacks. Raises KafkaError, OSError."""
        found = self._store.opener.found_segments(topic.name, (topic.id, index))
        run = self._store.background.run
        partition = self._image.partition(topic.id, index)

        gathered = await run(partial(found.gather_sealed, list(partition.sealed), partition.open))
        for segment in gathered:
            await self._replace(topic, index, segment)

        await run(partial(found.split_later, partition.open))
        sealed = list(partition.sealed)
        compacted = await run(partial(found.list_logs, sealed, partition.open))
        for segment in compacted:
            await self._replace(topic, index, await run(partial(found.other_generation, sealed, segment)))
        count = len(gathered) + len(compacted)

        while found.was_sealed(opened := self._image.partition(topic.id, index).open):
            # Keep the offsets and the epoch that are in the batches, because consumers may have committed them.
            following = found.first_batch_after(opened.id)
            epoch = opened.leader_epoch if following is None else following.partition_leader_epoch
            end_offset = 0 if following is None or found.has_log(opened.id) else following.base_offset
            await self._seal(topic, index, found, min_end_offset=end_offset, leader_epoch=epoch)
            count += 1

        if count:
            await self._drop_gaps(topic, index)
            logger.warning(
                "the metadata was older than the files of %s-%d: recorded the segments found on disk (%d), up to "
                "offset %d",
                topic.name,
                index,
                count,
                opened.first_offset,
            )
        return found

    async def _seal(
        self,
        topic: TopicImage,
        index: int,
        found: FoundSegments,
        *,
        min_end_offset: int = 0,
        leader_epoch: int | None = None,
        may_lack_markers: bool = False,
    ) -> None:
        """Seal the open segment. The next one has ``leader_epoch``, or else a new epoch."""
        partition = self._image.partition(topic.id, index)
        opened = partition.open
        min_end_offset = max(min_end_offset, partition.log_start_offset)
        tails = stored_of(partition.tails, opened.id)
        min_end_offset = max([min_end_offset, *(tail.end_offset for tail in tails)])

        sealing = partial(found.seal, list(partition.sealed), opened, min_end_offset)
        segment, still_open = await self._store.background.run(sealing)
        if tails and segment.size_bytes < tails[-1].end_position and segment.end_offset == tails[-1].end_offset:
            # The file is then too short for its segment, and is repaired from the tails.
            segment = extend_over_tails(segment, tails)
            still_open = tails[-1].transactions
        if may_lack_markers:
            still_open = put_in_doubt(still_open)

        keeps_epoch = leader_epoch is not None and leader_epoch <= opened.leader_epoch
        reason = RolloverReason.MANUAL if keeps_epoch else RolloverReason.RECOVERY

        def command() -> Command | None:
            if self._image.partition(topic.id, index).open.id != opened.id:
                return None
            rollover = rollover_command(self._me, topic.id, index, segment, still_open, reason, self._me.node_id)
            if leader_epoch is not None and not keeps_epoch:
                rollover.next_leader_epoch = leader_epoch
            return rollover

        await self._propose(command)
        report_doubts(f"{topic.name}-{index}", still_open)

    async def _drop_gaps(self, topic: TopicImage, index: int) -> None:
        """Remove empty segments that just cover a gap, so that retention doesn't move the log start past the gap."""
        for segment in list(self._image.partition(topic.id, index).sealed):
            if not segment.size_bytes and segment.end_offset > segment.first_offset:
                await self._replace(topic, index, replace(segment, generation=segment.generation + 1))

    async def _replace(self, topic: TopicImage, index: int, segment: SealedSegment) -> None:
        """Record another generation of a sealed segment."""

        def command() -> Command | None:
            sealed = self._image.partition(topic.id, index).sealed
            place = place_of(sealed, segment.id)
            is_new = place is not None and sealed[place].generation < segment.generation
            return compaction_command(topic.id, index, segment) if is_new else None

        await self._propose(command)

    async def _propose(self, requested: Callable[[], Command | None]) -> None:
        """Retry a command until it succeeds, or ``requested`` returns None. Raises KafkaError."""
        await propose_with_retries(self._parts.proposer.propose, requested, pause_s=RETRY_S, max_tries=MAX_FAILURES)


def _warn_of_gaps(verdict: FolderVerdict, count: int) -> None:
    what = f"the data folder was restored or copied ({' and '.join(verdict.copied_parts)})"
    if Finding.LOST_JOURNAL in verdict:
        what = "the journal has lost entries"

    gaps = f"each partition that only this node writes ({count}) continues after a gap in its offsets"
    effect = f"{gaps}, in a new leader epoch" if count else "no partition depends on this node alone"
    advice = "" if verdict.has_losses else MOVE_ADVICE
    logger.warning("%s: %s%s", what, effect, advice)

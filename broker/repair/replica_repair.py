"""Handles a missing, truncated or corrupt replica of a sealed segment on this node.

A *holder* is a node that the metadata lists as having a replica. If another holder has the segment, this node removes
itself from that list, and `Reconciler` then arranges for a new replica. If this node is the last holder, it asks all
live nodes and the object store for the missing batches. If that fails too, it *salvages* the segment: the intact
batches become a new generation of its log, and the others are lost. A single node takes the same steps.
"""

import asyncio
import errno
import logging
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.holders import live_holders
from walrusmq.broker.metadata.tails import with_aborts_of
from walrusmq.broker.metadata.topics import is_compacted
from walrusmq.broker.repair.replica_reads import LogName, ReplicaReads
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import CorruptMessage, KafkaError, ReplicaNotAvailable
from walrusmq.runtime.disk.whole_files import opened
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.log.scanner import LogPlace
from walrusmq.segments.sealed.replica_files import first_offsets_in, is_intact

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.repair.holder_changes import Answers, HolderChanges
    from walrusmq.runtime.disk.files import Files
    from walrusmq.segments.sealed.gathering import StrayLog
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import SealedSegment
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.repair")


GATHER_WAIT_S = 5.0
"""A node that lacks a merged segment's last pieces waits up to this long, so that one with more goes first."""
MAX_LINES_PER_MINUTE = 20
"""A node that has lost its disk would otherwise log a line for each segment."""


class ReplicaRepair:
    """Takes the next step for a corrupt replica that the inventory has found.

    It gives records up only as the last holder, and only if no live node and no object store has them.
    """

    def __init__(
        self, parts: NodeParts, store: SegmentStore, changes: HolderChanges, replica_reads: ReplicaReads
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._store = store
        self._changes = changes
        self._transfers = changes.transfers
        self._local = changes.transfers.local
        self._replica_reads = replica_reads
        self._given_up: dict[SegmentName, SealedSegment] = {}
        """The segments whose missing batches no node has, and that aren't salvaged: the file is gone, or the disk full.

        They stay in the metadata, because an operator may restore the file.
        """
        self._not_adopted: set[LogName] = set()
        self._lines = LogBudget(MAX_LINES_PER_MINUTE, 60)

    def log(self, level: int, text: str, *values: object) -> None:
        """Log a line, unless `MAX_LINES_PER_MINUTE` has been reached."""
        if (more := self._lines.admit(self._parts.clock.monotonic())) is not None:
            logger.log(level, f"{text}%s", *values, more)

    def is_given_up(self, name: SegmentName, segment: SealedSegment) -> bool:
        """Whether readers must skip the segment's corrupt and missing batches, instead of waiting for them."""
        return self._given_up.get(name) == segment

    def count_given_up(self) -> int:
        """How many of the segments that still exist were given up."""
        current = filter(None, (find_sealed(self._image, name) for name in self._given_up))
        return sum(self.is_given_up(name_of(held), held.segment) for held in current)

    async def is_held_elsewhere(self, current: LocalSegment) -> bool:
        """Whether another live holder has a file of the full size. Raises KafkaError if that is uncertain."""
        size = current.segment.size_bytes
        unreachable = None
        for holder in live_holders(self._image, current.segment):
            if holder == self._parts.me.node_id:
                continue

            try:
                if await self._replica_reads.read(holder, LogName(*current.key), LOG, size - 1, size):
                    return True
            except TransportError as error:
                unreachable = ReplicaNotAvailable(f"node {holder} can't be reached: {error}")

        if unreachable is not None:
            raise unreachable
        return False

    async def repair(self, held: LocalSegment, *, has_bytes: bool, spare_generation: int | None) -> None:
        """Take the next step to repair a replica. Raises KafkaError, OSError.

        ``spare_generation`` is another generation of the segment that has a log here, as it may after a restore.
        """
        me = self._parts.me.node_id
        others = [node_id for node_id in held.segment.holders if node_id != me]
        if held.segment.stored_key and not has_bytes:
            await self._changes.record(held, others)
            return

        sources = await self._other_sources(held)
        if not others:
            await self._repair_last_replica(held, has_bytes, spare_generation, sources)
        elif not (has_bytes or spare_generation is not None or sources) or await self.is_held_elsewhere(held):
            await self._changes.record(held, others)
        elif all(map(self._image.is_live, others)):  # no replica is whole, so one node must gather what is left
            held = await self._wait_for_turn(held, sources)
            await self._changes.record(held, [me])
        else:
            raise ReplicaNotAvailable(f"segment {held.segment.id} of {held.topic}-{held.index} waits for its holders")

    async def _wait_for_turn(self, held: LocalSegment, sources: list[StrayLog]) -> LocalSegment:
        """Let a node that has more of a merged segment's pieces go first. Returns the segment to record."""
        last_piece = max((log.segment_id for log in sources), default=held.segment.id)
        lacking = held.segment.id - last_piece
        if lacking <= 0:
            return held

        await asyncio.sleep(GATHER_WAIT_S * lacking / (lacking + 1))

        now = find_sealed(self._image, name_of(held))
        if now is not None and replace(now.segment, version=held.segment.version) == held.segment:
            return now  # a new version alone must not restart the wait
        return held

    async def adopt(self, current: LocalSegment) -> None:
        """Become a holder of a segment that no live holder has, if the replica here is whole. Raises KafkaError."""
        log = LogName(*current.key)
        if log in self._not_adopted:
            return

        confirmed = self._changes.own_confirmation()
        try:
            await self._transfers.complete(current, [])
        except CorruptMessage:
            self._not_adopted.add(log)
            return
        await self._changes.record(current, [*current.segment.holders, *confirmed], confirmed)

    async def undo_salvage(self, held: LocalSegment, generation: int) -> None:
        """Undo a salvage with the older log that is here again, if that is whole. Raises KafkaError, OSError."""
        name = name_of(held)
        folder = self._local.folder_of(held)
        files = self._store.files
        path = folder.file(name.segment_id, LOG, generation)
        segment = held.segment

        def is_whole() -> bool:
            place = LogPlace.of_sealed(replace(segment, size_bytes=files.size_of(path) or 0), None)
            if first_offsets_in(files, path) != [place.first_offset] or not is_intact(files, path, place):
                return False
            # A backup from before the seal is intact too, but lacks the last batches.
            return _last_offset(files, path, segment) >= _last_offset(files, folder.log_of(segment), segment)

        if await self._local.run(name, is_whole):
            await self._salvage(held, generation)
        else:
            await self._set_aside(held, generation)

    async def _other_sources(self, held: LocalSegment) -> list[StrayLog]:
        """The logs here that have records of a segment from before or after a merge. Raises OSError."""
        topic = self._image.topics.get(held.topic_id)
        if topic is None or not (held.segment.epochs or is_compacted(topic, self._parts.settings)):
            return []

        partition = topic.partitions[held.index]
        files = self._store.files
        folder = self._local.folder_of(held)
        sealed = list(partition.sealed)
        open_id = partition.open.id

        def find() -> list[StrayLog]:
            from walrusmq.segments.sealed.gathering import sources_of, stray_logs

            logs = set(folder.logs() if files.exists(folder.path) else ())
            logs -= {(open_id, 0), *((segment.id, segment.generation) for segment in sealed)}
            found = sources_of(held.segment, stray_logs(files, folder, sorted(logs)))
            own = stray_logs(files, folder, [(held.segment.id, held.segment.generation)]) if found else []

            # An interrupted salvage begins again from the corrupt log.
            return [] if own and all(log.is_rewrite_of(held.segment) for log in found) else found + own

        return await self._local.run(name_of(held), find)

    async def _gather(self, held: LocalSegment, sources: list[StrayLog]) -> bool:
        """Record what these logs have of a segment as its new generation. False if they have nothing."""
        from walrusmq.segments.sealed.gathering import gather

        files = self._store.files
        folder = self._local.folder_of(held)
        old = held.segment
        confirmed = self._changes.own_confirmation()
        taken = [log for log in sources if log.segment_id == old.id]
        held, (new,) = await write_generation(
            self._changes, held, lambda generation: gather(files, folder, [(old, generation)], sources), taken
        )

        others = (log for log in sources if log.generation != old.generation and not log.is_rewrite_of(old))
        is_whole = any(log.includes(old) for log in others)
        if not (new.size_bytes or is_whole):
            return False

        await self._record(held, new, confirmed, old.generation, is_corrupt=not is_whole)
        self.log(
            logging.WARNING if is_whole else logging.ERROR,
            "no live node has %s (%s), so offsets %d to %d were gathered from the logs before or after its merge%s",
            folder.log_of(old),
            held.topic,
            old.first_offset,
            old.end_offset - 1,
            "" if is_whole else ". Consumers skip what those lack",
        )
        return True

    async def _repair_last_replica(
        self, held: LocalSegment, has_bytes: bool, spare_generation: int | None, sources: list[StrayLog]
    ) -> None:
        name = name_of(held)
        me = self._parts.me.node_id
        segment = held.segment
        is_leaving = self._image.nodes[me].is_leaving
        has_log = has_bytes or spare_generation is not None
        if self.is_given_up(name, segment) and not (has_log or sources or is_leaving):
            return

        try:  # a node that was a holder, or a follower, may still have the missing batches
            await self._transfers.complete(held, [node.id for node in self._image.live_nodes if node.id != me])
        except CorruptMessage:
            if self._transfers.stored.tails_of(held):
                has_log |= await self._transfers.stored.download_rest(held) > 0
            try:
                found = segment.generation if spare_generation is None else spare_generation
                if sources:
                    is_recorded = await self._gather(held, sources)
                else:
                    is_recorded = has_log and await self._salvage(held, found)
                if is_recorded:
                    return
            except (OSError, KafkaError) as error:  # the disk may have no room for the log, or for the command
                is_all_here = spare_generation is None and not sources
                if is_all_here and not (isinstance(error, OSError) and error.errno == errno.EIO):
                    self._give_up(held)
                raise
        else:
            await self._changes.record(held, [me])  # the new version makes readers open the file again
            return

        what = f"{held.topic}-{held.index} has lost offsets {segment.first_offset} to {segment.end_offset - 1}"
        path = self._local.folder_of(held).log_of(segment)
        if is_leaving:
            await self._changes.record(held, [])
            self._given_up.pop(name, None)
            logger.error("%s for good: %s is missing, no live node has a replica, and this node is leaving", what, path)
        else:
            self._give_up(held)
            advice = "Consumers skip them. If there is a copy of the file, put it back and start again"
            self.log(logging.ERROR, "%s: %s is missing, and no live node has a replica. %s", what, path, advice)

    def _give_up(self, held: LocalSegment) -> None:
        self._given_up[name_of(held)] = held.segment
        if (partition := self._store.get(held.topic_id, held.index)) is not None:
            partition.notify()

    async def _record(
        self, held: LocalSegment, new: SealedSegment, confirmed: Answers, found: int, *, is_corrupt: bool
    ) -> None:
        """Record what is left of a segment. Then set the log of generation ``found`` aside, if that is corrupt."""
        path = self._local.folder_of(held).file(new.id, LOG, found)
        self._store.resources.salvaged_logs.add(path)
        try:
            await self._changes.record(held, confirmed if new.size_bytes else [], confirmed, new)
        finally:
            self._store.resources.salvaged_logs.discard(path)

        self._given_up.pop(name_of(held), None)
        if is_corrupt:
            await self._set_aside(held, found)

    async def _set_aside(self, held: LocalSegment, generation: int) -> None:
        work = partial(self._local.folder_of(held).set_aside_corrupt, held.segment.id, generation)
        with suppress(FileNotFoundError):  # it may have been missing, or retention may have removed it
            await self._local.run(name_of(held), work)

    async def _salvage(self, held: LocalSegment, found: int) -> bool:
        """Record the intact batches of generation ``found`` as a new generation. False if there are none."""
        from walrusmq.segments.sealed.compacted_files import describe_loss, salvage

        files = self._store.files
        folder = self._local.folder_of(held)
        old = held.segment
        path = folder.file(old.id, LOG, found)
        confirmed = self._changes.own_confirmation()
        tails = self._transfers.stored.tails_of(held)
        known = with_aborts_of(tails, old, await self._local.size_of(held)) if tails else old

        def write(generation: int) -> tuple[SealedSegment, int, str]:
            return *salvage(files, folder, known, found, generation), describe_loss(files, folder, old, found)

        held, (new, unreadable_bytes, missing) = await write_generation(self._changes, held, write)
        if not new.size_bytes:
            if find_sealed(self._image, name_of(held)) == held:
                await self._set_aside(held, found)
            return False

        await self._record(held, new, confirmed, found, is_corrupt=unreadable_bytes > 0)
        if not unreadable_bytes and new.size_bytes >= old.size_bytes:
            logger.warning("%s (%s) is intact, and consumers get its records again", path, held.topic)
            return True

        logger.error(
            "%s is damaged, and no live node has a better replica. Consumers of %s-%d skip %s. If a backup has this "
            "file with all %d bytes, stop the node and put it back, unless the topic is compacted or replicated",
            path,
            held.topic,
            held.index,
            missing,
            old.size_bytes,
        )
        return True


async def write_generation[T](
    changes: HolderChanges, held: LocalSegment, write: Callable[[int], T], taken: Sequence[StrayLog] = ()
) -> tuple[LocalSegment, T]:
    """Call ``write`` on the segment's thread, with a new generation's number. Raises KafkaError, OSError.

    Returns the updated segment and the result. ``taken`` are logs of the segment that may be newer than the metadata.
    """
    held, generation = await changes.begin_generation(held)
    while any(log.generation == generation for log in taken):
        generation += 1
        changes.transfers.kept.keep(held, generation)

    try:
        return held, await changes.transfers.local.run(name_of(held), partial(write, generation))
    except OSError:
        # Free the generation number, which no other node has seen. Otherwise the next attempt would need a metadata
        # command to get a new number, and that command would trigger yet another attempt, without any pause.
        changes.transfers.kept.abandon(name_of(held), generation)
        raise


def _last_offset(files: Files, path: str, segment: SealedSegment) -> int:
    """The last offset in the intact batches of any of a segment's logs, or -1. Raises OSError."""
    from walrusmq.segments.sealed.compacted_files import intact_batches, read_readable

    with opened(files, path) as fd:
        place = LogPlace.of_sealed(replace(segment, size_bytes=files.size(fd)), None)
        batches = intact_batches(partial(read_readable, files, fd), place)
        return max((batch.header.last_offset for batch in batches), default=-1)

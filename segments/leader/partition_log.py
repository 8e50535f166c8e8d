"""One partition's log: the chain of sealed segments and the open one, as consumers and the metadata see it.

All calls are made on the event loop's thread, and most are synchronous.
"""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from walrusmq.protocol.errors import (
    FencedLeaderEpoch,
    KafkaStorageError,
    NotLeaderOrFollower,
    OffsetOutOfRange,
    UnknownLeaderEpoch,
)
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.scan import DamagedLog
from walrusmq.runtime.files import Files
from walrusmq.segments.chain import Chain
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.log.producer_files import save_producers
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.recovery import LogRecovery
from walrusmq.segments.log.sealed_log import IndexBeingRebuilt
from walrusmq.segments.log.transactions import Aborts
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.reads.committed_reads import (
    CommittedRead,
    Cut,
    cut_committed,
    cut_remote,
    cut_sealed_committed,
    empty_batch,
)
from walrusmq.segments.reads.lookups import first_in_chain, first_in_log
from walrusmq.segments.reads.reading import OffsetInGap, ReadEnds, UnreadableRanges, cut_region, read_sealed
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.segment import NO_TIMESTAMP, Abort, SealedSegment, place_of

logger = logging.getLogger("walrusmq.segments")

_NOTHING = CommittedRead(None)


class PartitionLog(ABC):
    """Reads, lookups and removals. `AcknowledgedLog` adds syncs, and `Partition` appends."""

    __slots__ = (
        "_config",
        "_watchers",
        "cannot_load",
        "chain",
        "high_position",
        "high_timestamp",
        "high_watermark",
        "index",
        "leader_epoch",
        "log",
        "log_start_offset",
        "producers",
        "read_ends",
        "shared",
        "topic",
        "topic_id",
        "unloaded",
        "unreadable",
    )

    def __init__(
        self,
        shared: StoreResources,
        topic: str,
        topic_id: bytes,
        index: int,
        config: LogConfig,
        chain: Chain,
        log: OpenLog,
        producers: Producers,
        log_start_offset: int,
    ) -> None:
        self.shared = shared
        self.topic = topic
        self.topic_id = topic_id
        self.index = index
        self._config = config
        self.chain = chain
        self.log = log
        self.producers = producers
        self.log_start_offset = log_start_offset
        self.leader_epoch = log.segment.leader_epoch
        self.high_watermark = log.end_offset
        """Consumers see nothing at or above it."""
        self.high_position = log.position
        """The high watermark's position in the open log, if it is in that log."""
        self.high_timestamp = log.indexes.max_timestamp
        """The open log's largest timestamp below the high watermark, while that is behind its end."""
        self.unloaded: RecoveryPoint | None = None
        """The open segment's state from a clean shutdown, until its first use loads the rest."""
        self.cannot_load = False
        """Whether the files of `unloaded` are missing or unreadable, so that the segment takes no records."""
        self.unreadable: UnreadableRanges | None = None
        """The offsets that consumers skip."""
        self.read_ends = ReadEnds()
        self._watchers: dict[Callable[[Any], None], None] = {}

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"

    @property
    def log_end_offset(self) -> int:
        """The offset that the next entry gets."""
        return self.log.end_offset

    @property
    def last_stable_offset(self) -> int:
        """read_committed consumers see nothing at or above it, because a transaction that begins there is open."""
        stable = self.log.transactions.first_unstable(self.high_watermark)
        return stable if stable == self.high_watermark else max(stable, self.log_start_offset)

    def read(self, offset: int, max_bytes: int, minimum_one: bool) -> FileRegion | bytes | None:
        """Read whole batches below the high watermark, from the one that holds `offset`, up to `max_bytes`.

        Returns None if there is nothing yet. Without `minimum_one`, it also does so if the first batch exceeds
        `max_bytes`, or while many files are pinned. The region's handle is pinned, and the caller must unpin it. Raises
        OffsetOutOfRange, KafkaStorageError, and NotLeaderOrFollower for an offset past the end while another node may
        have appended it.
        """
        if self.unreadable is not None:
            offset = self.unreadable.past(offset)
        if not self.log_start_offset <= offset < self.high_watermark:
            if self.log_start_offset <= offset <= self.log.end_offset:
                return None
            if offset > self.log.end_offset and not self.shared.lease.is_valid:
                # OffsetOutOfRange would make a consumer reset its position
                raise NotLeaderOrFollower(f"{self} ends before offset {offset} here: another node may lead it by now")
            held = f"{self.log_start_offset} to {self.log.end_offset}"
            raise OffsetOutOfRange(f"{self} has no offset {offset}: it has {held}")
        try:
            if offset < self.log.segment.first_offset:
                try:
                    return self._read_sealed(offset, max_bytes, minimum_one)[1]
                except OffsetInGap:
                    offset = self.log.segment.first_offset
                    if offset == self.high_watermark:  # readers must get across the gap, to the end
                        return empty_batch(offset - 1, self.leader_epoch)
            return self._read_open(offset, max_bytes, minimum_one) if offset < self.high_watermark else None
        except OSError as error:
            raise KafkaStorageError(f"{self} can't be read at offset {offset}: {error}") from error

    def may_have_uncommitted(self, offset: int, stable_offset: int) -> bool:
        """Whether `read_committed` is needed at this offset. If not, `read` gives the same, and is quicker."""
        log = self.log
        return (
            stable_offset < self.high_watermark or log.transactions.abort_count > 0 or offset < log.segment.first_offset
        )

    def read_committed(self, offset: int, max_bytes: int, minimum_one: bool) -> CommittedRead:
        """Like `read`, but below the last stable offset, and with the aborted transactions among the records."""
        stable = self.last_stable_offset
        if self.unreadable is not None:
            offset = self.unreadable.past(offset)
        if not self.log_start_offset <= offset < self.high_watermark:
            return CommittedRead(self.read(offset, max_bytes, minimum_one))
        if offset >= stable:
            return _NOTHING
        first_offset = self.log.segment.first_offset
        try:
            if offset < first_offset:
                try:
                    return self._read_sealed_committed(offset, stable, max_bytes, minimum_one)
                except OffsetInGap:
                    if stable <= first_offset:
                        return CommittedRead(empty_batch(stable - 1, self.leader_epoch), is_all=True)
            return self._read_open_committed(max(offset, first_offset), stable, max_bytes, minimum_one)
        except OSError as error:
            raise KafkaStorageError(f"{self} can't be read at offset {offset}: {error}") from error

    def crossing_aborts(self) -> Aborts:
        """A copy of all aborted transactions that span segments."""
        return Aborts([*self.chain.crossing_aborts(), *self.log.transactions.crossing])

    def _aborts_after(self, segment: SealedSegment, end_offset: int) -> list[Abort]:
        """The aborted transactions that began before `end_offset`, and whose marker is in a later segment."""
        sealed, opened = self.chain.crossing_aborts(), self.log.transactions.crossing
        return sealed.overlapping(segment.end_offset, end_offset) + opened.overlapping(0, end_offset)

    def _read_sealed_committed(self, offset: int, stable: int, max_bytes: int, minimum_one: bool) -> CommittedRead:
        place, records = self._read_sealed(offset, max_bytes, minimum_one)
        segment = self.chain.sealed[place]
        if records is None:
            return _NOTHING
        if isinstance(records, bytes):
            cut = cut_remote(records, stable, segment.end_offset, segment.leader_epoch)
        elif not self.chain.holds(segment):
            cut = Cut(records, [], segment.end_offset)
        else:
            try:
                cut = cut_sealed_committed(self.shared.files, records, self.chain.log(place), offset, stable)
            except IndexBeingRebuilt:
                return _NOTHING
        return CommittedRead(cut.records, cut.aborts + self._aborts_after(segment, cut.end_offset))

    def _read_open_committed(self, offset: int, stable: int, max_bytes: int, minimum_one: bool) -> CommittedRead:
        region = self._read_open(offset, max_bytes, minimum_one)
        if region is None:
            return _NOTHING
        log, size = self.log, region.size
        is_at_end = region.position + size == self.high_position
        try:
            if not log.transactions.has_all_aborts:
                raise KafkaStorageError(f"{log.file.path} is damaged, and its aborted transactions aren't known")
            cut = cut_committed(
                self.shared.files, region, log.indexes.offsets, log.transactions.aborts, range(offset, stable),
                self.high_watermark, self.leader_epoch,
            )  # fmt: skip
        except (KafkaStorageError, OSError) as error:
            region.handle.unpin()
            if isinstance(error, KafkaStorageError):
                self._mark_open_log_suspect()
            raise
        return CommittedRead(cut.records, cut.aborts, cut.end_offset == stable and (is_at_end or region.size < size))

    def _read_sealed(self, offset: int, max_bytes: int, minimum_one: bool) -> tuple[int, FileRegion | bytes | None]:
        return read_sealed(self.shared.files, self.chain, self._read_remote, offset, max_bytes, minimum_one)

    def _read_remote(
        self, segment: SealedSegment, offset: int, max_bytes: int, minimum_one: bool
    ) -> FileRegion | bytes | None:
        return self.shared.elsewhere.read(self, segment, offset, max_bytes, minimum_one)

    async def _search_remote(self, segment: SealedSegment, timestamp: int, start_offset: int) -> tuple[int, int] | None:
        return await self.shared.elsewhere.first_since(self, segment, timestamp, start_offset)

    def _read_open(self, offset: int, max_bytes: int, minimum_one: bool) -> FileRegion | None:
        if self.unloaded is not None:
            self.load()
        log, ends, limit = self.log, self.read_ends, self.high_position
        files, index = self.shared.files, log.indexes.offsets
        try:
            region = cut_region(files, log.file, index, offset, ends.get(offset), limit, max_bytes, minimum_one)
        except OffsetInGap:
            return None
        except KafkaStorageError:
            self._mark_open_log_suspect()
            raise
        if region is not None and region.position + region.size == limit:
            ends.remember(self.high_watermark, limit)
        return region

    def mark_suspect(self, offset: int) -> None:
        """The log is damaged at this offset: have it repaired. Other nodes check the segments that they hold."""
        if offset >= self.log.segment.first_offset:
            self._mark_open_log_suspect()
        elif (place := self.chain.at_offset(offset)) >= 0 and self.chain.holds(self.chain.sealed[place]):
            self.chain.log(place).mark_suspect()

    @abstractmethod
    def _mark_open_log_suspect(self) -> None:
        """Only a sealed log can be repaired, so `Partition` asks for a rollover."""

    def watch(self, callback: Callable[[Any], None]) -> None:
        """Call `callback` with the partition each time the high watermark moves, and when the partition goes away."""
        self._watchers[callback] = None

    def unwatch(self, callback: Callable[[Any], None]) -> None:
        self._watchers.pop(callback, None)

    def notify(self) -> None:
        """Notify all watchers."""
        for callback in tuple(self._watchers):
            callback(self)

    async def offset_for_timestamp(self, timestamp: int) -> tuple[int, int] | None:
        """(timestamp, offset) of the first record that consumers see with that time (ms) or a later one.

        Raises KafkaStorageError if a log can't be read now.
        """
        self.load()
        files, searches, start_offset = self.shared.files, self.shared.searches, self.log_start_offset
        try:
            found = await first_in_chain(files, searches, self.chain, self._search_remote, timestamp, start_offset)
            log = self.log
            if found is None and log.end_offset > start_offset:
                end = log.position
                try:
                    found = await first_in_log(files, searches, log.file, log.indexes, end, timestamp, start_offset)
                except (KafkaStorageError, DamagedLog):
                    self.mark_suspect(log.segment.first_offset)
                    raise
        except (OSError, DamagedLog) as error:
            raise KafkaStorageError(f"{self} can't be searched: {error}") from error
        return found if found is not None and found[1] < self.high_watermark else None

    async def max_timestamp(self) -> tuple[int, int] | None:
        """(timestamp, offset) of the first record with the largest timestamp (KIP-734), or None.

        Raises KafkaStorageError if a log can't be read now.
        """
        self.load()
        sealed = [segment.max_timestamp for segment in self.chain.sealed if segment.end_offset > self.log_start_offset]
        log = self.log
        is_all_seen = self.high_watermark >= log.end_offset
        latest = max(*sealed, log.indexes.max_timestamp if is_all_seen else self.high_timestamp, NO_TIMESTAMP)
        return None if latest == NO_TIMESTAMP else await self.offset_for_timestamp(latest)

    def check_leader_epoch(self, current_leader_epoch: int) -> None:
        """Check a client's leader epoch against the partition's (KIP-320). -1 skips the check.

        Raises FencedLeaderEpoch for an older one, UnknownLeaderEpoch for a newer one.
        """
        if 0 <= current_leader_epoch != self.leader_epoch:
            text = f"epoch {current_leader_epoch} for {self}, whose leader epoch is {self.leader_epoch}"
            raise FencedLeaderEpoch(text) if current_leader_epoch < self.leader_epoch else UnknownLeaderEpoch(text)

    def end_offset_for_epoch(self, epoch: int) -> tuple[int, int] | None:
        """(the largest known epoch up to `epoch`, its end offset), for OffsetForLeaderEpoch.

        An epoch below all known ones ends where they begin. Returns None for a future or negative epoch.
        """
        if not 0 <= epoch <= self.leader_epoch:
            return None
        if epoch == self.leader_epoch:
            return epoch, self.log.end_offset
        place = self.chain.at_epoch(epoch)
        following = self.chain.sealed[place] if place < len(self.chain) else self.log.segment
        existed = self.chain.sealed[place - 1].leader_epoch if place else epoch
        return existed, max(following.first_offset, self.log_start_offset)

    async def written_ms(self, segment: SealedSegment) -> int:
        """When a sealed segment's file was written. Raises KafkaStorageError."""
        if not self.chain.holds(segment):
            return await self.shared.elsewhere.written_ms(self, segment)
        path = self.log.folder.file(segment.id, LOG, segment.generation)
        try:
            return await self.shared.searches.run(partial(self.shared.files.modified_ms, path))
        except OSError as error:
            raise KafkaStorageError(str(error)) from error

    def open_written_ms(self) -> int | None:
        """When the open segment's file was last written. None if it has no records, or its file is missing."""
        log = self.log
        try:
            return self.shared.files.modified_ms(log.file.path) if log.position else None
        except FileNotFoundError:
            return None

    def is_open_past(self, timestamp: int) -> bool:
        """Whether the open segment has records, and all of them are older than `timestamp` (ms).

        Without timestamps, they are as old as their file. Raises OSError.
        """
        log = self.log
        if log.end_offset == log.segment.first_offset:
            return False
        newest_ms = log.indexes.max_timestamp if log.indexes.max_timestamp >= 0 else self.open_written_ms()
        return newest_ms is not None and newest_ms < timestamp

    def move_log_start(self, offset: int) -> list[SealedSegment]:
        """Advance the log start to `offset`. Removes the sealed segments before it, and returns their metadata.

        Nothing happens for an offset below the current start. The files are removed in the background.
        """
        if offset < self.log_start_offset:
            return []
        self.log_start_offset = offset
        dropped = self.chain.drop_below(offset)
        if dropped:
            work = partial(_remove_segments, self.shared.files, self.log, dropped)
            self.shared.removals.add(f"removing segments of {self}", work, self._config.file_delete_delay_ms)
        return dropped

    def compacted(self, segment_id: int, segment: SealedSegment | None) -> None:
        """Switch reads to a sealed segment's new generation. None means that nothing is left of it."""
        place = place_of(self.chain.sealed, segment_id)
        if place is None:
            return
        old = self.chain.sealed[place]
        if segment is None:
            self.chain.remove(place)
            work = partial(_remove_segments, self.shared.files, self.log, [old])
        else:
            self.chain.replace(place, segment)
            work = partial(self.log.folder.remove_log, old.id, old.generation)
        what = f"removing generation {old.generation} of {self}:{old.id}"
        self.shared.removals.add(what, work, self._config.file_delete_delay_ms)

    def moved(self, segment: SealedSegment) -> None:
        """Switch reads to a sealed segment's new holders. The inventory removes a copy that isn't needed."""
        place = place_of(self.chain.sealed, segment.id)
        if place is not None:
            self.chain.replace(place, segment)

    def load(self) -> None:
        """Load what a clean stop left of the open segment. Raises KafkaStorageError."""
        if self.unloaded is not None:
            try:
                self._load(self.unloaded)
            except OSError as error:
                self.cannot_load = True
                raise KafkaStorageError(f"the files of {self} can't be read: {error}") from error
            self.unloaded = None

    def _load(self, point: RecoveryPoint) -> None:
        shared, log = self.shared, self.log
        recovery = LogRecovery(shared.files, log, self.producers, self.chain.sealed, shared.clock.now_ms())
        recovery.trust(point)
        if recovery.recovery.rebuilt:
            logger.warning("%s: rebuilt from the log: %s", log.file.path, ", ".join(recovery.recovery.rebuilt))


def _remove_segments(files: Files, log: OpenLog, segments: Sequence[SealedSegment]) -> None:
    """On the file thread, remove sealed segments that lie before the open one. Raises OSError."""
    if log.unwritten_producers is not None:  # it can't be rebuilt without them
        save_producers(files, log, log.unwritten_producers)
    log.folder.remove_segments((segment.id, segment.generation) for segment in segments)

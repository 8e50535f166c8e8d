"""Recovers an open segment's log at startup: finds its end, and rebuilds its indexes and producer state.

After a clean shutdown the end is known, and nothing is scanned. After a crash, the log is scanned from its last
checkpoint. A *torn tail* is an unfinished write at the end, and is truncated. Bad bytes that had been synced are
*corruption*, and are *set aside*: moved to a folder for the operator. `recovery_table.judge` tells the two apart. The
checkpoint, the index, the journal and the record of the last shutdown are the *proofs* of how much was synced.
"""

import logging
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header
from walrusmq.protocol.records.scan import CorruptLog, Read, scan_headers
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.recovery_table import Verdict, judge
from walrusmq.runtime.disk.whole_files import opened, write_exactly
from walrusmq.segments.log.abort_files import find_aborts, read_aborts
from walrusmq.segments.log.checkpoint import RecoveryPoint, read_checkpoint
from walrusmq.segments.log.corruption import (
    COPY_BYTES,
    ByteRange,
    describe_missing,
    end_of_intact,
    find_corruption,
    is_whole,
    may_be_unwritten,
    remove_ranges,
    scan_intact,
)
from walrusmq.segments.log.index_files import IndexFiles
from walrusmq.segments.log.indexes import MAX_RELATIVE_OFFSET
from walrusmq.segments.log.offset_floors import raise_floor, read_floor
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import ABORTS, CHECKPOINT, INDEXES, LOG
from walrusmq.segments.log.producer_files import load_producers
from walrusmq.segments.log.producer_snapshots import decode_snapshot, encode_snapshot
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.scanner import LogPlace, header_at, scan_log
from walrusmq.segments.log.set_aside import DELETE_ADVICE
from walrusmq.segments.log.transactions import marker_at
from walrusmq.segments.segment import NO_TIMESTAMP, SealedSegment

logger = logging.getLogger("walrusmq.segments")

UNKNOWN_ENTRIES = 2**30
"""How many offsets are skipped if the headers at a log's end are unreadable.

It exceeds any plausible number of lost records, so that no offset is used twice.
"""


@dataclass(slots=True)
class Recovery:
    """What recovery found in a partition's open segment, and what it repaired."""

    was_clean: bool
    """Whether the segment's exact end was known, so that no scan was needed."""
    needs_rollover: bool = False
    """Whether acknowledged entries may be missing. A new epoch must then signal that to consumers."""
    scanned_bytes: int = 0
    cut_bytes: int = 0
    cut_reason: str = ""
    corrupt_bytes: int = 0
    """The corrupt bytes before intact batches, which were set aside."""
    verdict: Verdict = Verdict.WHOLE
    rebuilt: list[str] = field(default_factory=list)
    """Files that were missing or wrong and have been rebuilt from the log."""

    def __str__(self) -> str:
        parts = [f"{self.scanned_bytes} bytes scanned"]
        if self.corrupt_bytes:
            parts.append(f"{self.corrupt_bytes} set aside as damaged")
        if self.cut_bytes:
            parts.append(f"{self.cut_bytes} cut at the end ({self.cut_reason})")
        if self.rebuilt:
            parts.append(f"rebuilt: {', '.join(self.rebuilt)}")
        return ", ".join(parts)


@dataclass(eq=False, repr=False)
class LogRecovery:
    """Recovers one open log, and fills its producer state."""

    _files: Files
    _log: OpenLog
    _producers: Producers
    _sealed: Sequence[SealedSegment]
    """The partition's earlier segments."""
    _now_ms: int
    has_lost_power: bool = False
    """Whether unsynced writes may have reached the disk only in part, and out of order."""
    synced_bytes: int = 0
    """How much of the log was synced, according to the journal or the last shutdown."""
    log_start_offset: int = sys.maxsize
    """The log may have skipped ahead to this offset.

    Any other gap before its last batch is corruption, unless `PartitionFolder.allows_gaps` is true for the log.
    """
    uploaded_end: RecoveryPoint | None = None
    """The object store has the log up to here. Corruption before it stays in place, and is repaired after a rollover.

    The point lacks the producer state.
    """

    def __post_init__(self) -> None:
        self._folder = self._log.folder
        self._path = self._log.file.path
        self._synced_offset = 0
        """The offsets below this are known to have been used. They are never reused, even if their records are lost."""
        self.recovery = Recovery(was_clean=False)

    def trust(self, point: RecoveryPoint) -> None:
        """Load the indexes, aborts and producer state of a log that is known to end at `point`. Raises OSError."""
        if not point.position:
            self._producers.restore(decode_snapshot(point.producers))
            return
        with opened(self._files, self._path) as fd:
            self._begin_at(point, partial(self._files.pread, fd))

    def check_size(self) -> Verdict:
        """Whether the log is missing or short. The log's content isn't read. Raises OSError."""
        size = self._files.size_of(self._path)
        self._gather_proofs()
        return self._judge(size, size or 0)

    def _gather_proofs(self) -> RecoveryPoint | None:
        """Find out how much of the log was synced. Returns its checkpoint."""
        segment = self._log.segment
        point = read_checkpoint(self._files, self._folder, segment.id, segment.first_offset)
        if point is not None:
            self.synced_bytes = max(self.synced_bytes, point.position)
            self._synced_offset = point.end_offset
        if self._path == self._folder.file(segment.id, LOG):  # a compacted log has indexes of its own
            self.synced_bytes = max(self.synced_bytes, self._log.index_files.synced_bytes())
        return point

    def _judge(self, size: int | None, intact: int, *, is_followed: bool = False) -> Verdict:
        segment_id = self._log.segment.id
        # The first log and the file with the topic's name are created without a sync. After a power loss, the name file
        # therefore doesn't prove that the log existed.
        has_existed = size is None and (segment_id > 1 or not self.has_lost_power) and self._folder.had_log(segment_id)
        return judge(size, intact, synced_bytes=self.synced_bytes, has_existed=has_existed, is_followed=is_followed)

    def recover(self) -> None:
        """`scan` a partition's last log, and skip the offsets that an earlier start has found lost. Raises OSError."""
        log = self._log
        segment = self._log.segment
        floor = 0 if segment.is_replicated else read_floor(self._files, self._folder, segment.id)
        self.scan()
        if floor <= log.end_offset:
            return

        if not self.recovery.verdict.is_loss:
            self.recovery.verdict = Verdict.SHORT
            self._folder.allow_gaps(segment.id)
            logger.error(
                "%s (%s) lost its records from offset %d on, as an earlier recovery found. It continues after a gap",
                self._path,
                self._folder.topic,
                log.end_offset,
            )
        log.skip_to(min(floor, segment.first_offset + MAX_RELATIVE_OFFSET))

    def scan(self, limit: int | None = None, *, from_start: bool = False) -> None:
        """Find out where the log ends, deal with what is torn or corrupt, and sync it.

        With `limit`, only the log before that position is scanned, and the log's file isn't changed. That is used after
        a failed sync, and by `scan_prefix`. With `from_start`, the scan doesn't skip to the checkpoint. Raises OSError.
        """
        log = self._log
        size = self._files.size_of(self._path)
        point = self._gather_proofs()
        end = min(size or 0, sys.maxsize if limit is None else limit)

        if size is None:
            self._record_verdict(self._judge(None, 0), 0)
            self._load_producers()
            self._files.sync_folder(self._folder.path)
            log.skip_to(0 if log.segment.is_replicated else self._synced_offset)
            return

        with opened(self._files, self._path) as fd:
            read = partial(self._files.pread, fd)
            if point is None or point.position > end or from_start:
                self._load_producers()
            else:
                self._begin_at(point, read)

            begin = log.position
            place = self._place(end)
            self._scan_from_here(read, place)
            if (uploaded := self.uploaded_end) is not None and log.position < uploaded.position <= end:
                self._skip_uploaded(uploaded, read)
                self._scan_from_here(read, place)

            corruption = find_corruption(read, log.position, end, log.end_offset, place)
            is_followed = bool(corruption) and not self._may_be_torn(read, corruption[0])
            if not corruption and self._misplaced_last(read, end) is not None:
                is_followed = not self._may_be_torn(read, ByteRange(log.position, log.position + HEADER_BYTES))
            self._record_verdict(self._judge(end, log.position, is_followed=is_followed), end)

            corruption = self._unusable(read, corruption, end) if limit is None else []
            if corruption:
                missing = self._describe_missing(read, corruption, end)
                self._prepare_gap(self._synced_offset)
            if limit is None and not corruption:
                self._finish(fd, begin, size)

        if corruption:
            self._scan_without(corruption, begin, missing)
        log.synced_to(log.end_offset, log.position, log.indexes.max_timestamp)
        if limit is None:
            log.skip_to(self._synced_offset)

    def _skip_uploaded(self, uploaded: RecoveryPoint, read: Read) -> None:
        """Continue the scan behind corruption that the object store can repair."""
        log = self._log
        logger.warning(
            "%s (%s) is damaged at byte %d (%s), and will be repaired from the object store",
            self._path,
            self._folder.topic,
            log.position,
            self.recovery.cut_reason,
        )

        place = LogPlace.of_open(log.segment, uploaded.end_offset, uploaded.position)
        for position, header in scan_intact(read, uploaded.position, place):
            if position >= log.position:
                self._producers.observe(header, self._now_ms, marker_at(read, position, header))

        producers = encode_snapshot(self._producers.snapshot(self._now_ms))
        self._begin_at(replace(uploaded, producers=producers), read)
        log.is_corrupt = True
        self.recovery.needs_rollover = True
        self.recovery.cut_bytes = 0
        self.recovery.cut_reason = ""

    def scan_prefix(self, *, from_start: bool = False) -> bool:
        """For a replicated segment: find the end of the intact batches at the log's start, and change nothing.

        Returns whether batches that were acknowledged may be missing. A torn tail doesn't count, because it was never
        acknowledged. Raises OSError.
        """
        self.scan(limit=self._files.size_of(self._path) or 0, from_start=from_start)
        log = self._log
        if self.recovery.verdict.is_loss or self._folder.is_unsynced(log.segment.id):
            return True
        left = self.recovery.cut_bytes
        if left < HEADER_BYTES or self.has_lost_power:
            return False
        # A killed process leaves only a partial batch, so a bad one of full length counts as a loss.
        with opened(self._files, self._path) as fd:
            return parse_header(self._files.pread(fd, HEADER_BYTES, log.position)).size_bytes <= left

    def cut_to_prefix(self, *, is_kept: bool) -> None:
        """Truncate the log where `scan_prefix` stopped, and sync it.

        With `is_kept`, the removed bytes are set aside. Raises OSError.
        """
        log = self._log
        size = self._files.size_of(self._path)
        if self.recovery.verdict.is_loss:
            self._remove_proofs()
        if size is None:
            return

        if is_kept and log.position < size:
            remove_ranges(self._files, self._path, [ByteRange(log.position, size)], self._folder.path_aside(self._path))
        with opened(self._files, self._path) as fd:
            self._finish(fd, log.checkpoint_position, size)

    def _remove_proofs(self) -> None:
        """Remove the checkpoint and the indexes, because they describe bytes that the log no longer has."""
        for suffix in (CHECKPOINT, *INDEXES):
            self._folder.remove_file(self._log.segment.id, suffix)

    def _place(self, size_bytes: int) -> LogPlace:
        segment = self._log.segment
        place = LogPlace.of_open(segment, segment.first_offset + MAX_RELATIVE_OFFSET + 1, size_bytes)
        if segment.is_replicated or self._folder.allows_gaps(segment.id):
            return place
        return place._replace(max_last_gap_offset=self.log_start_offset)

    def _misplaced_last(self, read: Read, end: int) -> BatchHeader | None:
        """The log's last batch, if the scan has stopped there only because of its offset or epoch."""
        position = self._log.position
        header = header_at(read, position, end)
        return header if header and position + header.size_bytes == end and is_whole(read, position, end) else None

    def _may_be_torn(self, read: Read, bad: ByteRange) -> bool:
        """Whether a power loss explains these bad bytes.

        Disks write unsynced sectors in any order, so intact batches may follow a hole.
        """
        return self.has_lost_power and bad.start >= self.synced_bytes and may_be_unwritten(read, bad)

    def _unusable(self, read: Read, corruption: list[ByteRange], end: int) -> list[ByteRange]:
        """The ranges to set aside. If the last one reaches the end, the offsets in it won't be used again.

        Batches behind a hole that a power loss has left were never acknowledged, so their producers resend them. Those
        batches are removed from the log too, which keeps the records in order. They are set aside instead of deleted,
        because a sector that was zeroed after a sync looks the same as such a hole.
        """
        start = self._log.position
        segment_id = self._log.segment.id
        if not corruption and self.recovery.verdict is Verdict.CORRUPT:
            if (last := self._misplaced_last(read, end)) is not None and not self._folder.allows_gaps(segment_id):
                self._synced_offset = max(self._synced_offset, self._log.end_offset + last.last_offset_delta + 1)
            else:
                self._skip_offsets(read, start, end, self._log.end_offset)
            return [ByteRange(start, end)]

        for place, bad in enumerate(corruption):
            if self._may_be_torn(read, bad):
                self._skip_offsets(read, corruption[-1].end, end, self._log.end_offset, may_be_torn=True)
                return [*corruption[:place], ByteRange(bad.start, end)]
        return self._with_synced_tail(read, corruption, end) if corruption else []

    def _with_synced_tail(self, read: Read, corruption: list[ByteRange], end: int) -> list[ByteRange]:
        """Add the bad bytes behind the last intact batch, if they were synced. Otherwise they are a torn tail."""
        tail, tail_offset = end_of_intact(read, self._log.position, end, self._log.end_offset, self._place(end))
        if judge(end, tail, synced_bytes=self.synced_bytes) is not Verdict.CORRUPT:
            return corruption

        self._skip_offsets(read, tail, end, tail_offset)
        return [*(bad for bad in corruption if bad.start < tail), ByteRange(tail, end)]

    def _skip_offsets(self, read: Read, position: int, end: int, end_offset: int, *, may_be_torn: bool = False) -> None:
        """Make sure that the offsets of the batches at or after `position` aren't reused, judging by their headers.

        None of them can begin before `end_offset`.
        """
        unknown = end_offset + UNKNOWN_ENTRIES
        try:
            for _, header in scan_headers(read, position, end):
                if not end_offset <= header.base_offset <= header.last_offset < unknown:
                    raise CorruptLog(position, "an offset that doesn't fit")
                end_offset = header.last_offset + 1
        except CorruptLog:
            end_offset = end_offset if may_be_torn else unknown
        self._synced_offset = max(self._synced_offset, end_offset)

    def _describe_missing(self, read: Read, corruption: list[ByteRange], end: int) -> str:
        """Name the offsets in these ranges, without those of a torn tail."""
        log = self._log
        place = self._place(end)
        if (following := header_at(read, corruption[-1].end, end)) is None:
            place = place._replace(end_offset=self._synced_offset)
        else:
            end = corruption[-1].end + following.size_bytes
            place = place._replace(end_offset=following.last_offset + 1)
        return describe_missing(read, log.position, end, log.end_offset, place)

    def _scan_without(self, corruption: list[ByteRange], begin: int, missing: str) -> None:
        """Remove the corrupt ranges, and resume the scan at the first of them. `missing` names their offsets."""
        log = self._log
        files = self._files
        recovery = self.recovery
        kept_path = self._folder.path_aside(self._path)
        corrupt_at = log.position
        last_offset = log.end_offset - 1
        reason = recovery.cut_reason
        reaches_end = corruption[-1].end == files.size_of(self._path)

        remove_ranges(files, self._path, corruption, kept_path)
        if corrupt_at < self.synced_bytes:
            self._remove_proofs()

        recovery.cut_bytes = 0
        recovery.cut_reason = ""
        self.log_start_offset = sys.maxsize  # the mark that allows the new gaps may be missing on a full disk
        with opened(files, self._path) as fd:
            size = files.size(fd)
            self._scan_from_here(partial(files.pread, fd), self._place(size))
            self._finish(fd, begin, size)

        recovery.corrupt_bytes = sum(batch_range.end - batch_range.start for batch_range in corruption)
        if self.has_lost_power and reaches_end and recovery.verdict is Verdict.TORN:
            consequence = "what followed them may not have been synced before the power loss, and is kept there too"
        else:
            consequence = f"consumers skip {missing}"
        logger.error(
            "%s (%s) is damaged at byte %d, after offset %d (%s): %d bytes can't be read and are kept in %s; %s. %s",
            self._path,
            self._folder.topic,
            corrupt_at,
            last_offset,
            reason,
            recovery.corrupt_bytes,
            kept_path,
            consequence,
            DELETE_ADVICE,
        )

    def _finish(self, fd: int, begin: int, size: int) -> None:
        """Cut a torn tail, and sync what was found at or after `begin`. If an earlier sync failed, rewrite that first.

        After a failed sync, the kernel marks the pages as clean, so the next sync would succeed without writing them.
        """
        if self._log.position < size:
            self._files.ftruncate(fd, self._log.position)

        segment_id = self._log.segment.id
        has_failed = self._folder.is_unsynced(segment_id)
        if has_failed:
            for position in range(begin, self._log.position, COPY_BYTES):
                piece = self._files.pread(fd, min(COPY_BYTES, self._log.position - position), position)
                write_exactly(self._files, fd, piece, position)
            self.recovery.rebuilt.append("data that a failed sync may have lost")

        self._folder.sync_log(fd, segment_id)
        self._files.sync_folder(self._folder.path)
        if has_failed:
            self._folder.unmark_unsynced(segment_id)

    def _record_verdict(self, verdict: Verdict, size: int) -> None:
        """Record the verdict, and log a short or missing file.

        For a replicated segment, other replicas may have the records, so the caller of `scan_prefix` reports it.
        """
        self.recovery.verdict = verdict
        if verdict not in (Verdict.SHORT, Verdict.MISSING) or self._log.segment.is_replicated:
            return
        self._prepare_gap(max(self._log.end_offset, self._synced_offset) + UNKNOWN_ENTRIES)
        if self._synced_offset:
            what = f"has {size} bytes, and {self.synced_bytes} were synced: at least the entries up to offset "
            what += f"{self._synced_offset - 1} are lost"
        elif verdict is Verdict.SHORT:
            what = f"has {size} bytes, and at least {self.synced_bytes} were synced: its last records are lost"
        else:
            what = f"is gone, with all its records from offset {self._log.segment.first_offset} on"
        logger.error("%s (%s) %s. If there is a copy of the file, keep it", self._path, self._folder.topic, what)

    def _prepare_gap(self, floor: int) -> None:
        """Store what the next recovery must know about a loss. Call this before the log or its proofs change."""
        if floor > self._log.end_offset:
            raise_floor(self._files, self._folder, self._log.segment.id, floor)
        self._folder.allow_gaps(self._log.segment.id)

    def _load_producers(self) -> None:
        if load_producers(self._files, self._log, self._sealed, self._producers, self._now_ms):
            self.recovery.rebuilt.append("producers")

    def _begin_at(self, point: RecoveryPoint, read: Read) -> None:
        log = self._log
        log.resume(point)
        log.index_files = IndexFiles(self._files, self._folder, log.segment.id)
        log.indexes, covered = log.index_files.load(log.segment.first_offset, point.position)
        if log.index_files.are_behind(point.position):
            self.recovery.rebuilt.append("indexes")
        if covered < point.position:
            _complete_indexes(log, read)
        log.indexes.max_timestamp = point.max_timestamp
        self._producers.restore(decode_snapshot(point.producers))
        if log.transactions.abort_count:
            self._load_aborts(point, read)

    def _load_aborts(self, point: RecoveryPoint, read: Read) -> None:
        """Load the aborted transactions from their file, or else from the log.

        If both are corrupt, read_committed reads fail until the segment is repaired.
        """
        transactions = self._log.transactions
        aborts = read_aborts(self._files, self._folder.file(point.segment_id, ABORTS), point.position, point.end_offset)
        if aborts is None or len(aborts) != transactions.abort_count:
            try:
                aborts = find_aborts(read, point.position, self._log.place(), transactions.crossing)
            except CorruptLog as corruption:
                self._log.is_corrupt = True
                logger.error("%s is damaged, and its aborted transactions can't be found: %s", self._path, corruption)
                return
            self.recovery.rebuilt.append("aborted transactions")
        transactions.aborts = aborts

    def _scan_from_here(self, read: Read, place: LogPlace) -> None:
        log = self._log
        recovery = self.recovery
        begin = log.position
        end = place.size_bytes

        try:
            for position, header in scan_log(read, begin, end, log.end_offset, place):
                marker = marker_at(read, position, header)
                if not position:
                    log.started_ms = started_ms(header.max_timestamp, self._now_ms)
                log.indexes.add_batch(header.base_offset, position, header.max_timestamp)
                log.transactions.observe(header, marker)
                self._producers.observe(header, self._now_ms, marker)
                log.position = position + header.size_bytes
                log.end_offset = log.plain_offset = header.last_offset + 1
        except CorruptLog as corruption:
            recovery.cut_reason = corruption.reason
            recovery.cut_bytes = end - log.position

        recovery.scanned_bytes += end - begin


def started_ms(first_timestamp: int, now_ms: int) -> int:
    """Estimate when a segment began from its first batch's timestamp, as Kafka does."""
    return now_ms if first_timestamp == NO_TIMESTAMP else min(first_timestamp, now_ms)


def _complete_indexes(log: OpenLog, read: Read) -> None:
    """Index the rest of the log. At corruption, log an error and stop: a failover or a read then starts the repair."""
    offset, begin = log.indexes.offsets.lookup_position(log.position)
    try:
        log.indexes.add_batches(scan_log(read, begin, log.position, offset, log.place()))
    except CorruptLog as corruption:
        log.is_corrupt = True
        logger.error("%s is damaged though it was synced, and that part can't be read: %s", log.file.path, corruption)

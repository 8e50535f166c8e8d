"""The log file of a sealed segment. It is checked against its metadata on first use. Its indexes load on demand.

The metadata is exact, so extra bytes in the file are ignored. A short or missing file is damaged. In a cluster, reads
wait until it is *mended*, which means repaired from another copy. Without another copy it is *salvaged*: the damaged
batches are removed, and consumers skip their offsets.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.scan import DamagedLog, Read
from walrusmq.runtime.background import Background, Pace
from walrusmq.runtime.backoff import Backoff
from walrusmq.runtime.clock import perf_counter
from walrusmq.runtime.files import Files
from walrusmq.segments.log.abort_files import find_aborts, read_aborts, write_aborts
from walrusmq.segments.log.damage import ByteRange, describe_missing, find_damage, remove_ranges
from walrusmq.segments.log.gaps import Gaps, load_gaps
from walrusmq.segments.log.handles import LogFile
from walrusmq.segments.log.index_files import IndexFiles
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import ABORTS, GAPS, PartitionFolder
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.set_aside import DELETE_ADVICE
from walrusmq.segments.log.transactions import NO_ABORTS, Aborts
from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.segments")

INLINE_REBUILD_BYTES = 256 << 10
"""If at most this much log must be scanned, an index is rebuilt during the read. Otherwise a thread rebuilds it."""
MAX_INDEX_CACHE_BYTES = 16 << 20
"""Enough for the indexes of several GB of log. Those of a 100 MB segment take up to 0.6 MB."""
FIRST_SALVAGE_RETRY_S = 1.0
LONGEST_SALVAGE_RETRY_S = 30.0
"""The first and the longest pause after a failed salvage.

Each attempt copies the whole log, so retries without a pause would keep filling a nearly full disk.
"""

ENTRY_OVERHEAD_BYTES = 1024
"""The memory that each cached index is charged on top of its entries, so that empty indexes count too."""


class IndexBeingRebuilt(KafkaStorageError):
    """The segment can be read again in a moment: its index is being rebuilt from the log, or the log is mended."""


ReportDamage = Callable[[PartitionFolder, SealedSegment, str], bool]
"""See `StoreResources.report_damage`."""


class _Rebuilt(NamedTuple):
    indexes: SegmentIndexes
    end_offset: int
    size_bytes: int
    damage: str | None = None
    """Describes the damage that stopped the rebuild, if any. No file was changed in that case."""


class _FailedSalvage(NamedTuple):
    reason: str
    retry_at_s: float
    backoff: Backoff


class SealedLog:
    """Opens a sealed segment's log and indexes on demand. With `is_suspect`, the first use verifies the whole log.

    It is called on the event loop's thread, except for rebuilds.
    """

    __slots__ = (
        "_background",
        "_cache",
        "_damage",
        "_failed_salvage",
        "_files",
        "_finding_aborts",
        "_folder",
        "_is_checked",
        "_is_closed",
        "_is_rebuilding",
        "_is_suspect",
        "_may_salvage",
        "_must_verify",
        "_report_damage",
        "end_offset",
        "file",
        "segment",
        "size_bytes",
    )

    def __init__(
        self,
        segment: SealedSegment,
        file: LogFile,
        folder: PartitionFolder,
        files: Files,
        cache: IndexCache,
        background: Background,
        report_damage: ReportDamage,
        *,
        is_suspect: bool = False,
    ) -> None:
        self.segment = segment
        self.file = file
        self._folder = folder
        self._files = files
        self._cache = cache
        self._background = background
        self._report_damage = report_damage
        self._damage: str | None = None
        self._may_salvage = False
        self._failed_salvage: _FailedSalvage | None = None
        self._must_verify = is_suspect
        self._is_checked = self._is_closed = False
        self._is_rebuilding = False
        self._is_suspect = False
        self._finding_aborts: asyncio.Future[Aborts] | None = None
        self.end_offset = segment.end_offset
        """The offset after the last readable one. This is the segment's end unless it is damaged."""
        self.size_bytes = segment.size_bytes
        """The bytes that can be read."""

    def indexes(self) -> SegmentIndexes:
        """Load the indexes. `end_offset` and `size_bytes` are accurate afterwards.

        Raises IndexBeingRebuilt during a long rebuild, and OSError for disk errors.
        """
        indexes = self._cache.get(self)
        if indexes is None:
            indexes = self._load()
            self._cache.put(self, indexes)
        return indexes

    def place(self) -> LogPlace:
        """Describe the offsets and the epoch that `scan_log` should expect. Raises the same errors as `indexes`."""
        return self._place(self.indexes().gaps, self.size_bytes)

    def aborts(self) -> Aborts:
        """The aborted transactions whose markers are in this log. Raises as `indexes`, and KafkaStorageError."""
        if not self.segment.abort_count:
            return NO_ABORTS
        indexes = self.indexes()
        if indexes.aborts is None:
            aborts = self._load_aborts()
            self._cache.remove(self)  # its size changes
            indexes.aborts = aborts
            self._cache.put(self, indexes)
        return indexes.aborts

    def mark_suspect(self) -> None:
        """A read found invalid data, so verify the whole log at the next read. This happens only once."""
        if not self._is_suspect:
            self._is_suspect = self._must_verify = True
            self._cache.remove(self)

    def repair(self) -> None:
        """After a scan has found damage, verify the whole log and request its repair or salvage. Raises OSError."""
        if not (self._is_rebuilding or self._is_closed):
            self._must_verify, self._is_checked = True, False
            self._cache.remove(self)
            with suppress(IndexBeingRebuilt):
                self.indexes()

    def adopt(self, log: OpenLog) -> None:
        """Adopt a newly sealed segment's open file and in-memory indexes, which match its metadata."""
        self.file = log.file
        self._is_checked = True
        log.indexes.gaps = log.place().gaps
        if log.transactions.has_all_aborts:
            log.indexes.aborts = log.transactions.aborts
        self._cache.put(self, log.indexes)

    def close(self) -> None:
        """Release the segment, which is no longer read."""
        self._is_closed = True
        self.file.close()
        self._cache.remove(self)

    def _place(self, gaps: Gaps | None, size_bytes: int) -> LogPlace:
        if size_bytes == self.segment.size_bytes:
            return LogPlace.of_sealed(self.segment, gaps)
        return LogPlace.of_sealed(self.segment, None)._replace(size_bytes=size_bytes)  # a salvage has left new gaps

    def _load(self) -> SegmentIndexes:
        if self._is_rebuilding:
            raise IndexBeingRebuilt(f"the index of {self.file.path} is being rebuilt")
        if (failed := self._failed_salvage) is not None and perf_counter() < failed.retry_at_s:
            raise OSError(f"{self.file.path} is damaged, and couldn't be salvaged: {failed.reason}")
        if self._damage is not None:
            self._wait_or_salvage(self._damage)
        if not self._is_checked or self._damage is not None:  # a repair may have set the file aside
            self._check_size()
        index_files = IndexFiles(self._files, self._folder, self.segment.id, self.segment.generation)
        indexes, covered = index_files.load(self.segment.first_offset, self.size_bytes)
        indexes.gaps = load_gaps(self._files, self.file.path, self.segment)
        if covered == self.size_bytes and not self._must_verify:
            indexes.max_timestamp = self.segment.max_timestamp
            return indexes
        if index_files.are_behind(self.size_bytes):
            logger.warning("%s: rebuilding its index from the log", self.file.path)
        if self._may_salvage:
            self.file.close()  # it may be replaced, which Windows refuses while it is open
        rebuild = partial(self._rebuild, index_files, indexes)
        if self.size_bytes - (0 if self._must_verify else covered) > INLINE_REBUILD_BYTES:
            self._is_rebuilding = True
            self._background.run(rebuild).add_done_callback(self._rebuild_ended)
            raise IndexBeingRebuilt(f"the index of {self.file.path} is being rebuilt")
        return self._apply_rebuild(rebuild()) or self._load()

    def _load_aborts(self) -> Aborts:
        segment = self.segment
        path = self._folder.file(segment.id, ABORTS, segment.generation)
        try:
            if self._finding_aborts is None:
                aborts = read_aborts(self._files, path, segment.size_bytes, segment.end_offset)
                if aborts is not None:
                    return aborts
                logger.warning("%s: rebuilding its aborted transactions from the log", self.file.path)
                if self.size_bytes <= INLINE_REBUILD_BYTES:
                    return self._rebuild_aborts(path, self.place())
                self._finding_aborts = self._background.run(partial(self._rebuild_aborts, path, self.place()))
            if not self._finding_aborts.done():
                raise IndexBeingRebuilt(f"the aborted transactions of {self.file.path} are being rebuilt")
            finding, self._finding_aborts = self._finding_aborts, None
            return finding.result()
        except DamagedLog as damage:
            self.mark_suspect()
            raise KafkaStorageError(f"{self.file.path} is damaged: {damage}") from damage

    def _rebuild_aborts(self, path: str, place: LogPlace) -> Aborts:
        """Rebuild the `.aborts` file from the log. Safe on any thread. Raises DamagedLog, OSError."""
        segment, size_bytes = self.segment, self.size_bytes
        with self._reading() as read:
            aborts = find_aborts(read, size_bytes, place, segment.crossing_aborts)
        if size_bytes < segment.size_bytes and len(aborts) < segment.abort_count:
            logger.error("%s may have lost abort markers: consumers may get aborted records from it", self.file.path)
        try:
            write_aborts(self._files, path, aborts, size_bytes, segment.end_offset)
        except OSError as error:
            logger.warning("%s couldn't be written: %s", path, error)
        return aborts

    def _wait_or_salvage(self, damage: str) -> None:
        """Report the damage. Raise IndexBeingRebuilt if the log will be mended, and otherwise allow a salvage."""
        if not self._may_salvage and self._report_damage(self._folder, self.segment, damage):
            raise IndexBeingRebuilt(f"{self.file.path} is being mended: {damage}")
        self._may_salvage = True

    def _check_size(self) -> None:
        size = self._files.size_of(self.file.path) or 0
        if size < self.size_bytes:
            self._wait_or_salvage(f"only {size} of its {self.size_bytes} bytes are there")
            logger.error(
                "%s is damaged: only %d of its %d bytes are there, and consumers skip the missing batches",
                self.file.path,
                size,
                self.size_bytes,
            )
            self.size_bytes = size
            self._must_verify = True
        self._is_checked = True

    def _rebuild(self, index_files: IndexFiles, indexes: SegmentIndexes) -> _Rebuilt:
        """Read the log, and rewrite its index files. Any thread may call this. Raises OSError."""
        if not self.size_bytes:
            return _Rebuilt(indexes, self.segment.first_offset, 0)
        if self._must_verify:
            index_files = IndexFiles(self._files, self._folder, self.segment.id, self.segment.generation)
            rebuilt = self._verify(self.size_bytes, indexes.gaps)
        else:
            rebuilt = _Rebuilt(indexes, self.end_offset, self.size_bytes, self._complete(indexes))
        try:
            if rebuilt.damage is None and index_files.are_behind(rebuilt.size_bytes):
                index_files.write(index_files.next_blocks(rebuilt.indexes, rebuilt.size_bytes, rebuilt.end_offset))
        except OSError as error:
            logger.warning("%s: its index couldn't be written: %s", self.file.path, error)
        return rebuilt

    def _complete(self, indexes: SegmentIndexes) -> str | None:
        """Index the rest of the log. Returns what is wrong with it, if anything."""
        (offset, begin), pace = indexes.offsets.floor_position(self.size_bytes), Pace()
        place = self._place(indexes.gaps, self.size_bytes)
        try:
            with self._reading() as read:
                for position, header in scan_log(read, begin, self.size_bytes, offset, place):
                    indexes.add_batch(header.base_offset, position, header.max_timestamp)
                    self._yield_to_loop(pace)
        except DamagedLog as damage:
            return str(damage)
        return None

    def _yield_to_loop(self, pace: Pace) -> None:
        if self._is_rebuilding:  # otherwise this is the loop's own thread
            pace.step()

    @contextmanager
    def _reading(self) -> Iterator[Read]:
        """Open the log with a separate descriptor, so that any thread can read it."""
        fd = self._files.open(self.file.path)
        try:
            yield partial(self._files.pread, fd)
        finally:
            self._files.close(fd)

    def _verify(self, size_bytes: int, gaps: Gaps | None) -> _Rebuilt:
        segment, place, pace = self.segment, self._place(gaps, size_bytes), Pace()
        indexes = SegmentIndexes(segment.first_offset)
        indexes.gaps = gaps
        end_offset, end_position = segment.first_offset, 0
        try:
            with self._reading() as read:
                for position, header in scan_log(read, 0, size_bytes, end_offset, place):
                    self._yield_to_loop(pace)
                    indexes.add_batch(header.base_offset, position, header.max_timestamp)
                    end_offset, end_position = header.last_offset + 1, position + header.size_bytes
        except DamagedLog as found:
            if not self._may_salvage:
                return _Rebuilt(indexes, end_offset, end_position, str(found))
            with self._reading() as read:
                damage = find_damage(read, end_position, size_bytes, end_offset, place)
                missing = describe_missing(read, end_position, size_bytes, end_offset, place)
            report = (
                f"{self.file.path} is damaged ({found}). Consumers of {self._folder.topic}-{self._folder.index} skip "
                f"{missing}. If a backup has this file with all {segment.size_bytes} bytes, stop the node and "
                "put it back, unless the topic is compacted"
            )
            if damage:
                return self._verify_without(damage, report)
            logger.error("%s", report)
        return _Rebuilt(indexes, end_offset, end_position)

    def _verify_without(self, damage: list[ByteRange], report: str) -> _Rebuilt:
        """Remove the damaged ranges, log the report, and verify the log again."""
        path = self.file.path
        try:
            kept_path = self._folder.path_aside(path)
            remove_ranges(self._files, path, damage, kept_path)
        except OSError as error:
            failed = self._failed_salvage
            backoff = failed.backoff if failed else Backoff(FIRST_SALVAGE_RETRY_S, LONGEST_SALVAGE_RETRY_S)
            self._failed_salvage = _FailedSalvage(str(error), perf_counter() + backoff.advance_s(), backoff)
            raise
        self._failed_salvage = None
        lost_bytes = sum(batch_range.end - batch_range.start for batch_range in damage)
        logger.error("%s. The %d damaged bytes are kept in %s. %s", report, lost_bytes, kept_path, DELETE_ADVICE)
        self._folder.remove_file(self.segment.id, GAPS, self.segment.generation)
        return self._verify(self._files.size_of(path) or 0, None)

    def _apply_rebuild(self, rebuilt: _Rebuilt) -> SegmentIndexes | None:
        if rebuilt.damage is not None:
            self._damage, self._must_verify = rebuilt.damage, True
            return None
        self.file.close()  # the log may have been written again
        self.end_offset, self.size_bytes = rebuilt.end_offset, rebuilt.size_bytes
        self._must_verify = False
        return rebuilt.indexes

    def _rebuild_ended(self, future: asyncio.Future[_Rebuilt]) -> None:
        self._is_rebuilding = False
        if future.cancelled():
            return
        error = future.exception()
        if error is not None:
            logger.error("%s: its index couldn't be rebuilt: %s", self.file.path, error)
        elif (indexes := self._apply_rebuild(future.result())) is not None:
            self._cache.put(self, indexes)
        else:
            try:
                self.repair()
            except OSError as failure:
                logger.error("%s is damaged, and can't be repaired: %s", self.file.path, failure)


class IndexCache:
    """An LRU cache. The newest entry is never evicted."""

    def __init__(self, max_bytes: int = MAX_INDEX_CACHE_BYTES) -> None:
        self._max_bytes = max_bytes
        self._indexes: OrderedDict[SealedLog, SegmentIndexes] = OrderedDict()
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._indexes)

    def get(self, log: SealedLog) -> SegmentIndexes | None:
        indexes = self._indexes.get(log)
        if indexes is not None:
            self._indexes.move_to_end(log)
        return indexes

    def put(self, log: SealedLog, indexes: SegmentIndexes) -> None:
        self.remove(log)
        self._indexes[log] = indexes
        self.size_bytes += _cost(indexes)
        while self.size_bytes > self._max_bytes and len(self._indexes) > 1:
            _, oldest = self._indexes.popitem(last=False)
            self.size_bytes -= _cost(oldest)

    def remove(self, log: SealedLog) -> None:
        indexes = self._indexes.pop(log, None)
        if indexes is not None:
            self.size_bytes -= _cost(indexes)


def _cost(indexes: SegmentIndexes) -> int:
    return indexes.size_bytes + ENTRY_OVERHEAD_BYTES

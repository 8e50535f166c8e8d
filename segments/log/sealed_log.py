"""The log file of a sealed segment. It is checked against its metadata on first use. Its indexes load on demand.

The metadata is exact, so extra bytes in the file are ignored. A short or missing file is corrupt. Corruption is
reported, and reads wait for the repair. If none is coming, as on a full disk, they skip the corrupt batches. The log is
never changed here.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import opened
from walrusmq.runtime.work.background import Background, Pace
from walrusmq.segments.log.abort_files import read_aborts, write_aborts
from walrusmq.segments.log.corruption import describe_missing, scan_intact
from walrusmq.segments.log.gaps import load_gaps
from walrusmq.segments.log.handles import LogFile
from walrusmq.segments.log.index_files import IndexFiles
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import ABORTS, PartitionFolder
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.transactions import NO_ABORTS, AbortFinder, Aborts, marker_at
from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.segments")

INLINE_REBUILD_BYTES = 256 << 10
"""If at most this much log must be scanned, an index is rebuilt during the read. Otherwise a thread rebuilds it."""
MAX_INDEX_CACHE_BYTES = 19 << 20
"""Enough for the indexes of several GB of log. Those of a 100 MB segment take up to 0.7 MB."""
THINNED_ENTRIES = 4096
"""When the cache is full, a larger index shrinks to this many entries (0.1 MB) before it is evicted."""
ENTRY_OVERHEAD_BYTES = 1024
"""The memory that each cached index is charged on top of its entries, so that empty indexes count too."""


class IndexBeingRebuilt(KafkaStorageError):
    """The segment can be read again in a moment: its index is being rebuilt from the log, or the log is repaired."""


type ReportCorruption = Callable[[PartitionFolder, SealedSegment, str], bool]
"""See `StoreResources.report_corruption`."""


class Run(NamedTuple):
    """Batches that follow each other in a log, without corruption between them. An intact log is one run."""

    first_offset: int
    end_offset: int
    end_position: int


@dataclass(slots=True, eq=False, repr=False)
class SealedLog:
    """Opens a sealed segment's log and indexes on demand.

    It is called on the event loop's thread. A long rebuild runs on another, and reads are refused until it has ended.
    """

    segment: SealedSegment
    file: LogFile
    _folder: PartitionFolder
    _files: Files
    _cache: IndexCache
    _background: Background
    _report_corruption: ReportCorruption
    must_verify: bool = False
    """Whether the next use verifies the whole log."""
    _corruption: str | None = None
    _skips_corruption: bool = False
    """Set once no repair is coming."""
    _runs: list[Run] | None = None
    _is_suspect: bool = False
    _is_rebuilding: bool = False
    _is_closed: bool = False

    def indexes(self) -> SegmentIndexes:
        """Load the indexes, and the aborted transactions.

        Raises IndexBeingRebuilt during a long rebuild, and OSError for disk errors.
        """
        indexes = self._cache.get(self)
        if indexes is None:
            indexes = self._load()
            self._cache.put(self, indexes)
        return indexes

    @property
    def is_intact(self) -> bool:
        """False once reads skip corrupt parts."""
        return self._runs is None

    def place(self) -> LogPlace:
        """Describe the offsets and the epoch that `scan_log` should expect. Raises the same errors as `indexes`."""
        return LogPlace.of_sealed(self.segment, self.indexes().gaps)

    def runs(self) -> list[Run]:
        """The parts of the log that can be read. Each begins with an index entry. Raises as `indexes`."""
        self.indexes()
        segment = self.segment
        return [Run(segment.first_offset, segment.end_offset, segment.size_bytes)] if self._runs is None else self._runs

    def aborts(self) -> Aborts:
        """The aborted transactions whose markers are in this log. Raises as `indexes`, and KafkaStorageError."""
        if not self.segment.abort_count:
            return NO_ABORTS
        indexes = self.indexes()
        if self._runs is not None:  # without its abort marker, a client would skip the producer's later records too
            raise KafkaStorageError(f"{self.file.path} is damaged, and its aborted transactions wait for its salvage")
        assert indexes.aborts is not None, "they are loaded with the indexes"
        return indexes.aborts

    def mark_suspect(self) -> None:
        """A read found invalid data, so verify the whole log at the next read. This happens only once."""
        if not self._is_suspect:
            self._is_suspect = self.must_verify = True
            self._cache.remove(self)

    def repair(self) -> None:
        """After a scan has found corruption, verify the whole log and request its repair. Raises OSError."""
        if not (self._is_rebuilding or self._is_closed):
            self.must_verify = True
            self._cache.remove(self)
            with suppress(IndexBeingRebuilt):
                self.indexes()

    def adopt(self, log: OpenLog) -> None:
        """Adopt a newly sealed segment's open file and in-memory indexes, which match its metadata."""
        self.file = log.file
        log.indexes.gaps = log.place().gaps
        if log.transactions.has_all_aborts:
            log.indexes.aborts = log.transactions.aborts
            self._cache.put(self, log.indexes)

    def close(self) -> None:
        """Release the segment, which is no longer read."""
        self._is_closed = True
        self.file.close()
        self._cache.remove(self)

    def _load(self) -> SegmentIndexes:
        if self._is_rebuilding:
            raise IndexBeingRebuilt(f"the index of {self.file.path} is being rebuilt")

        segment = self.segment
        files = self._files
        if self._corruption is None and (size := files.size_of(self.file.path) or 0) < segment.size_bytes:
            self._corruption = f"only {size} of its {segment.size_bytes} bytes are there"
        if self._corruption is not None and not self._skips_corruption:
            if self._report_corruption(self._folder, self.segment, self._corruption):
                raise IndexBeingRebuilt(f"{self.file.path} is being repaired: {self._corruption}")
            self._skips_corruption = True

        index_files = IndexFiles(files, self._folder, segment.id, segment.generation)
        indexes = SegmentIndexes(segment.first_offset)
        covered = 0
        if not (self.must_verify or self._skips_corruption):
            end = segment.size_bytes, segment.end_offset
            aborts = read_aborts(files, self._aborts_path(), *end) if segment.abort_count else None
            lacks_aborts = segment.abort_count and aborts is None
            if not lacks_aborts:
                indexes, covered = index_files.load(segment.first_offset, segment.size_bytes)
                indexes.aborts = aborts
            if lacks_aborts or index_files.are_behind(segment.size_bytes):
                what = "aborted transactions" if lacks_aborts else "index"
                logger.warning("%s: rebuilding its %s from the log", self.file.path, what)

        indexes.gaps = load_gaps(files, self.file.path, segment)
        if covered == segment.size_bytes:
            indexes.max_timestamp = segment.max_timestamp
            return indexes

        if self._skips_corruption:
            rebuild: Callable[[], SegmentIndexes | None] = partial(self._find_runs, indexes)
        else:
            rebuild = partial(self._rebuild, index_files, indexes)
        if segment.size_bytes - covered > INLINE_REBUILD_BYTES:
            self._is_rebuilding = True
            self._background.run(rebuild).add_done_callback(self._rebuild_ended)
            raise IndexBeingRebuilt(f"the index of {self.file.path} is being rebuilt")
        return rebuild() or self._load()

    def _rebuild(self, index_files: IndexFiles, indexes: SegmentIndexes) -> SegmentIndexes | None:
        """Verify and index the rest of the log, and write its index files. None if it is corrupt. Raises OSError."""
        place = LogPlace.of_sealed(self.segment, indexes.gaps)
        pace = Pace()
        offset, begin = indexes.offsets.lookup_position(place.size_bytes)
        lacks_aborts = self.segment.abort_count and indexes.aborts is None
        finder = AbortFinder(self.segment.crossing_aborts)

        try:
            with opened(self._files, self.file.path) as fd:  # not the loop's descriptor, which may be closed meanwhile
                read = partial(self._files.pread, fd)
                for position, header in scan_log(read, begin, place.size_bytes, offset, place):
                    indexes.add_batch(header.base_offset, position, header.max_timestamp)
                    if lacks_aborts:
                        finder.observe(header, marker_at(read, position, header))
                    self._yield_to_loop(pace)
        except CorruptLog as corruption:
            self._corruption = str(corruption)
            return None

        try:
            if lacks_aborts:
                indexes.aborts = finder.aborts
                write_aborts(self._files, self._aborts_path(), finder.aborts, place.size_bytes, place.end_offset)
            if index_files.are_behind(place.size_bytes):
                index_files.write(index_files.next_blocks(indexes, place.size_bytes, place.end_offset))
        except OSError as error:
            logger.warning("%s: its index couldn't be written: %s", self.file.path, error)

        self.must_verify = False
        return indexes

    def _aborts_path(self) -> str:
        return self._folder.file(self.segment.id, ABORTS, self.segment.generation)

    def _find_runs(self, indexes: SegmentIndexes) -> SegmentIndexes:
        """Index the intact batches of a corrupt log, in memory only. Raises OSError."""
        size = min(self._files.size_of(self.file.path) or 0, self.segment.size_bytes)
        if size < self.segment.size_bytes:  # releases up to 0.5.0 cut corruption out of a log, which left further gaps
            indexes.gaps = None

        runs: list[Run] = []
        place = LogPlace.of_sealed(self.segment, indexes.gaps)
        pace = Pace()
        missing = "the whole segment"
        if size:
            with opened(self._files, self.file.path) as fd:
                read = partial(self._files.pread, fd)
                for position, header in scan_intact(read, size, place):
                    self._yield_to_loop(pace)
                    first_offset = header.base_offset
                    if runs and runs[-1].end_position == position:
                        first_offset = runs.pop().first_offset
                    else:
                        indexes.offsets.next_position = position
                    indexes.add_batch(header.base_offset, position, header.max_timestamp)
                    runs.append(Run(first_offset, header.last_offset + 1, position + header.size_bytes))
                missing = describe_missing(read, 0, size, place.first_offset, place)

        if self._runs != runs:
            logger.error(
                "%s is damaged (%s). Consumers of %s-%d skip %s.",
                self.file.path,
                self._corruption,
                self._folder.topic,
                self._folder.index,
                missing,
            )
        self._runs = runs
        return indexes

    def _yield_to_loop(self, pace: Pace) -> None:
        if self._is_rebuilding:  # otherwise this is the loop's own thread
            pace.step()

    def _rebuild_ended(self, future: asyncio.Future[SegmentIndexes | None]) -> None:
        self._is_rebuilding = False
        if future.cancelled():
            return

        error = future.exception()
        if error is not None:
            logger.error("%s: its index couldn't be rebuilt: %s", self.file.path, error)
        elif (indexes := future.result()) is not None:
            self._cache.put(self, indexes)
        else:
            try:
                self.repair()
            except OSError as failure:
                logger.error("%s is damaged, and can't be repaired: %s", self.file.path, failure)


class IndexCache:
    """An LRU cache. The newest entry is never evicted.

    A large index is thinned first, or consumers with a backlog in many large segments would reload one for each read.
    """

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
            owner, oldest = self._indexes.popitem(last=False)
            self.size_bytes -= _cost(oldest)
            if len(oldest.offsets) > THINNED_ENTRIES and owner.is_intact:  # each of its `runs` needs an entry
                self._indexes[owner] = thin = oldest.thin_entries(THINNED_ENTRIES)
                self._indexes.move_to_end(log)
                self.size_bytes += _cost(thin)

    def remove(self, log: SealedLog) -> None:
        indexes = self._indexes.pop(log, None)
        if indexes is not None:
            self.size_bytes -= _cost(indexes)


def _cost(indexes: SegmentIndexes) -> int:
    return indexes.size_bytes + ENTRY_OVERHEAD_BYTES

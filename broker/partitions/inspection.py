"""Reads and checks one segment's files for ``walrusmq dump``. It needs no running node, and changes nothing."""

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header
from walrusmq.protocol.records.markers import Marker
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.system import PLAIN, native
from walrusmq.segments.log.abort_files import decode_aborts
from walrusmq.segments.log.corruption import next_whole_batch
from walrusmq.segments.log.index_files import Columns, decode_blocks
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.journal_files import JOURNAL_FILES, JournalFile, load_journal
from walrusmq.segments.log.partition_folder import ABORTS, INDEX, LOG, TIMES, TOPIC_NAME_FILE, parse_folder_name
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.transactions import NO_ABORTS, AbortFinder, Aborts, marker_at
from walrusmq.segments.restarts.folder_use import TOPICS_FOLDER
from walrusmq.segments.segment import NO_TIMESTAMP


class Batch(NamedTuple):
    """A batch whose checksum and offsets are right."""

    position: int
    header: BatchHeader
    marker: Marker | None = None


class Corruption(NamedTuple):
    """Bytes of a log that aren't batches."""

    position: int
    size_bytes: int
    reason: str


class IndexEntry(NamedTuple):
    """An entry of the offset index, and the entry of the time index beside it."""

    offset: int
    position: int
    max_timestamp_before: int | None


def logs_in(folder: Path) -> list[Path]:
    """The logs of all segments in a data folder, or in any folder inside one. macOS's ._ files aren't logs."""
    return sorted(path for path in folder.rglob(f"[!.]*.{LOG}") if parse_folder_name(path.absolute().parent.name))


class _ReadOnlyFiles(OsFiles):
    def open(self, path: str, /, *, create: bool = False) -> int:
        return shared_files.when_free(path, lambda: os.open(path, os.O_RDONLY | PLAIN))


def logs_behind_journal(path: Path) -> list[Path]:
    """List the logs at or below ``path`` that lack records which are in the journal. Raises OSError.

    The node's next start writes those records to the logs.
    """
    files = _ReadOnlyFiles()
    path = path.absolute()
    behind = []
    for topics in (path / TOPICS_FOLDER, path, *path.parents[:2]):
        if any((topics / name).is_file() for name in JOURNAL_FILES):
            for log in load_journal([JournalFile(files, str(topics / name)) for name in JOURNAL_FILES]).values():
                log_path = Path(log.place(files, str(topics))[1])
                if log_path.is_relative_to(path) and not log.is_in_log(files, str(topics)):
                    behind.append(log_path)
    return sorted(behind)


class Inspection:
    """Checks one segment. The totals and `problems` are complete once `scan` has ended. Any call may raise OSError."""

    def __init__(self, path: Path, fd: int) -> None:
        """``fd`` is the log at ``path``, open for reading."""
        self.path = path
        self.read = partial(native.pread, fd)
        self.size_bytes = os.fstat(fd).st_size
        self.topic = _contents(path.with_name(TOPIC_NAME_FILE)).decode(errors="replace") or None
        named = parse_folder_name(path.absolute().parent.name)
        self.partition = named[1] if named else None

        self.batches = self.records = 0
        self.first_offset: int | None = None
        self.last_offset: int | None = None
        self.problems: list[str] = []

        indexes = SegmentIndexes(0)
        offsets = indexes.offsets
        times = indexes.times
        self._load_index(INDEX, (offsets.relative_offsets, offsets.positions))
        self._load_index(TIMES, (times.timestamps, times.relative_offsets))
        self._indexed = dict(zip(offsets.positions, offsets.relative_offsets, strict=True))
        self._times = dict(zip(times.relative_offsets, times.timestamps, strict=True))

        self.aborts, self._aborts_end = self._load_aborts()
        """The aborted transactions in the `.aborts` file.

        An open segment has that file only after its first checkpoint.
        """
        self._base: int | None = None
        """The base offset of the indexes. Only the metadata stores it, but it can be derived from any entry."""

    def scan(self) -> Iterator[Batch | Corruption]:
        """Go through the log, and compare the indexes with it."""
        max_timestamp = NO_TIMESTAMP
        matching = 0
        finder = AbortFinder(self.aborts)

        for found in self._walk():
            if isinstance(found, Corruption):
                where = "at the end" if found.position + found.size_bytes == self.size_bytes else "before good batches"
                self.problems.append(
                    f"{found.size_bytes:,} bad bytes {where}, from position {found.position}: {found.reason}"
                )
            else:
                header = found.header
                if self._is_indexed(found, max_timestamp):
                    matching += 1
                max_timestamp = max(max_timestamp, header.max_timestamp)
                if found.position < self._aborts_end:
                    finder.observe(header, found.marker)

                self.batches += 1
                if found.marker is None:
                    self.records += header.record_count
                if self.first_offset is None:
                    self.first_offset = header.base_offset
                self.last_offset = header.last_offset
            yield found

        if wrong := len(self._indexed) - matching:
            self.problems.append(f"{wrong:,} of {len(self._indexed):,} index entries don't match a good batch")
        if wrong := len(set(self.aborts) ^ set(finder.aborts)):
            self.problems.append(f"the .{ABORTS} file and the log's markers differ in {wrong:,} of their aborts")

    def index(self) -> list[IndexEntry]:
        """The entries of the index files. Small segments have none."""
        base = self._base or 0
        return [IndexEntry(base + offset, at, self._times.get(offset)) for at, offset in self._indexed.items()]

    def _is_indexed(self, batch: Batch, max_timestamp_before: int) -> bool:
        offset = self._indexed.get(batch.position)
        if offset is None:
            return False
        if self._base is None:
            self._base = batch.header.base_offset - offset
        is_time_right = self._times.get(offset, max_timestamp_before) >= max_timestamp_before
        return is_time_right and self._base + offset == batch.header.base_offset

    def _walk(self) -> Iterator[Batch | Corruption]:
        position = next_offset = 0
        end = self.size_bytes
        header = parse_header(self.read(HEADER_BYTES, 0).ljust(HEADER_BYTES, b"\0"))

        while position < end:
            try:
                for at, header in scan_log(self.read, position, end, next_offset, LogPlace(0, None)):
                    batch = Batch(at, header, marker_at(self.read, at, header))
                    next_offset = header.last_offset + 1
                    yield batch
                return
            except CorruptLog as corruption:
                place = LogPlace(max(0, header.base_offset), None)  # a merged log has several epochs
                position = next_whole_batch(self.read, corruption.position, end, next_offset, place) or end
                yield Corruption(corruption.position, position - corruption.position, corruption.reason)

    def _load_aborts(self) -> tuple[Aborts, int]:
        data = _contents(self.path.with_suffix(f".{ABORTS}"))
        decoded = decode_aborts(data)
        if data and decoded is None:
            self.problems.append(f"the .{ABORTS} file is unusable: the node rebuilds it")
        # Ignore the file if it covers more than `size_bytes` of the log. A running node may have written it after that
        # size was read.
        return decoded if decoded is not None and decoded[1] <= self.size_bytes else (NO_ABORTS, 0)

    def _load_index(self, suffix: str, columns: Columns) -> None:
        data = _contents(self.path.with_suffix(f".{suffix}"))
        good_bytes, _ = decode_blocks(data, columns, self.size_bytes)
        if good_bytes < len(data):
            self.problems.append(f"the .{suffix} file is unusable from byte {good_bytes}: the node rebuilds it")


def _contents(path: Path) -> bytes:
    return shared_files.read_bytes(path) if path.is_file() else b""

"""The file I/O of repair: reads and verifies the local replica of a sealed log, and completes it from other replicas.

All calls are made on a thread, and may raise OSError.
"""

import errno
import logging
from contextlib import suppress
from functools import partial
from itertools import islice

from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.protocol.records.scan import CorruptLog, Read, scan_headers
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import opened, read_exactly, write_exactly, write_whole
from walrusmq.runtime.work.background import Pace
from walrusmq.segments.log.abort_files import write_aborts
from walrusmq.segments.log.corruption import ByteRange, remove_ranges
from walrusmq.segments.log.gaps import Gaps, decode_gaps, load_gaps
from walrusmq.segments.log.index_files import IndexFiles
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.partition_folder import (
    ABORTS,
    CHECKPOINT,
    GAPS,
    LOG,
    OF_A_LOG,
    PRODUCERS,
    PartitionFolder,
)
from walrusmq.segments.log.scanner import LogPlace, read_from, scan_log
from walrusmq.segments.log.transactions import AbortFinder, marker_at
from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.segments")

PART_BYTES = 1 << 20
"""How many bytes are read, sent or verified at a time."""
COPIED = (*OF_A_LOG, PRODUCERS)
"""The suffixes of the files that other nodes may read. Only the log is sure to exist."""


def read_part(files: Files, path: str, position: int, end: int | None) -> bytes:
    """The next part of a file, up to ``end`` if given. Empty past the end, or if the file doesn't exist."""
    size = PART_BYTES if end is None else min(PART_BYTES, end - position)
    try:
        with opened(files, path) as fd:
            return read_exactly(files, fd, size, position)
    except FileNotFoundError:
        return b""


def copied_path(folder: PartitionFolder, segment_id: int, generation: int, suffix: str) -> str:
    """Where one of a segment's files is."""
    return folder.file(segment_id, suffix, generation if suffix in OF_A_LOG else 0)


def first_offsets_in(files: Files, path: str) -> list[int]:
    """The offsets that tell which segment a log belongs to. Empty if it doesn't begin with an intact batch.

    No checksum covers the first batch's offset. So the second batch's is listed too, unless it confirms the first.
    """
    headers = []
    try:
        with suppress(CorruptLog), opened(files, path) as fd:
            for _, header in islice(scan_log(partial(files.pread, fd), 0, files.size(fd), 0, LogPlace(0, None)), 2):
                headers.append(header)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.EIO):
            raise
    is_confirmed = len(headers) == 2 and headers[1].base_offset == headers[0].last_offset + 1
    return [header.base_offset for header in headers[: 1 if is_confirmed else 2]]


def first_epoch_in(files: Files, path: str) -> int:
    """The leader epoch of a log's first batch, unverified. -1 if it has none."""
    data = read_part(files, path, 0, HEADER_BYTES)
    return parse_header(data).partition_leader_epoch if len(data) == HEADER_BYTES else -1


def is_of_another_segment(first_offsets: list[int], segment: SealedSegment) -> bool:
    """Whether a log that has this segment's name holds other records, judging by its `first_offsets_in`."""
    return bool(first_offsets) and not any(
        segment.first_offset <= offset < segment.end_offset for offset in first_offsets
    )


def cut(files: Files, path: str, size_bytes: int) -> None:
    """Truncate a log to its sealed size. Its modification time is kept, because retention may depend on it."""
    written_ms = files.modified_ms(path)
    with opened(files, path) as fd:
        files.ftruncate(fd, size_bytes)
    files.set_modified_ms(path, written_ms)


def set_aside_surplus(files: Files, folder: PartitionFolder, segment_id: int, end_offset: int, size_bytes: int) -> None:
    """Move the batches beyond a segment's sealed end to the set-aside folder, and log an error. Raises OSError.

    The first ``size_bytes`` are known to be sealed, and stay whatever their offsets say.
    """
    path = folder.file(segment_id, LOG)
    start = None
    with suppress(FileNotFoundError, CorruptLog), opened(files, path) as fd:
        size = files.size(fd)
        headers = scan_headers(partial(files.pread, fd), size_bytes, size)
        start = next((at for at, header in headers if header.base_offset >= end_offset), None)

    if start is not None:
        kept_path = folder.path_aside(path)
        written_ms = files.modified_ms(path)
        remove_ranges(files, path, [ByteRange(start, size)], kept_path)
        files.set_modified_ms(path, written_ms)
        logger.error(
            "%s (%s) has records from offset %d on, where the segment was sealed after an outage without this node's "
            "answer. They were never acknowledged, unless the other nodes' disks have lost them. They are kept in %s",
            path,
            folder.topic,
            end_offset,
            kept_path,
        )


def is_intact(files: Files, path: str, place: LogPlace) -> bool:
    """Whether a log can be read and verified up to `place.size_bytes`. Raises OSError unless the file is to blame."""
    try:
        with opened(files, path) as fd:
            pace = Pace()
            end = min(place.size_bytes, files.size(fd))
            for _ in scan_log(partial(files.pread, fd), 0, end, place.first_offset, place):
                pace.step()
    except CorruptLog:
        return False
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.EIO):
            raise
        end = 0
    return end == place.size_bytes


class SealedReplica:
    """Verifies a sealed log from start to end, and replaces its missing or corrupt batches.

    Call `check` until it reports a problem, then `add` bytes from another node, and repeat until `is_whole`. All
    replicas have the same bytes at the same positions, so intact batches after a corrupt one can stay.
    """

    def __init__(self, files: Files, folder: PartitionFolder, segment: SealedSegment) -> None:
        self._files = files
        self._folder = folder
        self._segment = segment

        self._indexes = SegmentIndexes(segment.first_offset)
        self._aborts = AbortFinder(segment.crossing_aborts)
        self._next_offset = segment.first_offset
        self._is_unsynced = False

        self._gaps: Gaps | None = None
        self._has_loaded_gaps = False
        self._copied_gaps = b""

        self.is_unreadable = False
        """Whether `check` has met a read error."""
        self.was_corrupt = False
        """Whether `check` has met a read error or corruption. A short file doesn't count: it may be a new replica."""

        self._pending = bytearray()
        """Bytes from another node that don't form a whole batch yet. They begin at `position`."""
        self.path = folder.log_of(segment)
        self.position = 0
        """The file is intact up to here."""

    @property
    def is_whole(self) -> bool:
        return self.position == self._segment.size_bytes

    @property
    def wanted_position(self) -> int:
        """Where the bytes for `add` begin."""
        return self.position + len(self._pending)

    def begin(self) -> None:
        """Call this before anything is added. A file that has the records of another segment is set aside."""
        files = self._files
        folder = self._folder
        segment = self._segment
        if is_of_another_segment(first_offsets_in(files, self.path), segment):
            folder.set_aside_unknown(segment.id, segment.generation)
        self._is_unsynced = folder.is_unsynced(segment.id)

    def lacks_gaps(self) -> bool:
        """Whether the log is compacted, and this node doesn't have its `gaps`."""
        return self._segment.generation > 0 and self._place().gaps is None

    def add_gaps(self, data: bytes) -> None:
        """Use another node's `.gaps` file, which lists the offsets that compaction removed. Invalid data is ignored."""
        if (gaps := decode_gaps(data, self._segment)) is not None:
            self._gaps = gaps
            self._has_loaded_gaps = True
            self._copied_gaps = data

    def write_unverified(self, position: int, data: bytes) -> None:
        """Store bytes that `check` must verify later."""
        if not position and not self._files.exists(self._folder.path):
            self._folder.create(self.path)
        with opened(self._files, self.path, create=not position) as fd:
            write_exactly(self._files, fd, data, position)

    def check(self) -> str | None:
        """Verify the file's next part. Returns what is wrong at `position`, if anything is."""
        files = self._files
        begin = self.position
        self._pending.clear()

        try:
            with opened(files, self.path) as fd:
                end = min(files.size(fd), self._segment.size_bytes)
                corruption = self._advance(partial(files.pread, fd), end, begin + PART_BYTES)
                self.was_corrupt |= corruption is not None and end == self._segment.size_bytes
                # Rewrite the bytes, because after a failed sync the kernel wrongly considers their pages clean.
                if self._is_unsynced:
                    write_exactly(files, fd, read_exactly(files, fd, self.position - begin, begin), begin)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EIO):
                raise
            self.is_unreadable = error.errno == errno.EIO
            self.was_corrupt |= self.is_unreadable
            return "the file is missing" if error.errno == errno.ENOENT else str(error)

        if corruption is None and self.position == begin and not self.is_whole:
            return f"only {end} of its {self._segment.size_bytes} bytes are there"
        return corruption

    def add(self, data: bytes) -> str | None:
        """Verify bytes from another node, and write the intact batches. Returns the corruption in them, if any."""
        pending = self._pending
        begin = self.position
        pending += data
        end = begin + len(pending)
        corruption = self._advance(read_from(pending, begin, self._read_intact), end, end)
        if self.position > begin:
            self.write_unverified(begin, bytes(pending[: self.position - begin]))
            del pending[: self.position - begin]

        left_bytes = self._segment.size_bytes - self.position
        is_cut_off = len(pending) < HEADER_BYTES or len(pending) < parse_header(pending).size_bytes <= left_bytes
        return None if is_cut_off and end < self._segment.size_bytes else corruption

    def forget_added(self) -> None:
        """Drop the bytes that make no whole batch yet, before another node is asked."""
        self._pending.clear()

    def finish(self, written_ms: int) -> None:
        """Truncate the complete log to its sealed size, sync it, and write its indexes.

        `written_ms` becomes the file's modification time, unless it is -1.
        """
        assert self.is_whole
        files = self._files
        folder = self._folder
        segment = self._segment

        if files.size_of(self.path) != segment.size_bytes:
            cut(files, self.path, segment.size_bytes)
        if written_ms >= 0:
            files.set_modified_ms(self.path, written_ms)
        with opened(files, self.path) as fd:
            folder.sync_log(fd, segment.id)

        index_files = IndexFiles(files, folder, segment.id, segment.generation)
        if index_files.are_behind(self.position):
            index_files.write(index_files.next_blocks(self._indexes, self.position, segment.end_offset))
        if segment.abort_count:
            path = folder.file(segment.id, ABORTS, segment.generation)
            write_aborts(files, path, self._aborts.aborts, self.position, segment.end_offset)
        if self._copied_gaps:
            write_whole(files, folder.file(segment.id, GAPS, segment.generation), self._copied_gaps)

        folder.remove_file(segment.id, CHECKPOINT)
        # Remove the mark of a failed sync only if the segment has a single log. The mark doesn't name a generation, and
        # only this generation was rewritten.
        if self._is_unsynced and [segment_id for segment_id, _ in folder.logs()].count(segment.id) == 1:
            folder.unmark_unsynced(segment.id)
        folder.sync()

    def _place(self) -> LogPlace:
        if not self._has_loaded_gaps:
            self._gaps = load_gaps(self._files, self.path, self._segment)
            self._has_loaded_gaps = True
        return LogPlace.of_sealed(self._segment, self._gaps)

    def _read_intact(self, size: int, position: int) -> bytes:
        return read_part(self._files, self.path, position, position + size) if position < self.position else b""

    def _advance(self, read: Read, end: int, enough: int) -> str | None:
        """Move `position` over intact batches, until it reaches ``enough``. Returns the corruption that stops it."""
        pace = Pace()
        segment = self._segment
        place = self._place()
        try:
            for at, header in scan_log(read, self.position, end, self._next_offset, place):
                after = at + header.size_bytes
                # Without a list of gaps, a jump in the offsets can only be checked against the next batch's header. So
                # stop until that header has arrived.
                is_doubtful = place.gaps is None and header.base_offset > self._next_offset
                if is_doubtful and after > end - HEADER_BYTES and end < segment.size_bytes:
                    break

                if segment.abort_count:
                    self._aborts.observe(header, marker_at(read, at, header))
                self._indexes.add_batch(header.base_offset, at, header.max_timestamp)
                self.position = after
                self._next_offset = header.last_offset + 1

                if after >= enough:
                    break
                pace.step()
        except CorruptLog as corruption:
            return str(corruption)
        return None

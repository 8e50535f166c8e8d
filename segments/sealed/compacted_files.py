"""The file I/O of compaction: reads a partition's sealed segments, and writes a new *generation* of each log.

It runs on a thread of its own. Existing files never change. A new generation gets new files, which take effect once the
metadata log records them. Files that are never recorded are removed later.
"""

import errno
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import chain, pairwise

from walrusmq._pickling import PicklableError
from walrusmq.protocol.records.header import BatchHeader, pack_place, parse_header
from walrusmq.protocol.records.markers import NO_NUMBER, Marker, encode_marker
from walrusmq.protocol.records.scan import CorruptLog, Read, scan_headers
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_exactly, write_exactly, write_whole
from walrusmq.runtime.work.background import Pace
from walrusmq.segments.log.abort_files import find_aborts, read_aborts, write_aborts
from walrusmq.segments.log.corruption import SECTOR_BYTES, describe_missing, scan_intact
from walrusmq.segments.log.gaps import Gaps, encode_gaps, load_gaps
from walrusmq.segments.log.index_files import IndexFiles
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.partition_folder import ABORTS, GAPS, LOG, PartitionFolder
from walrusmq.segments.log.scanner import LogPlace, read_batch, scan_log
from walrusmq.segments.log.transactions import NO_ABORTS, UNKNOWN_EPOCH, AbortFinder, Aborts, marker_at
from walrusmq.segments.log_config import FOREVER
from walrusmq.segments.sealed.compaction import CompactionRules, NewestOffsets, Outcomes, RetainedBatch, compact_batches
from walrusmq.segments.segment import NO_TIMESTAMP, Abort, SealedSegment, merge_pieces

WRITE_BYTES = 1 << 20
"""How much compacted data is buffered before it is written."""


def salvage(
    files: Files, folder: PartitionFolder, segment: SealedSegment, found: int, generation: int
) -> tuple[SealedSegment, int]:
    """Write the intact batches of the log of generation ``found`` as a new generation. Raises OSError.

    Returns the new generation's metadata, and how many bytes of the old log were left out. If the new size is 0, there
    is no new file. Lost abort markers are written again, because the aborted records would otherwise count as
    committed.
    """
    fd = files.open(folder.file(segment.id, LOG, found))
    try:
        size = min(files.size(fd), segment.size_bytes) if found == segment.generation else files.size(fd)
        stored = read_aborts(files, folder.file(segment.id, ABORTS, found), size, segment.end_offset)
        old = replace(segment, generation=found)
        intact_bytes = 0
        gaps = load_gaps(files, folder.log_of(old), old) if size == segment.size_bytes else None

        def batches() -> Iterator[RetainedBatch]:
            nonlocal intact_bytes
            place = LogPlace.of_sealed(segment, gaps)._replace(size_bytes=size)
            for kept in intact_batches(partial(read_readable, files, fd), place):
                intact_bytes += len(kept.data)
                yield kept
            if not intact_bytes:
                # If the disk can't read at all, raise instead of giving up the segment. The error may be temporary.
                files.pread(fd, SECTOR_BYTES, 0)

        new = write_salvaged(files, folder, segment, generation, batches(), stored, folder.log_of(old))
    finally:
        files.close(fd)
    return new, size - intact_bytes


def write_salvaged(
    files: Files,
    folder: PartitionFolder,
    segment: SealedSegment,
    generation: int,
    batches: Iterable[RetainedBatch],
    aborts: Aborts | None,
    dated_by: str,
) -> SealedSegment:
    """Write what is left of a segment, as `salvage` does. Without ``aborts``, only the metadata's are known.

    ``dated_by`` is the log whose modification time the new one gets. Raises OSError.
    """
    crossing = [abort for abort in segment.crossing_aborts if abort.marker_offset < segment.end_offset]
    waiting = deque(crossing if aborts is None else aborts)
    is_empty = True
    writer = _Writer(files, folder, segment, generation, waiting, dated_by)

    try:
        for kept in batches:
            while waiting and waiting[0].marker_offset <= kept.header.last_offset:
                if (abort := waiting.popleft()).marker_offset < kept.header.base_offset:
                    writer.add(_new_marker(abort, segment))
            writer.add(kept)
            is_empty = False

        if is_empty:
            writer.discard()
            return replace(segment, generation=generation, size_bytes=0)

        for abort in waiting:
            writer.add(_new_marker(abort, segment))
        return writer.finish()
    except BaseException:
        writer.discard()
        raise


def describe_loss(files: Files, folder: PartitionFolder, segment: SealedSegment, found: int) -> str:
    """Name the offsets that `salvage` leaves out of the log of generation ``found``. Raises OSError."""
    old = replace(segment, generation=found)
    fd = files.open(path := folder.log_of(old))
    try:
        size = min(files.size(fd), segment.size_bytes) if found == segment.generation else files.size(fd)
        place = LogPlace.of_sealed(segment, load_gaps(files, path, old) if size == segment.size_bytes else None)
        return describe_missing(partial(read_readable, files, fd), 0, size, segment.first_offset, place)
    finally:
        files.close(fd)


def _new_marker(abort: Abort, segment: SealedSegment) -> RetainedBatch:
    batch = bytearray(encode_marker(Marker(abort.producer_id, UNKNOWN_EPOCH, NO_NUMBER, False), NO_TIMESTAMP))
    pack_place(batch, 0, abort.marker_offset, parse_header(batch).batch_length, segment.epoch_at(abort.marker_offset))
    return RetainedBatch(bytes(batch), parse_header(batch), is_as_it_was=False)


def intact_batches(read: Read, place: LogPlace) -> Iterator[RetainedBatch]:
    """The batches of a log, without the corrupt ones. Raises OSError."""
    pace = Pace()
    for at, header in scan_intact(read, place.size_bytes, place):
        pace.step()
        try:
            yield RetainedBatch(read_batch(read, at, header), header, is_as_it_was=True)
        except CorruptLog as corruption:  # the next attempt may read it
            raise OSError(errno.EIO, str(corruption)) from corruption


def read_readable(files: Files, fd: int, size: int, position: int) -> bytes:
    """Read from a file, and return zeros for the sectors that the disk can't read."""
    try:
        return read_exactly(files, fd, size, position)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
    # Retry within the disk's own sectors. A piece that spans two of them would fail if either is bad.
    end = position + size
    borders = range(position - position % SECTOR_BYTES + SECTOR_BYTES, end, SECTOR_BYTES)
    if not borders:
        return bytes(size)
    return b"".join(read_readable(files, fd, after - at, at) for at, after in pairwise([position, *borders, end]))


def first_timestamp(files: Files, folder: PartitionFolder, segment: SealedSegment) -> int:
    """The largest timestamp (ms) of a segment's first batch. Raises OSError, CorruptLog."""
    if not segment.size_bytes:
        return NO_TIMESTAMP
    fd = files.open(folder.file(segment.id, LOG, segment.generation))
    try:
        _, header = next(scan_headers(partial(files.pread, fd), 0, segment.size_bytes))
    finally:
        files.close(fd)
    return header.max_timestamp


class RenumberedEpoch(PicklableError):
    """A segment can't be merged: an upgrade or a restore has changed its epoch since some batches were written."""

    def __init__(self, segment_id: int) -> None:
        super().__init__(f"segment {segment_id} has batches of another epoch")
        self.segment_id = segment_id


class CompactedFiles:
    """One partition's files in one round. `collect_keys` reads the new records, then `compact` rewrites each segment.

    Every call may raise OSError, CorruptLog, and WorkStopped after `pace.stop()`.
    """

    def __init__(
        self,
        files: Files,
        folder: PartitionFolder,
        rules: CompactionRules,
        pace: Pace,
        crossing: Aborts = NO_ABORTS,
    ) -> None:
        """`crossing` has the partition's aborted transactions that span segments, including the open segment."""
        self._crossing = crossing
        self._outcomes = Outcomes()
        self._files = files
        self._folder = folder
        self._rules = rules
        self._pace = pace
        self.expiry_ms = FOREVER
        """When the first of the tombstones that `compact` has kept may be removed."""

    def collect_keys(self, segments: Sequence[SealedSegment], from_offset: int, newest: NewestOffsets) -> None:
        """Collect keys starting at an offset, until the key map is full."""
        for segment in segments:
            self._enter(segment)
            for header, data in self._batches(segment):
                if header.last_offset < from_offset:
                    continue
                if not newest.has_room_for(header):
                    newest.settle(pause=self._pace.step)
                    return
                if self._outcomes.is_aborted(header):
                    newest.skip_batch(header)
                else:
                    newest.add_keys(header, data, self._rules.max_unpacked_bytes, self._pace.step)
        newest.settle(segments[-1].end_offset if segments else from_offset, self._pace.step)

    def compact(
        self, segment: SealedSegment, newest: NewestOffsets, generation: int, *, may_leave: bool
    ) -> SealedSegment | None:
        """Write a segment's next generation and return its metadata. Size 0 means empty, and None means unchanged.

        Unless `may_leave` allows the segment to be dropped, its last batch is kept, even without records. Call this for
        each segment in turn, starting with the partition's oldest.
        """
        writer = _Writer(self._files, self._folder, segment, generation, self._enter(segment))
        read_bytes = unchanged_bytes = 0
        is_over = True
        is_writing = False

        def batches() -> Iterator[bytes]:
            nonlocal read_bytes
            for _, data in self._batches(segment):
                read_bytes += len(data)
                yield data

        try:
            for kept in compact_batches(
                batches(), newest, self._rules, segment.end_offset - 1, self._pace.step, self._outcomes
            ):
                header = kept.header
                self.expiry_ms = min(self.expiry_ms, kept.expiry_ms)
                if header.record_count or header.is_control or self._rules.is_producers_end(header):
                    is_over = False
                if kept.is_as_it_was and unchanged_bytes + len(kept.data) == read_bytes:
                    unchanged_bytes = read_bytes  # most segments don't change, so nothing is written until one does
                    continue

                if not is_writing:
                    is_writing = True
                    self._copy_start(segment, unchanged_bytes, writer)
                writer.add(kept)

            if is_over and may_leave:
                writer.discard()
                return replace(segment, generation=generation, size_bytes=0)
            if unchanged_bytes == segment.size_bytes:
                return None

            if not is_writing:
                self._copy_start(segment, unchanged_bytes, writer)
            return writer.finish()
        except BaseException:
            writer.discard()
            raise

    def merge(self, pieces: Sequence[SealedSegment], generation: int) -> SealedSegment:
        """Write the pieces' batches into a new generation of the last, and return its metadata. Raises RenumberedEpoch.

        Only the empty batches are left out that marked the end of a piece.
        """
        aborts = [abort for piece in pieces if piece.abort_count for abort in self._aborts_of(piece)]
        writer = _Writer(self._files, self._folder, merge_pieces(pieces), generation, aborts)
        epochs = set()

        try:
            for piece in pieces:
                for header, data in self._batches(piece):
                    if header.partition_leader_epoch != piece.epoch_at(header.base_offset):
                        raise RenumberedEpoch(piece.id)
                    if header.record_count or self._rules.is_producers_end(header) or piece is pieces[-1]:
                        epochs.add(header.partition_leader_epoch)
                        writer.add(RetainedBatch(data, header, is_as_it_was=True))
            return replace(writer.finish(), epochs=merge_pieces(pieces, epochs).epochs)
        except BaseException:
            writer.discard()
            raise

    def _copy_start(self, segment: SealedSegment, size_bytes: int, writer: _Writer) -> None:
        with closing(self._batches(segment)) as batches:
            while size_bytes:
                header, data = next(batches)
                writer.add(RetainedBatch(data, header, is_as_it_was=True))
                size_bytes -= len(data)

    def _enter(self, segment: SealedSegment) -> Aborts:
        """Prepare for a segment's batches. Returns the aborts whose markers are in it."""
        own = self._aborts_of(segment) if segment.abort_count and segment.size_bytes else NO_ABORTS
        self._outcomes.enter(chain(own, self._crossing.overlapping(segment.end_offset, segment.end_offset)))
        return own

    def _aborts_of(self, segment: SealedSegment) -> Aborts:
        files = self._files
        path = self._folder.file(segment.id, ABORTS, segment.generation)
        aborts = read_aborts(files, path, segment.size_bytes, segment.end_offset)
        if aborts is not None:
            return aborts

        fd = files.open(self._folder.log_of(segment))
        try:
            return find_aborts(
                partial(files.pread, fd), segment.size_bytes, self._place(segment), segment.crossing_aborts
            )
        finally:
            files.close(fd)

    def _place(self, segment: SealedSegment) -> LogPlace:
        return LogPlace.of_sealed(segment, load_gaps(self._files, self._folder.log_of(segment), segment))

    def _batches(self, segment: SealedSegment) -> Generator[tuple[BatchHeader, bytes]]:
        if not segment.size_bytes:
            return

        fd = self._files.open(self._folder.file(segment.id, LOG, segment.generation))
        try:
            size = self._files.size(fd)
            if size < segment.size_bytes:
                raise CorruptLog(size, f"{segment.size_bytes - size} bytes are missing")

            # Verify every batch: the new generation replaces all replicas, so corruption in this one would spread.
            read = partial(read_exactly, self._files, fd)
            place = self._place(segment)
            for position, header in scan_log(read, 0, segment.size_bytes, segment.first_offset, place):
                self._pace.step()
                yield header, read_batch(read, position, header)
        finally:
            self._files.close(fd)


class _Writer:
    """Writes a new generation of a segment's log."""

    def __init__(
        self,
        files: Files,
        folder: PartitionFolder,
        segment: SealedSegment,
        generation: int,
        aborts: Iterable[Abort],
        dated_by: str = "",
    ) -> None:
        """`aborts` are the old log's aborted transactions. Each is kept if its marker is added to the new log."""
        self._aborts = AbortFinder(aborts)
        self._files = files
        self._folder = folder
        self._segment = segment
        self._generation = generation
        self._dated_by = dated_by or folder.log_of(segment)

        self._indexes = SegmentIndexes(segment.first_offset)
        self._gaps = Gaps()
        self._next_offset = segment.first_offset
        self._max_timestamp = self._max_timestamp_offset = NO_TIMESTAMP

        self._waiting: list[bytes | memoryview] = []
        self._waiting_bytes = 0
        self._position = 0
        self._fd = -1

    def add(self, kept: RetainedBatch) -> None:
        header = kept.header
        self._aborts.observe(header, marker_at(lambda size, position: bytes(kept.data), self._position, header))
        self._gaps.add(self._next_offset, header.base_offset)
        self._next_offset = header.last_offset + 1

        if header.max_timestamp > self._indexes.max_timestamp:
            self._max_timestamp_offset = header.base_offset
        self._indexes.add_batch(header.base_offset, self._position + self._waiting_bytes, header.max_timestamp)
        self._indexes.offsets.add_bytes(kept.data)
        if header.record_count:
            self._max_timestamp = max(self._max_timestamp, header.max_timestamp)

        self._waiting.append(kept.data)
        self._waiting_bytes += len(kept.data)
        if self._waiting_bytes >= WRITE_BYTES:
            self._write()

    def finish(self) -> SealedSegment:
        """Sync the file, and return its metadata."""
        self._write()
        files = self._files
        segment = self._segment

        # Keep the modification time, which retention uses for records without timestamps.
        if self._max_timestamp < 0:
            written_ms = files.modified_ms(self._dated_by)
            files.set_modified_ms(self._folder.file(segment.id, LOG, self._generation), written_ms)
        files.fdatasync(self._fd)

        gaps = encode_gaps(self._gaps, replace(segment, size_bytes=self._position))
        write_whole(files, self._folder.file(segment.id, GAPS, self._generation), gaps)
        files.sync_folder(self._folder.path)

        index_files = IndexFiles(files, self._folder, segment.id, self._generation)
        if index_files.are_behind(self._position):
            blocks = index_files.next_blocks(self._indexes, self._position, segment.end_offset)
            index_files.write(blocks)

        aborts = self._aborts.aborts
        if aborts:
            path = self._folder.file(segment.id, ABORTS, self._generation)
            write_aborts(files, path, aborts, self._position, segment.end_offset)

        inherited = [abort for abort in segment.crossing_aborts if abort.marker_offset >= segment.end_offset]
        self._close()
        return replace(
            segment,
            generation=self._generation,
            size_bytes=self._position,
            max_timestamp=self._max_timestamp,
            max_timestamp_offset=self._max_timestamp_offset,
            abort_count=len(aborts),
            crossing_aborts=(*aborts.overlapping(0, segment.first_offset), *inherited),
        )

    def discard(self) -> None:
        """Discard the new generation."""
        self._close()
        self._folder.remove_log(self._segment.id, self._generation)

    def _write(self) -> None:
        if self._fd < 0:
            self._fd = self._files.open(self._folder.file(self._segment.id, LOG, self._generation), create=True)
            self._files.ftruncate(self._fd, 0)
        write_exactly(self._files, self._fd, b"".join(self._waiting), self._position)
        self._position += self._waiting_bytes
        self._waiting.clear()
        self._waiting_bytes = 0

    def _close(self) -> None:
        if self._fd >= 0:
            fd = self._fd
            self._fd = -1
            self._files.close(fd)

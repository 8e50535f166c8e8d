"""The log file of a partition's open segment: where it ends, how far it is synced, and the write that moves its end."""

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from threading import Lock

from walrusmq.protocol.records.header import BatchHeader
from walrusmq.runtime.disk.files import Buffer, Files
from walrusmq.runtime.disk.watched_files import record_failed_append, unwatched
from walrusmq.segments.log.abort_files import write_aborts
from walrusmq.segments.log.checkpoint import RecoveryPoint, write_checkpoint
from walrusmq.segments.log.handles import LogFile, OpenFile
from walrusmq.segments.log.index_files import IndexBlocks, IndexFiles
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.journal_files import pack_log_id
from walrusmq.segments.log.partition_folder import ABORTS, PartitionFolder
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.producers import Snapshot
from walrusmq.segments.log.scanner import LogPlace
from walrusmq.segments.log.transactions import Transactions
from walrusmq.segments.segment import NO_TIMESTAMP, OpenSegment

MAX_JOURNALED_BYTES = 128 << 10
"""Small appends become durable through the journal, a file that all partitions have in common.

Above this size, the log file is synced directly, because writing the bytes twice would save little.
"""


class OpenLog:
    """A file of consecutive batches. The first write creates it, and it only grows unless a sync fails."""

    __slots__ = (
        "_files",
        "_pwrite",
        "_sync_lock",
        "checkpoint_position",
        "durable_position",
        "end_offset",
        "file",
        "file_error",
        "flush_offset",
        "folder",
        "folders_to_sync",
        "has_file",
        "has_final_end",
        "has_leftover",
        "id",
        "index_files",
        "indexes",
        "is_corrupt",
        "is_rewound",
        "plain_offset",
        "position",
        "recent",
        "segment",
        "started_ms",
        "sync_error",
        "synced_max_timestamp",
        "synced_offset",
        "synced_position",
        "transactions",
        "unsynced_unused",
        "unused_offsets",
        "unwritten_producers",
        "written_ms",
    )

    def __init__(self, segment: OpenSegment, folder: PartitionFolder, file: LogFile, files: Files) -> None:
        self.segment = segment
        self.file = file
        self._files = files
        self._pwrite: Callable[[int, Buffer, int], int] = unwatched(files).pwrite
        self.folder = folder
        self.id = pack_log_id(folder.topic_id, folder.index, segment.id)
        """Identifies this log in the journal's entries."""

        self.indexes = SegmentIndexes(segment.first_offset)
        self.index_files = IndexFiles(files, folder, segment.id)
        self.transactions = Transactions(segment.first_offset, segment.transactions)

        self.end_offset = segment.first_offset
        """The offset that the next batch gets."""
        self.position = 0
        """Where the next batch goes."""
        self.plain_offset = segment.first_offset
        """From this offset on, each batch is known to have records."""
        self.unused_offsets = 0
        """How many offsets placed batches have left without a record since this log was opened. Metrics omit them."""
        self.unsynced_unused = 0
        """Those of them that the metrics of syncs have yet to omit."""

        self.synced_offset = segment.first_offset
        self.synced_position = 0
        self.synced_max_timestamp = NO_TIMESTAMP
        self.flush_offset = segment.first_offset
        """The end offset of the last sync that was finished or urgently requested.

        `flush.messages` counts from here.
        """
        self.durable_position = 0
        """How far the commit thread has synced the log. The event loop updates `synced_position` a little later."""
        self.recent: bytearray | None = None
        """What `write` has written since the last request for a sync, so that the journal needn't read it back."""

        self.checkpoint_position = 0
        """The position of the last checkpoint, where a recovery starts scanning."""
        self.is_corrupt = False
        """Whether anything has found corruption before `position`. A failover then can't rely on this log."""
        self.started_ms = -1
        """When the first batch came; -1 while there is none."""
        self.written_ms = NO_TIMESTAMP
        """When the last batch came, if that was since this log was opened."""

        self.folders_to_sync: tuple[str, ...] = ()
        """Folders whose entries must be on disk before any batch counts as synced."""
        self.has_file = False
        """Whether the file existed before the first write, because sealing the previous segment created it."""
        self.file_error: BaseException | None = None
        """Why a thread couldn't make the file: the next write fails with it."""
        self.has_leftover = False
        """Whether a failed write may have left bytes past the end."""

        self.is_rewound = False
        """Whether a sync has failed, and the log was rewound to its end at the last successful sync."""
        self.has_final_end = False
        """Whether the log is being sealed at its present end.

        Syncs then bypass the journal, and a failed sync doesn't rewind the log.
        """

        self.unwritten_producers: Snapshot | None = None
        """The producer state at the first offset, if its file couldn't be written.

        Until it is written, recovery has to rebuild that state from earlier segments.
        """
        self.sync_error: OSError | None = None
        """The error of the first failed sync. The file isn't synced again, because a success would prove nothing."""
        self._sync_lock = Lock()

    def resume(self, point: RecoveryPoint) -> None:
        """Resume at `point`, up to which the log was synced."""
        self.end_offset = self.synced_offset = self.flush_offset = self.plain_offset = point.end_offset
        self.position = self.synced_position = self.checkpoint_position = point.position
        self.started_ms = point.started_ms
        self.indexes.max_timestamp = self.synced_max_timestamp = point.max_timestamp
        if point.position:
            self.transactions = Transactions.decode(point.first_offset, point.transactions)

    def ends_at(self, point: RecoveryPoint) -> bool:
        """Whether `point` belongs to this log, and its file ends exactly there. Raises OSError."""
        return point.is_about(self.segment) and (self._files.size_of(self.file.path) or 0) == point.position

    def skip_to(self, offset: int) -> None:
        """Advance the end offset to at least `offset`, so that the offsets before it aren't used again.

        For example, a crash may lose unsynced records, so that the log ends before the partition's log start offset.
        """
        if offset > self.end_offset:
            self.end_offset = self.synced_offset = self.flush_offset = self.plain_offset = offset

    def last_write_ms(self) -> int:
        """When the last batch was written. NO_TIMESTAMP if there is none, or the file can't tell."""
        if self.written_ms >= 0 or not self.position:
            return self.written_ms
        try:
            return self._files.modified_ms(self.file.path)
        except OSError:
            return NO_TIMESTAMP

    def place(self) -> LogPlace:
        """Describe the offsets and the epoch that `scan_log` should expect in this log."""
        return LogPlace.of_open(self.segment, self.end_offset, self.position)

    @property
    def lacks_file(self) -> bool:
        """Whether the next write has to make the file, which may take long on a busy disk."""
        return not (self.position or self.has_file or self.folders_to_sync or self.file_error)

    @property
    def needs_own_sync(self) -> bool:
        """Whether a copy in the journal isn't enough for the next sync, because a seal or a checkpoint waits for it.

        Nothing scans the bytes before either, so a hole that a corrupt journal leaves there would go unnoticed.
        """
        return self.has_final_end or self.synced_position < self.checkpoint_position

    def make_file(self) -> tuple[tuple[str, ...], int]:
        """Create the file, on the file thread. Returns the arguments for `adopt_file`. Raises OSError."""
        return self.folder.create(self.file.path), self._files.open(self.file.path, create=True)

    def adopt_file(self, folders_to_sync: tuple[str, ...], fd: int) -> None:
        """Use the file that `make_file` has created for the following writes."""
        self.folders_to_sync = folders_to_sync
        self.file.adopt(fd)

    def write(self, batch: memoryview) -> None:
        """Write a batch at `position`. It is part of the log after `advance`. Raises OSError, and undoes the write."""
        handle = self.file.handle
        if handle is None or self.has_leftover or not self.position:
            handle = self.open_for_write()
        else:
            handle.was_used = True

        try:
            if self._pwrite(handle.fd, batch, self.position) != len(batch):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        except OSError as error:
            record_failed_append(self._files, self.file.path, error)
            self.undo_write()
            raise

        recent = self.recent
        if recent is not None:
            if len(recent) + len(batch) <= MAX_JOURNALED_BYTES:
                recent += batch
            else:
                self.recent = None

    def open_for_write(self) -> OpenFile:
        """Create or open the file, and remove any bytes past the end. Raises OSError."""
        if self.file_error is not None:
            error = self.file_error
            self.file_error = None
            raise error

        if not self.position and not self.folders_to_sync:
            self.folders_to_sync = self.folder.create(self.file.path)
        handle = self.file.open(create=not self.has_file)
        if self.has_leftover:
            self.cut_leftover()
        return handle

    def undo_write(self) -> None:
        """Remove whatever a failed write has left past the end."""
        self.has_leftover = True
        self.recent = None
        with suppress(OSError):  # the next write retries this, and doesn't proceed until it succeeds
            self.cut_leftover()

    def advance(self, size: int, entries: int, max_timestamp: int) -> None:
        """Move the end past a batch that was written at `position`."""
        position = self.position
        offset = self.end_offset
        indexes = self.indexes
        if position >= indexes.offsets.next_position:
            indexes.add_batch(offset, position, max_timestamp)
        elif max_timestamp > indexes.max_timestamp:
            indexes.max_timestamp = max_timestamp
        self.position = position + size
        self.end_offset = offset + entries

    def count_unused(self, header: BatchHeader) -> None:
        """Count the offsets of a placed batch that have no record."""
        unused = header.last_offset_delta + 1 - header.record_count
        self.unused_offsets += unused
        self.unsynced_unused += unused
        if not header.record_count:
            self.plain_offset = self.end_offset

    def sync(self, fd: int) -> None:
        """Sync the file, unless a sync has failed before. Runs on a thread. Raises OSError, and sets `sync_error`.

        The kernel may report a failure only once, so two threads must not sync it at the same time.
        """
        with self._sync_lock:
            if self.sync_error is None:
                try:
                    self._files.fdatasync(fd)
                except OSError as error:
                    self.sync_error = error
                    raise

    def synced_to(self, end_offset: int, position: int, max_timestamp: int) -> None:
        """Record that the log is on disk up to here, along with the names of its file and folder."""
        self.synced_offset = end_offset
        self.synced_position = position
        self.synced_max_timestamp = max_timestamp
        if end_offset > self.flush_offset:
            self.flush_offset = end_offset
        if self.folders_to_sync:
            self.folders_to_sync = ()
            self.folder.is_durable = True

    def end_point(self) -> RecoveryPoint:
        """Return a recovery point for the log's end, without producer state. Store it only after the log is synced."""
        return RecoveryPoint(
            segment_id=self.segment.id,
            first_offset=self.segment.first_offset,
            end_offset=self.end_offset,
            position=self.position,
            max_timestamp=self.indexes.max_timestamp,
            started_ms=self.started_ms,
            producers=b"",
            transactions=self.transactions.encode(),
        )

    def write_checkpoint(self, blocks: IndexBlocks, point: RecoveryPoint, producers: Snapshot) -> None:
        """On the file thread, write a checkpoint at `point`, which must be synced. Raises OSError."""
        self.index_files.write(blocks)
        self.write_aborts(point.position, point.end_offset)
        write_checkpoint(self._files, self.folder, replace(point, producers=encode_snapshot(producers)))

    def write_aborts(self, position: int, end_offset: int) -> None:
        """On the file thread, store the aborts up to this batch boundary, if there are any. Raises OSError."""
        transactions = self.transactions
        if transactions.abort_count and transactions.has_all_aborts:
            path = self.folder.file(self.segment.id, ABORTS)
            write_aborts(self._files, path, transactions.aborts, position, end_offset)

    def rewind(self) -> None:
        """Go back to the synced end: the bytes after it may never reach the disk. Nothing is written after this."""
        self.is_rewound = True
        self.end_offset = self.synced_offset
        self.position = self.synced_position
        self.transactions.rewind(self.end_offset)
        self.has_leftover = True

    def cut_leftover(self) -> None:
        """Truncate any bytes past the end. Raises OSError."""
        if self.file.handle is not None or self._files.exists(self.file.path):
            self._files.ftruncate(self.file.open().fd, self.position)
        self.has_leftover = False

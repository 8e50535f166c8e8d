"""The durable log: entries in consecutive files, each named after the index of its first entry.

Once ``append`` returns, the entries are on stable storage. Opening the log either finds them again or fails. Calls
block on the disk, and are made by one thread at a time.

Synced entries are never overwritten. To replace them, the log starts a new file, which makes the old entries *void*:
recovery ignores them. ``log_file`` has the rules, and explains how a file records its synced end.
"""

import logging
import os
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import NamedTuple

from walrusmq.consensus.entry import ENTRY_HEADER_BYTES, Entry, Scan, encode_entries, scan_entries
from walrusmq.consensus.errors import EntriesRefused, EntriesUncertain, MetadataDamaged
from walrusmq.consensus.log_file import (
    ENTRIES_START,
    SYNCED_END_POSITION,
    LogFileHeader,
    decode_header,
    decode_synced_end,
    encode_file,
    encode_synced_end,
    file_name,
    first_indexes,
)
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.recovery_table import judge
from walrusmq.runtime.disk.whole_files import create_durably, read_file, remove_if_present, write_exactly

logger = logging.getLogger("walrusmq.metadata")

LOG_FILE_BYTES = 1 << 20
"""The size at which a new file begins.

It is small because startup reads the whole last file, and old entries are only removed a whole file at a time.
"""


class _LogFile(NamedTuple):
    """The content of a file."""

    path: str
    data: bytes
    header: LogFileHeader


class DurableLog:
    """The log of one folder.

    After a failed sync, ``append`` continues in a new file that begins after the last synced entry: the kernel may have
    dropped what it couldn't write, and a later sync of the same file would succeed without it.
    """

    def __init__(self, folder: str, files: Files, *, file_bytes: int = LOG_FILE_BYTES) -> None:
        self.last_index = 0
        """The last synced entry, or 0."""
        self.last_term = 0
        self.written_bytes = 0
        """The total size of the entries that `open` has returned, and of all entries written since then."""
        self.sync_count = 0

        self._folder = folder
        self._files = files
        self._file_bytes = file_bytes
        self._first_indexes: list[int] = []
        self._void: list[int] = []
        """The first indexes of files that are void, but couldn't be removed yet."""

        self._generation = 0
        self._fd = -1
        self._end = 0
        self._needs_new_file = True

    @property
    def is_empty(self) -> bool:
        """Whether the log has never held an entry."""
        return self.last_index == 0

    def create(self) -> None:
        """Create a new log. Raises OSError."""
        self._start_file()

    def exists(self) -> bool:
        """Whether the folder holds a log."""
        return bool(first_indexes(self._files.listdir(self._folder)))

    def open(self, after_index: int, after_term: int, *, is_installed: bool = False) -> list[Entry]:
        """Load the entries after the snapshot, make them durable, and prepare for appends.

        ``is_installed`` means that the snapshot came from the leader. If the log doesn't continue such a snapshot, a
        new log is started after it. The caller must have synced the folder. Raises MetadataDamaged, NewerFormat,
        OSError.
        """
        indexes = first_indexes(self._files.listdir(self._folder))

        # Only a log from before the snapshot may be replaced. A later log that lacks its beginning is corrupt.
        may_begin = is_installed and indexes and indexes[0] <= after_index
        if may_begin and not self._continues_from(indexes, after_index, after_term):
            logger.warning("%s: the log restarts after entry %d, which came in a snapshot", self._folder, after_index)
            self._first_indexes = indexes
            self.restart(after_index, after_term)
            return []

        if not indexes or indexes[0] > after_index + 1:
            first = self._path(indexes[0]) if indexes else self._folder
            raise MetadataDamaged(first, f"the entries from {after_index + 1} on are missing before it")

        # Files that the snapshot fully covers aren't read. They are kept in case the snapshot is corrupted.
        needed = [index for index, following in pairwise(indexes) if following > after_index + 1] + indexes[-1:]
        self._first_indexes = indexes
        files = self._without_void(self._read(index) for index in needed)
        self._remove_void()

        entries: list[Entry] = []
        previous_term: int | None = None
        for file, following in pairwise([*files, None]):
            assert file is not None
            found = self._recover_file(file, following and following.header.first_index, previous_term)
            entries += found.entries
            previous_term = self.last_term

        if self.last_index < after_index:
            raise MetadataDamaged(
                files[-1].path, f"it ends with entry {self.last_index}, before the snapshot's {after_index}"
            )

        kept = [entry for entry in entries if entry.index > after_index]
        if kept and kept[0].term < after_term:
            raise MetadataDamaged(files[0].path, f"entry {kept[0].index} is of a term before the snapshot's")
        self.written_bytes = sum(ENTRY_HEADER_BYTES + len(entry.payload) for entry in kept)
        return kept

    def append(self, entries: Sequence[Entry]) -> None:
        """Write and sync entries, with one sync for all.

        Raises EntriesRefused if nothing was written, and EntriesUncertain if the disk failed partway. Either way, the
        log continues from the previous entry, and the next append retries the disk.
        """
        assert entries[0].index == self.last_index + 1, "entries are consecutive"

        if self._needs_new_file or self._end >= self._file_bytes:
            try:
                self._start_file()
            except OSError as error:
                raise EntriesRefused("a new file of the metadata log couldn't be created") from error

        data = encode_entries(entries)
        self._write(data)
        try:
            self._files.fdatasync(self._fd)
        except OSError as error:
            self._needs_new_file = True
            raise EntriesUncertain("the metadata log couldn't be synced") from error

        self._end += len(data)
        self.sync_count += 1
        self.written_bytes += len(data)
        self.last_index = entries[-1].index
        self.last_term = entries[-1].term
        self._write_synced_end()

    def replace(self, entries: Sequence[Entry], previous_term: int) -> None:
        """Replace the log's tail, starting at the first entry's index, and sync.

        ``previous_term`` is the term of the entry before them. A crash leaves either the old entries or the new ones.
        Raises EntriesUncertain; the log then ends before the replaced part, and the next append voids any old entries
        that remain on disk.
        """
        assert entries[0].index <= self.last_index, "only existing entries can be replaced"
        self.last_index = entries[0].index - 1
        self.last_term = previous_term
        self._needs_new_file = True

        data = encode_entries(entries)
        try:
            self._start_file(data)
        except OSError as error:
            raise EntriesUncertain("a part of the metadata log couldn't be replaced") from error

        self.sync_count += 1
        self.written_bytes += len(data)
        self.last_index = entries[-1].index
        self.last_term = entries[-1].term

    def restart(self, after_index: int, after_term: int) -> None:
        """Restart the log after a synced snapshot from another node. Raises OSError; retry then."""
        self.last_index = after_index
        self.last_term = after_term
        self._needs_new_file = True
        self._start_file()

        while len(self._first_indexes) > 1:
            remove_if_present(self._files, self._path(self._first_indexes[0]))
            del self._first_indexes[0]

    def end_file_at(self, size_bytes: int) -> None:
        """Let the next append begin a new file if the last has this size, so that `purge` can remove it sooner."""
        if self._end >= size_bytes:
            self._needs_new_file = True

    def purge(self, up_to_index: int) -> None:
        """Remove the files that have no entry after ``up_to_index``. Raises OSError."""
        self._remove_void()
        while len(self._first_indexes) > 1 and self._first_indexes[1] <= up_to_index + 1:
            remove_if_present(self._files, self._path(self._first_indexes[0]))
            del self._first_indexes[0]

    def close(self) -> None:
        """Close the file. Skipping this loses no data."""
        if self._fd >= 0:
            self._files.close(self._fd)
            self._fd = -1

    def _path(self, first_index: int) -> str:
        return os.path.join(self._folder, file_name(first_index))

    def _read(self, first_index: int) -> _LogFile:
        """Read one log file, and check its header. Raises MetadataDamaged, NewerFormat, OSError."""
        path = self._path(first_index)
        data = read_file(self._files, path)
        header = decode_header(data, path)
        if header.first_index != first_index:
            raise MetadataDamaged(path, f"it begins with entry {header.first_index}, and its name says otherwise")
        return _LogFile(path, data, header)

    def _without_void(self, files: Iterable[_LogFile]) -> list[_LogFile]:
        """The files that no earlier file voids."""
        valid: list[_LogFile] = []
        for file in files:
            if file.header.generation < self._generation:
                self._void.append(file.header.first_index)
                self._first_indexes.remove(file.header.first_index)
            else:
                self._generation = file.header.generation
                valid.append(file)
        return valid

    def _remove_void(self) -> None:
        """Remove void files. If that fails it does no harm, since they are ignored at startup."""
        while self._void:
            path = self._path(self._void[-1])
            try:
                remove_if_present(self._files, path)
            except OSError as error:
                logger.warning("%s: can't remove this file, which isn't needed any more (%s)", path, error)
                return
            self._void.pop()

    def _continues_from(self, indexes: Sequence[int], index: int, term: int) -> bool:
        """Whether the log has the entry of this index and term, or begins right after it."""
        following = None
        for first_index in reversed(indexes):
            if first_index <= index + 1:
                _, data, header = self._read(first_index)
                if first_index == index + 1:
                    return header.previous_term == term
                entries = scan_entries(data, ENTRIES_START, first_index, header.previous_term, following).entries
                place = index - first_index
                return place < len(entries) and entries[place].term == term
            following = first_index
        return False

    def _recover_file(self, file: _LogFile, following: int | None, previous_term: int | None) -> Scan:
        """Read a file, and check that it continues the previous file. The last file is also repaired and opened.

        ``following`` is the first index of the next file. Entries from that index on are void in this file.
        """
        path, data, header = file
        first_index = header.first_index
        if previous_term is not None and header.previous_term != previous_term:
            raise MetadataDamaged(path, f"it follows an entry of term {header.previous_term}, not {previous_term}")

        scan = scan_entries(data, ENTRIES_START, first_index, header.previous_term, following)
        self.last_index = first_index + len(scan.entries) - 1
        self.last_term = scan.entries[-1].term if scan.entries else header.previous_term

        if following is None:
            self._check_tail(path, len(data), scan, decode_synced_end(data, header))
            self._open_last(path, header, data, scan)
        elif self.last_index + 1 != following:
            raise MetadataDamaged(path, self._describe(scan) + f", and the next file begins with entry {following}")
        return scan

    def _describe(self, scan: Scan) -> str:
        where = f"entry {self.last_index + 1} at byte {scan.end}"
        return f"{where} is damaged ({scan.fault})" if scan.fault else f"{where} is missing"

    def _check_tail(self, path: str, size_bytes: int, scan: Scan, synced_end: int | None) -> None:
        """Raise MetadataDamaged if a confirmed entry is missing. Without the synced end, any may have been."""
        if judge(size_bytes, scan.end, synced_bytes=size_bytes if synced_end is None else synced_end).is_loss:
            proof = "so is its position mark" if synced_end is None else f"the file was synced up to byte {synced_end}"
            raise MetadataDamaged(path, f"{self._describe(scan)}, and {proof}")
        if synced_end is None:
            logger.warning("%s: the position mark is damaged, but the entries are intact", path)

    def _open_last(self, path: str, header: LogFileHeader, data: bytes, scan: Scan) -> None:
        """Cut off a torn tail, sync what may not have been synced, and append to this file from now on."""
        files = self._files
        self._fd = files.open(path)
        self._end = scan.end
        self._needs_new_file = False

        stored_end = decode_synced_end(data, header)
        synced_end = stored_end or ENTRIES_START
        if stored_end == scan.end == len(data):
            return

        if scan.end < len(data):
            files.ftruncate(self._fd, scan.end)
            logger.warning(
                "%s: removed %d unfinished bytes after a crash (entry %d: %s); nothing confirmed is lost",
                path,
                len(data) - scan.end,
                self.last_index + 1,
                scan.fault,
            )

        # Rewrite the unsynced entries. After a failed sync, the kernel considers their pages clean, and skips them.
        write_exactly(files, self._fd, data[synced_end : scan.end], synced_end)
        files.fdatasync(self._fd)

        self._write_synced_end()
        if stored_end is None:  # without it, a torn tail looks like lost entries
            files.fdatasync(self._fd)

    def _start_file(self, entries: bytes = b"") -> None:
        """Continue after the last entry in a new file that starts with these entries. Raises OSError.

        After an error, the next append tries again to start the file. It mustn't use the old file: the new file may
        already be on disk, and would void those entries.
        """
        first_index = self.last_index + 1
        # list the folder, because a failed attempt may have left an unknown file
        voided = [index for index in first_indexes(self._files.listdir(self._folder)) if index > first_index]
        generation = self._generation + 1 if voided else self._generation
        content = encode_file(LogFileHeader(first_index, self.last_term, generation), entries)

        if self._first_indexes[-1:] == [first_index]:  # Windows refuses to replace an open file
            self._needs_new_file = True
            self.close()
        fd = create_durably(self._files, self._path(first_index), content)
        self.close()

        self._fd = fd
        self._end = len(content)
        self._generation = generation
        self._first_indexes = [index for index in self._first_indexes if index < first_index]
        self._first_indexes.append(first_index)
        self._needs_new_file = False

        self._void = [index for index in self._void if index < first_index] + voided
        self._remove_void()

    def _write(self, data: bytes) -> None:
        """Write after the last synced entry, or leave the file unchanged. Raises EntriesRefused, EntriesUncertain."""
        try:
            write_exactly(self._files, self._fd, data, self._end)
        except OSError as error:
            self._undo_write(error)
            raise EntriesRefused("the metadata log couldn't be written") from error

    def _undo_write(self, cause: OSError) -> None:
        """Remove what a failed write may have left, and sync. Raises EntriesUncertain."""
        try:
            self._files.ftruncate(self._fd, self._end)
            self._files.fdatasync(self._fd)
        except OSError:
            self._needs_new_file = True
            raise EntriesUncertain("the metadata log couldn't be written or truncated") from cause

    def _write_synced_end(self) -> None:
        """Record in the file how far it is synced. If that fails, the entries are safe, and a new file begins."""
        try:
            write_exactly(
                self._files, self._fd, encode_synced_end(self._first_indexes[-1], self._end), SYNCED_END_POSITION
            )
        except OSError as error:
            self._needs_new_file = True
            logger.warning("%s: can't write the position mark (%s)", self._path(self._first_indexes[-1]), error)

"""The journal's file format, and the replay that restores its contents to the logs after a crash.

The journal lets one sync make the appends of many partitions durable. Each sync writes one *frame*, whose entries each
concern one log. Two files take turns, and are overwritten from the start, because a sync is fastest if the file doesn't
grow. One pass over a file is a *cycle*. Its frames all carry the same random salt, so that neither an older frame
nor a record's value can be mistaken for the next frame.

Three facts distinguish corruption from an interrupted write:

- A frame is written only after the previous frame is synced. So a bad frame before an intact frame is corruption.
- A file grows in steps of `GROWTH_BYTES`. So a file that ends inside a step that was already synced was truncated.
- A file that has had a frame keeps its first entry's header, even if it is cleared. Only corruption removes that.
"""

import logging
import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from struct import Struct
from typing import NamedTuple

from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Buffer, Files
from walrusmq.runtime.disk.recovery_table import Verdict, judge
from walrusmq.runtime.disk.whole_files import read_exactly, read_whole, write_exactly, write_whole
from walrusmq.segments.log.partition_folder import LOG, PRODUCERS, TOPIC_ID_BYTES, PartitionFolder
from walrusmq.segments.log.small_files import is_whole_file, read_derived

logger = logging.getLogger("walrusmq.segments")

JOURNAL_FILES = ("journal-0", "journal-1")
"""These files are in the topics folder, so that they are copied, restored and deleted along with the logs."""
GROWTH_BYTES = 256 << 10
"""A file grows by this many zeros at a time. That delays one sync by about a millisecond."""

BATCHES = 1
CREATED = 2
SYNCED = 3
"""The kinds of entry.

BATCHES holds bytes of a log. CREATED says that the log file is new, and holds its topic's name. SYNCED says that the
log file itself was synced, so its earlier entries are obsolete.
"""
OF_PRODUCERS = 1
"""A CREATED entry with this position holds the log's `.producers` file. The entry with the topic's name follows it.

It has no kind of its own, because a release before feature level 6 would write an unknown kind into the log.
"""

_KIND = b"WQj1"
_CYCLE = Struct("<4sQ8s")
"""Identifies a cycle of a file: the format's magic bytes, a sequence number, and the random salt."""
_FRAME = Struct(f"<{_CYCLE.size}sII")
"""A frame's header: `_CYCLE`, and the size and checksum of the entries."""
_LOG_ID = Struct(f"<{TOPIC_ID_BYTES}sIQ")
_ENTRY = Struct(f"<{_LOG_ID.size}sBQI")
"""An entry's header: the log's id, the kind of entry, the position in the log, and the size of the payload."""

pack_log_id = _LOG_ID.pack
"""Names a log by topic id, partition and segment id. A compacted log is never in the journal."""
pack_entry = _ENTRY.pack
ENTRY_BYTES = _ENTRY.size
SHRUNK_BYTES = _FRAME.size + ENTRY_BYTES
"""The start of a file that stays for good, once it has had a frame."""


class JournalFile:
    """One of the two files. It is created by its first frame. All calls may raise OSError."""

    def __init__(self, files: Files, path: str) -> None:
        self._files = files
        self.path = path
        self._fd: int | None = None
        self._cycle = b""
        self._is_named = False

        self.number = 0
        """The file with the higher number has the later frames."""
        self.position = 0
        """Where the next frame goes."""
        self._size_bytes = 0

        self.verdict = Verdict.WHOLE
        """Whether `load` found the file intact, torn or corrupt."""
        self.synced_bytes = 0
        """The size that the file must once have had, judging by the frames that `load` found."""
        self.has_valid_start = False
        """Whether `load` found the start of a frame, which may be torn or cleared."""

    def begin(self, number: int) -> None:
        """Begin a new cycle of a file that has no frames."""
        assert not self.position
        self.number = number
        self._cycle = _CYCLE.pack(_KIND, number, os.urandom(8))

    def must_grow_for(self, size_bytes: int) -> bool:
        return self.position + _FRAME.size + size_bytes > self._size_bytes

    def append(self, *parts: Buffer) -> None:
        """Write a frame whose entries are these parts, and sync it. If that fails, the next frame takes its place."""
        files = self._files
        position = self.position
        if self._fd is None:
            self._fd = files.open(self.path, create=True)

        entry_bytes = sum(map(len, parts))
        end = position + _FRAME.size + entry_bytes
        padding = bytes(-end % GROWTH_BYTES if self.must_grow_for(entry_bytes) else 0)

        # On a slow disk, the parts add up to many megabytes. So they are copied once, and the header is filled in.
        frame = bytearray().join([bytes(_FRAME.size), *parts, padding])
        entries = memoryview(frame)[_FRAME.size : _FRAME.size + entry_bytes]
        checksum = crc32c(entries, crc32c(self._cycle))
        _FRAME.pack_into(frame, 0, self._cycle, entry_bytes, checksum)

        write_exactly(files, self._fd, frame, position)
        files.fdatasync(self._fd)
        if not self._is_named:
            files.sync_folder(os.path.dirname(self.path))
            self._is_named = True

        self._size_bytes = max(self._size_bytes, position + len(frame))
        self.position = end

    def frames(self) -> list[memoryview]:
        """The entries of each intact frame."""
        return _scan(read_whole(self._files, self.path) or b"").frames

    def load(self, *, is_followed: bool = False) -> list[memoryview]:
        """Read the frames that the previous run left, and set `verdict`. `append` then continues after them.

        ``is_followed`` says that the other file has later frames.
        """
        data = read_whole(self._files, self.path) or b""
        cycle, frames, intact_bytes, end = _scan(data)
        if frames:
            self._cycle = cycle
            self.number = _number_of(cycle)
            self.position = end

        self.has_valid_start = _has_valid_start(data)

        # Each frame before the last one that was begun had been synced, and so had the file's size at that time.
        has_bad_last_frame = bool(cycle) and data.startswith(cycle, end)
        last_frame_start = end if has_bad_last_frame or not frames else end - _FRAME.size - len(frames[-1])
        self.synced_bytes = last_frame_start + -last_frame_start % GROWTH_BYTES

        # Damage before an intact frame, of this file or of the other, isn't a torn write.
        has_later_frames = intact_bytes < end or (is_followed and bool(frames))
        used_bytes = len(data) if has_bad_last_frame else end
        self.verdict = judge(used_bytes, intact_bytes, is_followed=has_later_frames)
        return frames

    def clear(self) -> None:
        """Make all frames void, durably. The write lies within one sector, so a crash can't leave half of it."""
        if self._fd is not None:
            write_exactly(self._files, self._fd, bytes(_FRAME.size), 0)
            self._files.fdatasync(self._fd)
        self.position = 0

    def shrink(self) -> None:
        """Free the disk space of a file without frames.

        A few bytes stay, because the file would look truncated or corrupt without them.
        """
        if self._fd is not None:
            self._size_bytes = 0
            self._files.ftruncate(self._fd, SHRUNK_BYTES)

    def remove(self) -> None:
        """Remove the file, durably."""
        self.close()
        if self._files.exists(self.path):
            self._files.unlink(self.path)
            self._files.sync_folder(os.path.dirname(self.path))
        self._is_named = False
        self.position = 0
        self._size_bytes = 0

    def close(self) -> None:
        fd = self._fd
        self._fd = None
        if fd is not None:
            self._files.close(fd)


class _Scan(NamedTuple):
    """The intact frames of a file's last cycle. Those up to ``intact_bytes`` are consecutive."""

    cycle: bytes
    frames: list[memoryview]
    intact_bytes: int
    end: int


def _frame_at(data: bytes, at: int, cycle: bytes) -> memoryview | None:
    """The entries of the frame here, if they were written in this cycle, and are intact."""
    if at + _FRAME.size > len(data):
        return None
    _, size, checksum = _FRAME.unpack_from(data, at)
    entries = memoryview(data)[at + _FRAME.size : at + _FRAME.size + size]
    return entries if len(entries) == size and crc32c(entries, crc32c(cycle)) == checksum else None


def _intact_frames(data: bytes, beginning: bytes) -> Iterator[tuple[int, bytes, memoryview]]:
    """Position, cycle and entries of each intact frame that begins with these bytes."""
    at = data.find(beginning)
    while at >= 0:
        cycle = data[at : at + _CYCLE.size]
        entries = _frame_at(data, at, cycle)
        if entries is not None:
            yield at, cycle, entries
        at = data.find(beginning, at + (1 if entries is None else _FRAME.size + len(entries)))


def _has_valid_start(data: bytes) -> bool:
    if len(data) < SHRUNK_BYTES:
        return False

    _, kind, _, _ = _ENTRY.unpack_from(data, _FRAME.size)
    return data[0] in (0, _KIND[0]) and kind in (BATCHES, CREATED, SYNCED)


def _last_cycle(data: bytes) -> bytes:
    """Identify the file's latest cycle from its first frame, or from later frames if the first is corrupt.

    Returns no bytes if the file was cleared.
    """
    if _is_cleared(data):
        return b""

    first = data[: _CYCLE.size]
    has_header = first.startswith(_KIND)
    if has_header and _frame_at(data, 0, first) is not None:
        return first

    # The first frame is bad. Either a crash has torn it, and the intact frames are left over from an earlier cycle,
    # or it is corrupt, and they belong to its own cycle.
    latest = max((cycle for _, cycle, _ in _intact_frames(data, _KIND)), key=_number_of, default=b"")
    if not has_header:
        return latest
    if not latest:
        return first

    is_newer = _number_of(first) > _number_of(latest) and _salt_of(first) != _salt_of(latest)
    has_only_a_bad_header = _frame_at(data, 0, latest) is not None
    return first if is_newer and not has_only_a_bad_header else latest


def _is_cleared(data: bytes) -> bool:
    """`JournalFile.clear` zeroes the first frame's header, and leaves its first entry."""
    if len(data) < _FRAME.size:
        return True
    return not any(data[: _FRAME.size]) and any(data[_FRAME.size : SHRUNK_BYTES])


def _number_of(cycle: bytes) -> int:
    number: int = _CYCLE.unpack(cycle)[1]
    return number


def _salt_of(cycle: bytes) -> bytes:
    salt: bytes = _CYCLE.unpack(cycle)[2]
    return salt


def _scan(data: bytes) -> _Scan:
    cycle = _last_cycle(data)
    if not cycle:
        return _Scan(cycle, [], 0, 0)

    frames = []
    intact_bytes = 0
    end = 0
    for at, _, entries in _intact_frames(data, cycle):
        frames.append(entries)
        end = at + _FRAME.size + len(entries)
        if at == intact_bytes:
            intact_bytes = end
    return _Scan(cycle, frames, intact_bytes, end)


class ByteRun(NamedTuple):
    """Consecutive bytes of a log."""

    position: int
    data: bytearray


@dataclass(slots=True)
class JournaledLog:
    """The journal's data for one log."""

    log_id: bytes
    topic: str | None = None
    """The topic's name, if the log is so new that a crash may have lost the file.

    If this is None, a missing file was deleted on purpose.
    """
    runs: list[ByteRun] = field(default_factory=list)
    producers: bytes | None = None
    """The content of its `.producers` file, if that isn't synced yet."""

    def place(
        self, files: Files, topics_folder: str, unwritten_marks: set[str] | None = None
    ) -> tuple[PartitionFolder, str]:
        """The log's folder and its path."""
        topic_id, index, segment_id = _LOG_ID.unpack(self.log_id)
        folder = PartitionFolder(files, topics_folder, self.topic or "", topic_id, index, unwritten_marks)
        return folder, folder.file(segment_id, LOG)

    def is_in_log(self, files: Files, topics_folder: str) -> bool:
        """Whether a replay would change nothing. Raises OSError."""
        try:
            fd = files.open(self.place(files, topics_folder)[1])
        except FileNotFoundError:
            return self.topic is None or not self.runs
        try:
            return all(read_exactly(files, fd, len(data), position) == data for position, data in self.runs)
        finally:
            files.close(fd)

    @property
    def synced_bytes(self) -> int:
        """How much of the log was durable. An entry is made only once the log's earlier bytes are durable."""
        return max((position + len(data) for position, data in self.runs), default=0)

    def replay(
        self, files: Files, topics_folder: str, unwritten_marks: set[str] | None = None, *, is_copy: bool = False
    ) -> None:
        """Write the bytes to the log, and sync it. For a new log, sync its folders too. Raises OSError.

        Bytes that the file seems to have are written too: after a failed sync, they may be only in the page cache. If
        the log ends before the journal's bytes begin, this leaves a hole, which recovery treats as corruption. In a
        restored backup (`is_copy`), the replay stops there instead.

        A failed sync leaves a mark, because it may also have dropped bytes of the log that the journal doesn't have.
        """
        folder, path = self.place(files, topics_folder, unwritten_marks)
        if self.topic is not None:
            folder.create(path)
        elif not files.exists(path):
            return

        fd = files.open(path)
        try:
            for position, data in self.runs:
                if is_copy and position > files.size(fd):  # a backup may have copied the log long before the journal
                    logger.warning("%s ends before byte %d, where the journal continues it", path, position)
                    break
                if position > files.size(fd):  # recovery must not start at a checkpoint after the hole
                    folder.remove_checkpoints()
                write_exactly(files, fd, data, position)
            _, _, segment_id = _LOG_ID.unpack(self.log_id)
            folder.sync_log(fd, segment_id)
        finally:
            files.close(fd)

        if self.producers is not None:
            _replay_producers(files, path.removesuffix(LOG) + PRODUCERS, self.producers)
        if self.topic is not None:
            files.sync_folder(folder.path)
            files.sync_folder(topics_folder)


def _replay_producers(files: Files, path: str, content: bytes) -> None:
    """An intact file keeps its content: it is the same, or a later offer has replaced it without the journal.

    It is written again in place, which needs no free space.
    """
    found = read_derived(files, path)
    if not is_whole_file(found):
        write_whole(files, path, content)
        return
    fd = files.open(path)
    try:
        write_exactly(files, fd, found, 0)
        files.fdatasync(fd)
    finally:
        files.close(fd)


def journaled_logs(frames: Iterable[memoryview]) -> dict[bytes, JournaledLog]:
    """Group the entries of these frames by log id. The frames must be ordered from oldest to newest."""
    logs: dict[bytes, JournaledLog] = {}
    for log_id, kind, position, data in _entries(frames):
        if kind == SYNCED:
            logs.pop(log_id, None)
            continue

        log = logs.get(log_id) or logs.setdefault(log_id, JournaledLog(log_id))
        if kind == CREATED and position == OF_PRODUCERS:
            log.producers = bytes(data)
        elif kind == CREATED:
            log.topic = str(data, errors="replace")
        elif log.runs and log.runs[-1].position + len(log.runs[-1].data) == position:
            log.runs[-1].data.extend(data)
        else:
            log.runs.append(ByteRun(position, bytearray(data)))
    return logs


def load_journal(journal_files: list[JournalFile]) -> dict[bytes, JournaledLog]:
    """Load the files of the last run, and sort them with the older one first. Raises OSError."""
    frames = {file: file.load() for file in journal_files}
    journal_files.sort(key=lambda file: file.number)
    if len(journal_files) > 1 and frames[journal_files[-1]] and journal_files[0].verdict is Verdict.TORN:
        journal_files[0].load(is_followed=True)
    return journaled_logs(frame for file in journal_files for frame in frames[file])


def _entries(frames: Iterable[memoryview]) -> Iterator[tuple[bytes, int, int, memoryview]]:
    for entries in frames:
        at = 0
        while at < len(entries):
            log_id, kind, position, size = _ENTRY.unpack_from(entries, at)
            at += ENTRY_BYTES + size
            yield log_id, kind, position, entries[at - size : at]

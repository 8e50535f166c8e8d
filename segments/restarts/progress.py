"""Notices a backup that was copied over the folder of a crashed node, which leaves the stamps' file ids as they were.

A node counts its writes in two files, one inside ``topics/`` and one outside. A backup of ``topics/`` brings back a
lower count. A backup of the whole folder brings back both, but then the stamp has another modification time, unless
the copy keeps the times, as ``cp -a`` does. So the count is also in the *name* of an empty file, the *mark*. A copy
adds its older mark, but doesn't remove the newer one. A file's ctime wouldn't do: ``chown`` changes it too.

All of them name the stamp that they belong to. So each start and shutdown, which makes a new stamp, ends their meaning.
"""

import logging
import re
from collections.abc import Iterator
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import UNFINISHED, opened, read_whole, write_exactly
from walrusmq.runtime.timing import clocks
from walrusmq.segments.stamps import STAMP_FILE

logger = logging.getLogger("walrusmq.segments")

PROGRESS_FILE = "progress"
OUTER_PROGRESS_FILE = "segments.progress"
MARKS_FOLDER = "segments.marks"
MARK_S = 1.0
"""How often the mark is renamed."""
COUNT_S = 0.1
"""Writes within this time count as one. Nobody takes a backup and loses the node that quickly."""
SYNC_S = 10.0
"""How often the inner count is synced. After a power loss, only that count can be expected."""
TIME_STEP_MS = 2_000
"""The coarsest file systems round modification times to this."""

_FIELDS = Struct(">Iqqq")
_MARK = re.compile(r"([0-9]{1,10})-([0-9]{1,19})-([0-9]{1,19})")


class Counts(NamedTuple):
    """The content of both files."""

    stamp_checksum: int
    stamp_modified_ms: int
    writes: int = 0
    synced_writes: int = 0


class Progress:
    """Those files of a data folder. They are only evidence, so a disk that refuses them stops nothing."""

    def __init__(self, files: Files, folder: str, topics: str) -> None:
        self._files = files
        self._stamp = f"{topics}/{STAMP_FILE}"
        self._inner = f"{topics}/{PROGRESS_FILE}"
        self._outer = f"{folder}/{OUTER_PROGRESS_FILE}"
        self._marks = f"{folder}/{MARKS_FOLDER}"
        self._marked_s = clocks.steady_s() - MARK_S
        self._counts: Counts | None = None
        self._counted_s = self._synced_s = clocks.steady_s() - COUNT_S

    def begin(self) -> None:
        """Start counting for a new stamp. Raises OSError."""
        self._remove_marks()
        self._write(self._of_stamp(), sync=True)

    def _remove_marks(self) -> None:
        """A new stamp may equal an earlier one, where inodes are reused. Its mark would look like later writes."""
        files = self._files
        if files.exists(self._marks) and (names := files.listdir(self._marks)):
            for name in names:
                files.unlink(f"{self._marks}/{name}")
            files.sync_folder(self._marks)

    def advance(self) -> None:
        """Count a write to the logs. It runs on the commit thread."""
        now_s = clocks.steady_s()
        if now_s - self._counted_s < COUNT_S:
            return
        self._counted_s = now_s

        try:
            if (counts := self._counts or self._read(self._inner)) is not None:
                is_sync_due = now_s - self._synced_s >= SYNC_S
                self._synced_s = now_s if is_sync_due else self._synced_s
                counts = self._write(counts._replace(writes=counts.writes + 1), sync=is_sync_due)

                if now_s - self._marked_s >= MARK_S:
                    self._marked_s = now_s
                    self._leave_mark(counts)
        except OSError as error:
            logger.debug("%s can't be updated: %s", self._inner, error)

    def is_rolled_back(self, *, is_new_boot: bool) -> bool:
        """Whether files were put back since the stamp was made. Raises OSError."""
        outer = self._read(self._outer)
        if outer is None or not self._files.exists(self._stamp):
            return False

        stamped = self._of_stamp()
        if outer.stamp_checksum != stamped.stamp_checksum:
            return False
        if abs(outer.stamp_modified_ms - stamped.stamp_modified_ms) > TIME_STEP_MS:
            return True

        inner = self._read(self._inner)
        if inner is None or inner.stamp_checksum != outer.stamp_checksum:
            return False
        reached = [outer, *self._read_marks(outer)]
        return any(inner.writes < (counts.synced_writes if is_new_boot else counts.writes) for counts in reached)

    def _read_marks(self, stamped: Counts) -> Iterator[Counts]:
        for name in self._files.listdir(self._marks) if self._files.exists(self._marks) else ():
            match = _MARK.fullmatch(name.removesuffix(UNFINISHED))
            if match and int(match[1]) == stamped.stamp_checksum:
                yield stamped._replace(writes=int(match[2]), synced_writes=int(match[3]))

    def _leave_mark(self, counts: Counts) -> None:
        files = self._files
        files.mkdir(self._marks)
        # The suffix tells those who copy the folder that this file may vanish.
        name = f"{counts.stamp_checksum}-{counts.writes}-{counts.synced_writes}{UNFINISHED}"
        earlier = [f"{self._marks}/{each}" for each in files.listdir(self._marks) if each != name]

        if earlier:
            files.replace(earlier.pop(), f"{self._marks}/{name}")
        else:
            files.close(files.open(f"{self._marks}/{name}", create=True))
        for path in earlier:
            files.unlink(path)

    def _of_stamp(self) -> Counts:
        return Counts(crc32(read_whole(self._files, self._stamp) or b""), self._files.modified_ms(self._stamp))

    def _read(self, path: str) -> Counts | None:
        content = read_whole(self._files, path) or b""
        fields = content[: _FIELDS.size]
        if len(fields) < _FIELDS.size or content[_FIELDS.size :] != crc32(fields).to_bytes(4):
            return None
        return Counts(*_FIELDS.unpack(fields))

    def _write(self, counts: Counts, *, sync: bool) -> Counts:
        """The inner file comes first, so that it is never behind. Returns what was written."""
        if sync:
            counts = counts._replace(synced_writes=counts.writes)
        self._counts = counts
        fields = _FIELDS.pack(*counts)

        for path in (self._inner, self._outer):
            with opened(self._files, path, create=True) as fd:
                write_exactly(self._files, fd, fields + crc32(fields).to_bytes(4), 0)
                if sync and path == self._inner:
                    self._files.fdatasync(fd)
        return counts

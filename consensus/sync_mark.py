"""The *sync mark*: a second record of a Raft member's term, its vote, and the last entry that it has synced.

If the metadata folder is replaced by an older copy, nothing inside the folder reveals that. So `GroupStorage` keeps the
mark outside the folder, and compares the two at startup. The mark is written after each sync of the log, but isn't
synced itself. After a power loss it may be behind the log, but it is never ahead. Losing the mark is safe.
"""

import logging
from struct import Struct

from walrusmq.consensus.raft.types import NOBODY, HardState
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole, write_exactly

logger = logging.getLogger("walrusmq.metadata")

MARK_FILE = "metadata.mark"
"""In the data folder."""

_LAYOUT = Struct(">QiQ")
_CRC = Struct(">I")


class SyncMark:
    """The mark's file, used by the thread that writes the log. It fits into one sector, so writes are atomic."""

    def __init__(self, path: str, files: Files) -> None:
        self.path = path
        self._files = files
        self._has_failed = False
        self.hard_state = HardState(0)
        self.last_index = 0

    def load(self) -> None:
        """Read the mark. A missing or corrupt file is ignored. Raises OSError."""
        data = read_whole(self._files, self.path) or b""
        body = data[: _LAYOUT.size]
        if len(body) == _LAYOUT.size and data.startswith(_CRC.pack(crc32c(body)), _LAYOUT.size):
            term, vote, self.last_index = _LAYOUT.unpack(body)
            self.hard_state = HardState(term, vote)

    def is_ahead_of(self, stored: HardState) -> bool:
        """Whether the mark has a later term than ``stored``, or a vote that ``stored`` lacks."""
        term, vote = self.hard_state
        return stored.term < term or (stored.term == term and vote not in (NOBODY, stored.vote))

    def advance(self, hard_state: HardState | None, last_index: int) -> None:
        """Record what has just been synced."""
        if (hard_state or self.hard_state, last_index) == (self.hard_state, self.last_index):
            return

        self.hard_state = hard_state or self.hard_state
        self.last_index = last_index
        try:
            self._write(last_index, syncs=False)
        except OSError as error:
            if not self._has_failed:
                logger.warning("%s can't be written, so a start may overlook lost entries: %s", self.path, error)
            self._has_failed = True

    def lower(self, last_index: int) -> None:
        """Lower the mark and sync it, before the entries after ``last_index`` are removed. Raises OSError."""
        if last_index < self.last_index:
            if self._files.size_of(self.path):
                self._write(last_index, syncs=True)
            self.last_index = last_index

    def _write(self, last_index: int, *, syncs: bool) -> None:
        body = _LAYOUT.pack(*self.hard_state, last_index)
        fd = self._files.open(self.path, create=True)
        try:
            write_exactly(self._files, fd, body + _CRC.pack(crc32c(body)), 0)
            if syncs:
                self._files.fdatasync(fd)
        finally:
            self._files.close(fd)

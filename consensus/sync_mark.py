"""A second record of what a member has promised: its term, its vote, and the last entry that it has synced.

No file can show by itself that it was removed, or put back to an older state. The mark lies outside the metadata
folder, and proves that to the next start. It is written after each sync and isn't synced itself, so after a power loss
it may lag, but it never overstates. Losing it is safe.
"""

from __future__ import annotations

import logging
from struct import Struct

from walrusmq.consensus.raft.types import NOBODY, HardState
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.files import Files
from walrusmq.runtime.whole_files import read_whole, write_exactly

logger = logging.getLogger("walrusmq.metadata")

MARK_FILE = "metadata.mark"
"""In the data folder."""

_LAYOUT = Struct(">QiQ")
_CRC = Struct(">I")


class SyncMark:
    """Used by the thread that writes the log. It fits into one sector, which is written whole or not at all."""

    def __init__(self, path: str, files: Files) -> None:
        self.path = path
        self._files = files
        self._has_failed = False
        self.hard_state = HardState(0)
        self.last_index = 0

    def load(self) -> None:
        """A mark that is missing or damaged proves nothing. Raises OSError."""
        data = read_whole(self._files, self.path) or b""
        body = data[: _LAYOUT.size]
        if len(body) == _LAYOUT.size and data.startswith(_CRC.pack(crc32c(body)), _LAYOUT.size):
            term, vote, self.last_index = _LAYOUT.unpack(body)
            self.hard_state = HardState(term, vote)

    def is_ahead_of(self, stored: HardState) -> bool:
        """Whether that hard state lacks a term or a vote that the member has had."""
        term, vote = self.hard_state
        return stored.term < term or (stored.term == term and vote not in (NOBODY, stored.vote))

    def advance(self, hard_state: HardState | None, last_index: int) -> None:
        """Record what has just been synced."""
        if (hard_state or self.hard_state, last_index) == (self.hard_state, self.last_index):
            return
        self.hard_state, self.last_index = hard_state or self.hard_state, last_index
        try:
            self._write(last_index, syncs=False)
        except OSError as error:
            if not self._has_failed:
                logger.warning("%s can't be written, so a start may overlook lost entries: %s", self.path, error)
            self._has_failed = True

    def lower(self, last_index: int) -> None:
        """Vouch for no later entry, durably, because those are about to be removed. Raises OSError."""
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

"""Records which leader wrote which committed entries, so that a member notices if the Raft group loses any.

Raft assumes that no disk forgets. But a whole disk may go back to a snapshot, and then form a majority with a member
that was away. That majority commits other entries at indexes that were used before, perhaps even in the same term, and
Raft's own comparison of logs can't see that. So each leader puts a random id into its first entry, and each member
keeps the range of entries that it has applied from each term. The ranges outlive restarts and the log's compaction.

A leader sends its ranges until a member has accepted its log, and a candidate sends them with its request for a vote.
"""

import os
from collections.abc import Iterable
from struct import Struct
from typing import NamedTuple

from walrusmq.consensus.entry import KIND_NOOP, Entry
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole, write_exactly

FILE_NAME = "history"
MAX_TERMS = 1024
"""Older terms are forgotten, so a member that has missed more elections than this may notice nothing."""
LEADER_ID_BYTES = 4
UNKNOWN_LEADER = bytes(LEADER_ID_BYTES)
"""The leader id of a term whose first entry is compacted, or was written by a single node or release 0.4 or older."""

_RANGE = Struct(f">QQQ{LEADER_ID_BYTES}s")
_SLOT = Struct(f">{_RANGE.size}sI")
"""A range and its checksum. Its size divides that of a sector, so it is written whole or not at all."""


class TermRange(NamedTuple):
    """Consecutive entries that are known to be from one term. The term may have more entries before or after them."""

    term: int
    first_index: int
    last_index: int
    leader_id: bytes = UNKNOWN_LEADER

    def has_other_leader(self, other: TermRange) -> bool:
        """Whether two different processes have led this same term."""
        ids = {self.leader_id, other.leader_id} - {UNKNOWN_LEADER}
        return self.term == other.term and len(ids) > 1

    def contradicts(self, other: TermRange) -> bool:
        """Whether the two ranges can't belong to the same log, given that terms never decrease along a log."""
        if self.term == other.term:
            return self.has_other_leader(other)
        earlier, later = sorted((self, other))
        return later.first_index <= earlier.last_index


def encode_ranges(ranges: Iterable[TermRange]) -> bytes:
    """The form in which messages carry ranges."""
    return b"".join(_RANGE.pack(*term_range) for term_range in ranges)


def decode_ranges(data: bytes) -> list[TermRange]:
    """The ranges in a message. Any input is safe."""
    count = min(len(data) // _RANGE.size, MAX_TERMS)
    return list(map(TermRange._make, _RANGE.iter_unpack(data[: count * _RANGE.size])))


class History:
    """The ranges of the entries that one member knows to be committed. It has no I/O."""

    def __init__(self, stored: Iterable[TermRange] = ()) -> None:
        self._ranges = {term_range.term: term_range for term_range in stored}
        self.latest = max(self._ranges.values(), default=None)
        """The range with the last committed entry. Two logs that share this entry share all before it."""
        self.unsaved: dict[int, TermRange] = {}
        """The ranges that have changed, by term. `HistoryGuard` clears this when it writes them."""

    def add(self, new: TermRange) -> None:
        """Record committed entries, which may be known already."""
        old = self._ranges.get(new.term)
        if old is not None:
            leader_id = new.leader_id if old.leader_id == UNKNOWN_LEADER else old.leader_id
            indexes = min(old.first_index, new.first_index), max(old.last_index, new.last_index)
            new = TermRange(new.term, *indexes, leader_id)
        if new == old:
            return
        self._ranges[new.term] = self.unsaved[new.term] = new
        if self.latest is None or new.term >= self.latest.term:
            self.latest = new
        if len(self._ranges) > MAX_TERMS:
            self.unsaved.pop(self._ranges.pop(min(self._ranges)).term, None)

    def add_entries(self, entries: Iterable[Entry]) -> None:
        """Record committed entries of the log."""
        for entry in entries:
            has_id = entry.kind == KIND_NOOP and len(entry.payload) == LEADER_ID_BYTES
            self.add(
                TermRange(entry.term, entry.index, entry.index, bytes(entry.payload) if has_id else UNKNOWN_LEADER)
            )

    def add_snapshot(self, last_index: int, last_term: int, leaders_ranges: Iterable[TermRange] = ()) -> None:
        """Record the entries that a snapshot covers. ``leaders_ranges`` come from the leader that sent the snapshot."""
        for term_range in (*leaders_ranges, TermRange(last_term, last_index, last_index)):
            if 0 < term_range.first_index <= last_index and term_range.term <= last_term:
                self.add(term_range._replace(last_index=min(term_range.last_index, last_index)))

    def ranges_with(self, log: LogView) -> list[TermRange]:
        """The committed ranges, continued by the rest of the member's log."""
        whole = History(self._ranges.values())
        known_index = max(log.prev_index, 0 if self.latest is None else self.latest.last_index)
        whole.add_entries(log.entries(known_index + 1, log.last_index))
        return list(whole._ranges.values())

    def is_contradicted_by(self, ranges: Iterable[TermRange]) -> bool:
        """Whether a log with these ranges has other entries in place of committed ones."""
        return self.latest is not None and any(map(self.latest.contradicts, ranges))

    def has_diverged(self, log: LogView, leaders_ranges: list[TermRange]) -> bool:
        """Whether the member can't follow a current leader with these ranges.

        Raft replaces uncommitted entries by itself, unless they have the same term as the leader's entries.
        """
        own = {term_range.term: term_range for term_range in self.ranges_with(log)}
        is_term_reused = any(theirs.has_other_leader(own.get(theirs.term, theirs)) for theirs in leaders_ranges)
        return is_term_reused or self.is_contradicted_by(leaders_ranges)


class HistoryFile:
    """Stores a `History` in a ring of slots, one for each term. It is safe if the file is outdated or lost.

    Calls block on the disk, and raise OSError.
    """

    def __init__(self, folder: str, files: Files) -> None:
        self.path = os.path.join(folder, FILE_NAME)
        self._files = files
        self._is_name_synced = False

    def load(self, log: LogView, is_copy: bool) -> History:
        """Read the file. Remove it if it contradicts the log, or if the folder is a restored backup (``is_copy``)."""
        data = read_whole(self._files, self.path) or b""
        slots = _SLOT.iter_unpack(data[: min(len(data) // _SLOT.size, MAX_TERMS) * _SLOT.size])
        history = History(TermRange(*_RANGE.unpack(body)) for body, crc in slots if crc32c(body) == crc)
        if (latest := history.latest) is not None:
            is_in_log = latest.last_index < log.prev_index or log.term_at(latest.last_index) == latest.term
            if is_copy or not is_in_log:
                self._files.unlink(self.path)
                self._files.sync_folder(os.path.dirname(self.path))
                history = History()
        history.add_snapshot(log.prev_index, log.prev_term)
        return history

    def save(self, ranges: Iterable[TermRange], *, syncs: bool) -> None:
        """Overwrite the slots of these ranges."""
        fd = self._files.open(self.path, create=True)
        try:
            for term_range in ranges:
                body = _RANGE.pack(*term_range)
                write_exactly(self._files, fd, _SLOT.pack(body, crc32c(body)), term_range.term % MAX_TERMS * _SLOT.size)
            if syncs:
                self._files.fdatasync(fd)
        finally:
            self._files.close(fd)

        if syncs and not self._is_name_synced:
            self._files.sync_folder(os.path.dirname(self.path))
            self._is_name_synced = True

"""The metadata folder of one Raft member: its log, its snapshots, and its *hard state* (the term and the vote).

`LogWriter` writes through `GroupStorage`. The `SyncMark`, a file outside the folder, records how far the folder was
synced, so that startup notices lost data.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from typing import NamedTuple

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.errors import MetadataDamaged
from walrusmq.consensus.log import LOG_FILE_BYTES, DurableLog
from walrusmq.consensus.log_file import LOG_SUFFIX
from walrusmq.consensus.raft.types import NO_SNAPSHOT, HardState, Snapshot
from walrusmq.consensus.reserve import Reserve
from walrusmq.consensus.snapshot import SNAPSHOT_SUFFIX, SnapshotStore
from walrusmq.consensus.storage import FILE_NAME, load_hard_state, save_hard_state
from walrusmq.consensus.sync_mark import SyncMark
from walrusmq.runtime.disk.files import CLOSED_MODE, Files
from walrusmq.runtime.disk.recovery_table import judge
from walrusmq.runtime.disk.whole_files import remove_unfinished

SET_ASIDE = "set-aside"
FIRST_TERM = 1
"""The term of a one-node cluster, which needs no election."""


class Recovered(NamedTuple):
    """The content of a folder: the newest snapshot, and the entries after it."""

    hard_state: HardState
    snapshot: Snapshot
    entries: list[Entry]


class GroupStorage:
    """A node's ``metadata`` folder. Calls block. One thread may use ``log`` while another uses ``snapshots``."""

    def __init__(
        self,
        folder: str,
        files: Files,
        *,
        first_term: int = FIRST_TERM,
        log_file_bytes: int = LOG_FILE_BYTES,
        mark_path: str | None = None,
        is_copy: bool = False,
    ) -> None:
        """``first_term`` is the term that a new folder starts with: 0 for a node that will join others.

        With ``is_copy``, as for a restored backup, the folder is allowed to be older than the mark at ``mark_path``.
        """
        self.reserve = Reserve(folder, files)
        self.snapshots = SnapshotStore(folder, files, self.reserve.files)
        files = self.reserve.files
        self._mark = None if mark_path is None else SyncMark(mark_path, files)
        self._is_copy = is_copy
        self._folder = folder
        self._first_term = first_term
        self._files = files
        self.log = DurableLog(folder, files, file_bytes=log_file_bytes)

    def open(self) -> Recovered:
        """Load the folder, or initialize an empty one.

        Raises MetadataDamaged, NewerFormat, OSError.
        """
        self._make_folder()
        remove_unfinished(self._files, self._folder)
        # The last process may have crashed after it created a file, and before it synced the folder.
        self._files.sync_folder(self._folder)

        hard_state = load_hard_state(self._folder, self._files)
        snapshot = self.snapshots.load()
        if hard_state is None:
            return self._with_mark(self._first_start(snapshot), is_new=True)

        entries = self.log.open(snapshot.last_index, snapshot.last_term, is_installed=self.snapshots.is_installed)
        if self.log.last_term > hard_state.term:
            raise MetadataDamaged(
                self._path(FILE_NAME),
                f"it says term {hard_state.term}, and the log has entries of {self.log.last_term}",
            )
        return self._with_mark(Recovered(hard_state, snapshot, entries), is_new=False)

    def _with_mark(self, found: Recovered, *, is_new: bool) -> Recovered:
        """Raise MetadataDamaged if the folder is older than its sync mark.

        A new or copied folder adopts the mark's term and vote instead.
        """
        mark = self._mark
        if mark is None:
            return found

        mark.load()
        if is_new or self._is_copy:
            mark.lower(0)
            if mark.is_ahead_of(found.hard_state):
                save_hard_state(self._folder, self._files, mark.hard_state)
                found = found._replace(hard_state=mark.hard_state)
        elif mark.is_ahead_of(found.hard_state):
            why = f"it is older than the term or the vote in {mark.path}"
            raise MetadataDamaged(self._path(FILE_NAME), why)
        elif judge(self.log.last_index, self.log.last_index, synced_bytes=mark.last_index).is_loss:
            why = f"its log ends with entry {self.log.last_index}, and {mark.path} proves entry {mark.last_index}"
            raise MetadataDamaged(self._folder, why)

        mark.advance(found.hard_state, self.log.last_index)
        return found

    def has_entries(self) -> bool:
        """Whether the log has ever held an entry. This opens and closes the folder, and raises like `open`."""
        if not self._files.exists(self._folder) or not self._own_names():
            return False
        try:
            self.open()
        finally:
            self.close()
        return not self.log.is_empty

    def set_aside(self) -> str:
        """Move all files into a new subfolder, and return its path. Raises OSError.

        The sync mark preserves the term and the vote. The hard state is moved first, so that after a crash halfway the
        remaining files count as corrupt.
        """
        files = self._files
        if self._mark is not None:
            self._mark.load()
            with suppress(MetadataDamaged):
                stored = load_hard_state(self._folder, files)
                if stored is not None and not self._mark.is_ahead_of(stored):
                    self._mark.advance(stored, self._mark.last_index)
            self._mark.lower(0)

        paths = (self._path(f"{SET_ASIDE}-{number}") for number in count(1))
        kept = next(path for path in paths if not files.exists(path))
        files.mkdir(kept)
        for name in sorted(self._own_names(), key=lambda name: name != FILE_NAME):
            files.replace(self._path(name), os.path.join(kept, name))
            files.sync_folder(self._folder)
        files.sync_folder(kept)
        return kept

    def _own_names(self) -> list[str]:
        names = self._files.listdir(self._folder)
        return [name for name in names if name == FILE_NAME or name.endswith((LOG_SUFFIX, SNAPSHOT_SUFFIX))]

    def persist(
        self, hard_state: HardState | None, snapshot: Snapshot | None, entries: Sequence[Entry], previous_term: int
    ) -> None:
        """Persist a member's state, in the order of the arguments.

        ``entries`` replace the log from their first index on. ``previous_term`` is the term of the entry before them.
        Raises OSError, and EntriesRefused or EntriesUncertain like `DurableLog.append`. All of them can be retried.
        """
        mark = self._mark
        if hard_state is not None:
            save_hard_state(self._folder, self._files, hard_state)

        if mark is not None and (snapshot is not None or entries):
            mark.lower(entries[0].index - 1 if snapshot is None else snapshot.last_index)
        if snapshot is not None:
            self.snapshots.install(snapshot)
            self.log.restart(snapshot.last_index, snapshot.last_term)
            self.snapshots.remove_old()

        if entries and entries[0].index <= self.log.last_index:
            self.log.replace(entries, previous_term)
        elif entries:
            self.log.append(entries)

        if mark is not None:
            mark.advance(hard_state, self.log.last_index)

        if entries:
            self.reserve.fill()
            if (max_bytes := self.reserve.max_log_bytes) is not None:
                self.log.end_file_at(max_bytes // 2)

    def save_snapshot(self, snapshot: Snapshot) -> int:
        """Save this node's own snapshot. Returns the index up to which the log can be purged. Raises OSError."""
        if self.reserve.max_log_bytes is None:
            self.snapshots.save(snapshot)
            return self.snapshots.remove_old()

        try:
            self.snapshots.replace_all(snapshot)
            self.snapshots.remove_old()
        finally:
            self.reserve.fill()
        return snapshot.last_index

    def purge(self, up_to_index: int) -> None:
        """Remove old files of the log, and refill the reserve before producers take their space. Raises OSError."""
        self.log.purge(up_to_index)
        if self.reserve.used_percent:
            self.reserve.fill()

    def close(self) -> None:
        """Close the files."""
        self.log.close()

    def _make_folder(self) -> None:
        if not self._files.exists(self._folder):
            self._files.mkdir(self._folder, CLOSED_MODE)
            self._files.sync_folder(os.path.dirname(self._folder))

    def _first_start(self, snapshot: Snapshot) -> Recovered:
        """Create the log, then the hard state. If the hard state exists, so does the log."""
        if self.log.exists():
            self.log.open(0, 0)
        if snapshot is not NO_SNAPSHOT or self.log.last_index > 0:
            raise MetadataDamaged(self._path(FILE_NAME), "it is missing, though the log beside it has been used")
        if not self.log.exists():
            self.log.create()
        hard_state = HardState(self._first_term)
        save_hard_state(self._folder, self._files, hard_state)
        return Recovered(hard_state, NO_SNAPSHOT, [])

    def _path(self, name: str) -> str:
        return os.path.join(self._folder, name)

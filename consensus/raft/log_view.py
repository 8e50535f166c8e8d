"""The log in memory: the entries since the last compaction, and how far they are synced."""

from collections.abc import Iterable, Sequence

from walrusmq.consensus.entry import Entry

MAX_ENTRIES_PER_MESSAGE = 1024


class LogView:
    """The entries by index. ``prev_index`` and ``prev_term`` belong to the entry before the first one."""

    __slots__ = ("_entries", "persisted_index", "prev_index", "prev_term")

    def __init__(self, prev_index: int, prev_term: int, entries: Iterable[Entry] = ()) -> None:
        """``entries`` must be synced."""
        self.prev_index = prev_index
        self.prev_term = prev_term
        self._entries = list(entries)
        assert not self._entries or self._entries[0].index == prev_index + 1, "the log has a gap"
        self.persisted_index = self.last_index

    @property
    def last_index(self) -> int:
        """The index of the last entry, synced or not."""
        return self.prev_index + len(self._entries)

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self._entries[-1].term if self._entries else self.prev_term

    def term_at(self, index: int) -> int | None:
        """The term of an entry. None if the log doesn't have the entry."""
        if index == self.prev_index:
            return self.prev_term
        place = index - self.prev_index - 1
        return self._entries[place].term if 0 <= place < len(self._entries) else None

    def entries(self, first: int, last: int) -> Sequence[Entry]:
        """The entries from ``first`` to ``last``, both included."""
        return self._entries[first - self.prev_index - 1 : last - self.prev_index]

    def piece(self, first: int, max_bytes: int) -> tuple[Entry, ...]:
        """The entries starting at ``first`` that fit into one message, but at least one."""
        piece: list[Entry] = []
        size = 0
        place = first - self.prev_index - 1
        for entry in self._entries[place : place + MAX_ENTRIES_PER_MESSAGE]:
            size += len(entry.payload)
            if piece and size > max_bytes:
                break
            piece.append(entry)
        return tuple(piece)

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries."""
        assert not entries or entries[0].index == self.last_index + 1, "the log would have a gap"
        self._entries += entries

    def cut_from(self, index: int) -> None:
        """Remove this entry and all after it."""
        del self._entries[index - self.prev_index - 1 :]
        self.persisted_index = min(self.persisted_index, index - 1)

    def compact(self, index: int) -> None:
        """Remove the entries up to ``index``, which are in a snapshot."""
        term = self.term_at(index)
        assert term is not None, "only existing entries can be compacted"
        del self._entries[: index - self.prev_index]
        self.prev_index = index
        self.prev_term = term

    def restart(self, index: int, term: int) -> None:
        """Restart after a snapshot that isn't synced yet."""
        self._entries.clear()
        self.prev_index = index
        self.prev_term = term
        self.persisted_index = 0

    def common_index(self, index: int, term: int) -> int:
        """The last index up to ``index`` whose term is at most ``term``. The two logs may agree up to there.

        Terms never decrease along a log, so entries with a greater term can't match the other log.
        """
        index = min(index, self.last_index)
        while index > self.prev_index:
            known = self.term_at(index)
            if known is not None and known <= term:
                break
            index -= 1
        return index

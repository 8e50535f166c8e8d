"""Keeps a member from following, or voting for, a node whose log has lost committed entries.

`MetadataLog` passes every Raft message through `HistoryGuard`. The guard compares *ranges*, which say which leader
wrote which entries (see ``history``). It also decides when this member's ranges are written to disk.
"""

import logging
from collections.abc import Callable
from dataclasses import replace
from math import inf

from walrusmq.consensus.errors import Outvoted
from walrusmq.consensus.history import History, HistoryFile, TermRange, decode_ranges, encode_ranges
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import AppendRequest, Message, Ready, SnapshotPiece, VoteRequest

logger = logging.getLogger("walrusmq.metadata")

SYNC_EVERY_S = 1.0
"""The pause between syncs of the history. It applies while all members are connected, since none misses entries."""


class HistoryGuard:
    """Stands between the Raft core and its peers. Use it on the event loop.

    Args:
        core: The member's Raft node, which is only read.
        history: What ``file`` held at startup.
        file: Where the history is stored.
        is_member_away: Says whether any other member is disconnected. Each change is then synced at once.
    """

    def __init__(self, core: RaftNode, history: History, file: HistoryFile, is_member_away: Callable[[], bool]) -> None:
        self._core = core
        self._history = history
        self._file = file
        self._is_member_away = is_member_away
        self._leaders_ranges: list[TermRange] = []
        """The ranges that the leader of ``_accepted_term`` has sent."""
        self._accepted_term = -1
        self._led_term = -1
        """The last term in which this member was the leader."""
        self._own_ranges = b""
        """The encoded ranges that it sent then."""
        self._unsynced: dict[int, TermRange] = {}
        self._sync_at_s = -inf
        self._has_failed = False

    def attach_ranges(self, message: Message) -> Message:
        """An outgoing message, with this member's ranges if the receiver has to check them."""
        core = self._core
        if isinstance(message, VoteRequest):
            return replace(message, history=encode_ranges(self._history.ranges_with(core.log)))
        if not isinstance(message, AppendRequest | SnapshotPiece) or message.term != core.term:
            return message
        if isinstance(message, AppendRequest) and core.leadership and core.leadership.match_index(message.to):
            return message

        if self._led_term != core.term:
            self._own_ranges = encode_ranges(self._history.ranges_with(core.log))
            self._led_term = core.term
        return replace(message, history=self._own_ranges)

    def admits(self, message: Message) -> bool:
        """Whether the core may see an incoming message. Raises Outvoted.

        A candidate that contradicts committed entries gets no vote. So a member that the majority has left behind can't
        later overwrite the majority's entries, even if its term is higher.
        """
        if not isinstance(message, VoteRequest | AppendRequest | SnapshotPiece) or not message.history:
            return True
        if isinstance(message, VoteRequest):
            return not self._history.is_contradicted_by(decode_ranges(message.history))

        core = self._core
        is_only_voter = core.configuration.voters == {core.node_id}  # it follows nobody
        if message.term >= core.term and not is_only_voter:
            ranges = decode_ranges(message.history)
            if self._history.has_diverged(core.log, ranges):
                raise Outvoted(message.sender)
            self._leaders_ranges = ranges
            self._accepted_term = message.term
        return True

    def record(self, ready: Ready) -> None:
        """Add what the core has found to be committed."""
        if (snapshot := ready.snapshot) is not None:
            ranges = self._leaders_ranges if self._accepted_term == self._core.term else []
            self._history.add_snapshot(snapshot.last_index, snapshot.last_term, ranges)
        self._history.add_entries(ready.committed)

    def next_write(self, now_s: float) -> Callable[[], None] | None:
        """A blocking call that stores the history, or None if nothing is due. Run only one such call at a time."""
        history = self._history
        core = self._core

        # Wait until an entry of the current term is synced, because the term itself is then synced too. Otherwise this
        # member could restart in an older term, hear from a deposed leader, and mistake that leader's short log for
        # lost data.
        if history.latest is None or history.latest.term != core.term:
            return None
        if history.latest.last_index > core.log.persisted_index or not (history.unsaved or self._unsynced):
            return None

        should_sync = now_s >= self._sync_at_s or (not self._has_failed and self._is_member_away())
        if not (should_sync or history.unsaved):
            return None

        self._unsynced |= history.unsaved
        history.unsaved.clear()
        if should_sync:
            self._sync_at_s = now_s + SYNC_EVERY_S

        def write() -> None:
            try:
                self._file.save(self._unsynced.values(), syncs=should_sync)
            except OSError as error:
                if not self._has_failed:
                    logger.warning("%s can't be written, and will be tried again: %s", self._file.path, error)
                self._has_failed = True
            else:
                if should_sync:
                    self._unsynced = {}
                    self._has_failed = False

        return write

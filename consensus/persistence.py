"""Combines a Raft member's pending writes, so that one sync covers them all. `LogWriter` uses this.

The Raft core hands out its work as `Ready` objects. Each has state to persist, and messages to send after the sync.
"""

from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.types import HardState, Message, Ready, Receipt, Snapshot, without_promises_from

MAX_WAITING_MESSAGES = 1_000
"""The limit on responses that wait for a hanging or failing disk. If one is dropped, Raft repeats its request."""


class PersistBatch(NamedTuple):
    """Several Readies combined: what to persist, and the messages to send after that."""

    hard_state: HardState | None
    snapshot: Snapshot | None
    entries: list[Entry]
    receipts: list[Receipt]
    messages: list[Message]

    @property
    def must_persist(self) -> bool:
        """Whether there is anything to sync."""
        return self.hard_state is not None or self.snapshot is not None or bool(self.entries)


NOTHING = PersistBatch(None, None, [], [], [])


def gather(readies: Iterable[Ready], before: PersistBatch = NOTHING) -> PersistBatch:
    """Combine ``before`` with the Readies. Later ones continue earlier ones, or replace their entries."""
    hard_state = before.hard_state
    snapshot = before.snapshot
    entries = list(before.entries)
    receipts = list(before.receipts)
    messages = list(before.messages)

    for ready in readies:
        hard_state = ready.hard_state or hard_state
        if ready.snapshot is not None:
            snapshot = ready.snapshot
            entries.clear()
            messages = without_promises_from(0, messages)

        if ready.entries:
            first = ready.entries[0].index
            while entries and entries[-1].index >= first:
                entries.pop()
            entries += ready.entries
            messages = without_promises_from(first, messages)

        if ready.must_persist:
            receipts.append(ready.receipt)
        messages += ready.messages_after

    return PersistBatch(hard_state, snapshot, entries, receipts, messages)


class PersistQueue:
    """The Readies that wait until the current sync is done."""

    __slots__ = ("_readies", "_refused")

    def __init__(self) -> None:
        self._readies: deque[Ready] = deque()
        self._refused: PersistBatch | None = None

    def __bool__(self) -> bool:
        return bool(self._readies) or self._refused is not None

    @property
    def has_snapshot(self) -> bool:
        """Whether a snapshot from another node is queued."""
        is_refused = self._refused is not None and self._refused.snapshot is not None
        return is_refused or any(ready.snapshot is not None for ready in self._readies)

    def add(self, ready: Ready) -> None:
        """Queue a Ready."""
        if ready.must_persist or (ready.messages_after and len(self._readies) < MAX_WAITING_MESSAGES):
            self._readies.append(ready)

    def drain(self) -> PersistBatch:
        """Empty the queue, and return its content as one batch."""
        gathered = gather(self._readies, self._refused or NOTHING)
        self._refused = None
        self._readies.clear()
        return gathered

    def put_back(self, gathered: PersistBatch) -> None:
        """Requeue the Readies at the front, because the disk failed."""
        self._refused = gathered._replace(messages=gathered.messages[-MAX_WAITING_MESSAGES:])

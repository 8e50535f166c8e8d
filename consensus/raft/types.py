"""The input and output of the Raft core: messages, what must be persisted, and what is committed.

The terms are those of the Raft paper (Ongaro and Ousterhout 2014) and of Ongaro's thesis, from which pre-vote (§9.6),
leader transfer (§3.10), learners (§4.2.1), single-server changes (§4.1) and read indexes (§6.4) come.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

from walrusmq.consensus.entry import Entry

NOBODY = -1
"""Means that a node isn't known, or that no vote was given."""


def without_promises_from(index: int, messages: Iterable[Message]) -> list[Message]:
    """Filter out the messages that acknowledge entries at or after ``index``, because those are being replaced.

    Sending them would let an earlier term's leader commit entries that this node doesn't have.
    """
    return [
        message
        for message in messages
        if not (isinstance(message, AppendResponse) and message.is_success and message.index >= index)
    ]


class Role(Enum):
    """The role of a node."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class HardState(NamedTuple):
    """The latest term that a node has seen, and the node that it voted for in it."""

    term: int
    vote: int = NOBODY


class Snapshot(NamedTuple):
    """The state and the group's members after the entry at ``last_index``, whose term is ``last_term``.

    ``configuration`` is encoded. It is empty for a group that has only ever had one member.
    """

    last_index: int
    last_term: int
    data: bytes
    configuration: bytes = b""


NO_SNAPSHOT = Snapshot(0, 0, b"")
"""The empty snapshot, before the first entry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VoteRequest:
    """A candidate asks for a vote. With ``is_pre``, it only asks whether it would get one in ``term``.

    ``is_transfer`` means that the leader has asked for this election. Voters then vote even though they still hear from
    the leader.
    """

    sender: int
    to: int
    term: int
    last_index: int
    last_term: int
    is_pre: bool = False
    is_transfer: bool = False
    history: bytes = b""
    """See ``consensus/history.py``. The core neither writes nor reads it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VoteResponse:
    """A granted pre-vote carries the requested term. Any other response carries the voter's own."""

    sender: int
    to: int
    term: int
    is_pre: bool
    is_granted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class AppendRequest:
    """The entries after the entry at ``prev_index``, whose term is ``prev_term``. A heartbeat has no entries.

    ``round`` is the number of the leader's latest heartbeat. The response repeats it (see ``rounds``).
    """

    sender: int
    to: int
    term: int
    prev_index: int
    prev_term: int
    commit: int
    round: int
    entries: tuple[Entry, ...] = ()
    is_idle: bool = False
    """Whether the next heartbeat may take ``idle_heartbeat_s``."""
    history: bytes = b""
    """See ``consensus/history.py``. The core neither writes nor reads it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AppendResponse:
    """``index`` is how far the follower's log matches and is synced. In a refusal, it is the ``prev_index``.

    ``hint_index`` and ``hint_term`` tell the leader, in a refusal, where the two logs may still match. ``last_index``
    is where the follower's log ends, so that the leader sees what got lost.
    """

    sender: int
    to: int
    term: int
    is_success: bool
    index: int
    last_index: int
    round: int
    hint_index: int = 0
    hint_term: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotPiece:
    """A chunk of the snapshot that covers entries up to ``last_index``.

    ``offset`` is the chunk's position in the snapshot, and ``size`` is the length of the whole snapshot.
    """

    sender: int
    to: int
    term: int
    last_index: int
    last_term: int
    configuration: bytes
    offset: int
    size: int
    data: bytes
    round: int
    history: bytes = b""
    """See ``consensus/history.py``. The core neither writes nor reads it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotResponse:
    """The offset of the next chunk that the follower needs. ``is_done`` means that the snapshot is installed."""

    sender: int
    to: int
    term: int
    last_index: int
    next_offset: int
    is_done: bool
    round: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TimeoutNow:
    """The leader transfers leadership. The receiver starts an election at once."""

    sender: int
    to: int
    term: int


Message = VoteRequest | VoteResponse | AppendRequest | AppendResponse | SnapshotPiece | SnapshotResponse | TimeoutNow


class Receipt(NamedTuple):
    """Identifies what a Ready persists. Pass it to `RaftNode.persisted`."""

    last_index: int
    """The index of the last entry or the snapshot, or 0 if there was neither."""
    last_term: int
    hard_state: HardState | None


class ReadDone(NamedTuple):
    """Answer the read once ``read_index`` is applied. The index is None if this node doesn't lead any more."""

    read_id: int
    read_index: int | None


@dataclass(frozen=True, slots=True)
class Ready:
    """What a driver must do, in this order; see `RaftNode.ready`."""

    messages: tuple[Message, ...]
    """Send these at once."""
    hard_state: HardState | None
    snapshot: Snapshot | None
    """Persist this in place of the whole log, then restore the state machine from it."""
    entries: tuple[Entry, ...]
    """Persist these. They replace everything in the log at or after the first entry's index."""
    messages_after: tuple[Message, ...]
    """Send these once everything up to here is synced."""
    committed: tuple[Entry, ...]
    """Apply these in order. They are all persisted."""
    reads: tuple[ReadDone, ...]

    @property
    def must_persist(self) -> bool:
        """Whether there is anything to sync."""
        return self.hard_state is not None or self.snapshot is not None or bool(self.entries)

    @property
    def receipt(self) -> Receipt:
        """Pass this to `RaftNode.persisted` once everything is synced."""
        if self.entries:
            last = self.entries[-1]
            return Receipt(last.index, last.term, self.hard_state)
        if self.snapshot is not None:
            return Receipt(self.snapshot.last_index, self.snapshot.last_term, self.hard_state)
        return Receipt(0, 0, self.hard_state)


class Status(NamedTuple):
    """The group as a node sees it."""

    role: Role
    term: int
    leader: int
    commit: int
    last_index: int
    members: Any
    """The Configuration."""

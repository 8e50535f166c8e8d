"""One Raft node, for a test that plays the other members message by message."""

from random import Random
from typing import Any

from walrusmq.consensus.entry import KIND_CONFIGURATION, Entry
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import (
    Configuration,
    QuorumMember,
    encode_configuration,
)
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import (
    NO_SNAPSHOT,
    NOBODY,
    AppendRequest,
    AppendResponse,
    HardState,
    Message,
    ReadDone,
    Role,
    Snapshot,
    SnapshotPiece,
    SnapshotResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)

DEFAULTS: dict[type, dict[str, Any]] = {
    VoteRequest: {"last_index": 0, "last_term": 0},
    VoteResponse: {"is_pre": False, "is_granted": True},
    AppendRequest: {"prev_index": 0, "prev_term": 0, "commit": 0, "round": 1},
    AppendResponse: {"is_success": True, "index": 0, "last_index": 0, "round": 0},
    SnapshotPiece: {
        "last_index": 9,
        "last_term": 1,
        "configuration": b"",
        "offset": 0,
        "size": 1,
        "data": b"x",
        "round": 1,
    },
    SnapshotResponse: {"last_index": 9, "next_offset": 0, "is_done": False, "round": 0},
    TimeoutNow: {},
}


def members(*voters: int, learners: tuple[int, ...] = ()) -> Configuration:
    return Configuration(tuple(QuorumMember(each, "host", 1, each in voters) for each in sorted(voters + learners)))


def members_entry(index: int, *voters: int) -> Entry:
    return Entry(index, 1, encode_configuration(members(*voters)), KIND_CONFIGURATION)


class RaftDriver:
    """Drives node 1, which starts in term 1 with these entries. By default, it is one of three voters."""

    def __init__(self, *entries: Entry, snapshot: Snapshot = NO_SNAPSHOT, vote: int = NOBODY, **settings: Any) -> None:
        settings.setdefault("founders", members(1, 2, 3))
        config = RaftConfig(node_id=1, **settings)
        log = LogView(snapshot.last_index, snapshot.last_term, entries)
        self.now_s = 0.0
        self.node = RaftNode(config, HardState(1, vote), snapshot, log, self.now_s, Random(1))
        self.reads: list[ReadDone] = []

    def receive(self, kind: type, sender: int, **fields: Any) -> None:
        """Deliver a message, by default of the node's own term. Nothing is synced."""
        fields = {"to": 1, "term": self.node.term, **DEFAULTS[kind], **fields}
        self.node.step(kind(sender=sender, **fields), self.now_s)

    def flush(self) -> list[Message]:
        """Sync everything, and return the messages that the node sends."""
        sent: list[Message] = []
        while ready := self.node.ready(self.now_s):
            self.node.persisted(ready.receipt, self.now_s)
            self.reads += ready.reads
            sent += ready.messages + ready.messages_after
        return sent

    def exchange(self, kind: type, sender: int, **fields: Any) -> list[Message]:
        self.receive(kind, sender, **fields)
        return self.flush()

    def after(self, seconds: float) -> list[Message]:
        """Advance the time, with one tick at the end."""
        self.now_s += seconds
        self.node.tick(self.now_s)
        return self.flush()

    def elect(self) -> None:
        """Make the node the leader of the next term. No other member has acknowledged an entry yet."""
        self.exchange(TimeoutNow, 2)
        for voter in self.node.configuration.voters - {1}:
            self.exchange(VoteResponse, voter)
        assert self.node.role is Role.LEADER

    def acknowledge(self, index: int, *senders: int) -> None:
        """Let these members answer the latest round, with logs that match up to ``index``."""
        for sender in senders:
            self.exchange(
                AppendResponse, sender, index=index, last_index=index, round=self.node.leadership.rounds.latest
            )

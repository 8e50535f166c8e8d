"""How a follower acknowledges a snapshot that it has just received."""

from random import Random

from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import Configuration
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NO_SNAPSHOT, HardState, SnapshotPiece, SnapshotResponse


def test_a_duplicate_piece_is_not_acknowledged_before_the_sync() -> None:
    config = RaftConfig(node_id=2, founders=Configuration())
    node = RaftNode(config, HardState(1), NO_SNAPSHOT, LogView(0, 0), 0.0, Random(1))
    piece = SnapshotPiece(
        sender=1, to=2, term=1, last_index=9, last_term=1, configuration=b"", offset=0, size=1, data=b"x", round=1
    )  # fmt: skip
    node.step(piece, 0.0)
    first = node.ready(0.0)
    node.step(piece, 0.0)
    second = node.ready(0.0)
    assert first is not None
    assert second is not None
    for ready in (first, second):
        assert not ready.messages
        assert [message.is_done for message in ready.messages_after if isinstance(message, SnapshotResponse)] == [True]

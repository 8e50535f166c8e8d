"""A follower that lags behind its leader's compaction point."""

from random import Random

from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import AddLearner, Configuration, QuorumMember
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NO_SNAPSHOT, AppendResponse, HardState, Message, Snapshot

MAX_READIES = 20


def leader_with_learner() -> RaftNode:
    """Node 1, which was alone, with node 2 as a learner."""
    config = RaftConfig(node_id=1, founders=Configuration((QuorumMember(1, "a", 1, is_voter=True),)))
    node = RaftNode(config, HardState(1, 1), NO_SNAPSHOT, LogView(0, 0), 0.0, Random(1))
    node.change_members(AddLearner(2, "b", 2))
    carry_out(node)
    return node


def carry_out(node: RaftNode) -> list[Message]:
    """Persist the node's output until it is idle. Return the messages that it sent."""
    sent: list[Message] = []
    for _ in range(MAX_READIES):
        ready = node.ready(0.0)
        if ready is None:
            return sent
        sent += ready.messages
        if ready.must_persist:
            node.persisted(ready.receipt, 0.0)
    raise AssertionError("the node finds no rest")


def answer(node: RaftNode, index: int) -> None:
    """Node 2 has the log up to this index."""
    node.step(
        AppendResponse(sender=2, to=1, term=1, is_success=True, index=index, last_index=index, round=0), 0.0
    )  # fmt: skip


def test_a_late_response_about_compacted_entries_does_not_make_the_leader_spin() -> None:
    node = leader_with_learner()
    answer(node, 1)
    carry_out(node)
    for _ in range(10):
        node.propose(b"x")
    carry_out(node)
    node.compact(Snapshot(11, 1, b"image", b""), keep_from_index=12)
    answer(node, 5)
    carry_out(node)

"""A follower receives entries from two leaders before its next Ready."""

from random import Random

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NO_SNAPSHOT, AppendRequest, AppendResponse, HardState


def test_entries_replaced_by_a_newer_leader_are_not_acknowledged() -> None:
    members = Configuration(tuple(QuorumMember(number, "host", number, is_voter=True) for number in (1, 2, 3)))
    config = RaftConfig(node_id=2, founders=members)
    node = RaftNode(config, HardState(1), NO_SNAPSHOT, LogView(0, 0), 0.0, Random(1))
    for leader, term in ((1, 1), (3, 2)):
        node.step(
            AppendRequest(
                sender=leader, to=2, term=term, prev_index=0, prev_term=0, commit=0, round=1,
                entries=(Entry(1, term, b"x"),),
            ),
            0.0,
        )  # fmt: skip
    ready = node.ready(0.0)
    assert ready is not None
    assert [(entry.index, entry.term) for entry in ready.entries] == [(1, 2)]
    promises = [message for message in ready.messages_after if isinstance(message, AppendResponse)]
    assert [(message.to, message.term, message.index) for message in promises] == [(3, 2, 1)]

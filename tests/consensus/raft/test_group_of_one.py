"""A group of one that grows and shrinks: which term it uses after a crash."""

from random import Random

from walrusmq.consensus.entry import KIND_CONFIGURATION, Entry
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.raft.configuration import AddLearner, Configuration, QuorumMember, encode_configuration
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.node import RaftNode
from walrusmq.consensus.raft.types import NO_SNAPSHOT, AppendRequest, HardState, Ready, Role

ALONE = Configuration((QuorumMember(1, "a", 1, is_voter=True),))


def node_one(term: int, vote: int, entries: tuple[Entry, ...] = ()) -> RaftNode:
    """Node 1, started from this state at time 0."""
    config = RaftConfig(node_id=1, founders=ALONE)
    return RaftNode(config, HardState(term, vote), NO_SNAPSHOT, LogView(0, 0, entries), 0.0, Random(1))


def test_a_node_whose_group_shrank_to_one_starts_a_new_term() -> None:
    two = Configuration((*ALONE.members, QuorumMember(2, "b", 2, is_voter=True)))
    entries = (
        Entry(1, 3, encode_configuration(two), KIND_CONFIGURATION),
        Entry(2, 3, encode_configuration(ALONE), KIND_CONFIGURATION),
    )
    for vote in (-1, 1):
        node = node_one(3, vote, entries)
        assert (node.role, node.term) == (Role.CANDIDATE, 4)


def test_a_learner_gets_no_entries_until_the_leader_has_synced_its_addition() -> None:
    node = node_one(1, 1)
    node.change_members(AddLearner(2, "b", 2))
    ready = node.ready(0.0)
    assert ready is not None
    assert ready.entries
    assert not says_what_follows(ready)
    node.persisted(ready.receipt, 0.0)
    ready = node.ready(0.0)
    assert ready is not None
    assert says_what_follows(ready)


def says_what_follows(ready: Ready) -> bool:
    """Whether any of these messages refers to a log entry."""
    return any(
        isinstance(message, AppendRequest) and (message.prev_index or message.entries) for message in ready.messages
    )

"""The checks before a node is removed."""

import pytest
from support.metadata.image_commands import Applied, create, register, roll

from walrusmq.broker.cluster.errors import LastVoter, NoMajorityLeft
from walrusmq.broker.cluster.leaving import MAX_LISTED_PARTITIONS, lost_with
from walrusmq.broker.cluster.removal import check_removable
from walrusmq.broker.metadata.commands import EndSession, UnregisterNode
from walrusmq.broker.metadata.image import ClusterImage, NodeNotRegistered
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.time_slicer import run_to_end


def members(*voters: int, learners: tuple[int, ...] = ()) -> Configuration:
    everybody = [(node_id, True) for node_id in voters] + [(node_id, False) for node_id in learners]
    return Configuration(tuple(QuorumMember(node_id, "h", 1, is_voter=is_voter) for node_id, is_voter in everybody))


def image(*nodes: int) -> ClusterImage:
    return Applied(*(register(node_id) for node_id in nodes)).image


def test_a_node_is_removable_if_the_cluster_can_run_without_it() -> None:
    check_removable(3, image(1, 2, 3), members(1, 2, 3), {1, 2})
    check_removable(1, image(1, 2, 3), members(1, 2, 3), {1, 2, 3})
    check_removable(2, image(1, 2), members(1, 2), {1, 2})
    check_removable(1, image(1, 2), members(1, learners=(2,)), {1, 2})


def test_an_unregistered_learner_is_removable_while_a_voter_is_silent() -> None:
    check_removable(4, image(1, 2, 3), members(1, 2, 3, learners=(4,)), {1, 2})


@pytest.mark.parametrize(
    ("node_id", "configuration", "reached", "error", "told"),
    [
        (9, members(1, 2, 3), {1, 2, 3}, NodeNotRegistered, "there is no node 9: the cluster has 1, 2, 3"),
        (1, members(1), {1}, LastVoter, "node 1 is the only voter"),
        (1, members(1, learners=(2,)), {1}, LastVoter, "the only voter"),
        (3, members(1, 2, 3), {1, 3}, NoMajorityLeft, r"2 nodes would vote, and 1 of them can't be reached \(2\)"),
        (5, members(1, 2, 3, 4, 5), {1, 2, 5}, NoMajorityLeft, r"\(3, 4\)"),
    ],
    ids=["unknown", "last", "last voter", "no majority of two", "no majority of four"],
)
def test_an_unknown_or_essential_node_is_not_removable(
    node_id: int, configuration: Configuration, reached: set[int], error: type[KafkaError], told: str
) -> None:
    with pytest.raises(error, match=told):
        check_removable(node_id, image(1, 2, 3), configuration, reached)


def test_a_node_that_has_just_died_does_not_count_for_the_majority() -> None:
    died = Applied(register(1), register(2), register(3), EndSession(node_id=3, incarnation=3)).image
    with pytest.raises(NoMajorityLeft, match=r"can't be reached \(3\)"):
        check_removable(2, died, members(1, 2, 3), {1, 2, 3})
    check_removable(3, died, members(1, 2, 3), {1, 2, 3})


def test_two_removals_in_a_row_cannot_remove_the_last_voter() -> None:
    applied = Applied(register(1), register(2), UnregisterNode(node_id=2, incarnation=2))
    with pytest.raises(LastVoter):
        check_removable(1, applied.image, members(1, 2), {1, 2})
    with pytest.raises(NodeNotRegistered, match="already been removed"):
        check_removable(2, applied.image, members(1, 2), {1, 2})


def test_the_error_lists_the_offsets_that_only_a_dead_node_holds() -> None:
    applied = Applied(register(1), register(2), create(1, 2, assigned=(2,)), create(2, assigned=(1,)))
    for leader in (2, 1, 2):
        applied.apply(roll(applied.image, next_leader=leader, next_members=[leader]))
    assert run_to_end(lost_with(applied.image, 2)) == (
        "2 partitions: topic-1-0 (offsets 0 to 199, 300 and later), topic-1-1 (offsets 0 and later)"
    )


def test_a_long_partition_list_is_truncated() -> None:
    applied = Applied(register(1), register(2), create(1, MAX_LISTED_PARTITIONS + 2, assigned=(2,)))
    told = run_to_end(lost_with(applied.image, 2))
    assert told.startswith("12 partitions: ")
    assert told.endswith("topic-1-9 (offsets 0 and later) and 2 more")

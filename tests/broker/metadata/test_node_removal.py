"""RemoveNode takes a node out of everything at once, and loses records only if it is told to."""

import pytest
from support.metadata.image_check import check_image
from support.metadata.image_commands import Applied, create, register, roll, topic_id

from walrusmq.broker.metadata.commands import EndSession, Loss, RemoveNode, SetFeatureLevel
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage, NodeInUse, StaleIncarnation
from walrusmq.broker.metadata.members import confirmations
from walrusmq.broker.metadata.node_removal import GAP_OFFSETS


def cluster(*assigned: int) -> Applied:
    """Nodes 1 to 3, and a partition on some of them."""
    return Applied(
        *map(register, (1, 2, 3)), SetFeatureLevel(level=Feature.REPLICATION.level), create(assigned=assigned)
    )


def roll_to(applied: Applied, *members: int) -> None:
    confirmed_by = list(confirmations(applied.image).values())
    applied.apply(roll(applied.image, next_leader=members[0], next_members=list(members), confirmed_by=confirmed_by))


def remove_dead(applied: Applied, node_id: int, *, loses_records: bool = False) -> None:
    incarnation = applied.image.nodes[node_id].incarnation
    applied.apply(EndSession(node_id=node_id, incarnation=incarnation))
    applied.apply(RemoveNode(node_id=node_id, incarnation=incarnation, loses_records=loses_records, heirs=[1]))
    check_image(applied.image)
    assert ClusterImage.restore(applied.image.snapshot()).snapshot() == applied.image.snapshot()


def test_a_node_whose_records_others_have_is_taken_out_of_the_holders() -> None:
    applied = cluster(3, 1, 2)
    roll_to(applied, 3, 1, 2)
    partition = applied.image.partition(topic_id(1), 0)
    opened = partition.open
    remove_dead(applied, 3)
    assert [(segment.holders, segment.version) for segment in partition.sealed] == [((1, 2), 1)]
    assert (partition.assigned, partition.open) == ((1, 2), opened)
    assert applied.image.removed_nodes == {3}


@pytest.mark.parametrize("leaders", [(3,), (3, 1)], ids=["open", "sealed"])
def test_the_only_replica_is_not_given_up_unasked(leaders: tuple[int, ...]) -> None:
    applied = cluster(1)
    for leader in leaders:
        roll_to(applied, leader)
    with pytest.raises(NodeInUse, match="only copy of records of topic-1-0"):
        remove_dead(applied, 3)
    assert len(applied.image.partition(topic_id(1), 0).sealed) == len(leaders)
    assert 3 in applied.image.nodes


def test_the_records_of_a_live_or_restarted_node_are_never_given_up() -> None:
    applied = cluster(3)
    command = RemoveNode(node_id=3, incarnation=3, loses_records=True, heirs=[1])
    with pytest.raises(NodeInUse):
        applied.apply(command)
    applied.apply(register(3))
    with pytest.raises(StaleIncarnation):
        applied.apply(command)


def test_a_lost_open_segment_is_followed_by_a_gap_and_a_new_epoch() -> None:
    applied = cluster(3)
    roll_to(applied, 2)
    roll_to(applied, 3)
    partition = applied.image.partition(topic_id(1), 0)
    lost = partition.open
    remove_dead(applied, 3, loses_records=True)
    assert [(segment.first_offset, segment.holders) for segment in partition.sealed] == [(100, (2,))]
    assert (partition.open.members, partition.assigned) == ((1,), (1,))
    assert partition.open.first_offset == 200 + GAP_OFFSETS
    assert partition.open.leader_epoch > lost.leader_epoch


def test_a_shared_segment_without_another_witness_counts_as_a_loss() -> None:
    applied = cluster(3, 2)
    applied.apply(register(2, loss=Loss.ANY))
    with pytest.raises(NodeInUse):
        remove_dead(applied, 3)
    remove_dead(applied, 3, loses_records=True)
    assert applied.image.partition(topic_id(1), 0).open.members == (3, 2)


def test_a_shared_segment_is_lost_with_its_last_member() -> None:
    applied = cluster(3, 2)
    remove_dead(applied, 3)
    with pytest.raises(NodeInUse):
        remove_dead(applied, 2)
    remove_dead(applied, 2, loses_records=True)
    opened = applied.image.partition(topic_id(1), 0).open
    assert (opened.members, opened.first_offset) == ((1,), GAP_OFFSETS)

"""The leader, replicas and in-sync replicas that clients see for a partition."""

from __future__ import annotations

from walrusmq.broker.handlers.partition_placement import Placements
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import NodeImage, PartitionImage
from walrusmq.protocol.errors import ErrorCode
from walrusmq.segments.segment import OpenSegment


def image_of(*node_ids: int) -> ClusterImage:
    image = ClusterImage()
    image.nodes = {node_id: NodeImage(node_id, 1, None, {}, "0", 1) for node_id in node_ids}
    return image


def partition(*assigned: int, leader: int, members: tuple[int, ...]) -> PartitionImage:
    return PartitionImage(assigned, 0, [], OpenSegment(1, leader, 0, 0, members), (1,) * len(members))


def test_replicas_are_the_assigned_nodes_and_the_isr_is_the_open_segments_members() -> None:
    placement = Placements(image_of(1, 2, 3)).of(partition(1, 2, 3, leader=2, members=(2, 3)))
    assert placement == (ErrorCode.NONE, 2, [1, 2, 3], [2, 3], [])


def test_a_partition_on_a_missing_node_has_no_leader() -> None:
    placement = Placements(image_of(1)).of(partition(1, 2, leader=2, members=(1, 2)))
    assert placement == (ErrorCode.LEADER_NOT_AVAILABLE, -1, [1, 2], [1, 2], [2])


def test_a_node_whose_session_has_ended_is_offline() -> None:
    image = image_of(1, 2)
    image.nodes[2].is_live = False
    assert Placements(image).of(partition(2, leader=2, members=(2,))).leader_id == -1
    assert Placements(image).of(partition(1, 2, leader=1, members=(1,))).offline_replicas == [2]


def test_partitions_on_the_same_nodes_share_a_placement() -> None:
    placements = Placements(image_of(1, 2))
    first = placements.of(partition(1, 2, leader=1, members=(1, 2)))
    assert placements.of(partition(1, 2, leader=1, members=(1, 2))) is first
    assert placements.of(partition(1, 2, leader=2, members=(1, 2))) is not first

"""The leader, replicas and in-sync replicas that clients see for a partition."""

from walrusmq.broker.handlers.cluster_view.addresses import NOBODY, leader_of
from walrusmq.broker.handlers.cluster_view.partition_placement import Placements
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import NodeImage, PartitionImage, TopicImage
from walrusmq.protocol.errors import ErrorCode
from walrusmq.segments.segment import OpenSegment


def image_of(*node_ids: int) -> ClusterImage:
    image = ClusterImage()
    image.nodes = {node_id: NodeImage(node_id, 1, None, {}, "0", 1) for node_id in node_ids}
    return image


def partition(*assigned: int, members: tuple[int, ...]) -> PartitionImage:
    opened = OpenSegment(1, members[0], 0, 0, members)
    return PartitionImage(assigned, 0, [], opened, (1,) * len(members), len(assigned))


def test_replicas_are_the_members_leader_first_and_absent_assigned_nodes() -> None:
    placement = Placements(image_of(1, 2, 3, 4)).of(partition(4, 3, 2, members=(2, 3)))
    assert placement == (ErrorCode.NONE, 2, [2, 4, 3], [2, 3], [], [2, 3])


def test_a_member_that_stands_in_for_an_assigned_node_hides_it() -> None:
    placement = Placements(image_of(1, 2, 3)).of(partition(1, 2, members=(1, 3)))
    assert placement == (ErrorCode.NONE, 1, [1, 3], [1, 3], [], [1, 3])


def test_a_node_whose_session_has_ended_is_offline() -> None:
    image = image_of(1, 2)
    image.nodes[2].is_live = False
    assert Placements(image).of(partition(2, members=(2,))) == (ErrorCode.LEADER_NOT_AVAILABLE, -1, [2], [2], [2], [])
    assert Placements(image).of(partition(1, 2, members=(1, 2))) == (ErrorCode.NONE, 1, [1, 2], [1], [2], [1])


def test_a_fenced_segment_has_no_leader_although_that_node_is_back() -> None:
    image, fenced = image_of(1, 2), partition(1, 2, members=(1, 2))
    image.nodes[1].incarnation = 7
    image.topics_by_name["t"] = TopicImage(b"t" * 16, "t", {}, [fenced])
    assert Placements(image).of(fenced) == (ErrorCode.LEADER_NOT_AVAILABLE, -1, [1, 2], [2], [], [2])
    assert leader_of(image, "t", 0) == NOBODY


def test_partitions_on_the_same_nodes_share_a_placement() -> None:
    placements = Placements(image_of(1, 2))
    first = placements.of(partition(1, 2, members=(1, 2)))
    assert placements.of(partition(1, 2, members=(1, 2))) is first
    assert placements.of(partition(1, 2, members=(2, 1))) is not first

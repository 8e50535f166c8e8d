"""Chooses the candidates to lead a partition's next segment. The first that accepts the offer gets it."""

from collections.abc import Iterable

from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import is_draining
from walrusmq.broker.placement.layout import ring_after


def willing_nodes(image: ClusterImage) -> list[int]:
    """The nodes that take new segments: they are live, and neither leaving nor draining."""
    return [node.id for node in image.live_nodes if not (node.is_leaving or is_draining(image, node.id))]


def next_in_ring(image: ClusterImage, node_id: int) -> list[int]:
    """The candidates in a rotation. The node itself comes last, if it is willing."""
    return ring_after(willing_nodes(image), node_id)


def spread_over_others(image: ClusterImage, node_id: int, topic_id: bytes, index: int) -> list[int]:
    """The other willing nodes, in a different order for each partition. Otherwise all would go to the next node."""
    others = [other for other in willing_nodes(image) if other != node_id]
    start = (int.from_bytes(topic_id[:4]) + index) % len(others) if others else 0
    return others[start:] + others[:start]


def successors(image: ClusterImage, topic_id: bytes, index: int) -> list[int]:
    """The candidates when a leader gives up its partitions. Followers come first, since they have the records."""
    partition = image.partition(topic_id, index)
    others = spread_over_others(image, partition.open.leader, topic_id, index)
    return sorted(
        others, key=lambda node_id: (node_id not in partition.open.members, node_id not in partition.assigned)
    )


def after_failover(image: ClusterImage, partition: PartitionImage, closer: int, answered: Iterable[int]) -> list[int]:
    """The candidates when ``closer`` seals a segment that has lost its leader. Assigned nodes come first."""
    nodes = dict.fromkeys([closer, *answered, *next_in_ring(image, closer)])
    staying = [node_id for node_id in nodes if node_id in image.nodes and not image.nodes[node_id].is_leaving]
    return sorted(staying, key=lambda node_id: node_id not in partition.assigned)


def can_lead_again(image: ClusterImage, partition: PartitionImage) -> bool:
    """Whether the preferred leader follows the open segment, and could take over."""
    preferred = partition.assigned[0]
    is_follower = preferred != partition.open.leader and preferred in image.current_members(partition)
    return is_follower and image.has_leader(partition) and preferred in willing_nodes(image)

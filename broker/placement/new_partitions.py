"""Places new partitions: their leaders go round-robin over the live nodes, and the layout gives the followers."""

from collections import Counter
from collections.abc import Sequence

from walrusmq.broker.metadata.appliers import FIRST_SEGMENT_ID
from walrusmq.broker.metadata.commands import NewPartition
from walrusmq.broker.metadata.image import ClusterImage, TopicImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.broker.placement.members import assignment
from walrusmq.broker.settings import Settings
from walrusmq.protocol.errors import InvalidReplicaAssignment, InvalidReplicationFactor
from walrusmq.runtime.timing.time_slicer import Steps


def check_replicas(image: ClusterImage, settings: Settings, factor: int) -> None:
    """Validate a requested replication factor. Raises InvalidReplicationFactor."""
    if factor > len(image.nodes) and not settings.allow_fewer_replicas:
        raise InvalidReplicationFactor(
            f"Unable to replicate the partition {factor} time(s): The target replication factor of {factor} cannot be "
            f"reached because only {len(image.nodes)} broker(s) are registered. With allow.fewer.replicas=true, the "
            "other copies are made as brokers join."
        )


def places_of_new_topic(
    image: ClusterImage, led_counts: Counter[int], topic_id: bytes, factor: int, partitions: int
) -> Steps[list[NewPartition]]:
    """Assign nodes round-robin, starting with the node that leads the fewest partitions. The topic id breaks ties.

    ``led_counts`` says how many partitions each node leads, and is updated. Raises InvalidReplicationFactor.
    """
    ring = _live_ring(image)
    minimum = min(led_counts[node] for node in ring)
    starts = [place for place, node in enumerate(ring) if led_counts[node] == minimum]
    start = starts[int.from_bytes(topic_id[:4]) % len(starts)]

    placed = yield from _place_on_ring(image, topic_id, ring, start, factor, range(partitions))
    led_counts.update(partition.assigned[0] for partition in placed)
    return placed


def places_of_more_partitions(image: ClusterImage, topic: TopicImage, added: int) -> Steps[list[NewPartition]]:
    """Assign nodes to new partitions, continuing the topic's round-robin order. Raises InvalidReplicationFactor."""
    ring = _live_ring(image)
    first = topic.partitions[0].assigned[0]
    start = ring.index(first) if first in ring else 0
    present = len(topic.partitions)
    return _place_on_ring(image, topic.id, ring, start, topic.partitions[0].copies, range(present, present + added))


def checked_nodes(nodes: Sequence[int], image: ClusterImage) -> list[int]:
    """A partition's nodes as assigned by hand. Raises InvalidReplicaAssignment unless all exist, each given once."""
    if not nodes:
        raise InvalidReplicaAssignment("The manual partition assignment includes an empty replica list.")
    twice = next((node for node, count in Counter(nodes).items() if count > 1), None)
    if twice is not None:
        raise InvalidReplicaAssignment(f"The manual partition assignment includes the broker {twice} more than once.")
    for node in nodes:
        if node not in image.nodes:
            raise InvalidReplicaAssignment(
                f"The manual partition assignment includes broker {node}, but no such broker is registered."
            )
    return list(nodes)


def new_partition(image: ClusterImage, assigned: list[int]) -> NewPartition:
    """A partition on these nodes. Only the live nodes write its first segment, or the first node if none is live."""
    live = [node_id for node_id in assigned if image.is_live(node_id)]
    return NewPartition(assigned=assigned, members=[] if len(live) == len(assigned) else live or assigned[:1])


def _live_ring(image: ClusterImage) -> list[int]:
    """The nodes for new partitions. If all nodes are draining, any of them is used."""
    ring = willing_nodes(image) or [node.id for node in image.live_nodes]
    if not ring:
        raise InvalidReplicationFactor("no node of the cluster is live")
    return ring


def _place_on_ring(
    image: ClusterImage, topic_id: bytes, ring: Sequence[int], start: int, factor: int, partitions: range
) -> Steps[list[NewPartition]]:
    """Give partition 0 the leader ``ring[start]``, and each later partition the next."""
    layout = layout_of(image)
    count = possible_replicas(image, factor)
    is_everyone_willing = willing_nodes(image) == layout.nodes

    known: dict[object, NewPartition] = {}  # thousands of partitions share a few sets of nodes
    placed = []
    for index in partitions:
        leader = ring[(start + index) % len(ring)]
        draw = layout.draw(topic_id, index, FIRST_SEGMENT_ID) if layout.has_shared_racks else 0
        key = layout.replicas(leader, count, draw) if is_everyone_willing else (leader, draw)
        if key not in known:
            known[key] = new_partition(image, assignment(image, leader, count, draw))
        placed.append(known[key])
        yield
    return placed

"""Decides which nodes get partitions and segments, round-robin over the live nodes (the *ring*). No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from walrusmq.broker.metadata.commands import AssignPartition, NewPartition
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.members import is_draining, possible_replicas, wanted_members, with_racks_apart
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.topic_configs import COMPACT
from walrusmq.protocol.errors import InvalidReplicaAssignment, InvalidReplicationFactor


def checked_replicas(image: ClusterImage, settings: Settings, factor: int) -> int:
    """Validate a requested replication factor, and return the factor to use. Raises InvalidReplicationFactor."""
    refusal = f"Unable to replicate the partition {factor} time(s): "
    if factor > len(image.nodes) and not settings.allow_fewer_replicas:
        raise InvalidReplicationFactor(
            f"{refusal}The target replication factor of {factor} cannot be reached because only {len(image.nodes)} "
            "broker(s) are registered. With allow.fewer.replicas=true, the other copies are made as brokers join."
        )
    if image.supports(Feature.REPLICATION):
        return factor
    if factor > 1:
        raise InvalidReplicationFactor(
            f"{refusal}The cluster is at feature level {image.feature_level}, "
            f"and copies need {Feature.REPLICATION.level}: upgrade all brokers, and leave feature.level.max unset."
        )
    return 1


def places_of_new_topic(
    image: ClusterImage, led_counts: Counter[int], topic_id: bytes, factor: int, partitions: int
) -> list[NewPartition]:
    """Assign nodes round-robin, starting with the node that leads the fewest partitions. The topic id breaks ties.

    ``led_counts`` says how many partitions each node leads, and is updated. Raises InvalidReplicationFactor.
    """
    ring = _live_ring(image)
    minimum = min(led_counts[node] for node in ring)
    starts = [place for place, node in enumerate(ring) if led_counts[node] == minimum]
    placed = _placed(image, ring, starts[int.from_bytes(topic_id[:4]) % len(starts)], factor, range(partitions))
    led_counts.update(each.assigned[0] for each in placed)
    return placed


def places_of_more_partitions(image: ClusterImage, topic: TopicImage, added: int) -> list[NewPartition]:
    """Assign nodes to new partitions, continuing the topic's round-robin order. Raises InvalidReplicationFactor."""
    ring = _live_ring(image)
    first = topic.partitions[0].assigned[0]
    start = ring.index(first) if first in ring else 0
    present = len(topic.partitions)
    return _placed(image, ring, start, topic.partitions[0].copies, range(present, present + added))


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
    if len(nodes) > 1 and not image.supports(Feature.REPLICATION):
        raise InvalidReplicaAssignment(
            f"Several replicas need feature level {Feature.REPLICATION.level}: upgrade all brokers."
        )
    return list(nodes)


def new_partition(image: ClusterImage, assigned: list[int]) -> NewPartition:
    """A partition on these nodes. Only the live nodes write its first segment, or the first node if none is live."""
    live = [node_id for node_id in assigned if image.is_live(node_id)]
    return NewPartition(assigned=assigned, members=[] if len(live) == len(assigned) else live or assigned[:1])


def with_replicas(image: ClusterImage, topic_id: bytes, index: int, factor: int) -> AssignPartition:
    """The command that sets a partition's replication factor. If the factor shrinks, the leader keeps its replica."""
    partition, count = image.partition(topic_id, index), possible_replicas(image, factor)
    assigned: list[int] = []
    if len(partition.assigned) > count:
        nodes = [each for each in (*partition.open.members, *partition.assigned) if each in image.nodes]
        live_first = sorted(dict.fromkeys(nodes), key=lambda each: not image.is_live(each))
        assigned = with_racks_apart(image, live_first[:1], live_first, count)
    return AssignPartition(topic_id=topic_id, partition=index, copies=factor, assigned=assigned)


def assigned_with(image: ClusterImage, partition: PartitionImage, leader: int) -> list[int]:
    """The leader, then the assigned nodes. If the leader wasn't assigned, the nodes in its rack move to the end."""
    others = [each for each in partition.assigned if each != leader]
    if leader in partition.assigned or leader not in image.nodes:
        return [leader, *others]
    return with_racks_apart(image, [leader], others, len(others) + 1)


def can_lead_again(image: ClusterImage, partition: PartitionImage) -> bool:
    """Whether the first assigned node follows the open segment, and could take over from its leader."""
    first = partition.assigned[0]
    is_follower = first != partition.open.leader and first in image.current_members(partition)
    return is_follower and image.has_leader(partition) and first in _eligible_nodes(image)


def next_in_ring(image: ClusterImage, node_id: int) -> list[int]:
    """The next leaders of a partition, in rotation order. The node itself comes last, if it is eligible."""
    return sorted(_eligible_nodes(image), key=lambda other: (other <= node_id, other))


def spread_over_others(image: ClusterImage, node_id: int, topic_id: bytes, index: int) -> list[int]:
    """The candidates to take over a partition from a node that is giving up many, best first.

    Each partition gets a different order. Otherwise all of them would go to the next node.
    """
    others = [other for other in _eligible_nodes(image) if other != node_id]
    start = (int.from_bytes(topic_id[:4]) + index) % len(others) if others else 0
    return others[start:] + others[:start]


def is_compacted(topic: TopicImage, settings: Settings) -> bool:
    """Whether the topic is compacted. If so, each leader needs all of a partition's segments to compare keys."""
    return COMPACT in topic.configs.get("cleanup.policy", settings.log_cleanup_policy)


def _eligible_nodes(image: ClusterImage) -> list[int]:
    return [node.id for node in image.live_nodes if not (node.is_leaving or is_draining(image, node.id))]


def _live_ring(image: ClusterImage) -> list[int]:
    """The nodes for new partitions. If all nodes are draining, any of them is used."""
    ring = _eligible_nodes(image) or [node.id for node in image.live_nodes]
    if not ring:
        raise InvalidReplicationFactor("no node of the cluster is live")
    return ring


def _placed(image: ClusterImage, ring: Sequence[int], start: int, factor: int, partitions: range) -> list[NewPartition]:
    """Give partition 0 the leader ``ring[start]``, and each later partition the next. Dead nodes are used last."""
    count, staying = possible_replicas(image, factor), [node.id for node in image.nodes.values() if not node.is_leaving]
    places = [
        new_partition(image, with_racks_apart(image, wanted_members(image, leader, count), staying, count))
        for leader in ring
    ]
    return [places[(start + index) % len(ring)] for index in partitions]

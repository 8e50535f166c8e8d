"""Decides which nodes get partitions and segments, round-robin over the live nodes. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from walrusmq.broker.metadata.image import ClusterImage, TopicImage
from walrusmq.broker.metadata.members import is_draining
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.topic_configs import COMPACT
from walrusmq.protocol.errors import InvalidReplicaAssignment, InvalidReplicationFactor

#: A partition lives on one node.
MAX_REPLICAS = 1


def places_of_new_topic(
    image: ClusterImage, led_counts: Counter[int], topic_id: bytes, replicas: int, partitions: int
) -> list[list[int]]:
    """Assign nodes round-robin, starting with the node that leads the fewest partitions. The id breaks ties.

    ``led_counts`` says how many partitions each node leads, and is updated. Raises InvalidReplicationFactor.
    """
    ring = _live_ring(image)
    if replicas > len(ring):
        raise InvalidReplicationFactor(
            f"Unable to replicate the partition {replicas} time(s): The target replication factor of {replicas} "
            f"cannot be reached because only {len(ring)} broker(s) are registered."
        )
    if replicas > MAX_REPLICAS:
        raise InvalidReplicationFactor(
            f"Unable to replicate the partition {replicas} time(s): WalrusMQ doesn't replicate partitions yet."
        )
    minimum = min(led_counts[node] for node in ring)
    starts = [place for place, node in enumerate(ring) if led_counts[node] == minimum]
    placed = _placed(ring, starts[int.from_bytes(topic_id[:4]) % len(starts)], replicas, range(partitions))
    led_counts.update(nodes[0] for nodes in placed)
    return placed


def places_of_more_partitions(image: ClusterImage, topic: TopicImage, added: int) -> list[list[int]]:
    """Assign nodes to new partitions, continuing the topic's round-robin order.

    Raises InvalidReplicationFactor or InvalidReplicaAssignment.
    """
    ring = _live_ring(image)
    replicas = len(topic.partitions[0].assigned)
    if replicas > len(ring):
        raise InvalidReplicaAssignment(f"{replicas} replicas need as many nodes, and the cluster has {len(ring)}")
    first = topic.partitions[0].assigned[0]
    start = ring.index(first) if first in ring else 0
    present = len(topic.partitions)
    return _placed(ring, start, replicas, range(present, present + added))


def checked_nodes(index: int, nodes: Sequence[int], image: ClusterImage) -> list[int]:
    """A partition's nodes as assigned by hand. Raises InvalidReplicaAssignment unless all exist, each given once."""
    if not nodes:
        raise InvalidReplicaAssignment("The manual partition assignment includes an empty replica list.")
    twice = next((node for node, count in Counter(nodes).items() if count > 1), None)
    if twice is not None:
        raise InvalidReplicaAssignment(f"The manual partition assignment includes the broker {twice} more than once.")
    if len(nodes) > MAX_REPLICAS:
        raise InvalidReplicaAssignment(
            f"Partition {index} is assigned to {len(nodes)} brokers, but WalrusMQ doesn't replicate partitions yet."
        )
    for node in nodes:
        if node not in image.nodes:
            raise InvalidReplicaAssignment(
                f"The manual partition assignment includes broker {node}, but no such broker is registered."
            )
    return list(nodes)


def next_in_ring(image: ClusterImage, node_id: int) -> list[int]:
    """The next leaders of a partition, in rotation order. The node itself comes last, if it is eligible."""
    return sorted(_takers(image), key=lambda other: (other <= node_id, other))


def spread_over_others(image: ClusterImage, node_id: int, topic_id: bytes, index: int) -> list[int]:
    """The candidates to take over a partition from a node that is handing over many, best first.

    Each partition gets a different order. Otherwise all of them would go to the next node.
    """
    others = [other for other in _takers(image) if other != node_id]
    start = (int.from_bytes(topic_id[:4]) + index) % len(others) if others else 0
    return others[start:] + others[:start]


def is_compacted(topic: TopicImage, settings: Settings) -> bool:
    """Whether the topic is compacted. If so, a partition's segments belong on one node, which compares their keys."""
    return COMPACT in topic.configs.get("cleanup.policy", settings.log_cleanup_policy)


def _takers(image: ClusterImage) -> list[int]:
    return [node.id for node in image.live_nodes if not (node.is_leaving or is_draining(image, node.id))]


def _live_ring(image: ClusterImage) -> list[int]:
    """The nodes for new partitions. If all nodes are draining, any of them is used."""
    ring = _takers(image) or [node.id for node in image.live_nodes]
    if not ring:
        raise InvalidReplicationFactor("no node of the cluster is live")
    return ring


def _placed(ring: Sequence[int], start: int, replicas: int, partitions: range) -> list[list[int]]:
    """Place partition 0 at ``start`` in the ring, and each further partition one step later."""
    places = [[ring[(place + k) % len(ring)] for k in range(replicas)] for place in range(len(ring))]
    return [places[(start + index) % len(ring)] for index in partitions]

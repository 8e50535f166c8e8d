"""Decides how many copies a partition has, and which nodes write its open segment. No I/O."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

from walrusmq.broker.metadata.commands import ALL_NODES, Confirmation
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.settings.value_types import Boolean
from walrusmq.segments.log_config import LogConfig

DRAINING = "node.draining"
USUAL_COPIES = 3
"""What `AUTO_COPIES` means in a cluster that is large enough."""
USUAL_MIN_INSYNC = 2
"""An unset ``min.insync.replicas``, from `USUAL_COPIES` on: one disk may fail, and one node may be down."""


def is_draining(image: ClusterImage, node_id: int) -> bool:
    """Whether the node should get nothing new to lead."""
    configs = image.node_configs
    text = configs.get(str(node_id), {}).get(DRAINING) or configs.get(ALL_NODES, {}).get(DRAINING)
    return text is not None and Boolean().parse(text)


def possible_copies(image: ClusterImage, copies: int) -> int:
    """As many of these copies as the cluster has nodes for. Dead nodes count, and leaving ones don't."""
    return max(1, min(copies or USUAL_COPIES, sum(not node.is_leaving for node in image.nodes.values())))


def min_insync(image: ClusterImage, partition: PartitionImage, config: LogConfig) -> int:
    """How many members the open segment needs, and how many holders its seal needs."""
    copies = possible_copies(image, partition.copies)
    return min(config.min_insync_replicas or usual_min_insync(copies), copies)


def usual_min_insync(copies: int) -> int:
    """What an unset ``min.insync.replicas`` means for this many copies."""
    return USUAL_MIN_INSYNC if copies >= USUAL_COPIES else 1


def ring_after(node_ids: Iterable[int], node_id: int) -> list[int]:
    """The nodes in the order of their ids, from the one after ``node_id`` round to itself."""
    return sorted(node_ids, key=lambda other: (other <= node_id, other))


def with_racks_apart(image: ClusterImage, chosen: Sequence[int], others: Iterable[int], count: int) -> list[int]:
    """Fill ``chosen`` up to ``count`` nodes. Each time, take the first of ``others`` whose rack has the fewest."""
    nodes, left = list(chosen), [each for each in others if each not in chosen]
    while left and len(nodes) < count:
        racks = [rack for each in nodes if (rack := image.nodes[each].rack) is not None]
        nodes.append(left.pop(min((racks.count(image.nodes[each].rack or ""), at) for at, each in enumerate(left))[1]))
    return nodes


def wanted_members(
    image: ClusterImage, leader: int, count: int, preferred: Sequence[int] = (), passed_over: Container[int] = ()
) -> list[int]:
    """Up to ``count`` members for a segment of this leader: preferred nodes, and then those after it in the ring.

    Only live nodes that stay qualify. A draining one is taken if no other can replace it.
    """
    able = [node.id for node in image.live_nodes if not node.is_leaving and node.id not in passed_over]
    willing = [node_id for node_id in able if not is_draining(image, node_id)]
    members = list(dict.fromkeys([leader, *(node_id for node_id in preferred if node_id in willing)]))[:count]
    members = with_racks_apart(image, members, ring_after(willing, leader), count)
    return with_racks_apart(image, members, ring_after(able, leader), count)


def confirmations(image: ClusterImage) -> dict[int, Confirmation]:
    """The present incarnation of each live node. Take them before asking the nodes for what a command relies on."""
    return {node.id: Confirmation(node_id=node.id, incarnation=node.incarnation) for node in image.live_nodes}

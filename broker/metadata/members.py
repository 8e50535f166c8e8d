"""Says how many replicas a partition has and needs, and which nodes can take part in a seal. No I/O."""

from walrusmq.broker.metadata.commands import ALL_NODES, Confirmation
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.settings.value_types import Boolean
from walrusmq.segments.log_config import LogConfig

DRAINING = "node.draining"
USUAL_REPLICAS = 3
"""The number of replicas that `AUTO_REPLICAS` stands for in a cluster that is large enough."""
USUAL_MIN_INSYNC = 2
"""The default ``min.insync.replicas`` with three or more replicas. One disk may then fail, or one node be down."""


def is_draining(image: ClusterImage, node_id: int) -> bool:
    """Whether the node should get nothing new to lead: it was told to drain, or it is new and lacks a capability."""
    node = image.nodes.get(node_id)
    return (node is not None and bool(node.awaited)) or is_told_to_drain(image, node_id)


def is_told_to_drain(image: ClusterImage, node_id: int) -> bool:
    """Whether ``node.draining`` is set for the node, or it is stopping."""
    configs = image.node_configs
    text = configs.get(str(node_id), {}).get(DRAINING) or configs.get(ALL_NODES, {}).get(DRAINING)
    return image.is_stopping(node_id) or (text is not None and Boolean().parse(text))


def possible_replicas(image: ClusterImage, factor: int) -> int:
    """The number of replicas, limited to the cluster's size. Dead nodes count, but nodes that are leaving don't."""
    return max(1, min(factor or USUAL_REPLICAS, sum(not node.is_leaving for node in image.nodes.values())))


def min_insync(image: ClusterImage, partition: PartitionImage, config: LogConfig) -> int:
    """The minimum number of replicas for writing the open segment, and for sealing it."""
    factor = possible_replicas(image, partition.copies)
    return min(config.min_insync_replicas or usual_min_insync(factor), factor)


def usual_min_insync(factor: int) -> int:
    """The default of ``min.insync.replicas`` for this many replicas."""
    return USUAL_MIN_INSYNC if factor >= USUAL_REPLICAS else 1


def confirmations(image: ClusterImage) -> dict[int, Confirmation]:
    """Each live node's incarnation.

    Call this before querying the nodes, so that a node's answer becomes invalid if the node restarts afterwards.
    """
    return {node.id: Confirmation(node_id=node.id, incarnation=node.incarnation) for node in image.live_nodes}

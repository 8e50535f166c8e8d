"""What ``node recover`` writes into the log of a cluster from before replicas, whose level has no `RemoveNode`."""

from collections.abc import Collection, Iterator

from walrusmq.broker.metadata.commands import NEVER_REGISTERED, Command, CompactSegment, RolloverSegment, UnregisterNode
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.segments.rollover_reason import RolloverReason


def lacks_replicas(image: ClusterImage) -> bool:
    """Whether the cluster is that old."""
    return not image.supports(Feature.REPLICATION)


def removal_commands(image: ClusterImage, lost: Collection[int], heir: int) -> Iterator[Command]:
    """Move all segments off the lost nodes, and drop those. The caller applies each command before taking the next."""
    for topic, index, partition in list(image.partitions()):
        if partition.open.leader in lost:
            yield _begin_anew(image, topic.id, index, partition, heir)
        for segment in [sealed for sealed in partition.sealed if set(sealed.holders) <= set(lost)]:
            # as if compaction had emptied it: consumers skip it
            yield CompactSegment(
                topic_id=topic.id, partition=index, segment_id=segment.id, generation=segment.generation + 1
            )

    for node_id in sorted(set(lost) - image.removed_nodes):
        known = image.nodes.get(node_id)
        yield UnregisterNode(node_id=node_id, incarnation=NEVER_REGISTERED if known is None else known.incarnation)


def _begin_anew(
    image: ClusterImage, topic_id: bytes, index: int, partition: PartitionImage, heir: int
) -> RolloverSegment:
    """Seal the lost segment as empty, and open the next segment on the heir.

    The next start skips a range of offsets, because the lost records may have used them.
    """
    lost = partition.open
    return RolloverSegment(
        topic_id=topic_id,
        partition=index,
        segment_id=lost.id,
        leader=lost.leader,
        leader_incarnation=image.nodes[lost.leader].incarnation,
        first_offset=lost.first_offset,
        end_offset=max(lost.first_offset, partition.log_start_offset),
        members=list(lost.members),
        reason=RolloverReason.LEADER_LOST,
        next_leader=heir,
        next_members=[heir],
    )

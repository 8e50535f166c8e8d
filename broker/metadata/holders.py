"""Detects the sealed segments that lack replicas. The nodes with a replica are a segment's *holders*.

A segment is *stored* if the object store has it. No I/O.
"""

from collections.abc import Container
from enum import Enum

from walrusmq.broker.metadata.chain_summary import Tally
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import SealedSegment


class Shortage(Enum):
    """What a sealed segment lacks."""

    REPLICAS = "copies"
    """The segment can be read, but has fewer live holders than the replication factor."""
    LIVE_HOLDER = "live holder"
    """No holder is live, so the segment can't be read."""


def live_holders(image: ClusterImage, segment: SealedSegment) -> list[int]:
    """The nodes from which the segment can be read."""
    return [node_id for node_id in segment.holders if image.is_live(node_id)]


def is_lost(segment: SealedSegment, live: Container[int]) -> bool:
    """Whether a segment has records that neither these nodes nor the object store can serve."""
    return bool(segment.size_bytes) and not segment.stored_key and not any(holder in live for holder in segment.holders)


def shortage(image: ClusterImage, partition: PartitionImage, segment: SealedSegment) -> Shortage | None:
    """What the segment lacks now. A stored or empty segment never lacks anything."""
    return None if segment.stored_key else _shortage(image, partition, segment)


def short_segments(image: ClusterImage, partition: PartitionImage) -> int:
    """How many of the partition's sealed segments have a `shortage`."""
    unstored = (tally for tally in partition.summary.tallies if not tally.is_stored)
    return sum(tally.segments for tally in unstored if _shortage(image, partition, tally) is not None)


def _shortage(image: ClusterImage, partition: PartitionImage, unstored: SealedSegment | Tally) -> Shortage | None:
    if not unstored.size_bytes:
        return None
    if not (live := sum(map(image.is_live, unstored.holders))):
        return Shortage.LIVE_HOLDER
    return Shortage.REPLICAS if live < possible_replicas(image, partition.copies) else None


def in_sync_nodes(image: ClusterImage, partition: PartitionImage) -> list[int]:
    """Kafka's ISR: the open segment's live members, except for members that still lack sealed segments.

    Operators read a full ISR as permission to stop any node. So the ISR is only as large as the number of live holders
    of the least replicated segment.
    """
    members = image.current_members(partition)
    held = [[node_id for node_id in holders if image.is_live(node_id)] for holders in partition.summary.holder_sets]
    short = [holders for holders in held if len(holders) < len(members)]
    if not short:
        return members

    def lacking(member: int) -> int:
        return sum(member not in holders for holders in short)

    fewest_holders = min(map(len, short))
    return sorted(members, key=lacking)[:fewest_holders]


def has_unreadable_segment(image: ClusterImage, partition: PartitionImage) -> bool:
    """Whether some of the partition's sealed records are only on nodes that are down."""
    return any(not any(map(image.is_live, holders)) for holders in partition.summary.holder_sets)


def is_gathered(config: LogConfig) -> bool:
    """Whether a partition's leader needs all segments on its own disk, for compaction or for a coordinator."""
    return config.compaction is not None or config.is_reserved


def is_left_to_store(segment: SealedSegment, config: LogConfig) -> bool:
    """Whether local retention has dropped an uploaded segment's replicas. A compacted topic's leader keeps one."""
    leader_keeps_one = config.compaction is not None and config.has_local_retention
    left = 1 if leader_keeps_one else 0
    return bool(segment.stored_key) and config.relies_on_store and len(segment.holders) <= left

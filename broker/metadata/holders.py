"""Decides which nodes should keep a replica of a sealed segment (its *holders*), and detects missing replicas.

A segment is *stored* if the object store has it. The *members* are the nodes that write an open segment. No I/O.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from enum import Enum

from walrusmq.broker.metadata.chain_summary import Tally
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import is_draining, min_insync, possible_replicas, ring_after, with_racks_apart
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


def shortage(image: ClusterImage, partition: PartitionImage, segment: SealedSegment) -> Shortage | None:
    """What the segment lacks now. A stored or empty segment never lacks anything."""
    return None if segment.stored_key else _shortage(image, partition, segment)


def short_segments(image: ClusterImage, partition: PartitionImage) -> int:
    """How many of the partition's sealed segments have a `shortage`."""
    unstored = (each for each in partition.summary.tallies if not each.is_stored)
    return sum(each.segments for each in unstored if _shortage(image, partition, each) is not None)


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
    held = [[each for each in holders if image.is_live(each)] for holders in partition.summary.holder_sets]
    short = [holders for holders in held if len(holders) < len(members)]
    if not short:
        return members
    return sorted(members, key=lambda member: sum(member not in holders for holders in short))[: min(map(len, short))]


def is_gathered(config: LogConfig) -> bool:
    """Whether a partition's leader needs all segments on its own disk, for compaction or for a coordinator."""
    return config.compaction is not None or config.is_reserved


def is_left_to_store(segment: SealedSegment, config: LogConfig) -> bool:
    """Whether local retention has dropped an uploaded segment's replicas. A compacted topic's leader keeps one."""
    left = int(config.compaction is not None and config.has_local_retention)
    return bool(segment.stored_key) and config.relies_on_store and len(segment.holders) <= left


def wanted_holders(
    image: ClusterImage, partition: PartitionImage, segment: SealedSegment, config: LogConfig,
    given_up: Container[int] = (), passed_over: Container[int] = (),
) -> list[int]:  # fmt: skip
    """The nodes that should hold the segment. Each is live, or holds it already.

    ``given_up`` are the nodes that have been dead for ``repair.delay.ms``, and ``passed_over`` can't accept a replica
    now. A current holder is dropped only if enough holders remain. Only local retention drops all holders of a segment.
    """
    present, leader = segment.holders, partition.open.leader
    staying = [each for each in present if each in image.nodes and not image.nodes[each].is_leaving]
    able = [node.id for node in image.live_nodes if not node.is_leaving and node.id not in passed_over]
    if not segment.size_bytes:  # there is nothing to copy, but a node can't leave while a segment names it
        return list(present) if len(staying) == len(present) else staying or able[:1] or list(present)
    count = possible_replicas(image, partition.copies)
    if is_left_to_store(segment, config):
        if config.compaction is None:
            return []
        count = 1
    live = [each for each in staying if image.is_live(each)]
    willing = [each for each in able if not is_draining(image, each)]
    likely = _likely_members(image, partition, segment, config, count)
    first: list[int] = []
    if is_gathered(config):
        # A leader that is leaving keeps its segments until the next leader is known. Otherwise the segments would have
        # to move twice.
        first = [leader] if image.is_live(leader) and (leader in able or leader in present) else []
    if is_gathered(config) or partition.former_assigned:
        first += [each for each in partition.assigned if each in live or each in willing]
    awaited: list[int] = []
    is_safe = bool(segment.stored_key) and config.relies_on_store
    if is_safe or len(live_holders(image, segment)) >= min_insync(image, partition, config):
        awaited = [each for each in (*staying, *likely) if not image.is_live(each) and each not in given_up]
    chosen = list(dict.fromkeys([*first, *live, *awaited]))[:count]
    shift = segment.id % len(willing) if willing else 0  # so that the nodes take turns
    others = [each for each in likely if each in willing] + willing[shift:] + willing[:shift]
    chosen = with_racks_apart(image, chosen, dict.fromkeys(others), count)
    chosen = with_racks_apart(image, chosen, able, count)
    if not first and (config.rotates_leader or not _is_one_rack(image, partition.assigned)):
        chosen = _in_two_racks(image, chosen, others)
    holders = [each for each in chosen if each in present or image.is_live(each)]
    spare = sorted((each for each in present if each not in holders), key=lambda each: not image.is_live(each))
    return holders + spare[: count - len(holders)]


def _is_one_rack(image: ClusterImage, nodes: Sequence[int]) -> bool:
    racks = {image.nodes[each].rack for each in nodes if each in image.nodes}
    return len(nodes) > 1 and len(racks) == 1 and None not in racks


def _in_two_racks(image: ClusterImage, chosen: list[int], others: Sequence[int]) -> list[int]:
    """If all chosen nodes are in one rack, as after a rack's outage, swap the last for a node in another rack."""
    if not _is_one_rack(image, chosen):
        return chosen
    rack = image.nodes[chosen[0]].rack
    taker = next((each for each in others if image.nodes[each].rack not in (None, rack)), chosen[-1])
    return [*chosen[:-1], taker]


def _likely_members(
    image: ClusterImage, partition: PartitionImage, segment: SealedSegment, config: LogConfig, count: int
) -> Sequence[int]:
    """The nodes that were probably chosen to write the segment. They may have a prefix of it."""
    preferred = () if config.rotates_leader else partition.assigned
    ring = dict.fromkeys([segment.leader, *preferred, *ring_after(image.nodes, segment.leader)])
    nodes = with_racks_apart(image, (), [each for each in ring if each in image.nodes], count)
    return [each for each in nodes if not image.nodes[each].is_leaving]

"""Tells operators each node's share, what is still to move, and what the loss of a rack would cost."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from walrusmq.broker.metadata.holders import is_gathered
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.placement.holders import allowed_crowding
from walrusmq.broker.placement.layout import Rack, layout_of
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.broker.placement.replica_loads import is_uneven
from walrusmq.runtime.time_slicer import Steps
from walrusmq.segments.log_config import LogConfig


@dataclass(slots=True)
class Survey:
    """Where the replicas are, compared with where they should be."""

    written: Counter[int] = field(default_factory=Counter)
    """How many open segments each node leads or follows."""
    moving_bytes: int = 0
    """What has yet to be copied to follow a partition, or to reach a missing rack."""
    returning_partitions: int = 0
    """How many partitions are about to replace a stand-in with an assigned node that is live again."""
    only_in_rack: Counter[Rack] = field(default_factory=Counter)
    """How many segments have several replicas, which are all in this rack."""
    most_min_insync: int = 0
    crowded_pinned: dict[str, None] = field(default_factory=dict)
    crowded_rotating: dict[str, None] = field(default_factory=dict)
    """The topics with a partition that is assigned to fewer racks than it could be."""
    misplaced_by_hand: dict[str, None] = field(default_factory=dict)
    """The topics that the balancer would move, if they didn't count as assigned by hand."""


def survey(image: ClusterImage, config_of: Callable[[TopicImage], LogConfig]) -> Steps[Survey]:
    """Look at each partition once."""
    found = Survey()
    layout = layout_of(image)
    willing = set(willing_nodes(image))
    compacted: Counter[tuple[int, ...]] = Counter()
    by_hand: dict[str, None] = {}
    for topic in list(image.topics.values()):
        config = config_of(topic)
        found.most_min_insync = max(found.most_min_insync, min_insync(image, topic.partitions[0], config))
        for partition in topic.partitions:
            found.written.update(partition.open.members)
            if config.rotates and is_gathered(config) and not partition.is_automatic:
                compacted[partition.assigned] += 1
                by_hand[topic.name] = None

            if _has_needless_stand_in(partition, willing):
                found.returning_partitions += 1

            found.moving_bytes += _moving_bytes(image, partition, config)
            if layout.has_shared_racks and len(layout.racks) > 1:
                _check_racks(found, image, topic, partition, config)
            yield

    if is_uneven(layout, compacted):
        found.misplaced_by_hand |= by_hand
    return found


def _has_needless_stand_in(partition: PartitionImage, willing: set[int]) -> bool:
    members = set(partition.open.members)
    assigned = set(partition.assigned)
    return bool(members - assigned) and not willing.isdisjoint(assigned - members)


def _moving_bytes(image: ClusterImage, partition: PartitionImage, config: LogConfig) -> int:
    """Segments that lack a replica are left out, since they count as under-replicated."""
    moving_bytes = 0
    for tally in partition.summary.tallies:
        lacking = set(partition.assigned).difference(tally.holders)
        if not lacking or len(tally.holders) < len(partition.assigned):
            continue
        if is_gathered(config) or partition.former_assigned:
            moving_bytes += len(lacking) * tally.size_bytes
        elif layout_of(image).crowding(tally.holders) > allowed_crowding(image, partition, config, len(tally.holders)):
            moving_bytes += tally.size_bytes
    return moving_bytes


def _check_racks(
    found: Survey, image: ClusterImage, topic: TopicImage, partition: PartitionImage, config: LogConfig
) -> None:
    layout = layout_of(image)
    sealed = [tally for tally in partition.summary.tallies if tally.size_bytes and not tally.is_stored]
    for nodes, segments in [(partition.open.members, 1), *((tally.holders, tally.segments) for tally in sealed)]:
        racks = set(map(layout.rack_of, nodes))
        if len(racks) == 1 and len(nodes) > 1:
            found.only_in_rack[racks.pop()] += segments

    if layout.crowding(partition.assigned) <= layout.least_crowding(len(partition.assigned)):
        return
    if config.rotates_leader:
        found.crowded_rotating[topic.name] = None
    elif not config.rotates:
        found.crowded_pinned[topic.name] = None
    elif not partition.is_automatic:
        found.misplaced_by_hand[topic.name] = None

"""Tells operators each node's share, what is still to move, and what the loss of a rack would cost."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from walrusmq.broker.metadata.holders import is_gathered
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.placement.holders import allowed_crowding
from walrusmq.broker.placement.layout import Layout, Rack, layout_of
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.broker.placement.pools import bytes_under_way
from walrusmq.broker.placement.replica_loads import is_uneven, replica_shares
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.log_config import LogConfig

FAR_PARTITIONS = 2
FAR_SHARE = 0.4
"""A node is far off its share if it differs by more than both of these. The balancer acts much earlier."""


class Uneven(NamedTuple):
    """See `UnevenShare`."""

    pool: str
    counts_leaders: bool
    counts: dict[int, int]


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
    uneven: list[Uneven] = field(default_factory=list)
    """Empty while a node is down, draining or leaving."""


def survey(image: ClusterImage, config_of: Callable[[TopicImage], LogConfig]) -> Steps[Survey]:
    """Look at each partition once."""
    found = Survey()
    layout = layout_of(image)
    willing = set(willing_nodes(image))
    compacted: Counter[tuple[int, ...]] = Counter()
    by_hand: dict[str, None] = {}
    pools: defaultdict[str, Counter[tuple[int, ...]]] = defaultdict(Counter)
    for topic in list(image.topics.values()):
        config = config_of(topic)
        found.most_min_insync = max(found.most_min_insync, min_insync(image, topic.partitions[0], config))
        for partition in topic.partitions:
            found.written.update(partition.open.members)
            if config.rotates and is_gathered(config) and not partition.is_automatic:
                compacted[partition.assigned] += 1
                by_hand[topic.name] = None

            if pool := _balanced_pool(topic, partition, config):
                pools[pool][partition.open.members] += 1
            if _has_needless_stand_in(partition, willing):
                found.returning_partitions += 1

            found.moving_bytes += _moving_bytes(image, partition, config, willing)
            if layout.has_shared_racks and len(layout.racks) > 1:
                _check_racks(found, image, topic, partition, config)
            yield

    if is_uneven(layout, compacted):
        found.misplaced_by_hand |= by_hand
    if willing == image.nodes.keys():
        found.uneven = list(_uneven(layout, pools))
    return found


def _balanced_pool(topic: TopicImage, partition: PartitionImage, config: LogConfig) -> str:
    """The kind of partition that it is balanced with. Empty if an operator has placed it."""
    if config.rotates_leader:
        return "ordinary"
    if not partition.is_automatic:
        return ""
    if is_internal(topic.name):
        return "internal"
    return "compacted" if config.rotates else ""


def _uneven(layout: Layout, pools: Mapping[str, Counter[tuple[int, ...]]]) -> Iterator[Uneven]:
    for pool, assignments in pools.items():
        led: Counter[int] = Counter()
        for members, partitions in assignments.items():
            led[members[0]] += partitions
        leader_shares = {node_id: (led[node_id], led.total() / len(layout.nodes)) for node_id in layout.nodes}

        for counts_leaders, shares in ((True, leader_shares), (False, replica_shares(layout, assignments))):
            if any(abs(count - fair) > max(FAR_PARTITIONS, FAR_SHARE * fair) for count, fair in shares.values()):
                yield Uneven(pool, counts_leaders, {node_id: count for node_id, (count, _) in shares.items()})
                break


def _has_needless_stand_in(partition: PartitionImage, willing: set[int]) -> bool:
    members = set(partition.open.members)
    assigned = set(partition.assigned)
    return bool(members - assigned) and not willing.isdisjoint(assigned - members)


def _moving_bytes(image: ClusterImage, partition: PartitionImage, config: LogConfig, willing: set[int]) -> int:
    """Segments that lack a replica are left out, since they count as under-replicated. So is what can't move now."""
    count = len(partition.assigned)
    if is_gathered(config) or partition.former_assigned:
        moves = bytes_under_way(partition, willing)
        return sum(min(len(lacking), len(surplus)) * size_bytes for lacking, surplus, size_bytes in moves)

    layout = layout_of(image)
    if not layout.has_shared_racks:
        return 0

    moving_bytes = 0
    for tally in partition.summary.tallies:
        crowding = layout.crowding(tally.holders)
        if len(tally.holders) < count or crowding <= allowed_crowding(image, partition, config, len(tally.holders)):
            continue
        if layout.crowding(layout.extend((), [*tally.holders, *willing], len(tally.holders))) < crowding:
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

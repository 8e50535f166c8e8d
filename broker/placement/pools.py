"""Collects the partitions that the balancer may move, in the pools that ``balance`` describes."""

from __future__ import annotations

from collections.abc import Container, Iterator
from dataclasses import dataclass, field
from itertools import chain

from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.metadata.topics import is_compacted, is_internal
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.layout import Layout, layout_of
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.broker.placement.replica_loads import Assignment
from walrusmq.broker.settings import Settings
from walrusmq.runtime.time_slicer import Steps
from walrusmq.segments.segment import PartitionKey

ROTATING = "rotating"
COMPACTED = "compacted"


@dataclass(slots=True)
class Pools:
    """The assignments that one check of the balancer works on."""

    layout: Layout
    by_name: dict[str, list[Assignment]] = field(default_factory=lambda: {ROTATING: []})
    """The rotating pool is first, since its moves are the cheapest."""
    moving_bytes: int = 0
    """What earlier moves still have to copy."""

    def __iter__(self) -> Iterator[Assignment]:
        return chain.from_iterable(self.by_name.values())


def pool_of(topic: TopicImage, settings: Settings) -> str | None:
    """The name of a topic's pool, or None if the topic is pinned."""
    if is_internal(topic.name):
        return topic.name
    if topic.configs.get("walrus.rotation", settings.segment_rotation) != "on":
        return None
    return COMPACTED if is_compacted(topic, settings) else ROTATING


def may_move(image: ClusterImage, pool: str | None, partition: PartitionImage) -> bool:
    """Whether the balancer may change the assignment of a partition in this pool."""
    if pool is None or partition.former_assigned:
        return False
    if pool == ROTATING:  # its next rotation would replace an assignment by hand anyway
        return True
    if image.supports(Feature.BALANCED_PLACEMENT):
        return partition.is_automatic
    return pool != COMPACTED and image.supports(Feature.REPLICATION)


def collect_pools(
    image: ClusterImage, settings: Settings, disks: Disks, kept_leaders: Container[PartitionKey]
) -> Steps[Pools]:
    """Collect the partitions, and count the bytes that are on their way in ``disks``."""
    pools = Pools(layout_of(image))
    willing = set(willing_nodes(image))
    for topic in list(image.topics.values()):
        pool = pool_of(topic, settings)
        for index, partition in enumerate(topic.partitions):
            yield
            if pool is None or not may_move(image, pool, partition):
                continue

            leader = partition.open.leader if pool == ROTATING else partition.assigned[0]
            count = possible_replicas(image, partition.copies)
            nodes = tuple(dict.fromkeys([leader, *partition.assigned, *partition.open.members]))[:count]
            assignment = Assignment(topic.id, index, present=nodes, planned=nodes)
            assignment.keeps_leader = (topic.id, index) in kept_leaders
            assignment.is_stuck = leader not in willing or len(nodes) < count
            pools.by_name.setdefault(pool, []).append(assignment)

            if pool != ROTATING:
                # The open segment's size isn't known here, but it is copied too.
                assignment.size_bytes = 1 + sum(tally.size_bytes for tally in partition.summary.tallies)
                assignment.is_stuck |= leader != partition.open.leader or not willing.issuperset(nodes)
                if not assignment.is_stuck:
                    pools.moving_bytes += _count_bytes_under_way(partition, disks)
    return pools


def _count_bytes_under_way(partition: PartitionImage, disks: Disks) -> int:
    """Count the sealed segments that have yet to follow their partition, and return their size."""
    moving_bytes = 0
    for tally in partition.summary.tallies:
        lacking = set(partition.assigned) - set(tally.holders)
        if lacking and len(tally.holders) == len(partition.assigned):
            disks.move(tally.holders, partition.assigned, tally.size_bytes)
            moving_bytes += len(lacking) * tally.size_bytes
    return moving_bytes

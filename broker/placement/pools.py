"""Collects the partitions that the balancer may move, in the pools that ``balance`` describes."""

from collections.abc import Container, Iterator, Set
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from walrusmq.broker.metadata.chain_summary import Tally
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.metadata.topics import is_compacted, is_internal
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.layout import Layout, layout_of
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.broker.placement.replica_loads import Assignment
from walrusmq.broker.settings import Settings
from walrusmq.runtime.timing.time_slicer import Steps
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


def may_move(pool: str | None, partition: PartitionImage) -> bool:
    """Whether the balancer may change the assignment of a partition in this pool."""
    if pool is None or partition.former_assigned:
        return False
    return pool == ROTATING or partition.is_automatic  # a rotation would replace an assignment by hand anyway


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
            if partition.former_assigned or pool not in (None, ROTATING):
                _count_bytes_under_way(pools, partition, willing, disks)
            if pool is None or not may_move(pool, partition):
                continue

            leader = partition.open.leader if pool == ROTATING else partition.assigned[0]
            count = possible_replicas(image, partition.copies)
            nodes = tuple(dict.fromkeys([leader, *partition.assigned, *partition.open.members]))[:count]
            assignment = Assignment(topic.id, index, present=nodes, planned=nodes)
            assignment.keeps_leader = (topic.id, index) in kept_leaders
            assignment.is_stuck = leader not in willing or len(nodes) < count
            assignment.open_bytes = (disks.open_bytes or {}).get((topic.id, index), 0)
            pools.by_name.setdefault(pool, []).append(assignment)

            if pool != ROTATING:
                assignment.is_stuck |= leader != partition.open.leader or not willing.issuperset(nodes)
                assignment.is_stuck |= disks.open_bytes is not None and leader not in disks.by_node  # size unknown
                _measure(assignment, partition, willing)
    return pools


def _measure(assignment: Assignment, partition: PartitionImage, willing: Set[int]) -> None:
    """Even an empty partition counts as one byte. It will stay where it goes, so it needs a disk with room."""
    assignment.size_bytes = 1 + assignment.open_bytes
    for tally in partition.summary.tallies:
        if _is_on_leader_only(partition, tally):
            assignment.leader_bytes += tally.size_bytes
        else:
            assignment.size_bytes += tally.size_bytes

    for under_way in bytes_under_way(partition, willing):
        assignment.copying |= set(under_way.lacking)


def _is_on_leader_only(partition: PartitionImage, tally: Tally) -> bool:
    """With local retention, the followers leave uploaded segments to the object store."""
    return tally.is_stored and len(tally.holders) == 1 < len(partition.assigned)


def _count_bytes_under_way(pools: Pools, partition: PartitionImage, willing: Set[int], disks: Disks) -> None:
    layout = pools.layout
    is_crowded = layout.crowding(partition.assigned) > layout.least_crowding(len(partition.assigned))
    if is_crowded and partition.is_automatic:  # its segments keep their racks, and wait for a better assignment
        return

    for lacking, surplus, size_bytes in bytes_under_way(partition, willing):
        disks.move(surplus, lacking, size_bytes)
        pools.moving_bytes += len(lacking) * size_bytes


class UnderWay(NamedTuple):
    """Sealed segments that have yet to follow their partition."""

    lacking: list[int]
    surplus: list[int]
    """The holders that won't keep them."""
    size_bytes: int


def bytes_under_way(partition: PartitionImage, willing: Set[int]) -> Iterator[UnderWay]:
    """For a partition that keeps its segments on its assigned nodes. Only the ``willing`` nodes give or take any."""
    for tally in partition.summary.tallies:
        wanted = partition.assigned[:1] if _is_on_leader_only(partition, tally) else partition.assigned
        lacking = [node_id for node_id in wanted if node_id in willing and node_id not in tally.holders]
        if lacking and tally.size_bytes and not willing.isdisjoint(tally.holders):
            yield UnderWay(lacking, [node_id for node_id in tally.holders if node_id not in wanted], tally.size_bytes)

"""Plans how data leaves a filling disk for nodes with room, without bringing the racks closer.

Sealed segments of rotating topics go first, because no client notices that. If they aren't enough, whole partitions
leave the node. That also seals their open segments, which can then move at the next check.
"""

from __future__ import annotations

from collections.abc import Set
from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.pools import ROTATING, Pools
from walrusmq.runtime.time_slicer import Steps

MAX_REPLICA_MOVES = 200
MAX_REPLICA_BYTES = 4 << 30
"""The limits on what one check moves off a disk. The next check gets fresh reports of the disks."""


class ReplicaMove(NamedTuple):
    """A sealed segment's replica that should go to another node."""

    topic_id: bytes
    partition: int
    segment_id: int
    size_bytes: int
    source: int
    target: int


def plan_relief(
    image: ClusterImage, pools: Pools, disks: Disks, filling: Set[int], takers: Set[int]
) -> Steps[list[ReplicaMove]]:
    """Return the replicas to move, and change the assignments in ``pools`` if that isn't enough."""
    moves = []
    for source in sorted(filling):
        replica_moves = yield from _move_sealed(image, pools, disks, source, takers - filling)
        if not replica_moves:
            yield from _move_partitions(image, pools, disks, source, takers - filling)
        moves += replica_moves
    return moves


def _move_sealed(
    image: ClusterImage, pools: Pools, disks: Disks, source: int, takers: Set[int]
) -> Steps[list[ReplicaMove]]:
    moves: list[ReplicaMove] = []
    moved_bytes = 0
    for assignment in pools.by_name[ROTATING]:
        yield
        if assignment.topic_id not in image.topics:
            continue

        # The newest go first, because retention will soon delete the oldest anyway.
        for segment in image.partition(assignment.topic_id, assignment.index).sealed[::-1]:
            yield
            size_bytes = segment.size_bytes
            if not size_bytes or source not in segment.holders or not all(map(image.is_live, segment.holders)):
                continue
            target = disks.taker(pools.layout, segment.holders, source, size_bytes, takers)
            if target is None:
                continue

            disks.move([source], [target], size_bytes)
            moves.append(ReplicaMove(assignment.topic_id, assignment.index, segment.id, size_bytes, source, target))
            moved_bytes += size_bytes
            if disks.is_relieved(source) or len(moves) == MAX_REPLICA_MOVES or moved_bytes >= MAX_REPLICA_BYTES:
                return moves
    return moves


def _move_partitions(image: ClusterImage, pools: Pools, disks: Disks, source: int, takers: Set[int]) -> Steps[None]:
    open_bytes = yield from _mean_open_bytes(image, source, disks.by_node[source].held_bytes)
    for partition in sorted(pools, key=lambda partition: -partition.size_bytes):
        yield
        if disks.is_relieved(source):
            return
        must_stay = partition.is_stuck or (partition.keeps_leader and partition.planned[0] == source)
        if must_stay or source not in partition.planned:
            continue

        size_bytes = partition.size_bytes + open_bytes
        target = disks.taker(pools.layout, partition.planned, source, size_bytes, takers)
        if target is not None:
            disks.move([source], [target], size_bytes)
            partition.planned = tuple(target if node_id == source else node_id for node_id in partition.planned)


def _mean_open_bytes(image: ClusterImage, node_id: int, held_bytes: int) -> Steps[int]:
    """Estimate the size of a node's open segments, which the metadata doesn't have."""
    open_segments = 0
    sealed_bytes = 0
    for _, _, partition in list(image.partitions()):
        open_segments += node_id in partition.open.members
        sealed_bytes += sum(tally.size_bytes for tally in partition.summary.tallies if node_id in tally.holders)
        yield
    return max(0, held_bytes - sealed_bytes) // max(1, open_segments)

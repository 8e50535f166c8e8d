"""Plans how data leaves a filling disk, and how a replacement node gets its share, without bringing the racks closer.

Sealed segments of rotating topics go first, because no client notices that. If they don't relieve a disk, whole
partitions leave the node. That also seals their open segments, which can then move at the next check.
"""

from collections import Counter
from collections.abc import Iterator, Set
from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.pools import ROTATING, Pools
from walrusmq.broker.placement.replica_loads import Assignment
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import SealedSegment

MAX_REPLICA_MOVES = 200
MAX_REPLICA_BYTES = 4 << 30
"""The limits on what one check moves off a disk, or onto a new one. The next check gets fresh reports of the disks."""


class ReplicaMove(NamedTuple):
    """A sealed segment's replica that should go to another node."""

    topic_id: bytes
    partition: int
    segment_id: int
    size_bytes: int
    source: int
    target: int
    is_inherited: bool = False
    """Whether the target is a replacement node. Otherwise the source is filling up."""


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
    for partition, segment in _sealed_segments(image, pools):
        yield
        if segment is None or source not in segment.holders:
            continue
        target = disks.taker(pools.layout, segment.holders, source, segment.size_bytes, takers)
        if target is None:
            continue

        disks.move([source], [target], segment.size_bytes)
        moves.append(ReplicaMove(partition.topic_id, partition.index, segment.id, segment.size_bytes, source, target))
        if disks.is_relieved(source) or _is_enough(moves):
            break
    return moves


def plan_inheritance(image: ClusterImage, pools: Pools, disks: Disks, heir: int) -> Steps[list[ReplicaMove] | None]:
    """Bring a replacement node level with the others in its rack, which have taken its predecessor's segments.

    If it is alone in its rack, all other nodes have taken them.

    Returns None while repair is still at work, since that gives the emptiest node what is missing.
    """
    held = yield from _count_sealed_bytes(image, pools)
    if held is None or heir not in image.nodes:
        return None

    others = [node.id for node in image.live_nodes if node.id != heir and not node.is_leaving]
    peers = [node_id for node_id in others if image.nodes[node_id].rack == image.nodes[heir].rack] or others
    level = sum(held[node_id] for node_id in (heir, *peers)) // (len(peers) + 1)

    moves: list[ReplicaMove] = []
    for partition, segment in _sealed_segments(image, pools):
        yield
        if segment is None or heir in segment.holders:
            continue

        size_bytes = segment.size_bytes
        source = max(set(segment.holders).intersection(peers), key=held.__getitem__, default=None)
        if source is None or not held[heir] + size_bytes <= level <= held[source] - size_bytes // 2:
            continue

        holders = [heir if node_id == source else node_id for node_id in segment.holders]
        if not (pools.layout.keeps_racks(segment.holders, holders) and disks.has_room(heir, size_bytes)):
            continue

        disks.move([source], [heir], size_bytes)
        held.update({source: -size_bytes, heir: size_bytes})
        move = ReplicaMove(partition.topic_id, partition.index, segment.id, size_bytes, source, heir, is_inherited=True)
        moves.append(move)
        if _is_enough(moves):
            break
    return moves


def _count_sealed_bytes(image: ClusterImage, pools: Pools) -> Steps[Counter[int] | None]:
    """What each node holds of the rotating topics. None if a segment is being repaired."""
    held: Counter[int] = Counter()
    for partition in pools.by_name[ROTATING]:
        yield
        topic = image.topics.get(partition.topic_id)
        if topic is None:
            continue

        known = topic.partitions[partition.index]
        replicas = possible_replicas(image, known.copies)
        for tally in known.summary.tallies:
            live = sum(map(image.is_live, tally.holders))
            if tally.size_bytes and not tally.is_stored and 0 < live < replicas:
                return None
            held.update(dict.fromkeys(tally.holders, tally.size_bytes))
    return held


def _sealed_segments(image: ClusterImage, pools: Pools) -> Iterator[tuple[Assignment, SealedSegment | None]]:
    """The segments that can move alone, and None for other steps. The oldest are last: retention takes them soon."""
    for partition in pools.by_name[ROTATING]:
        yield partition, None
        topic = image.topics.get(partition.topic_id)
        for segment in topic.partitions[partition.index].sealed[::-1] if topic else ():
            can_move = segment.size_bytes and all(map(image.is_live, segment.holders))
            yield partition, segment if can_move else None


def _is_enough(moves: list[ReplicaMove]) -> bool:
    return len(moves) == MAX_REPLICA_MOVES or sum(move.size_bytes for move in moves) >= MAX_REPLICA_BYTES


def _move_partitions(image: ClusterImage, pools: Pools, disks: Disks, source: int, takers: Set[int]) -> Steps[None]:
    guessed_bytes = 0
    if disks.open_bytes is None:
        guessed_bytes = yield from _mean_open_bytes(image, source, disks.by_node[source].held_bytes)

    def freed_bytes(partition: Assignment) -> int:
        leader_bytes = partition.leader_bytes if partition.planned[0] == source else 0
        return (partition.size_bytes or partition.open_bytes) + leader_bytes + guessed_bytes

    for partition in sorted(pools, key=freed_bytes, reverse=True):
        yield
        size_bytes = freed_bytes(partition)
        if disks.is_relieved(source) or size_bytes <= 1:
            return
        must_stay = partition.is_stuck or (partition.keeps_leader and partition.planned[0] == source)
        if must_stay or source not in partition.planned:
            continue

        target = disks.taker(pools.layout, partition.planned, source, size_bytes, takers)
        if target is not None:
            partition.plan([target if node_id == source else node_id for node_id in partition.planned], disks)
            disks.move([source], [target], guessed_bytes + (0 if partition.size_bytes else partition.open_bytes))


def _mean_open_bytes(image: ClusterImage, node_id: int, held_bytes: int) -> Steps[int]:
    """Estimate the size of a node's open segments, if the nodes don't report them."""
    open_segments = 0
    sealed_bytes = 0
    for _, _, partition in list(image.partitions()):
        open_segments += node_id in partition.open.members
        sealed_bytes += sum(tally.size_bytes for tally in partition.summary.tallies if node_id in tally.holders)
        yield
    return max(0, held_bytes - sealed_bytes) // max(1, open_segments)

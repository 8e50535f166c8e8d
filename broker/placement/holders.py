"""Decides which nodes should keep a replica of a sealed segment: its *holders*.

Copying is dear, so present holders stay. A segment is copied only for a missing replica, for a missing rack, or to
follow a partition that keeps all its segments together.
"""

from collections.abc import Collection, Container, Hashable, Iterable, Sequence

from walrusmq.broker.metadata.holders import is_gathered, is_left_to_store, live_holders
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import is_draining, min_insync, possible_replicas
from walrusmq.broker.placement.layout import Layout, layout_of, ring_after
from walrusmq.broker.placement.members import members_without_move
from walrusmq.broker.placement.safety import Safety
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import SealedSegment


def wanted_holders(
    image: ClusterImage,
    partition: PartitionImage,
    segment: SealedSegment,
    config: LogConfig,
    given_up: Container[int] = (),
    passed_over: Container[int] = (),
    *,
    draw: int = 0,
    is_settled: bool = True,
    emptiest: Sequence[int] = (),
) -> list[int]:
    """The nodes that should hold the segment. Each is live, or holds it already.

    ``given_up`` are the nodes that have been dead for ``repair.delay.ms``, and ``passed_over`` can't accept a replica
    now. A present holder is dropped only as far as `Safety` allows. Only local retention drops them all.

    Replicas move to a missing rack only if the cluster ``is_settled``. Otherwise the first node of a returning rack
    would get them all. The ``emptiest`` nodes, or else the ``draw``, pick among equal nodes. They never decide whether
    anything changes.
    """
    layout = layout_of(image)
    present = segment.holders
    staying = [node_id for node_id in present if node_id in layout.nodes]
    # A node that is about to stop gets no new replica, and is waited for as if it were down.
    up = [node.id for node in image.nodes.values() if node.is_live and (node.id in present or not node.is_stopping)]
    able = [node_id for node_id in layout.nodes if node_id in up and node_id not in passed_over]
    if not segment.size_bytes:  # there is nothing to copy, but a node can't leave while a segment names it
        return list(present) if len(staying) == len(present) else staying or able[:1] or list(present)

    count = possible_replicas(image, partition.copies)
    if is_left_to_store(segment, config):
        if config.compaction is None:
            return []
        count = 1

    # First come the nodes that must have the segment, then those that have it, then those that are worth waiting for.
    live = [node_id for node_id in staying if image.is_live(node_id)]
    willing = [node_id for node_id in able if not is_draining(image, node_id)]
    required = _find_required_holders(
        image, partition, config, may_lead=[*able, *present], may_follow=[*live, *willing]
    )
    expected = _find_expected_holders(image, partition, segment, config, count)
    awaited = []
    if _can_wait(image, partition, segment, config):
        down = [node_id for node_id in (*staying, *expected) if node_id not in up]
        awaited = [node_id for node_id in down if node_id not in given_up]
    chosen = list(dict.fromkeys([*required, *live, *awaited]))[:count]

    # Other nodes fill the gaps.
    if config.rotates_leader:
        usual = list(emptiest or layout.replicas(segment.leader, count, draw))
    else:
        usual = members_without_move(image, partition, draw=draw)
    expected_takers = [node_id for node_id in expected if node_id in willing]
    takers = expected_takers + [node_id for node_id in usual if node_id in willing] + layout.in_turn(willing, draw)
    for candidates in (expected_takers, takers, able):
        chosen = layout.extend(chosen, candidates, count)
    if is_settled and layout.has_shared_racks:
        allowed = allowed_crowding(image, partition, config, len(chosen))
        preferred = [*required, *live, *(node_id for node_id in awaited if node_id in present)] if required else []
        chosen = _spread(layout, chosen, [*preferred, *takers], allowed)

    # A holder that is no longer wanted stays until another node has taken its place.
    holders = [node_id for node_id in chosen if node_id in present or node_id in up]
    spare = [node_id for node_id in present if node_id not in holders]
    spare.sort(key=lambda node_id: not image.is_live(node_id))
    holders += spare[: count - len(holders)]

    safety = Safety(image, partition, config)
    return safety.amend(present, holders, takers=[*takers, *able], awaited=awaited, given_up=given_up)


def placement_key(partition: PartitionImage, segment: SealedSegment) -> Hashable:
    """What `wanted_holders` reads of a partition and a segment, as a key for caches."""
    return (
        partition.assigned,
        partition.former_assigned,
        partition.is_automatic,
        partition.copies,
        partition.open.members,
        segment.leader,
        segment.holders,
        segment.absent_members,
        not segment.size_bytes,
        not segment.stored_key,
    )


def _find_required_holders(
    image: ClusterImage,
    partition: PartitionImage,
    config: LogConfig,
    *,
    may_lead: Container[int],
    may_follow: Container[int],
) -> list[int]:
    """The nodes that need all segments of a compacted or internal partition, or of one that is being reassigned."""
    required = []

    # A leader that is leaving keeps its segments until the next leader is known, or they would have to move twice.
    leader = partition.open.leader
    if is_gathered(config) and image.is_live(leader) and leader in may_lead:
        required.append(leader)

    if is_gathered(config) or partition.former_assigned:
        required += [node_id for node_id in partition.assigned if node_id in may_follow]
    return required


def _find_expected_holders(
    image: ClusterImage, partition: PartitionImage, segment: SealedSegment, config: LogConfig, count: int
) -> list[int]:
    """The nodes that were meant to have the segment. They may have most of its bytes already."""
    layout = layout_of(image)
    assigned = () if config.rotates_leader else partition.assigned
    return [node_id for node_id in (*segment.absent_members, *assigned) if node_id in layout.nodes]


def _can_wait(image: ClusterImage, partition: PartitionImage, segment: SealedSegment, config: LogConfig) -> bool:
    """Whether the segment is safe enough to wait for a node that is down."""
    if segment.stored_key and config.relies_on_store:
        return True
    return len(live_holders(image, segment)) >= min_insync(image, partition, config)


def allowed_crowding(image: ClusterImage, partition: PartitionImage, config: LogConfig, count: int) -> int:
    """How many pairs of a sealed segment's ``count`` replicas may share a rack.

    Sealed segments are as far apart as the assigned nodes, which an operator may have put close together. But those
    of a rotating topic are all in one rack only if there is no other.
    """
    layout = layout_of(image)
    all_in_one_rack = count * (count - 1) // 2
    in_two_racks = max(0, all_in_one_rack - 1)
    allowed = layout.crowding(partition.assigned)
    if config.rotates_leader:
        allowed = min(allowed, in_two_racks)
    return max(allowed, layout.least_crowding(count))


def _spread(layout: Layout, chosen: list[int], takers: Sequence[int], allowed: int) -> list[int]:
    """Move replicas from crowded racks to others. ``takers`` has the best nodes first, so the last of them go first."""
    while layout.crowding(chosen) > allowed:
        ranked = [node_id for node_id in takers if node_id in chosen] + chosen
        kept = layout.extend((), ranked, len(chosen) - 1)
        swapped = layout.extend(kept, [*chosen, *takers], len(chosen))
        if layout.crowding(swapped) >= layout.crowding(chosen):
            break
        chosen = swapped
    return chosen


def emergency_holders(image: ClusterImage, holders: Collection[int], others: Iterable[int], after: int) -> list[int]:
    """The order in which ``others`` are asked to copy a segment that has too few holders to be sealed."""
    candidates = ring_after(others, after)
    return layout_of(image).extend(holders, candidates, len(holders) + len(candidates))[len(holders) :]


def nearest_first(image: ClusterImage, reader: int, holders: Sequence[int], turn: int) -> list[int]:
    """The order in which a node asks holders for bytes: those in its own rack first. ``turn`` spreads the load."""
    layout = layout_of(image)
    first = turn % len(holders) if holders else 0
    rotated = [*holders[first:], *holders[:first]]
    return sorted(rotated, key=lambda holder: layout.rack_of(holder) != layout.rack_of(reader))

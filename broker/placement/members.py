"""Chooses a partition's assigned nodes, and the members of its next segment."""

from collections.abc import Container, Iterable, Sequence, Set
from typing import NamedTuple

from walrusmq.broker.metadata.commands import AssignPartition
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import is_draining, min_insync, possible_replicas
from walrusmq.broker.placement.layout import layout_of, ring_after
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.rollover_reason import Effect, RolloverReason


class Change(NamedTuple):
    """Why a segment is sealed, and where the next one should be."""

    reason: RolloverReason
    next_leader: int | None = None
    """The node that should lead next, if it matters."""
    assigned: Sequence[int] = ()
    """The nodes that the balancer has chosen, if any. They count only if the first of them does lead next."""

    @property
    def needs_another_leader(self) -> bool:
        return self.reason is RolloverReason.LEAVING or self.next_leader is not None


def assignment(image: ClusterImage, leader: int, count: int, draw: int) -> list[int]:
    """The assigned nodes at a creation or a rotation, the leader first.

    A node that is down or draining is replaced, unless that would cost a rack. The partition then waits for it with a
    stand-in, and returns to all racks by itself.
    """
    layout = layout_of(image)

    drawn = layout.replicas(leader, count, draw)
    willing = willing_nodes(image)
    kept = [node_id for node_id in drawn if node_id == leader or node_id in willing]
    return layout.extend(kept, [*_stand_ins(image, leader, willing, draw), *drawn, *layout.nodes], count)


def wanted_members(
    image: ClusterImage,
    leader: int,
    count: int,
    preferred: Sequence[int] = (),
    passed_over: Container[int] = (),
    *,
    present: Sequence[int] = (),
    draw: int = 0,
) -> list[int]:
    """Choose up to ``count`` members: the leader, the preferred nodes, and then stand-ins from the least used racks.

    The ``present`` members are the first choice of stand-ins. Nodes that are dead, stopping, leaving or
    ``passed_over`` are skipped. A draining node is used only if there are too few others.
    """
    layout = layout_of(image)
    able = [node.id for node in image.live_nodes if not (node.is_leaving or node.is_stopping or node.id in passed_over)]
    willing = [node_id for node_id in able if not is_draining(image, node_id)]

    members = list(dict.fromkeys([leader, *_among(preferred, willing)]))[:count]
    if len(members) == count:
        return members

    drawn = layout.replicas(leader, count, draw)
    candidates = _among([*present, *drawn], willing) + _stand_ins(image, leader, willing, draw)
    members = layout.extend(members, candidates, count)
    return layout.extend(members, ring_after(able, leader), count)


def _among(node_ids: Iterable[int], allowed: Container[int]) -> list[int]:
    return [node_id for node_id in node_ids if node_id in allowed]


def _stand_ins(image: ClusterImage, leader: int, node_ids: Iterable[int], draw: int) -> list[int]:
    """Without racks, the ring of the live nodes is even. With racks, it would favour each rack's first node."""
    layout = layout_of(image)
    if layout.has_shared_racks:
        return layout.in_turn(node_ids, draw)
    return ring_after(node_ids, leader)


def assigned_with(image: ClusterImage, partition: PartitionImage, leader: int) -> list[int]:
    """The leader, then the assigned nodes. If the leader wasn't assigned, the nodes in its rack move to the end."""
    others = [node_id for node_id in partition.assigned if node_id != leader]
    if leader in partition.assigned:
        return [leader, *others]
    return layout_of(image).extend([leader], others, len(others) + 1)


def new_assignment(
    image: ClusterImage, partition: PartitionImage, change: Change, leader: int, *, rotates: bool, draw: int
) -> list[int]:
    """The assigned nodes after a rollover to ``leader``. The list is empty if they stay as they are."""
    count = possible_replicas(image, partition.copies)
    if change.assigned and change.assigned[0] == leader:
        return _among(dict.fromkeys(change.assigned), image.nodes)[:count]
    if rotates:
        return assignment(image, leader, count, draw)
    if change.reason.implies(Effect.REASSIGNS) and leader != partition.open.leader:
        return assigned_with(image, partition, leader)[:count]
    return []


def members_without_move(
    image: ClusterImage, partition: PartitionImage, passed_over: Container[int] = (), draw: int = 0
) -> list[int]:
    """The members that the next segment gets if the leader and the assignment stay."""
    leader = partition.open.leader
    count = possible_replicas(image, partition.copies)
    assigned = assigned_with(image, partition, leader)
    return wanted_members(image, leader, count, assigned, passed_over, present=partition.open.members, draw=draw)


def wanted_change(
    image: ClusterImage, partition: PartitionImage, config: LogConfig, unproven: Set[int]
) -> Change | None:
    """The reason to seal an open segment now, if any. It doesn't depend on the draw, which only picks among equals.

    The ``unproven`` nodes have recently started or failed. No rollover starts just to add one of them.
    """
    segment = partition.open
    if image.is_stopping(segment.leader):
        return None  # its hand-over chooses the next members

    needed = min_insync(image, partition, config)
    if segment.is_replicated and len(image.current_members(partition)) < len(segment.members):
        return Change(RolloverReason.REPLICA_LOST)
    if len(segment.members) < needed:
        return Change(RolloverReason.REPLICA_GAINED)

    passed_over = unproven - set(segment.members)
    if (change := _change_of_leader(image, partition, passed_over)) is not None:
        return change

    wanted = members_without_move(image, partition, passed_over)
    if len(wanted) < needed and any(map(image.is_stopping, segment.members)):
        wanted = members_without_move(image, partition)  # an unproven node is about to be needed
    if len(wanted) > len(segment.members):
        return Change(RolloverReason.REPLICA_GAINED)
    if set(wanted) != set(segment.members) and len(wanted) >= needed:
        return Change(RolloverReason.REASSIGNED)

    if segment.is_replicated and segment.is_synced != (config.effective_durability is Durability.BATCH):
        return Change(RolloverReason.REASSIGNED)
    return None


def _change_of_leader(image: ClusterImage, partition: PartitionImage, passed_over: Set[int]) -> Change | None:
    leader = partition.open.leader
    takers = set(willing_nodes(image)) - passed_over - {leader}
    if image.nodes[leader].is_leaving and takers:
        return Change(RolloverReason.LEAVING)
    if partition.former_assigned and partition.assigned[0] in takers:
        return Change(RolloverReason.REASSIGNED, partition.assigned[0])
    if leader not in partition.assigned and (assigned := _among(partition.assigned, takers)):
        return Change(RolloverReason.REASSIGNED, assigned[0])
    return None


def with_replicas(image: ClusterImage, topic_id: bytes, index: int, factor: int) -> AssignPartition:
    """The command that sets a partition's replication factor. If the factor shrinks, the leader keeps its replica."""
    partition = image.partition(topic_id, index)
    count = possible_replicas(image, factor)

    assigned: list[int] = []
    if len(partition.assigned) > count:
        nodes = _among([*partition.open.members, *partition.assigned], image.nodes)
        live_first = sorted(nodes, key=lambda node_id: not image.is_live(node_id))
        assigned = layout_of(image).extend(live_first[:1], live_first, count)
    return AssignPartition(topic_id=topic_id, partition=index, copies=factor, assigned=assigned)

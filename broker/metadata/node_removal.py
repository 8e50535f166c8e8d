"""What the removal of a node would lose, and what `RemoveNode` does to the cluster image."""

from collections.abc import Container, Iterator
from dataclasses import replace
from itertools import cycle
from typing import NamedTuple

from walrusmq.broker.metadata.capabilities import release_capable_nodes
from walrusmq.broker.metadata.cluster_values import statements_of
from walrusmq.broker.metadata.command_checks import check_incarnation, incarnations_of, node_set
from walrusmq.broker.metadata.commands import NEVER_REGISTERED, RemoveNode
from walrusmq.broker.metadata.contenders import follow_members
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image_parts import DISTRUSTED, PartitionImage, TopicImage
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.refusals import NodeInUse, NodeNotRegistered
from walrusmq.broker.metadata.tails import cut_to_tails, stored_of
from walrusmq.broker.metadata.transaction_facts import pass_on_aborts
from walrusmq.protocol.errors import PolicyViolation
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import OpenSegment, SealedSegment

MAX_REMOVED_NODES = 65_536
"""The limit on removed node ids, which are kept to prevent reuse. No real cluster comes near it."""
GAP_OFFSETS = 2**31
"""The offsets skipped after a lost open segment, whose length is unknown. No segment can have this many."""


class Offsets(NamedTuple):
    """A range of offsets. ``end`` is None for an open segment."""

    first: int
    end: int | None

    def __str__(self) -> str:
        return f"{self.first} and later" if self.end is None else f"{self.first} to {self.end - 1}"


def offsets_only_on(image: ImageState, partition: PartitionImage, gone: Container[int]) -> list[Offsets]:
    """The offsets whose records may be lost with the nodes ``gone``.

    A replicated open segment is safe if another of its replicas has reported no loss.
    """

    def first_at_risk(segment: SealedSegment | OpenSegment, *, uses_tails: bool = True) -> int:
        tails = stored_of(partition.tails, segment.id) if uses_tails else ()
        return max(segment.first_offset, partition.log_start_offset, *(tail.end_offset for tail in tails))

    ranges = [
        Offsets(first, segment.end_offset)
        for segment in partition.sealed
        if segment.size_bytes and not segment.stored_key and all(holder in gone for holder in segment.holders)
        if (first := first_at_risk(segment)) < segment.end_offset
    ]

    opened = partition.open
    if any(member in gone for member in opened.members):
        trusted = image.trusted_members(partition) if opened.is_replicated else ()
        if all(member in gone for member in trusted):
            has_heir = any(member not in gone and member in image.nodes for member in opened.members)
            ranges.append(Offsets(first_at_risk(opened, uses_tails=not has_heir), None))

    merged: list[Offsets] = []
    for offsets in ranges:
        if merged and merged[-1].end == offsets.first:
            merged[-1] = Offsets(merged[-1].first, offsets.end)
        else:
            merged.append(offsets)
    return merged


def check_registration(image: ImageState, node_id: int, incarnation: int) -> None:
    """Raise a KafkaError unless this incarnation of the node can be forgotten."""
    if node_id in image.nodes:
        check_incarnation(image, node_id, incarnation)
    elif incarnation != NEVER_REGISTERED or node_id in image.removed_nodes:
        raise NodeNotRegistered(f"node {node_id} isn't registered")
    if len(image.removed_nodes) >= MAX_REMOVED_NODES:
        raise PolicyViolation(f"{MAX_REMOVED_NODES} nodes have already been removed")


def forget_node(image: ImageState, index: int, node_id: int) -> None:
    """Drop the node's registration, for good."""
    statements = statements_of(image.nodes)
    node = image.nodes.pop(node_id, None)
    if node is not None and image.supports(Feature.SIZED_BALANCING):
        image.pending_balance = image.pending_balance.after_removal(index, node)

    follow_members(image, statements)
    release_capable_nodes(image)

    image.node_configs.pop(str(node_id), None)
    image.removed_nodes.add(node_id)


def remove_node(image: ImageState, index: int, command: RemoveNode) -> Steps[None]:
    """Apply the command. Only the last step changes the image."""
    node_id = command.node_id
    check_registration(image, node_id, command.incarnation)
    may_lose = command.loses_records and not image.is_live(node_id)
    heirs = cycle(node_set(image, [heir for heir in command.heirs if heir != node_id], "the heirs"))

    changes: list[tuple[PartitionImage, PartitionImage]] = []
    for topic, number, partition in image.partitions():
        if not may_lose and offsets_only_on(image, partition, (node_id,)):
            raise NodeInUse(f"node {node_id} holds the only copy of records of {topic.name}-{number}")
        changed = yield from _without(image, topic, partition, node_id, heirs)
        if changed is not None:
            changes.append((partition, changed))

    for partition, changed in changes:
        image.sealed_segment_count += len(changed.sealed) - len(partition.sealed)
        image.led_counts[partition.open.leader] -= 1
        image.led_counts[changed.open.leader] += 1
        partition.assigned = changed.assigned
        partition.sealed = changed.sealed
        partition.segments_changed()
        partition.open = changed.open
        partition.member_incarnations = changed.member_incarnations
        partition.prune_tails()

    image.led_counts = +image.led_counts  # drops the counts of 0
    forget_node(image, index, node_id)


def _without(
    image: ImageState, topic: TopicImage, partition: PartitionImage, node_id: int, heirs: Iterator[int]
) -> Steps[PartitionImage | None]:
    """The partition without the node, or None if it doesn't change."""
    sealed: list[SealedSegment] = []
    is_named = node_id in partition.assigned or node_id in partition.open.members
    for segment in partition.sealed:
        if node_id not in segment.holders:
            sealed.append(segment)
            continue

        is_named = True
        if (holders := [holder for holder in segment.holders if holder != node_id]) or segment.stored_key:
            sealed.append(replace(segment, holders=image.intern(holders), version=segment.version + 1))
        elif tails := stored_of(partition.tails, segment.id):  # the heir lacks the log, and repairs it from the tails
            heir = image.intern([next(heirs)])
            sealed.append(replace(cut_to_tails(segment, tails), holders=heir, version=segment.version + 1))
        else:
            pass_on_aborts(sealed, len(sealed), segment, is_lost=True)
        yield
    yield
    if not is_named:
        return None

    changed = replace(partition, sealed=sealed)
    assigned = [other for other in partition.assigned if other != node_id]
    members = [member for member in partition.open.members if member != node_id and member in image.nodes]
    if not members and not stored_of(partition.tails, partition.open.id):
        members = _readmit_dropped(image, changed)

    if not members:
        leader = next((other for other in assigned if image.is_live(other)), None)
        members = [next(heirs) if leader is None else leader]
        changed.open = _after_gap(image, topic, partition, members[0])
        _keep_tails(partition, changed)
        changed.member_incarnations = incarnations_of(image, changed.open.members)
        assigned = list(dict.fromkeys([*members, *assigned]))
    elif image.supports(Feature.BALANCED_PLACEMENT) and node_id in partition.assigned:
        # The stand-in takes the node's place for good. Otherwise the stand-in of the next restart would.
        preferred = members[:1] if node_id == partition.assigned[0] else []
        assigned = list(dict.fromkeys([*preferred, *assigned, *members]))[: len(partition.assigned)]

    changed.assigned = image.intern(assigned or members[:1])
    return changed


def _readmit_dropped(image: ImageState, partition: PartitionImage) -> list[int]:
    """Make the dropped followers members of a segment that has lost all others, and return them.

    They are distrusted, so the failover keeps their longest prefix, and continues after a gap in the offsets.
    """
    lost = partition.open
    followers = [node_id for node_id in lost.dropped_members if node_id in image.nodes]
    partition.open = replace(lost, members=image.intern([*lost.members, *followers]), dropped_members=())
    partition.member_incarnations = image.intern([*partition.member_incarnations, *[DISTRUSTED] * len(followers)])
    return followers


def _after_gap(image: ImageState, topic: TopicImage, partition: PartitionImage, leader: int) -> OpenSegment:
    """The successor of a lost open segment. One id is skipped, since the lost leader may have begun a rollover."""
    lost = partition.open
    return OpenSegment(
        id=lost.id + 2,
        leader=leader,
        leader_epoch=max(lost.leader_epoch + 1, lost.id + 1, topic.epoch_floor),
        first_offset=max(lost.first_offset, partition.log_start_offset) + GAP_OFFSETS,
        members=image.intern([leader]),
        transactions=lost.transactions,
    )


def _keep_tails(partition: PartitionImage, changed: PartitionImage) -> None:
    """Put the tails of the lost open segment before its successor, as sealed segments."""
    tails = stored_of(partition.tails, partition.open.id)
    opened = changed.open
    kept = [tail for tail in tails if tail.end_offset > partition.log_start_offset]
    changed.sealed += [
        replace(tail.as_segment(), id=number, leader=partition.open.leader)
        for number, tail in enumerate(kept, opened.id)
    ]
    if tails:
        changed.open = replace(opened, id=opened.id + len(kept) + 1, transactions=tails[-1].transactions)

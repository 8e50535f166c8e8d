"""Applies the commands about a partition's segments to the cluster image. ``appliers`` has all other commands.

The *holders* of a sealed segment keep it. A replicated segment is *fenced* once its leader's session has ended.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from walrusmq.broker.metadata.command_checks import (
    check_confirmed,
    check_incarnation,
    checked_epoch,
    incarnations_of,
    node_set,
)
from walrusmq.broker.metadata.commands import (
    DERIVED_EPOCH,
    CompactSegment,
    DropFollowers,
    ForgetTails,
    MarkCleaned,
    MoveLogStart,
    MoveSegment,
    NewTail,
    RecordTails,
    RolloverSegment,
    SetHolders,
)
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image_parts import Cleaned, HoldersChanged, PartitionImage, RolledOver, with_log_of
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.refusals import (
    StaleCompaction,
    StaleMove,
    StaleRollover,
)
from walrusmq.broker.metadata.restore_points import BY_REQUEST, RecordsPoint, with_point
from walrusmq.broker.metadata.store_claim import is_in_folder
from walrusmq.broker.metadata.tails import image_tail, with_tail
from walrusmq.broker.metadata.transaction_facts import pass_on_aborts
from walrusmq.protocol.errors import (
    InvalidReplicaAssignment,
    InvalidRequest,
    OffsetOutOfRange,
)
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenSegment, PartitionKey, SealedSegment, merge_pieces, place_of


def _count_lost(image: ImageState, leader: int) -> None:
    image.led_counts[leader] -= 1
    if not image.led_counts[leader]:
        del image.led_counts[leader]


def _roll_over(image: ImageState, index: int, command: RolloverSegment) -> RolledOver:
    partition = image.partition(command.topic_id, command.partition)
    old = partition.open
    if (command.segment_id, command.leader) != (old.id, old.leader):
        raise StaleRollover(
            f"segment {command.segment_id} of leader {command.leader} isn't open: it is segment {old.id} of leader"
            f" {old.leader} now"
        )
    _check_closer(image, partition, command)
    if command.first_offset != old.first_offset or command.end_offset < old.first_offset or command.size_bytes < 0:
        raise InvalidRequest(
            f"segment {old.id} begins at offset {old.first_offset}: it can't be sealed as"
            f" {command.first_offset} to {command.end_offset} in {command.size_bytes} bytes"
        )
    if command.end_offset < partition.log_start_offset:
        raise InvalidRequest(
            f"segment {old.id} can't end at offset {command.end_offset}: the log starts at "
            f"{partition.log_start_offset}, and earlier offsets can't be reused"
        )

    _check_holders(image, old, command)
    next_members = node_set(image, command.next_members, "the next members")
    if command.next_leader not in next_members:
        raise InvalidReplicaAssignment(f"the next leader {command.next_leader} isn't one of {next_members}")
    if command.next_assigned:
        node_set(image, command.next_assigned, "the assigned nodes")
    if command.next_leader_epoch != DERIVED_EPOCH:
        checked_epoch(command.next_leader_epoch)

    if command.reason == RolloverReason.LEADER_LOST:
        witnesses = image.current_members(partition)
        if not any(confirmation.node_id in witnesses for confirmation in command.confirmed_by):
            partition.unwitnessed_id = old.id

    before = len(partition.sealed)
    epoch_floor = image.topics[command.topic_id].epoch_floor
    rolled = partition.roll_over(
        command,
        members=image.intern(command.members),
        next_members=next_members,
        next_incarnations=incarnations_of(image, next_members),
        epoch_floor=epoch_floor,
        absent_members=_absent(image, partition, (*old.members, *old.dropped_members), command.members),
    )

    partition.assigned = image.intern(partition.assigned)
    image.sealed_segment_count += len(partition.sealed) - before
    if rolled.open.leader != old.leader:
        _count_lost(image, old.leader)
        image.led_counts[rolled.open.leader] += 1
    return rolled


def _absent(
    image: ImageState, partition: PartitionImage, members: Sequence[int], holders: Sequence[int]
) -> tuple[int, ...]:
    """The members that aren't holders, while the segment lacks replicas. See `SealedSegment.absent_members`."""
    wanted = max(len(partition.assigned), len(partition.open.members) + len(partition.open.dropped_members))
    if not image.supports(Feature.BALANCED_PLACEMENT) or not 0 < len(holders) < wanted:
        return ()
    return image.intern(node_id for node_id in members if node_id not in holders)


def _check_closer(image: ImageState, partition: PartitionImage, command: RolloverSegment) -> None:
    """Check who seals the segment. Only a failover may seal a fenced segment, and only the leader any other."""
    if not image.supports(Feature.REPLICATION) or not partition.open.is_replicated:
        check_incarnation(image, command.leader, command.leader_incarnation)
    elif (is_fenced := image.is_fenced(partition)) != (command.reason == RolloverReason.LEADER_LOST):
        raise StaleRollover(f"segment {command.segment_id} {'is' if is_fenced else 'is not'} fenced")


def _check_holders(image: ImageState, old: OpenSegment, command: RolloverSegment) -> None:
    """Check the nodes of a rollover. If either segment is replicated, every listed node must have confirmed it."""
    if not image.supports(Feature.REPLICATION) or not (old.is_replicated or len(command.next_members) > 1):
        if not set(command.members) <= set(old.members):
            raise InvalidReplicaAssignment(f"{command.members} aren't all members of segment {old.id}: {old.members}")
        return

    if command.size_bytes:
        node_set(image, command.members, "the holders")
    if command.next_members[:1] != [command.next_leader]:
        raise InvalidReplicaAssignment(f"the next leader must be the first of {command.next_members}")
    check_confirmed(image, command.confirmed_by, (*command.members, *command.next_members))


def _drop_followers(image: ImageState, index: int, command: DropFollowers) -> list[PartitionKey]:
    changed = []
    for drop in command.drops:
        topic = image.topics.get(drop.topic_id)
        if topic is None or not 0 <= drop.partition < len(topic.partitions):
            continue

        partition = topic.partitions[drop.partition]
        dropped = [node_id for node_id in partition.open.members if node_id in drop.followers]
        if dropped and partition.open.id == drop.segment_id and image.can_drop(partition, dropped, drop.min_members):
            _take_out(image, partition, dropped)
            changed.append((topic.id, drop.partition))
    return changed


def _take_out(image: ImageState, partition: PartitionImage, followers: list[int]) -> None:
    old = partition.open
    members = zip(old.members, partition.member_incarnations, strict=True)
    staying = {node_id: incarnation for node_id, incarnation in members if node_id not in followers}

    dropped = image.intern([*old.dropped_members, *followers])
    partition.open = replace(old, members=image.intern(staying), dropped_members=dropped)
    partition.member_incarnations = image.intern(staying.values())
    if partition.former_assigned:
        partition.segments_changed()


def _move_log_start(image: ImageState, index: int, command: MoveLogStart) -> tuple[SealedSegment, ...]:
    if command.log_start_offset < 0:
        raise OffsetOutOfRange(f"{command.log_start_offset} isn't a valid offset")
    partition = image.partition(command.topic_id, command.partition)
    if command.open_segment_id not in (0, partition.open.id):
        raise StaleRollover(f"segment {command.open_segment_id} isn't open any more")
    if command.restored_ms not in (-1, image.topics[command.topic_id].restored_ms):
        raise InvalidRequest("the topic was restored meanwhile")

    _update_points(partition, command)
    dropped = partition.move_log_start(command.log_start_offset)
    image.sealed_segment_count -= len(dropped)
    return dropped


def _update_points(partition: PartitionImage, command: MoveLogStart) -> None:
    if command.ended_points:
        partition.points = tuple(point for point in partition.points if point.first_offset not in command.ended_points)

    if command.point_ms and command.log_start_offset > partition.log_start_offset:
        point = RecordsPoint(
            first_offset=partition.log_start_offset,
            end_offset=command.log_start_offset,
            first_ms=command.point_ms,
            last_ms=command.point_ms,
            cause=partition.lowered_index if command.is_retention else BY_REQUEST,
            retention_ms=command.retention_ms,
        )
        partition.points = with_point(partition.points, point)


def _compact_segment(image: ImageState, index: int, command: CompactSegment) -> SealedSegment | None:
    partition = image.partition(command.topic_id, command.partition)
    place = place_of(partition.sealed, command.segment_id)
    if place is None or partition.sealed[place].generation >= command.generation:
        raise StaleCompaction(
            f"segment {command.segment_id} is gone, or has generation {command.generation} or a later one"
        )
    if command.size_bytes and partition.open.leader not in partition.sealed[place].holders:
        raise StaleCompaction(
            f"segment {command.segment_id} is no longer on the leader, and only the leader compacts it"
        )
    if command.written_by >= 0 and command.written_by not in partition.sealed[place].holders:
        raise StaleCompaction(f"segment {command.segment_id} has left node {command.written_by}, which compacted it")
    if command.size_bytes < 0:
        raise InvalidRequest(f"segment {command.segment_id} can't have {command.size_bytes} bytes")

    compacted = partition.compact(place, command)
    if compacted is None:
        image.sealed_segment_count -= 1
        return None

    if image.supports(Feature.REPLICATION):  # no other holder has confirmed the new log
        writer = command.written_by if command.written_by >= 0 else partition.open.leader
        compacted = replace(compacted, holders=image.intern([writer]))
    _erase_cleaned(image, index, partition)
    return _changed_segment(image, partition, place, compacted)


def _erase_cleaned(image: ImageState, index: int, partition: PartitionImage) -> None:
    """Have compaction start over, because a log may have older values again. They would outlive their tombstones."""
    if image.supports(Feature.MERGES):
        partition.cleaned = Cleaned(erased_index=index)


def _mark_cleaned(image: ImageState, index: int, command: MarkCleaned) -> None:
    partition = image.partition(command.topic_id, command.partition)
    if command.erased_index != partition.cleaned.erased_index or command.offset < partition.cleaned.offset:
        raise StaleCompaction("a log was replaced during the round, or a later round has ended")
    if command.offset > partition.open.first_offset:
        raise InvalidRequest(f"offset {command.offset} isn't sealed yet")
    partition.cleaned = Cleaned(command.offset, command.expiry_ms, command.erased_index)


def _changed_segment(image: ImageState, partition: PartitionImage, place: int, segment: SealedSegment) -> SealedSegment:
    """Store a changed segment. Its version rises only with `Feature.REPLICATION`, as older snapshots lack it."""
    if image.supports(Feature.REPLICATION):
        segment = replace(segment, version=segment.version + 1)
    partition.sealed[place] = segment
    partition.segments_changed()
    return segment


def _set_holders(image: ImageState, index: int, command: SetHolders) -> HoldersChanged:
    partition = image.partition(command.topic_id, command.partition)
    place = place_of(partition.sealed, command.segment_id)
    if place is None or partition.sealed[place].version != command.version:
        raise StaleMove(f"segment {command.segment_id} is gone, or has changed since version {command.version}")

    old = partition.sealed[place]
    is_same_log = command.generation == old.generation
    stored_key = _stored_key(image, old, command)
    pieces = _merged_pieces(partition, place, command)
    if not command.holders and not stored_key:
        del partition.sealed[place]
        pass_on_aborts(partition.sealed, place, old, is_lost=is_same_log)
        image.sealed_segment_count -= 1
        partition.segments_changed()
        return HoldersChanged(old, None)

    if command.generation < old.generation or command.size_bytes < 0:
        raise InvalidRequest(
            f"segment {old.id} can't have generation {command.generation}, of {command.size_bytes} bytes"
        )
    holders = node_set(image, command.holders, "the holders") if command.holders else ()
    check_confirmed(image, command.confirmed_by, set(holders) - set(old.holders if is_same_log else ()))

    new = merge_pieces([*pieces, old], set(command.merged_epochs)) if pieces else old
    new = replace(
        new,
        holders=holders,
        stored_key=stored_key,
        absent_members=_absent(image, partition, old.absent_members, holders),
    )
    if not is_same_log:
        new = with_log_of(new, command)
        if not command.is_compaction:
            _erase_cleaned(image, index, partition)

    del partition.sealed[place - len(pieces) : place]
    image.sealed_segment_count -= len(pieces)
    return HoldersChanged(old, _changed_segment(image, partition, place - len(pieces), new), pieces)


def _merged_pieces(partition: PartitionImage, place: int, command: SetHolders) -> tuple[SealedSegment, ...]:
    pieces = tuple(partition.sealed[max(0, place - len(command.merged)) : place])
    if [(piece.id, piece.version) for piece in pieces] != [
        (piece.segment_id, piece.version) for piece in command.merged
    ]:
        raise StaleMove(f"a segment that was merged into segment {command.segment_id} is gone, or has changed")
    if pieces and not (command.holders and command.generation > partition.sealed[place].generation):
        raise InvalidRequest(f"a merge into segment {command.segment_id} needs a new generation, and holders")
    return pieces


def _stored_key(image: ImageState, old: SealedSegment, command: SetHolders) -> str:
    key = command.stored_key
    if key is None:
        return old.stored_key if command.generation == old.generation else ""
    if not key and not command.holders:
        raise InvalidRequest(f"segment {old.id} can't leave the object store, since no node holds it")
    if key and not image.store.admits(key):
        raise InvalidRequest(f"the object {key} is in another folder, or may have been swept")
    return key


def _move_segment(image: ImageState, index: int, command: MoveSegment) -> SealedSegment:
    partition = image.partition(command.topic_id, command.partition)
    place = place_of(partition.sealed, command.segment_id)
    if place is None or partition.sealed[place].generation != command.generation:
        raise StaleMove(f"segment {command.segment_id} is gone, or isn't of generation {command.generation} now")

    members = partition.sealed[place].holders
    if command.source not in members or command.target in members:
        raise StaleMove(
            f"segment {command.segment_id} is held by {list(members)}: it can't move from node {command.source} to"
            f" node {command.target}"
        )
    check_incarnation(image, command.target, command.target_incarnation)

    moved = image.intern(command.target if member == command.source else member for member in members)
    return _changed_segment(image, partition, place, replace(partition.sealed[place], holders=moved))


def _record_tails(image: ImageState, index: int, command: RecordTails) -> bool:
    replaced_unreliable = [_record_tail(image, index, tail) for tail in command.tails]
    return any(replaced_unreliable)


def _record_tail(image: ImageState, index: int, new: NewTail) -> bool:
    """Returns whether the tail replaces one that can't be relied on."""
    topic = image.topics.get(new.topic_id)
    tail = image_tail(new.tail)._replace(recorded_at=index)
    if topic is None or not 0 <= new.partition < len(topic.partitions) or not image.store.admits(tail.stored_key):
        return False

    partition = topic.partitions[new.partition]
    before = partition.tails
    opened = partition.open
    if tail.segment_id != opened.id or (tails := with_tail(before, tail, opened.first_offset)) is None:
        return False

    partition.tails = tails
    return any(not is_in_folder(old.stored_key, image.store.folder) for old in before if old not in tails)


def _forget_tails(image: ImageState, index: int, command: ForgetTails) -> None:
    partition = image.partition(command.topic_id, command.partition)
    key = command.lost_key
    kept = partition.tails if key else ()
    partition.tails = tuple(tail._replace(stored_key="") if tail.stored_key == key else tail for tail in kept)


SEGMENT_APPLIERS: dict[type, Callable[[ImageState, int, Any], Any]] = {
    RolloverSegment: _roll_over,
    DropFollowers: _drop_followers,
    MoveLogStart: _move_log_start,
    CompactSegment: _compact_segment,
    MoveSegment: _move_segment,
    SetHolders: _set_holders,
    RecordTails: _record_tails,
    ForgetTails: _forget_tails,
    MarkCleaned: _mark_cleaned,
}

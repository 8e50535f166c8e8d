"""What each command does to the cluster image. A command that is refused raises a KafkaError, and changes nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from walrusmq.broker.metadata.commands import (
    DERIVED_EPOCH,
    EXPLICIT_EPOCHS_LEVEL,
    NEVER_REGISTERED,
    AllocateProducerIds,
    CompactSegment,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    EndSession,
    MoveLogStart,
    MoveSegment,
    NamedValue,
    NewPartition,
    RaiseFloors,
    RegisterNode,
    ResourceType,
    RolloverSegment,
    SetConfigs,
    SetFeatureLevel,
    UnregisterNode,
)
from walrusmq.broker.metadata.image_parts import NodeImage, PartitionImage, RolledOver, TopicImage
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.refusals import (
    FeatureLevelRefused,
    NodeInUse,
    NodeNotRegistered,
    NodeRemoved,
    StaleCompaction,
    StaleIncarnation,
    StaleMove,
    StaleRollover,
)
from walrusmq.protocol.errors import (
    InvalidPartitions,
    InvalidReplicaAssignment,
    InvalidRequest,
    OffsetOutOfRange,
    PolicyViolation,
    TopicAlreadyExists,
    UnknownTopicOrPartition,
)
from walrusmq.runtime.time_slicer import Steps
from walrusmq.segments.segment import OpenSegment, SealedSegment, place_of

FIRST_SEGMENT_ID = 1
FIRST_EPOCH = 0
HIGHEST_FIRST_EPOCH = 2**30
HIGHEST_NAMED_EPOCH = 2**31 - 2**24
"""An epoch has 31 bits. These limits leave room for it to grow."""
MAX_PRODUCER_ID = 2**63 - 1
MAX_REMOVED_NODES = 65_536
"""How many removed ids are kept to prevent reuse. Each removal is manual, so no cluster gets near this."""
MAX_DELETED_TOPICS = 10_000
"""Deleted topics that are remembered: a node that was down meanwhile removes their files when it is back."""


class _Place(NamedTuple):
    """What new partitions on the same nodes share."""

    assigned: tuple[int, ...]
    open: OpenSegment
    member_incarnations: tuple[int, ...]


def _node_set(image: ImageState, node_ids: Sequence[int], what: str) -> tuple[int, ...]:
    """Raises InvalidReplicaAssignment unless these are nodes of the cluster, at least one, each once."""
    if not node_ids or len(set(node_ids)) != len(node_ids):
        raise InvalidReplicaAssignment(f"{what} must be at least one node, each once: {list(node_ids)}")
    unknown = [node_id for node_id in node_ids if node_id not in image.nodes]
    if unknown:
        raise InvalidReplicaAssignment(f"{what} contain nodes that aren't registered: {unknown}")
    return image.share(node_ids)


def _incarnations(image: ImageState, node_ids: tuple[int, ...]) -> tuple[int, ...]:
    return image.share(image.nodes[node_id].incarnation for node_id in node_ids)


def _check_incarnation(image: ImageState, node_id: int, incarnation: int) -> None:
    node = image.nodes.get(node_id)
    if node is None or node.incarnation != incarnation:
        now = "isn't registered" if node is None else f"has incarnation {node.incarnation} now"
        raise StaleIncarnation(f"node {node_id} {now}; this comes from its incarnation {incarnation}")


def _register_node(image: ImageState, index: int, command: RegisterNode) -> int:
    if command.node_id < 0:
        raise InvalidRequest(f"{command.node_id} isn't a valid node id")
    if command.node_id in image.removed_nodes:
        raise NodeRemoved(f"node {command.node_id} was removed from the cluster")
    if command.highest_feature_level < image.feature_level:
        raise FeatureLevelRefused(
            f"node {command.node_id} supports feature levels up to {command.highest_feature_level}, and the "
            f"cluster is at {image.feature_level}: start it with a newer version"
        )
    image.nodes[command.node_id] = NodeImage(
        id=command.node_id,
        incarnation=index,
        rack=command.rack,
        listeners={listener.name: (listener.host, listener.port) for listener in command.listeners},
        software_version=command.software_version,
        highest_feature_level=command.highest_feature_level,
    )
    return index


def _end_session(image: ImageState, index: int, command: EndSession) -> None:
    _check_incarnation(image, command.node_id, command.incarnation)
    image.nodes[command.node_id].is_live = False


def _unregister_node(image: ImageState, index: int, command: UnregisterNode) -> None:
    node_id = command.node_id
    if node_id in image.nodes:
        _check_incarnation(image, node_id, command.incarnation)
    elif command.incarnation != NEVER_REGISTERED or node_id in image.removed_nodes:
        raise NodeNotRegistered(f"node {node_id} isn't registered")
    count = sum(1 for _ in image.partitions_on(node_id))
    if count:
        raise NodeInUse(f"node {node_id} is assigned to {count} partitions: move them away first")
    if len(image.removed_nodes) >= MAX_REMOVED_NODES:
        raise PolicyViolation(f"{MAX_REMOVED_NODES} nodes have already been removed")
    image.nodes.pop(node_id, None)
    image.node_configs.pop(str(node_id), None)
    image.removed_nodes.add(node_id)


def _create_topic(image: ImageState, index: int, command: CreateTopic) -> Steps[TopicImage]:
    if command.name in image.topics_by_name:
        raise TopicAlreadyExists(f"Topic '{command.name}' already exists.")
    if command.topic_id in image.topics:
        raise TopicAlreadyExists(f"a topic with id {command.topic_id.hex()} already exists")
    epoch = _first_epoch(image, index, command, image.first_epochs.of(command.name))
    topic = TopicImage(
        id=command.topic_id,
        name=command.name,
        configs=_changed({}, command.configs),
        partitions=(yield from _new_partitions(image, command.partitions, epoch, 0)),
        epoch_floor=epoch if image.feature_level >= EXPLICIT_EPOCHS_LEVEL else FIRST_EPOCH,
    )
    image.first_epochs.created(topic)
    image.topics[topic.id] = topic
    image.deleted_topics.pop(topic.id, None)
    image.topics_by_name[topic.name] = topic
    _count_partitions(image, topic.partitions)
    return topic


def _create_partitions(image: ImageState, index: int, command: CreatePartitions) -> Steps[TopicImage]:
    topic = image.existing_topic(command.topic_id)
    if command.first_partition != len(topic.partitions):
        raise InvalidPartitions(
            f"topic {topic.name} has {len(topic.partitions)} partitions now, not {command.first_partition}"
        )
    if command.first_offset < 0:
        raise OffsetOutOfRange(f"{command.first_offset} isn't a valid offset")
    epoch = _first_epoch(image, index, command, topic.epoch_floor)
    added = yield from _new_partitions(image, command.partitions, epoch, command.first_offset)
    topic.partitions += added
    _count_partitions(image, added)
    return topic


def _first_epoch(image: ImageState, index: int, command: CreateTopic | CreatePartitions, floor: int) -> int:
    """The leader epoch of the partitions that the command at ``index`` creates."""
    if command.leader_epoch != DERIVED_EPOCH:
        return _checked_epoch(command.leader_epoch)
    if image.feature_level >= EXPLICIT_EPOCHS_LEVEL:
        return floor
    # at level 1, no epoch exceeds the index of the last command
    return min(index, HIGHEST_FIRST_EPOCH) if image.deleted_topics and not image.has_zero_epochs else FIRST_EPOCH


def _new_partitions(
    image: ImageState, requested: list[NewPartition], epoch: int, offset: int
) -> Steps[list[PartitionImage]]:
    if not requested:
        raise InvalidPartitions("at least one partition is needed")
    # thousands of partitions share a few node sets, so each set is checked once
    places: dict[tuple[tuple[int, ...], tuple[int, ...]], _Place] = {}
    added = []
    for each in requested:
        key = tuple(each.assigned), tuple(each.members)
        place = places.get(key)
        if place is None:
            place = places[key] = _place(image, *key, epoch, offset)
        added.append(PartitionImage(place.assigned, 0, [], place.open, place.member_incarnations))
        yield
    return added


def _place(
    image: ImageState, requested: tuple[int, ...], wanted_members: tuple[int, ...], epoch: int, offset: int
) -> _Place:
    assigned = _node_set(image, requested, "the assigned nodes")
    members = _node_set(image, wanted_members, "the members") if wanted_members else assigned
    if not set(members) <= set(assigned):
        raise InvalidReplicaAssignment(f"the members {members} aren't all among the assigned nodes {assigned}")
    first = OpenSegment(FIRST_SEGMENT_ID, members[0], epoch, offset, members)
    return _Place(assigned, first, _incarnations(image, members))


def _count_partitions(image: ImageState, added: list[PartitionImage]) -> None:
    image.partition_count += len(added)
    image.led_counts.update(partition.open.leader for partition in added)


def _delete_topic(image: ImageState, index: int, command: DeleteTopic) -> TopicImage:
    topic = image.existing_topic(command.topic_id)
    del image.topics[topic.id]
    del image.topics_by_name[topic.name]
    image.first_epochs.deleted(topic)
    image.deleted_topics[topic.id] = None
    if len(image.deleted_topics) > MAX_DELETED_TOPICS:
        del image.deleted_topics[next(iter(image.deleted_topics))]
    image.partition_count -= len(topic.partitions)
    image.sealed_segment_count -= sum(len(partition.sealed) for partition in topic.partitions)
    image.led_counts -= Counter(partition.open.leader for partition in topic.partitions)
    return topic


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
    _check_incarnation(image, command.leader, command.leader_incarnation)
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
    if not set(command.members) <= set(old.members):
        raise InvalidReplicaAssignment(f"{command.members} aren't all members of segment {old.id}: {old.members}")
    next_members = _node_set(image, command.next_members, "the next members")
    if command.next_leader not in next_members:
        raise InvalidReplicaAssignment(f"the next leader {command.next_leader} isn't one of {next_members}")
    if command.next_leader_epoch != DERIVED_EPOCH:
        _checked_epoch(command.next_leader_epoch)
    before, epoch_floor = len(partition.sealed), image.topics[command.topic_id].epoch_floor
    rolled = partition.roll_over(
        command, image.share(command.members), next_members, _incarnations(image, next_members), epoch_floor
    )
    image.sealed_segment_count += len(partition.sealed) - before
    if rolled.open.leader != old.leader:
        _count_lost(image, old.leader)
        image.led_counts[rolled.open.leader] += 1
    return rolled


def _move_log_start(image: ImageState, index: int, command: MoveLogStart) -> tuple[SealedSegment, ...]:
    if command.log_start_offset < 0:
        raise OffsetOutOfRange(f"{command.log_start_offset} isn't a valid offset")
    dropped = image.partition(command.topic_id, command.partition).move_log_start(command.log_start_offset)
    image.sealed_segment_count -= len(dropped)
    return dropped


def _compact_segment(image: ImageState, index: int, command: CompactSegment) -> SealedSegment | None:
    partition = image.partition(command.topic_id, command.partition)
    place = place_of(partition.sealed, command.segment_id)
    if place is None or partition.sealed[place].generation >= command.generation:
        raise StaleCompaction(
            f"segment {command.segment_id} is gone, or has generation {command.generation} or a later one"
        )
    if command.size_bytes and partition.open.leader not in partition.sealed[place].members:
        raise StaleCompaction(
            f"segment {command.segment_id} is no longer on the leader, and only the leader compacts it"
        )
    if command.written_by >= 0 and command.written_by not in partition.sealed[place].members:
        raise StaleCompaction(f"segment {command.segment_id} has left node {command.written_by}, which compacted it")
    if command.size_bytes < 0:
        raise InvalidRequest(f"segment {command.segment_id} can't have {command.size_bytes} bytes")
    compacted = partition.compact(place, command)
    if compacted is None:
        image.sealed_segment_count -= 1
    return compacted


def _move_segment(image: ImageState, index: int, command: MoveSegment) -> SealedSegment:
    partition = image.partition(command.topic_id, command.partition)
    place = place_of(partition.sealed, command.segment_id)
    if place is None or partition.sealed[place].generation != command.generation:
        raise StaleMove(f"segment {command.segment_id} is gone, or isn't of generation {command.generation} now")
    members = partition.sealed[place].members
    if command.source not in members or command.target in members:
        raise StaleMove(
            f"segment {command.segment_id} is held by {list(members)}: it can't move from node {command.source} to"
            f" node {command.target}"
        )
    _check_incarnation(image, command.target, command.target_incarnation)
    moved = image.share(command.target if member == command.source else member for member in members)
    partition.sealed[place] = replace(partition.sealed[place], members=moved)
    return partition.sealed[place]


def _set_configs(image: ImageState, index: int, command: SetConfigs) -> None:
    if command.resource_type == ResourceType.TOPIC:
        topic = image.topics_by_name.get(command.name)
        if topic is None:
            raise UnknownTopicOrPartition(f"The topic '{command.name}' does not exist.")
        topic.configs = _changed(topic.configs, command.configs)
    elif command.resource_type == ResourceType.BROKER:
        configs = _changed(image.node_configs.get(command.name, {}), command.configs)
        image.node_configs[command.name] = configs
        if not configs:
            del image.node_configs[command.name]
    else:
        raise InvalidRequest(f"there are no configs for resources of type {command.resource_type}")


def _allocate_producer_ids(image: ImageState, index: int, command: AllocateProducerIds) -> int:
    _check_incarnation(image, command.node_id, command.incarnation)
    first = image.next_producer_id
    if command.count < 1 or command.count > MAX_PRODUCER_ID - first:
        raise InvalidRequest(f"can't allocate {command.count} producer ids starting at {first}")
    image.next_producer_id = first + command.count
    return first


def _set_feature_level(image: ImageState, index: int, command: SetFeatureLevel) -> None:
    known = image.common_feature_level
    if not image.feature_level <= command.level <= known:
        raise FeatureLevelRefused(
            f"the feature level is {image.feature_level}, and the nodes support levels up to {known}: it can't be "
            f"{command.level}"
        )
    if image.feature_level < EXPLICIT_EPOCHS_LEVEL <= command.level:
        # nodes may disagree about the epochs of level 1, and agree again from each partition's next epoch on
        for topic in image.topics.values():
            topic.epoch_floor = min(index, HIGHEST_FIRST_EPOCH)
    image.feature_level = command.level


def _raise_floors(image: ImageState, index: int, command: RaiseFloors) -> None:
    epoch = _checked_epoch(command.leader_epoch)
    image.next_producer_id = max(image.next_producer_id, command.producer_id)
    image.first_epochs.floor = max(image.first_epochs.floor, epoch)
    for topic in image.topics.values():
        topic.epoch_floor = max(topic.epoch_floor, epoch)
        topic.offset_floor = max(topic.offset_floor, command.offset)


def _checked_epoch(epoch: int) -> int:
    if not FIRST_EPOCH <= epoch <= HIGHEST_NAMED_EPOCH:
        raise InvalidRequest(f"{epoch} isn't a valid leader epoch")
    return epoch


def _changed(configs: dict[str, str], changes: list[NamedValue]) -> dict[str, str]:
    """Apply changes to a copy of the configs, since others may hold the original. None removes a config."""
    changed = dict(configs)
    for change in changes:
        if change.value is None:
            changed.pop(change.name, None)
        else:
            changed[change.name] = change.value
    return changed


APPLIERS: dict[type, Callable[[ImageState, int, Any], Any]] = {
    RegisterNode: _register_node,
    UnregisterNode: _unregister_node,
    CreateTopic: _create_topic,
    DeleteTopic: _delete_topic,
    CreatePartitions: _create_partitions,
    RolloverSegment: _roll_over,
    MoveLogStart: _move_log_start,
    SetConfigs: _set_configs,
    AllocateProducerIds: _allocate_producer_ids,
    SetFeatureLevel: _set_feature_level,
    CompactSegment: _compact_segment,
    EndSession: _end_session,
    MoveSegment: _move_segment,
    RaiseFloors: _raise_floors,
}
"""By command type. Each takes the image, the command's index and the command."""

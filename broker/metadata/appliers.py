"""What each command does to the cluster image. A command that is refused raises a KafkaError, and changes nothing."""

from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

from walrusmq.broker.metadata.acls import ChangeAcls, change_acls
from walrusmq.broker.metadata.capabilities import check_protections, missing_to_lead, release_capable_nodes
from walrusmq.broker.metadata.cluster_values import statements_of
from walrusmq.broker.metadata.command_checks import (
    FIRST_EPOCH,
    HIGHEST_FIRST_EPOCH,
    check_incarnation,
    checked_epoch,
    incarnations_of,
    node_set,
)
from walrusmq.broker.metadata.commands import (
    AUTO_REPLICAS,
    DERIVED_EPOCH,
    AllocateProducerIds,
    AssignPartition,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    EndSession,
    Loss,
    LostSegment,
    MarkAutomatic,
    MarkBalanced,
    MarkLeaving,
    MarkStopping,
    MarkUploaded,
    NamedValue,
    RaiseFloors,
    RecordSnapshot,
    RegisterNode,
    RemoveNode,
    ResourceType,
    SetConfigs,
    SetFeatureLevel,
    UnregisterNode,
)
from walrusmq.broker.metadata.contenders import follow_members, update_contenders
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image_parts import DISTRUSTED, NodeImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.node_removal import check_registration, forget_node, remove_node
from walrusmq.broker.metadata.profiles import NodeProfile, SetProfile
from walrusmq.broker.metadata.quotas import SetQuotas, set_quotas
from walrusmq.broker.metadata.refusals import (
    FeatureLevelRefused,
    NodeInUse,
    NodeNotRegistered,
    NodeRemoved,
)
from walrusmq.broker.metadata.restore_appliers import (
    RESTORE_APPLIERS,
    forget_hidden,
    mark_lowered,
    mark_lowered_defaults,
)
from walrusmq.broker.metadata.segment_appliers import SEGMENT_APPLIERS
from walrusmq.broker.metadata.store_claim import BeginTurn, ClaimStore, MissFolder, StoreClaim, advance_claim
from walrusmq.broker.metadata.users import USER_APPLIERS
from walrusmq.broker.migrations import level_steps
from walrusmq.protocol.errors import (
    InvalidPartitions,
    InvalidReplicaAssignment,
    InvalidRequest,
    OffsetOutOfRange,
    PolicyViolation,
    TopicAlreadyExists,
    UnknownTopicId,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import OpenSegment

FIRST_SEGMENT_ID = 1
MAX_GROUPS_WITH_CONFIGS = 10_000
MAX_METRICS_SUBSCRIPTIONS = 100
"""These configs need limits, because every node keeps them in memory, and a group's configs outlive the group."""
MAX_PRODUCER_ID = 2**63 - 1
MAX_DELETED_TOPICS = 10_000
"""How many deleted topics are remembered, so that a node that was down can remove their files later."""


class _Place(NamedTuple):
    """The initial state that all new partitions on the same nodes have in common."""

    assigned: tuple[int, ...]
    open: OpenSegment
    member_incarnations: tuple[int, ...]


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

    before = image.nodes.get(command.node_id)
    if before is None and command.profile is not None:
        check_protections(image, command.profile.absent_protections)

    statements = statements_of(image.nodes)
    node = image.nodes[command.node_id] = NodeImage(
        id=command.node_id,
        incarnation=index,
        rack=command.rack,
        listeners={listener.name: (listener.host, listener.port) for listener in command.listeners},
        software_version=command.software_version,
        highest_feature_level=command.highest_feature_level,
    )

    if image.supports(Feature.REPLICATION):
        node.run_id = command.run_id
        if before is not None:
            node.is_leaving = before.is_leaving
            node.losses = _losses(before, index, command)
    if image.supports(Feature.SEGMENT_LOSSES):
        for lost in command.lost_segments:
            _distrust(image, command.node_id, lost)

    if image.supports(Feature.CLUSTER_SETTINGS):
        _register_profile(image, index, before, command)
        follow_members(image, statements)

    if image.supports(Feature.SIZED_BALANCING):
        pending = image.pending_balance
        if before is None:
            image.pending_balance = pending.after_join(index, node, image.nodes)
        else:
            image.pending_balance = pending.after_restart(index, before, image.nodes)
    return index


def _register_profile(image: ImageState, index: int, before: NodeImage | None, command: RegisterNode) -> None:
    node = image.nodes[command.node_id]
    if before is None:
        node.profile = command.profile
        node.awaited = missing_to_lead(image, node)
        return

    node.profile = command.profile or before.profile
    node.former_profile = before.former_profile if command.run_id == before.run_id else before.profile
    node.awaited = before.awaited
    if any(each.awaited for each in image.nodes.values()):
        release_capable_nodes(image)
        _call_for_balancing(image, index)


def _set_profile(image: ImageState, index: int, command: SetProfile) -> None:
    check_incarnation(image, command.node_id, command.incarnation)
    _record_profile(image, image.nodes[command.node_id], command.profile)


def _record_profile(image: ImageState, node: NodeImage, profile: NodeProfile) -> None:
    statements = statements_of(image.nodes)
    node.profile = profile
    follow_members(image, statements)


def _distrust(image: ImageState, node_id: int, lost: LostSegment) -> None:
    topic = image.topics.get(lost.topic_id)
    if topic is not None and 0 <= lost.partition < len(topic.partitions):
        partition = topic.partitions[lost.partition]
        if partition.open.id == lost.segment_id:
            members = zip(partition.open.members, partition.member_incarnations, strict=True)
            partition.member_incarnations = image.intern(
                DISTRUSTED if member == node_id else at for member, at in members
            )


def _losses(before: NodeImage, index: int, command: RegisterNode) -> tuple[int, ...]:
    is_same_folder = before.run_id in (ZERO_UUID, command.previous_run_id, command.run_id)
    loss = command.loss if is_same_folder else max(command.loss, Loss.ANY)
    return tuple(index if kind <= loss else last for kind, last in enumerate(before.losses, 1))


def _mark_leaving(image: ImageState, index: int, command: MarkLeaving) -> None:
    if command.node_id not in image.nodes:
        raise NodeNotRegistered(f"node {command.node_id} isn't registered")
    image.nodes[command.node_id].is_leaving = command.is_leaving
    _call_for_balancing(image, index)


def _mark_stopping(image: ImageState, index: int, command: MarkStopping) -> None:
    check_incarnation(image, command.node_id, command.incarnation)
    node = image.nodes[command.node_id]
    node.is_stopping = node.is_live


def _mark_uploaded(image: ImageState, index: int, command: MarkUploaded) -> None:
    check_incarnation(image, command.node_id, command.incarnation)
    image.nodes[command.node_id].has_uploaded = command.has_uploaded


def _end_session(image: ImageState, index: int, command: EndSession) -> None:
    check_incarnation(image, command.node_id, command.incarnation)
    node = image.nodes[command.node_id]
    node.is_live = node.is_stopping = False


def _unregister_node(image: ImageState, index: int, command: UnregisterNode) -> None:
    node_id = command.node_id
    check_registration(image, node_id, command.incarnation)
    count = sum(1 for _ in image.partitions_on(node_id))
    if count:
        raise NodeInUse(f"node {node_id} is assigned to {count} partitions: move them away first")
    forget_node(image, index, node_id)


def _create_topic(image: ImageState, index: int, command: CreateTopic) -> Steps[TopicImage]:
    if command.name in image.topics_by_name:
        raise TopicAlreadyExists(f"Topic '{command.name}' already exists.")
    if command.topic_id in image.topics:
        raise TopicAlreadyExists(f"a topic with id {command.topic_id.hex()} already exists")

    epoch = _first_epoch(image, index, command, image.first_epochs.of(command.name))
    topic = TopicImage(
        id=command.topic_id,
        name=command.name,
        configs=_merge_configs({}, command.configs),
        partitions=(yield from _new_partitions(image, command, epoch, 0)),
        epoch_floor=epoch if image.supports(Feature.EXPLICIT_EPOCHS) else FIRST_EPOCH,
    )

    image.first_epochs.forget_name(topic)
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
    added = yield from _new_partitions(image, command, epoch, command.first_offset)
    topic.partitions += added
    _count_partitions(image, added)
    return topic


def _first_epoch(image: ImageState, index: int, command: CreateTopic | CreatePartitions, floor: int) -> int:
    """The leader epoch of the partitions that the command at ``index`` creates."""
    if command.leader_epoch != DERIVED_EPOCH:
        return checked_epoch(command.leader_epoch)
    if image.supports(Feature.EXPLICIT_EPOCHS):
        return floor
    # at level 1, no epoch exceeds the index of the last command
    return min(index, HIGHEST_FIRST_EPOCH) if image.deleted_topics and not image.has_zero_epochs else FIRST_EPOCH


def _new_partitions(
    image: ImageState, command: CreateTopic | CreatePartitions, epoch: int, offset: int
) -> Steps[list[PartitionImage]]:
    if not command.partitions:
        raise InvalidPartitions("at least one partition is needed")
    _check_replicas(command.copies)

    # thousands of partitions share a few node sets, so each set is checked once
    places: dict[tuple[tuple[int, ...], tuple[int, ...]], _Place] = {}
    added = []
    for requested in command.partitions:
        key = tuple(requested.assigned), tuple(requested.members)
        place = places.get(key)
        if place is None:
            place = places[key] = _place(image, *key, epoch, offset, is_synced=command.is_synced)

        partition = PartitionImage(place.assigned, 0, [], place.open, place.member_incarnations, command.copies)
        partition.is_automatic = command.is_automatic
        added.append(partition)
        yield
    return added


def _place(
    image: ImageState,
    requested: tuple[int, ...],
    wanted_members: tuple[int, ...],
    epoch: int,
    offset: int,
    *,
    is_synced: bool,
) -> _Place:
    assigned = node_set(image, requested, "the assigned nodes")
    members = node_set(image, wanted_members, "the members") if wanted_members else assigned
    if not set(members) <= set(assigned):
        raise InvalidReplicaAssignment(f"the members {members} aren't all among the assigned nodes {assigned}")

    first = OpenSegment(FIRST_SEGMENT_ID, members[0], epoch, offset, members, is_synced)
    return _Place(assigned, first, incarnations_of(image, members))


def _check_replicas(factor: int) -> None:
    if factor < AUTO_REPLICAS:
        raise InvalidReplicaAssignment(f"a partition can't have {factor} copies")


def _assign_partition(image: ImageState, index: int, command: AssignPartition) -> None:
    partition = image.partition(command.topic_id, command.partition)
    _check_replicas(command.copies)
    assigned = node_set(image, command.assigned, "the assigned nodes") if command.assigned else partition.assigned
    partition.assign(assigned, command.copies, is_reassignment=command.is_reassignment)


def _mark_automatic(image: ImageState, index: int, command: MarkAutomatic) -> None:
    image.partition(command.topic_id, command.partition).is_automatic = command.is_automatic
    if command.is_automatic:
        _call_for_balancing(image, index)


def _call_for_balancing(image: ImageState, index: int) -> None:
    if image.supports(Feature.SIZED_BALANCING):
        image.pending_balance = image.pending_balance._replace(since_index=index)


def _mark_balanced(image: ImageState, index: int, command: MarkBalanced) -> None:
    if command.since_index == image.pending_balance.since_index:
        image.pending_balance = image.pending_balance.after_balancing(image.removed_nodes)


def _count_partitions(image: ImageState, added: list[PartitionImage]) -> None:
    image.partition_count += len(added)
    image.led_counts.update(partition.open.leader for partition in added)


def _delete_topic(image: ImageState, index: int, command: DeleteTopic) -> TopicImage:
    topic = image.existing_topic(command.topic_id)
    if topic.deleted_ms != command.deleted_ms:
        raise UnknownTopicId(f"the topic with id {topic.id.hex()} was deleted or restored meanwhile")
    del image.topics[topic.id]
    del image.topics_by_name[topic.name]

    if topic.is_hidden:
        forget_hidden(image, topic)
    else:
        image.first_epochs.remember_epochs(topic)
    image.deleted_topics[topic.id] = None
    if len(image.deleted_topics) > MAX_DELETED_TOPICS:
        del image.deleted_topics[next(iter(image.deleted_topics))]

    image.partition_count -= len(topic.partitions)
    image.sealed_segment_count -= sum(len(partition.sealed) for partition in topic.partitions)
    image.led_counts -= Counter(partition.open.leader for partition in topic.partitions)
    return topic


def _set_configs(image: ImageState, index: int, command: SetConfigs) -> None:
    if command.resource_type == ResourceType.TOPIC:
        topic = image.topic(command.name)
        if topic is None:
            raise UnknownTopicOrPartition(f"The topic '{command.name}' does not exist.")
        topic.configs = _merge_configs(topic.configs, command.configs)
        if command.lowers_retention:
            mark_lowered([topic], index)
    elif command.resource_type == ResourceType.BROKER:
        configs = _merge_configs(image.node_configs.get(command.name, {}), command.configs)
        image.node_configs[command.name] = configs
        if not configs:
            del image.node_configs[command.name]
        update_contenders(image, command)
        if command.lowers_retention:
            mark_lowered_defaults(image, index, [config.name for config in command.configs])
    elif command.resource_type == ResourceType.GROUP and image.supports(Feature.GROUP_CONFIGS):
        _set_named_configs(image.group_configs, command, MAX_GROUPS_WITH_CONFIGS, "groups")
    elif command.resource_type == ResourceType.CLIENT_METRICS and image.supports(Feature.GROUP_CONFIGS):
        _set_named_configs(image.metrics_configs, command, MAX_METRICS_SUBSCRIPTIONS, "metrics subscriptions")
    else:
        raise InvalidRequest(f"there are no configs for resources of type {command.resource_type}")


def _set_named_configs(by_name: dict[str, dict[str, str]], command: SetConfigs, limit: int, kind: str) -> None:
    configs = _merge_configs(by_name.get(command.name, {}), command.configs)
    if not configs:
        by_name.pop(command.name, None)
    elif command.name in by_name or len(by_name) < limit:
        by_name[command.name] = configs
    else:
        raise PolicyViolation(f"at most {limit} {kind} can have configs: delete some first")


def _allocate_producer_ids(image: ImageState, index: int, command: AllocateProducerIds) -> int:
    check_incarnation(image, command.node_id, command.incarnation)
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

    level_steps.convert(image, index, command.level)
    image.feature_level = command.level
    update_contenders(image)

    if command.profile is not None and image.supports(Feature.CLUSTER_SETTINGS) and len(image.nodes) == 1:
        (node,) = image.nodes.values()
        _record_profile(image, node, node.profile or command.profile)


def _raise_floors(image: ImageState, index: int, command: RaiseFloors) -> None:
    epoch = checked_epoch(command.leader_epoch)
    image.next_producer_id = max(image.next_producer_id, command.producer_id)
    image.first_epochs.floor = max(image.first_epochs.floor, epoch)

    # The original cluster may still be using the object store's folder, so this copy needs a new folder.
    if not command.keeps_folder:
        _change_claim(image, image.store._replace(folder=""))

    for topic in image.topics.values():
        topic.epoch_floor = max(topic.epoch_floor, epoch)
        topic.offset_floor = max(topic.offset_floor, command.offset)


def _claim_store(image: ImageState, index: int, command: ClaimStore) -> None:
    _change_claim(image, advance_claim(image.store, command))


def _record_snapshot(image: ImageState, index: int, command: RecordSnapshot) -> None:
    image.store = image.store._replace(snapshot_index=max(image.store.snapshot_index, min(command.index, index)))


def _change_claim(image: ImageState, claim: StoreClaim) -> None:
    if claim.folder != image.store.folder and image.supports(Feature.STORE_TURNS):
        image.store_lineage = image.store_lineage.after_leaving(image.store.folder)
    image.store = claim


def _begin_turn(image: ImageState, index: int, command: BeginTurn) -> None:
    if (command.folder, command.turn) == (image.store.folder, image.store_lineage.turn + 1):
        image.store_lineage = image.store_lineage._replace(turn=command.turn, writer=command.writer, missed_by=())


def _miss_folder(image: ImageState, index: int, command: MissFolder) -> None:
    missed_by = {*image.store_lineage.missed_by, command.node_id} & image.nodes.keys()
    image.store_lineage = image.store_lineage._replace(missed_by=tuple(sorted(missed_by)))


def _merge_configs(configs: dict[str, str], changes: list[NamedValue]) -> dict[str, str]:
    """Apply changes to a copy of the configs, since others may hold the original. None removes a config."""
    changed = dict(configs)
    for change in changes:
        if change.value is None:
            changed.pop(change.name, None)
        else:
            changed[change.name] = change.value
    return changed


APPLIERS: dict[type, Callable[[ImageState, int, Any], Any]] = {
    **SEGMENT_APPLIERS,
    **USER_APPLIERS,
    **RESTORE_APPLIERS,
    RegisterNode: _register_node,
    UnregisterNode: _unregister_node,
    CreateTopic: _create_topic,
    DeleteTopic: _delete_topic,
    CreatePartitions: _create_partitions,
    SetProfile: _set_profile,
    SetConfigs: _set_configs,
    AllocateProducerIds: _allocate_producer_ids,
    SetFeatureLevel: _set_feature_level,
    EndSession: _end_session,
    RaiseFloors: _raise_floors,
    AssignPartition: _assign_partition,
    MarkAutomatic: _mark_automatic,
    MarkBalanced: _mark_balanced,
    MarkLeaving: _mark_leaving,
    MarkStopping: _mark_stopping,
    MarkUploaded: _mark_uploaded,
    RemoveNode: remove_node,
    ClaimStore: _claim_store,
    BeginTurn: _begin_turn,
    MissFolder: _miss_folder,
    RecordSnapshot: _record_snapshot,
    ChangeAcls: lambda image, _, command: change_acls(image.acls, command),
    SetQuotas: lambda image, _, command: set_quotas(image.quotas, command.quotas),
}
"""By command type. Each takes the image, the command's index and the command."""

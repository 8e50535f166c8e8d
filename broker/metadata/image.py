"""The cluster image: the state machine of the metadata log.

Applying is a pure function of image and command, so that every node has the same image at the same index. A command
that doesn't fit the image is refused with a KafkaError, and then changes nothing.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from types import GeneratorType
from typing import Any, NamedTuple

from walrusmq.broker.metadata.commands import (
    DERIVED_EPOCH,
    EXPLICIT_EPOCHS_LEVEL,
    FEATURE_LEVEL,
    FIRST_FEATURE_LEVEL,
    LONG_COMMAND_BYTES,
    NEVER_REGISTERED,
    AllocateProducerIds,
    Command,
    CompactSegment,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    EndSession,
    MoveLogStart,
    MoveSegment,
    NamedValue,
    NewerFeatureLevel,
    NewPartition,
    RaiseFloors,
    RegisterNode,
    ResourceType,
    RolloverSegment,
    SetConfigs,
    SetFeatureLevel,
    UnreadableCommand,
    UnregisterNode,
    decode_command_in_steps,
)
from walrusmq.broker.metadata.first_epochs import FirstEpochs
from walrusmq.broker.metadata.image_check import check_image
from walrusmq.broker.metadata.image_parts import NodeImage, PartitionImage, RolledOver, TopicImage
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
from walrusmq.broker.metadata.snapshot import decode_image, encode_image
from walrusmq.protocol.errors import (
    InvalidPartitions,
    InvalidReplicaAssignment,
    InvalidRequest,
    KafkaError,
    OffsetOutOfRange,
    PolicyViolation,
    TopicAlreadyExists,
    UnknownTopicId,
    UnknownTopicOrPartition,
)
from walrusmq.runtime.time_slicer import Steps, run_to_end
from walrusmq.segments.facts import OpenSegment, SealedSegment, place_of

__all__ = [
    "ClusterImage", "FeatureLevelRefused", "NodeImage", "NodeInUse", "NodeNotRegistered", "NodeRemoved",
    "PartitionImage", "RolledOver", "StaleCompaction", "StaleIncarnation", "StaleMove", "StaleRollover", "TopicImage",
]  # fmt: skip

logger = logging.getLogger("walrusmq.metadata")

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

TopicKey = str | bytes
"""A topic's name, or its id."""
Subscriber = Callable[[int, Any, Any], None]


class _Place(NamedTuple):
    """What new partitions on the same nodes share."""

    assigned: tuple[int, ...]
    open: OpenSegment
    member_incarnations: tuple[int, ...]


class ClusterImage:
    """Nodes, topics, partitions and configs of the cluster after the command at ``applied_index``.

    Read it on the event loop, and change it by proposing commands only.
    """

    def __init__(self) -> None:
        self.applied_index = 0
        self.feature_level = FIRST_FEATURE_LEVEL
        self.next_producer_id = 0
        self.nodes: dict[int, NodeImage] = {}
        self.removed_nodes: set[int] = set()
        """Ids of removed nodes. They can't return, because they would have forgotten their earlier votes."""
        self.topics: dict[bytes, TopicImage] = {}
        self.topics_by_name: dict[str, TopicImage] = {}
        self.deleted_topics: dict[bytes, None] = {}
        """Ids of the most recently deleted topics, oldest first.

        Their files may be removed. The files of any other unknown topic are kept, because the image may be an older
        copy.
        """
        self.first_epochs = FirstEpochs()
        self.has_zero_epochs = False
        """Whether every partition of feature level 1 began in epoch 0. It must be set before any command is applied.

        Two releases read the same commands differently, and only the data folder tells which of them has run last.
        """
        self.node_configs: dict[str, dict[str, str]] = {}
        """Configs by node id as a string. The key "" holds those for all nodes."""
        self.partition_count = 0
        self.sealed_segment_count = 0
        self.led_counts: Counter[int] = Counter()
        """How many partitions each node leads."""
        self._subscribers: list[Subscriber] = []
        self._shared: dict[tuple[int, ...], tuple[int, ...]] = {}
        self._appliers: dict[type, Callable[[int, Any], Any]] = {
            RegisterNode: self._register_node,
            UnregisterNode: self._unregister_node,
            CreateTopic: self._create_topic,
            DeleteTopic: self._delete_topic,
            CreatePartitions: self._create_partitions,
            RolloverSegment: self._roll_over,
            MoveLogStart: self._move_log_start,
            SetConfigs: self._set_configs,
            AllocateProducerIds: self._allocate_producer_ids,
            SetFeatureLevel: self._set_feature_level,
            CompactSegment: self._compact_segment,
            EndSession: self._end_session,
            MoveSegment: self._move_segment,
            RaiseFloors: self._raise_floors,
        }

    def topic(self, key: TopicKey) -> TopicImage | None:
        """The topic of this name or this id."""
        return self.topics_by_name.get(key) if isinstance(key, str) else self.topics.get(key)

    def subscribe(self, callback: Subscriber) -> None:
        """Call back with index, command and result after each command that was applied and not refused."""
        self._subscribers.append(callback)

    def unsubscribe(self, callback: Subscriber) -> None:
        """Remove a callback."""
        self._subscribers.remove(callback)

    def apply_entry(self, index: int, term: int, payload: bytes) -> Any:
        """Apply a command as the metadata log holds it. Raises NewerFeatureLevel, and KafkaErrors as `apply`.

        A command that can't be read is refused like any other that doesn't fit. This version knows all commands of the
        cluster's feature level, so every other version refuses it too, and all nodes keep the same image.
        """
        return run_to_end(self._apply_in_steps(index, payload))

    def begin_entry(self, index: int, term: int, payload: bytes) -> Any:
        """Like `apply_entry`, for the event loop. For a long command it returns steps, which the caller must run."""
        steps = self._apply_in_steps(index, payload)
        return steps if len(payload) >= LONG_COMMAND_BYTES else run_to_end(steps)

    def _apply_in_steps(self, index: int, payload: bytes) -> Steps[Any]:
        if self.feature_level > FEATURE_LEVEL:
            raise NewerFeatureLevel(self.feature_level)
        try:
            command = yield from decode_command_in_steps(payload, self.feature_level)
        except UnreadableCommand as error:
            self.applied_index = index
            logger.error("skipped entry %d of the metadata log: %s", index, error)
            raise
        return (yield from self._applying(index, command))

    def apply(self, index: int, command: Command) -> Any:
        """Apply a command and return its result. Raises a KafkaError if it is refused.

        Results: RegisterNode its incarnation; CreateTopic, CreatePartitions and DeleteTopic the TopicImage;
        RolloverSegment a RolledOver; MoveLogStart the dropped segments; CompactSegment the segment's new facts, or None
        if it has left the chain; MoveSegment the segment's new facts; AllocateProducerIds the first id; else None.
        """
        return run_to_end(self._applying(index, command))

    def _applying(self, index: int, command: Command) -> Steps[Any]:
        """An applier may work in steps, as long as only its last one changes the image."""
        assert index > self.applied_index, "commands are applied once, in their order"
        try:
            result = self._appliers[type(command)](index, command)
            if isinstance(result, GeneratorType):
                result = yield from result
        except KafkaError:
            self.applied_index = index
            raise
        self.applied_index = index
        for callback in tuple(self._subscribers):
            try:
                callback(index, command, result)
            except Exception:
                # the command has taken effect on all nodes, even if a subscriber fails here
                logger.exception("applying command %d (%s) failed on this node", index, type(command).__name__)
        return result

    def snapshot(self) -> bytes:
        """The image as bytes, the same on all nodes that have applied the same commands."""
        return run_to_end(self.snapshot_in_steps())

    def snapshot_in_steps(self) -> Steps[bytes]:
        """Like `snapshot`, in steps. No command may be applied meanwhile."""
        return encode_image(self)

    @classmethod
    def restore(cls, snapshot: bytes) -> ClusterImage:
        """Create an image from a snapshot. Raises UnreadableSnapshot."""
        image = cls()
        image.load(snapshot)
        return image

    def load(self, snapshot: bytes) -> None:
        """Replace this image's contents with a snapshot, keeping the subscribers. Raises UnreadableSnapshot."""
        run_to_end(self.load_in_steps(snapshot))

    def load_in_steps(self, snapshot: bytes) -> Steps[None]:
        """Like `load`, in steps. The image is unchanged until the last step."""
        decoded = yield from decode_image(snapshot)
        led_counts: Counter[int] = Counter()
        sealed_segment_count = 0
        for topic in decoded.topics:
            led_counts.update(partition.open.leader for partition in topic.partitions)
            sealed_segment_count += sum(len(partition.sealed) for partition in topic.partitions)
            yield
        self._shared = decoded.shared
        self.applied_index = decoded.applied_index
        self.feature_level = decoded.feature_level
        self.next_producer_id = decoded.next_producer_id
        self.nodes = {node.id: node for node in decoded.nodes}
        self.removed_nodes = set(decoded.removed_nodes)
        self.deleted_topics = dict.fromkeys(decoded.deleted_topics)
        self.first_epochs = decoded.first_epochs
        self.has_zero_epochs &= decoded.may_have_zero_epochs
        self.topics = {topic.id: topic for topic in decoded.topics}
        self.topics_by_name = {topic.name: topic for topic in decoded.topics}
        self.node_configs = decoded.node_configs
        self.partition_count = led_counts.total()
        self.sealed_segment_count = sealed_segment_count
        self.led_counts = led_counts

    def check(self) -> None:
        """Raise AssertionError, saying what and where, if the image contradicts itself."""
        check_image(self)

    def is_live(self, node_id: int) -> bool:
        """Whether the node is registered, and its session hasn't ended since."""
        node = self.nodes.get(node_id)
        return node is not None and node.is_live

    @property
    def live_nodes(self) -> list[NodeImage]:
        """The nodes that are live, by id."""
        return [node for _, node in sorted(self.nodes.items()) if node.is_live]

    @property
    def common_feature_level(self) -> int:
        """The highest feature level that all registered nodes support, live or not."""
        return min((node.highest_feature_level for node in self.nodes.values()), default=self.feature_level)

    def partition(self, topic_id: bytes, index: int) -> PartitionImage:
        """Raises UnknownTopicId, UnknownTopicOrPartition."""
        partitions = self._topic(topic_id).partitions
        if not 0 <= index < len(partitions):
            raise UnknownTopicOrPartition(f"the topic has {len(partitions)} partitions, and no partition {index}")
        return partitions[index]

    def partitions(self) -> Iterator[tuple[TopicImage, int, PartitionImage]]:
        """Every partition with its topic and its index."""
        for topic in self.topics.values():
            for index, partition in enumerate(topic.partitions):
                yield topic, index, partition

    def partitions_led_by(self, node_id: int) -> Iterator[tuple[TopicImage, int, PartitionImage]]:
        """The partitions whose open segment the node leads."""
        return (each for each in self.partitions() if each[2].open.leader == node_id)

    def partitions_on(self, node_id: int) -> Iterator[tuple[TopicImage, int, PartitionImage]]:
        """The partitions that live on the node, or that it holds a segment of."""
        for topic, index, partition in self.partitions():
            holders = (partition.assigned, partition.open.members, *(segment.members for segment in partition.sealed))
            if any(node_id in nodes for nodes in holders):
                yield topic, index, partition

    def _topic(self, topic_id: bytes) -> TopicImage:
        topic = self.topics.get(topic_id)
        if topic is None:
            raise UnknownTopicId(f"there is no topic with id {topic_id.hex()}")
        return topic

    def _share(self, numbers: Iterable[int]) -> tuple[int, ...]:
        """Intern a tuple of node ids: even 20,000 partitions have only a few distinct ones."""
        wanted = tuple(numbers)
        return self._shared.setdefault(wanted, wanted)

    def _node_set(self, node_ids: Sequence[int], what: str) -> tuple[int, ...]:
        """Raises InvalidReplicaAssignment unless these are nodes of the cluster, at least one, each once."""
        if not node_ids or len(set(node_ids)) != len(node_ids):
            raise InvalidReplicaAssignment(f"{what} must be at least one node, each once: {list(node_ids)}")
        unknown = [node_id for node_id in node_ids if node_id not in self.nodes]
        if unknown:
            raise InvalidReplicaAssignment(f"{what} contain nodes that aren't registered: {unknown}")
        return self._share(node_ids)

    def _incarnations(self, node_ids: tuple[int, ...]) -> tuple[int, ...]:
        return self._share(self.nodes[node_id].incarnation for node_id in node_ids)

    def _check_incarnation(self, node_id: int, incarnation: int) -> None:
        node = self.nodes.get(node_id)
        if node is None or node.incarnation != incarnation:
            now = "isn't registered" if node is None else f"has incarnation {node.incarnation} now"
            raise StaleIncarnation(f"node {node_id} {now}; this comes from its incarnation {incarnation}")

    def _register_node(self, index: int, command: RegisterNode) -> int:
        if command.node_id < 0:
            raise InvalidRequest(f"{command.node_id} isn't a valid node id")
        if command.node_id in self.removed_nodes:
            raise NodeRemoved(f"node {command.node_id} was removed from the cluster")
        if command.highest_feature_level < self.feature_level:
            raise FeatureLevelRefused(
                f"node {command.node_id} supports feature levels up to {command.highest_feature_level}, and the "
                f"cluster is at {self.feature_level}: start it with a newer version"
            )
        self.nodes[command.node_id] = NodeImage(
            id=command.node_id,
            incarnation=index,
            rack=command.rack,
            listeners={listener.name: (listener.host, listener.port) for listener in command.listeners},
            software_version=command.software_version,
            highest_feature_level=command.highest_feature_level,
        )
        return index

    def _end_session(self, index: int, command: EndSession) -> None:
        self._check_incarnation(command.node_id, command.incarnation)
        self.nodes[command.node_id].is_live = False

    def _unregister_node(self, index: int, command: UnregisterNode) -> None:
        node_id = command.node_id
        if node_id in self.nodes:
            self._check_incarnation(node_id, command.incarnation)
        elif command.incarnation != NEVER_REGISTERED or node_id in self.removed_nodes:
            raise NodeNotRegistered(f"node {node_id} isn't registered")
        count = sum(1 for _ in self.partitions_on(node_id))
        if count:
            raise NodeInUse(f"node {node_id} is assigned to {count} partitions: move them away first")
        if len(self.removed_nodes) >= MAX_REMOVED_NODES:
            raise PolicyViolation(f"{MAX_REMOVED_NODES} nodes have already been removed")
        self.nodes.pop(node_id, None)
        self.node_configs.pop(str(node_id), None)
        self.removed_nodes.add(node_id)

    def _create_topic(self, index: int, command: CreateTopic) -> Steps[TopicImage]:
        if command.name in self.topics_by_name:
            raise TopicAlreadyExists(f"Topic '{command.name}' already exists.")
        if command.topic_id in self.topics:
            raise TopicAlreadyExists(f"a topic with id {command.topic_id.hex()} already exists")
        epoch = self._first_epoch(index, command, self.first_epochs.of(command.name))
        topic = TopicImage(
            id=command.topic_id,
            name=command.name,
            configs=_changed({}, command.configs),
            partitions=(yield from self._new_partitions(command.partitions, epoch, 0)),
            epoch_floor=epoch if self.feature_level >= EXPLICIT_EPOCHS_LEVEL else FIRST_EPOCH,
        )
        self.first_epochs.created(topic)
        self.topics[topic.id] = topic
        self.deleted_topics.pop(topic.id, None)
        self.topics_by_name[topic.name] = topic
        self._count_partitions(topic.partitions)
        return topic

    def _create_partitions(self, index: int, command: CreatePartitions) -> Steps[TopicImage]:
        topic = self._topic(command.topic_id)
        if command.first_partition != len(topic.partitions):
            raise InvalidPartitions(
                f"topic {topic.name} has {len(topic.partitions)} partitions now, not {command.first_partition}"
            )
        if command.first_offset < 0:
            raise OffsetOutOfRange(f"{command.first_offset} isn't a valid offset")
        epoch = self._first_epoch(index, command, topic.epoch_floor)
        added = yield from self._new_partitions(command.partitions, epoch, command.first_offset)
        topic.partitions += added
        self._count_partitions(added)
        return topic

    def _first_epoch(self, index: int, command: CreateTopic | CreatePartitions, floor: int) -> int:
        """The leader epoch of the partitions that the command at ``index`` creates."""
        if command.leader_epoch != DERIVED_EPOCH:
            return _checked_epoch(command.leader_epoch)
        if self.feature_level >= EXPLICIT_EPOCHS_LEVEL:
            return floor
        # at level 1, no epoch exceeds the index of the last command
        return min(index, HIGHEST_FIRST_EPOCH) if self.deleted_topics and not self.has_zero_epochs else FIRST_EPOCH

    def _new_partitions(self, wanted: list[NewPartition], epoch: int, offset: int) -> Steps[list[PartitionImage]]:
        if not wanted:
            raise InvalidPartitions("at least one partition is needed")
        # thousands of partitions share a few node sets, so each set is checked once
        places: dict[tuple[tuple[int, ...], tuple[int, ...]], _Place] = {}
        added = []
        for each in wanted:
            key = tuple(each.assigned), tuple(each.members)
            place = places.get(key)
            if place is None:
                place = places[key] = self._place(*key, epoch, offset)
            added.append(PartitionImage(place.assigned, 0, [], place.open, place.member_incarnations))
            yield
        return added

    def _place(self, wanted: tuple[int, ...], wanted_members: tuple[int, ...], epoch: int, offset: int) -> _Place:
        assigned = self._node_set(wanted, "the assigned nodes")
        members = self._node_set(wanted_members, "the members") if wanted_members else assigned
        if not set(members) <= set(assigned):
            raise InvalidReplicaAssignment(f"the members {members} aren't all among the assigned nodes {assigned}")
        first = OpenSegment(FIRST_SEGMENT_ID, members[0], epoch, offset, members)
        return _Place(assigned, first, self._incarnations(members))

    def _count_partitions(self, added: list[PartitionImage]) -> None:
        self.partition_count += len(added)
        self.led_counts.update(partition.open.leader for partition in added)

    def _delete_topic(self, index: int, command: DeleteTopic) -> TopicImage:
        topic = self._topic(command.topic_id)
        del self.topics[topic.id]
        del self.topics_by_name[topic.name]
        self.first_epochs.deleted(topic)
        self.deleted_topics[topic.id] = None
        if len(self.deleted_topics) > MAX_DELETED_TOPICS:
            del self.deleted_topics[next(iter(self.deleted_topics))]
        self.partition_count -= len(topic.partitions)
        self.sealed_segment_count -= sum(len(partition.sealed) for partition in topic.partitions)
        self.led_counts -= Counter(partition.open.leader for partition in topic.partitions)
        return topic

    def _count_lost(self, leader: int) -> None:
        self.led_counts[leader] -= 1
        if not self.led_counts[leader]:
            del self.led_counts[leader]

    def _roll_over(self, index: int, command: RolloverSegment) -> RolledOver:
        partition = self.partition(command.topic_id, command.partition)
        old = partition.open
        if (command.segment_id, command.leader) != (old.id, old.leader):
            raise StaleRollover(
                f"segment {command.segment_id} of leader {command.leader} isn't open: it is segment {old.id} of leader"
                f" {old.leader} now"
            )
        self._check_incarnation(command.leader, command.leader_incarnation)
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
        next_members = self._node_set(command.next_members, "the next members")
        if command.next_leader not in next_members:
            raise InvalidReplicaAssignment(f"the next leader {command.next_leader} isn't one of {next_members}")
        if command.next_leader_epoch != DERIVED_EPOCH:
            _checked_epoch(command.next_leader_epoch)
        before, epoch_floor = len(partition.sealed), self.topics[command.topic_id].epoch_floor
        rolled = partition.roll_over(
            command, self._share(command.members), next_members, self._incarnations(next_members), epoch_floor
        )
        self.sealed_segment_count += len(partition.sealed) - before
        if rolled.open.leader != old.leader:
            self._count_lost(old.leader)
            self.led_counts[rolled.open.leader] += 1
        return rolled

    def _move_log_start(self, index: int, command: MoveLogStart) -> tuple[SealedSegment, ...]:
        if command.log_start_offset < 0:
            raise OffsetOutOfRange(f"{command.log_start_offset} isn't a valid offset")
        dropped = self.partition(command.topic_id, command.partition).move_log_start(command.log_start_offset)
        self.sealed_segment_count -= len(dropped)
        return dropped

    def _compact_segment(self, index: int, command: CompactSegment) -> SealedSegment | None:
        partition = self.partition(command.topic_id, command.partition)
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
            raise StaleCompaction(
                f"segment {command.segment_id} has left node {command.written_by}, which compacted it"
            )
        if command.size_bytes < 0:
            raise InvalidRequest(f"segment {command.segment_id} can't have {command.size_bytes} bytes")
        compacted = partition.compact(place, command)
        if compacted is None:
            self.sealed_segment_count -= 1
        return compacted

    def _move_segment(self, index: int, command: MoveSegment) -> SealedSegment:
        partition = self.partition(command.topic_id, command.partition)
        place = place_of(partition.sealed, command.segment_id)
        if place is None or partition.sealed[place].generation != command.generation:
            raise StaleMove(f"segment {command.segment_id} is gone, or isn't of generation {command.generation} now")
        members = partition.sealed[place].members
        if command.source not in members or command.target in members:
            raise StaleMove(
                f"segment {command.segment_id} is held by {list(members)}: it can't move from node {command.source} to"
                f" node {command.target}"
            )
        self._check_incarnation(command.target, command.target_incarnation)
        moved = self._share(command.target if member == command.source else member for member in members)
        partition.sealed[place] = replace(partition.sealed[place], members=moved)
        return partition.sealed[place]

    def _set_configs(self, index: int, command: SetConfigs) -> None:
        if command.resource_type == ResourceType.TOPIC:
            topic = self.topics_by_name.get(command.name)
            if topic is None:
                raise UnknownTopicOrPartition(f"The topic '{command.name}' does not exist.")
            topic.configs = _changed(topic.configs, command.configs)
        elif command.resource_type == ResourceType.BROKER:
            configs = _changed(self.node_configs.get(command.name, {}), command.configs)
            self.node_configs[command.name] = configs
            if not configs:
                del self.node_configs[command.name]
        else:
            raise InvalidRequest(f"there are no configs for resources of type {command.resource_type}")

    def _allocate_producer_ids(self, index: int, command: AllocateProducerIds) -> int:
        self._check_incarnation(command.node_id, command.incarnation)
        first = self.next_producer_id
        if command.count < 1 or command.count > MAX_PRODUCER_ID - first:
            raise InvalidRequest(f"can't allocate {command.count} producer ids starting at {first}")
        self.next_producer_id = first + command.count
        return first

    def _set_feature_level(self, index: int, command: SetFeatureLevel) -> None:
        known = self.common_feature_level
        if not self.feature_level <= command.level <= known:
            raise FeatureLevelRefused(
                f"the feature level is {self.feature_level}, and the nodes support levels up to {known}: it can't be "
                f"{command.level}"
            )
        if self.feature_level < EXPLICIT_EPOCHS_LEVEL <= command.level:
            # nodes may disagree about the epochs of level 1, and agree again from each partition's next epoch on
            for topic in self.topics.values():
                topic.epoch_floor = min(index, HIGHEST_FIRST_EPOCH)
        self.feature_level = command.level

    def _raise_floors(self, index: int, command: RaiseFloors) -> None:
        epoch = _checked_epoch(command.leader_epoch)
        self.next_producer_id = max(self.next_producer_id, command.producer_id)
        self.first_epochs.floor = max(self.first_epochs.floor, epoch)
        for topic in self.topics.values():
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

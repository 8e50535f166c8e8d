"""The cluster *image*: each node's copy of the metadata, and the state machine of the metadata log.

Applying is a pure function of image and command, so that every node has the same image at the same index. A command
that doesn't fit the image is refused with a KafkaError, and then changes nothing.
"""

import logging
from collections import Counter
from types import GeneratorType
from typing import Any

from walrusmq.broker.metadata.appliers import APPLIERS
from walrusmq.broker.metadata.changes import ImageReplaced, MetadataChange, Subscriber
from walrusmq.broker.metadata.command_encoding import (
    UnreadableCommand,
    decode_command,
    decode_command_in_steps,
    is_long,
)
from walrusmq.broker.metadata.commands import (
    ALL_NODES,
    BATCHED,
    FEATURE_LEVEL,
    MAX_BATCHED,
    Command,
    CommandBatch,
    HideTopic,
    NamedValue,
    NewerFeatureLevel,
    ResourceType,
    RestoreTopic,
    SetConfigs,
)
from walrusmq.broker.metadata.image_parts import NodeImage, PartitionImage, RolledOver, TopicImage
from walrusmq.broker.metadata.image_state import ImageState, TopicKey
from walrusmq.broker.metadata.profiles import SetProfile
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
from walrusmq.broker.metadata.restore_appliers import follow_cluster_values
from walrusmq.broker.metadata.restore_points import HIDDEN_CONFIGS, former_name
from walrusmq.broker.metadata.snapshot import capture_image, decode_image, encode_image
from walrusmq.protocol.errors import (
    KafkaError,
)
from walrusmq.runtime.timing.time_slicer import Steps, run_to_end

__all__ = [
    "ClusterImage",
    "FeatureLevelRefused",
    "ImageReplaced",
    "NodeImage",
    "NodeInUse",
    "NodeNotRegistered",
    "NodeRemoved",
    "PartitionImage",
    "RolledOver",
    "StaleCompaction",
    "StaleIncarnation",
    "StaleMove",
    "StaleRollover",
    "TopicImage",
    "TopicKey",
]

logger = logging.getLogger("walrusmq.metadata")


class ClusterImage(ImageState):
    """Applies commands and snapshots. Read it on the event loop, and change it by proposing commands only."""

    def __init__(self) -> None:
        super().__init__()
        self._subscribers: list[Subscriber] = []

    def subscribe(self, callback: Subscriber) -> None:
        """Call back after each command that takes effect, and after a snapshot. ``changes`` gives the order."""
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
        return steps if is_long(payload) else run_to_end(steps)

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

        The result is None, except for these commands:

        - RegisterNode: the incarnation.
        - CreateTopic, CreatePartitions, DeleteTopic, HideTopic, RestoreTopic: the TopicImage.
        - RolloverSegment: a RolledOver.
        - DropFollowers: the keys of the partitions that it has changed.
        - MoveLogStart: the dropped segments.
        - CompactSegment, MoveSegment: the new segment, or None if compaction has emptied it.
        - AllocateProducerIds: the first id.
        - SetHolders: a HoldersChanged.
        - RecordTails: whether a tail has replaced one that was lost, or was in another folder.
        - CommandBatch: the result or the KafkaError of each command.
        """
        return run_to_end(self._applying(index, command))

    def _applying(self, index: int, command: Command) -> Steps[Any]:
        """An applier may work in steps, as long as only its last one changes the image."""
        assert index > self.applied_index, "commands are applied once, in their order"
        old_values = self.cluster_values
        old_contenders = self.contenders
        try:
            if isinstance(command, CommandBatch):
                return self._apply_batch(index, command)
            result = APPLIERS[type(command)](self, index, command)
            if isinstance(result, GeneratorType):
                result = yield from result
        except KafkaError:
            self.applied_index = index
            raise

        self.applied_index = index
        if self.cluster_values is not old_values:
            follow_cluster_values(self, index, old_values)

        self._notify(index, command, result)
        if isinstance(command, HideTopic | RestoreTopic):
            self._notify_of_configs(index, self.topics[command.topic_id])
        if self.cluster_values != old_values or self.contenders != old_contenders or isinstance(command, SetProfile):
            self._notify_of_settings(index, {*old_values, *old_contenders})
        return result

    def _notify_of_configs(self, index: int, topic: TopicImage) -> None:
        """To subscribers, hiding or restoring a topic also changes its configs."""
        configs = [NamedValue(name=name, value=topic.configs.get(name)) for name in HIDDEN_CONFIGS]
        self._notify(index, SetConfigs(resource_type=ResourceType.TOPIC, name=topic.name, configs=configs), None)

    def _notify_of_settings(self, index: int, old_names: set[str]) -> None:
        """To subscribers, new cluster values are a change of all nodes' configs. They read the values elsewhere."""
        names = sorted(old_names.union(self.cluster_values, self.contenders))
        configs = [NamedValue(name=name, value=None) for name in names]
        self._notify(index, SetConfigs(resource_type=ResourceType.BROKER, name=ALL_NODES, configs=configs), None)

    def _apply_batch(self, index: int, batch: CommandBatch) -> list[Any]:
        """Subscribers see the commands of a batch, and never the batch."""
        if len(batch.commands) > MAX_BATCHED:
            raise UnreadableCommand(f"a batch has {len(batch.commands)} commands, and {MAX_BATCHED} are allowed")

        self.applied_index = index
        outcomes: list[Any] = []
        for payload in batch.commands:
            try:
                command = decode_command(bytes(payload), self.feature_level)
                if not isinstance(command, BATCHED):
                    raise UnreadableCommand(f"{type(command).__name__} can't be part of a batch")
                outcomes.append(APPLIERS[type(command)](self, index, command))
            except KafkaError as refusal:
                outcomes.append(refusal)
            else:
                self._notify(index, command, outcomes[-1])
        return outcomes

    def _notify(self, index: int, command: Command, result: object) -> None:
        change = MetadataChange(index, command, result)
        for callback in tuple(self._subscribers):
            try:
                callback(change)
            except Exception:
                # the command has taken effect on all nodes, even if a subscriber fails here
                logger.exception("applying command %d (%s) failed on this node", index, type(command).__name__)

    def snapshot(self) -> bytes:
        """The image as bytes, the same on all nodes that have applied the same commands."""
        return run_to_end(self.snapshot_in_steps())

    def snapshot_in_steps(self) -> Steps[bytes]:
        """Like `snapshot`, in steps. No command may be applied meanwhile."""
        return encode_image(self)

    def capture(self) -> Steps[Steps[bytes]]:
        """Begin a snapshot, and return the steps that finish it. Commands may be applied during those."""
        return capture_image(self)

    @classmethod
    def restore(cls, snapshot: bytes) -> ClusterImage:
        """Create an image from a snapshot. Raises UnreadableSnapshot."""
        image = cls()
        image.load(snapshot)
        return image

    def load(self, snapshot: bytes) -> None:
        """Replace this image's contents with a snapshot, and tell the subscribers. Raises UnreadableSnapshot."""
        run_to_end(self.load_in_steps(snapshot))

    def load_in_steps(self, snapshot: bytes) -> Steps[None]:
        """Like `load`, in steps. The image is unchanged until the last step."""
        decoded = yield from decode_image(snapshot)

        led_counts: Counter[int] = Counter()
        sealed_segment_count = 0
        hidden_topics: dict[str, list[TopicImage]] = {}
        for topic in decoded.topics:
            if topic.is_hidden:
                hidden_topics.setdefault(former_name(topic.name), []).append(topic)
            led_counts.update(partition.open.leader for partition in topic.partitions)
            sealed_segment_count += sum(len(partition.sealed) for partition in topic.partitions)
            yield

        self._interned = decoded.interned
        self.applied_index = decoded.applied_index
        self.feature_level = decoded.feature_level
        self.next_producer_id = decoded.next_producer_id
        self.acls = decoded.acls
        self.quotas = decoded.quotas
        self.nodes = {node.id: node for node in decoded.nodes}
        self.removed_nodes = set(decoded.removed_nodes)
        self.pending_balance = decoded.pending_balance
        self.deleted_topics = dict.fromkeys(decoded.deleted_topics)
        self.first_epochs = decoded.first_epochs
        self.has_zero_epochs &= decoded.may_have_zero_epochs

        self.topics = {topic.id: topic for topic in decoded.topics}
        self.topics_by_name = {topic.name: topic for topic in decoded.topics}
        self.hidden_topics = hidden_topics
        self.node_configs = decoded.node_configs
        self.cluster_values = decoded.cluster_values
        self.contenders = decoded.contenders
        self.group_configs = decoded.group_configs
        self.metrics_configs = decoded.metrics_configs
        self.users = decoded.users
        self.store = decoded.store
        self.store_lineage = decoded.store_lineage

        self.partition_count = led_counts.total()
        self.sealed_segment_count = sealed_segment_count
        self.led_counts = led_counts

        # Errors aren't caught here: a node that can't handle a snapshot must stop.
        for callback in tuple(self._subscribers):
            callback(MetadataChange(self.applied_index, ImageReplaced()))

"""The content of the cluster *image*, which is each node's copy of the metadata, and the queries on it.

An *incarnation* is one registration of a node.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator

from walrusmq.broker.metadata.acls import Acls
from walrusmq.broker.metadata.commands import (
    FIRST_FEATURE_LEVEL,
    Loss,
)
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.first_epochs import FirstEpochs
from walrusmq.broker.metadata.image_parts import NodeImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.pending_balance import PendingBalance
from walrusmq.broker.metadata.profiles import StatedValue
from walrusmq.broker.metadata.quotas import Quotas
from walrusmq.broker.metadata.store_claim import StoreClaim, StoreLineage
from walrusmq.broker.metadata.users import Users
from walrusmq.protocol.errors import (
    UnknownTopicId,
    UnknownTopicOrPartition,
)

type TopicKey = str | bytes
"""A topic's name, or its id."""


class ImageState:
    """Nodes, topics, partitions and configs of the cluster after the command at ``applied_index``."""

    def __init__(self) -> None:
        self.applied_index = 0
        self.feature_level = FIRST_FEATURE_LEVEL
        self.next_producer_id = 0
        self.acls = Acls()
        self.quotas: Quotas = {}
        self.nodes: dict[int, NodeImage] = {}
        self.removed_nodes: set[int] = set()
        """Ids of removed nodes. They can't return, because they would have forgotten their earlier votes."""
        self.pending_balance = PendingBalance()
        self.topics: dict[bytes, TopicImage] = {}
        self.topics_by_name: dict[str, TopicImage] = {}
        self.hidden_topics: dict[str, list[TopicImage]] = {}
        """The deleted topics that can be restored, by their former names. The two tables above have them too."""
        self.deleted_topics: dict[bytes, None] = {}
        """Ids of the most recently deleted topics, oldest first.

        Their files may be removed. The files of any other unknown topic are kept, because the image may be an older
        copy.
        """
        self.first_epochs = FirstEpochs()
        self.has_zero_epochs = False
        """Whether every partition of feature level 1 began in epoch 0. It must be set before any command is applied.

        The two releases of feature level 1 derive different epochs from the same commands. Only the data folder tells
        which of them ran last.
        """
        self.node_configs: dict[str, dict[str, str]] = {}
        """Configs by node id as a string. The key "" holds those for all nodes."""
        self.contenders: dict[str, tuple[str | None, ...]] = {}
        """By the name of each setting that was set for single nodes: see ``contenders.py``."""
        self.cluster_values: dict[str, StatedValue] = {}
        """The cluster's value of each setting, or none for the built-in default. It is replaced, and never changed."""
        self.group_configs: dict[str, dict[str, str]] = {}
        """Configs by group id. They can be set before the group exists, and stay after it is deleted."""
        self.metrics_configs: dict[str, dict[str, str]] = {}
        """The configs of subscriptions to client metrics, by name. They have no effect."""
        self.users = Users()
        self.store = StoreClaim()
        self.store_lineage = StoreLineage()
        self.partition_count = 0
        self.sealed_segment_count = 0
        self.led_counts: Counter[int] = Counter()
        """How many partitions each node leads."""
        self._interned: dict[tuple[int, ...], tuple[int, ...]] = {}

    def supports(self, feature: Feature) -> bool:
        """Whether the cluster's feature level allows the feature."""
        return self.feature_level >= feature.level

    def topic(self, key: TopicKey) -> TopicImage | None:
        """The topic of this name or this id, as clients see it: None if it is hidden."""
        topic = self.topics_by_name.get(key) if isinstance(key, str) else self.topics.get(key)
        return None if topic is None or topic.deleted_ms else topic

    def visible_topics(self) -> list[TopicImage]:
        """All topics but the hidden ones."""
        return [topic for topic in self.topics.values() if not topic.deleted_ms]

    @property
    def has_restore_points(self) -> bool:
        """Whether the feature level lets deletions leave restore points."""
        return self.supports(Feature.RESTORE_POINTS)

    def is_live(self, node_id: int) -> bool:
        """Whether the node is registered, and its session hasn't ended."""
        node = self.nodes.get(node_id)
        return node is not None and node.is_live

    def is_stopping(self, node_id: int) -> bool:
        """See `NodeImage.is_stopping`."""
        node = self.nodes.get(node_id)
        return node is not None and node.is_stopping

    def is_current(self, node_id: int, incarnation: int) -> bool:
        """Whether this incarnation of the node hasn't ended."""
        node = self.nodes.get(node_id)
        return node is not None and node.is_live and node.incarnation == incarnation

    def is_fenced(self, partition: PartitionImage) -> bool:
        """Whether the open segment is replicated, and has lost its leader. Nothing is ever appended to it again."""
        if not partition.open.is_replicated:
            return False
        return not self.is_current(partition.open.leader, partition.member_incarnations[0])

    def has_leader(self, partition: PartitionImage) -> bool:
        """Whether the open segment's leader is live, and may still write it."""
        return self.is_live(partition.open.leader) and not self.is_fenced(partition)

    def current_members(self, partition: PartitionImage) -> list[int]:
        """The open segment's members that are live, and haven't registered again since the segment was opened."""
        members = zip(partition.open.members, partition.member_incarnations, strict=True)
        return [node_id for node_id, incarnation in members if self.is_current(node_id, incarnation)]

    def can_drop(self, partition: PartitionImage, followers: Container[int], min_members: int) -> bool:
        """Whether the open segment can go on without these followers.

        A fenced segment can't, so every failover sees the final members. And with one member, it would have no fence.
        """
        if self.is_fenced(partition) or partition.open.leader in followers:
            return False

        staying = [node_id for node_id in self.current_members(partition) if node_id not in followers]
        return len(staying) >= max(2, min_members)

    def trusted_members(self, partition: PartitionImage) -> list[int]:
        """The open segment's members, live or not, that have reported no loss of acknowledged records."""
        loss = Loss.ANY if partition.open.is_synced else Loss.UNSYNCED
        members = zip(partition.open.members, partition.member_incarnations, strict=True)
        return [
            node_id
            for node_id, since in members
            if node_id in self.nodes and not self.nodes[node_id].has_lost(loss, since)
        ]

    @property
    def live_nodes(self) -> list[NodeImage]:
        """The nodes that are live, by id."""
        return [node for _, node in sorted(self.nodes.items()) if node.is_live]

    @property
    def common_feature_level(self) -> int:
        """The highest feature level that all registered nodes support, live or not."""
        return min((node.highest_feature_level for node in self.nodes.values()), default=self.feature_level)

    def partition(self, topic_id: bytes, index: int) -> PartitionImage:
        """Look up a partition. Raises UnknownTopicId, UnknownTopicOrPartition."""
        partitions = self.existing_topic(topic_id).partitions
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
        return (
            (topic, index, partition)
            for topic, index, partition in self.partitions()
            if partition.open.leader == node_id
        )

    def partitions_on(self, node_id: int) -> Iterator[tuple[TopicImage, int, PartitionImage]]:
        """The partitions that are assigned to the node, or have a segment on it."""
        for topic, index, partition in self.partitions():
            holders = (
                partition.assigned,
                partition.open.members,
                *(tally.holders for tally in partition.summary.tallies),
            )
            if any(node_id in nodes for nodes in holders):
                yield topic, index, partition

    def existing_topic(self, topic_id: bytes) -> TopicImage:
        """Look up a topic by its id. Raises UnknownTopicId."""
        topic = self.topics.get(topic_id)
        if topic is None:
            raise UnknownTopicId(f"there is no topic with id {topic_id.hex()}")
        return topic

    def intern(self, numbers: Iterable[int]) -> tuple[int, ...]:
        """Intern a tuple of node ids: even 20,000 partitions have only a few distinct ones."""
        requested = tuple(numbers)
        return self._interned.setdefault(requested, requested)

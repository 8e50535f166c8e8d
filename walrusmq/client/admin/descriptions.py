"""The values that the admin client returns, and the functions that build them from responses."""

import logging
from typing import Any, NamedTuple

from walrusmq.client.metadata import Node, TopicPartition
from walrusmq.client.offsets.committed import decode_assignment
from walrusmq.protocol.errors import MalformedMessage, UnsupportedVersion
from walrusmq.protocol.messages.delete_topics import DeletedRecords as DeletedRecords
from walrusmq.protocol.messages.delete_topics import RestorableTopic as RestorableTopic

CONSUMER_PROTOCOLS = ("consumer", "")
"""The protocol types whose members are assigned partitions. Other groups, such as Kafka Connect's, assign tasks."""
OPEN_STATES = frozenset({"Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"})
"""In these states, a transaction may block ``read_committed`` consumers."""

log = logging.getLogger("walrusmq.client")


class PartitionDescription(NamedTuple):
    """A partition, and the nodes that store it.

    Args:
        partition: The partition's number, counted from 0.
        leader: The leader's node id, or -1 if there is no leader.
        leader_epoch: A number that rises with each change of leader.
        replicas: The ids of the nodes that store the partition.
        in_sync: The ids of the in-sync replicas.
    """

    partition: int
    leader: int
    leader_epoch: int
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]


class TopicDescription(NamedTuple):
    """A topic with its partitions.

    Args:
        name: The topic's name.
        topic_id: The topic's UUID. A topic that is deleted and created again gets a new id.
        is_internal: Whether the brokers keep their own state in the topic, as in ``__consumer_offsets``.
        partitions: The partitions, ordered by number.
    """

    name: str
    topic_id: bytes
    is_internal: bool
    partitions: tuple[PartitionDescription, ...]


class RestorePoints(NamedTuple):
    """The deletions that can still be undone.

    Args:
        topics: Each deleted topic, and each topic with deleted records. It has a ``name``, and the ``records`` that
            were deleted from its partitions. If the topic itself is deleted, ``deleted_ms`` and ``until_ms`` say
            when, and until when it can return. Otherwise they are 0.
        why_none: Why no deletion in this cluster leaves a restore point, if that is so.
    """

    topics: list[RestorableTopic]
    why_none: str


class Config(NamedTuple):
    """A setting of a topic or a group.

    Args:
        name: Kafka's name for the setting, such as ``retention.ms``.
        value: The value as text. None if it is unset or secret.
        is_default: False if the value was set for this topic or group.
        documentation: The broker's description of the setting.
    """

    name: str
    value: str | None
    is_default: bool
    documentation: str | None


class ClusterDescription(NamedTuple):
    """The nodes of a cluster.

    Args:
        cluster_id: The cluster's unique id.
        controller_id: The controller's node id. Apache Kafka names any broker here, and forwards requests internally.
        nodes: Each node's ``node_id``, ``host``, ``port`` and ``rack``.
    """

    cluster_id: str | None
    controller_id: int
    nodes: tuple[Node, ...]


class MemberDescription(NamedTuple):
    """A member of a group, with the partitions that it reads.

    Args:
        member_id: The member's id within its group.
        instance_id: The ``group_instance_id`` of a static member, or None.
        client_id: The name that the client has given itself.
        host: The address from which the client connects.
        partitions: The partitions that are assigned to the member.
    """

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    partitions: tuple[TopicPartition, ...]


class GroupDescription(NamedTuple):
    """A consumer group or a share group.

    Args:
        group: The group's name.
        state: Kafka's name for the state, such as ``Stable`` once partitions are assigned, or ``Empty`` without
            members.
        assignor: The strategy that divides the partitions among the members.
        coordinator: The id of the node that coordinates the group.
        members: The current members.
    """

    group: str
    state: str
    assignor: str
    coordinator: int
    members: tuple[MemberDescription, ...]

    @property
    def protocol(self) -> str:
        """``"classic"``, ``"consumer"`` for the protocol of KIP-848, or ``"share"``."""
        return "classic"


class ConsumerGroupDescription(GroupDescription):
    """A group that uses KIP-848. It is a subclass, because a new field would break programs that unpack the tuple."""

    __slots__ = ()

    @property
    def protocol(self) -> str:
        return "consumer"


class ShareGroupDescription(GroupDescription):
    """A share group. Several of its members may have the same partition."""

    __slots__ = ()

    @property
    def protocol(self) -> str:
        return "share"


class SharePosition(NamedTuple):
    """Where a share group is in a partition. A number is None if the broker doesn't know it yet.

    Args:
        start_offset: The offset before which all records are finished.
        backlog: How many offsets from the start offset on are unfinished. Kafka calls this the lag.
        in_flight: How many records are locked by workers. Apache Kafka doesn't report this.
    """

    start_offset: int | None
    backlog: int | None
    in_flight: int | None = None


class TransactionDescription(NamedTuple):
    """A transactional id, and its latest transaction.

    Args:
        transactional_id: The id that the producer was configured with.
        state: Kafka's name for the transaction's state, such as ``Ongoing``.
        producer_id: The number that the broker has assigned to the producer.
        producer_epoch: The producer's current epoch. Requests with an older epoch are fenced.
        timeout_ms: How long a transaction may stay open.
        started_ms: When the open transaction began, in ms since 1970. None if no transaction is open.
        coordinator: The id of the node that coordinates the transaction.
        partitions: The partitions that are part of the transaction.
    """

    transactional_id: str
    state: str
    producer_id: int
    producer_epoch: int
    timeout_ms: int
    started_ms: int | None
    coordinator: int
    partitions: tuple[TopicPartition, ...]


class Rebalance(NamedTuple):
    """The cause of a rebalance.

    Args:
        time_ms: When it happened, in ms since 1970.
        reason: What the member did, such as ``"left"``, or else what happened to the group.
        member_id: The member's id, or None if no member caused it.
        client_id: The name that the member's client has given itself.
        host: The address from which that client connects.
        members: How many members the group had afterwards.
    """

    time_ms: int
    reason: str
    member_id: str | None
    client_id: str
    host: str
    members: int


class Writing(NamedTuple):
    """A topic, and how a connection first wrote to it.

    Args:
        topic: The topic's name.
        acks: 0, 1, or -1 for all.
        is_idempotent: Whether the batch had sequence numbers.
        is_transactional: Whether it was part of a transaction.
    """

    topic: str
    acks: int
    is_idempotent: bool
    is_transactional: bool


class ClientDescription(NamedTuple):
    """A connection to a node.

    Args:
        node: The node's id.
        address: The client's address and port.
        user: Who it has logged in as, such as ``User:alice``.
        client_id: The name that the client has given itself.
        library: The name of its software, or None if it hasn't said.
        version: The version of that software, or None.
        age_ms: The time since it connected.
        idle_ms: The time since its last request.
        writes: The topics that it has written to.
        reads: The topics that it has read.
        groups: The groups for which it acts as a member.
        has_more: Whether it has used more topics or groups than the node keeps.
    """

    node: int
    address: str
    user: str
    client_id: str
    library: str | None
    version: str | None
    age_ms: int
    idle_ms: int
    writes: tuple[Writing, ...]
    reads: tuple[str, ...]
    groups: tuple[str, ...]
    has_more: bool


def described_topic(found: Any) -> TopicDescription:
    """A topic of a Metadata response."""
    partitions = sorted(map(described_partition, found.partitions))
    return TopicDescription(found.name, found.topic_id, found.is_internal, tuple(partitions))


def described_partition(found: Any) -> PartitionDescription:
    """A partition of a Metadata or a DescribeTopicPartitions response."""
    return PartitionDescription(
        found.partition_index, found.leader_id, found.leader_epoch, tuple(found.replica_nodes), tuple(found.isr_nodes)
    )


def _member(found: Any, protocol_type: str) -> MemberDescription:
    try:
        partitions = decode_assignment(found.member_assignment) if protocol_type in CONSUMER_PROTOCOLS else ()
    except (MalformedMessage, UnsupportedVersion) as error:  # the group's leader can store any bytes
        log.warning("the assignment of member %s can't be read: %s", found.member_id, error)
        partitions = ()
    return MemberDescription(found.member_id, found.group_instance_id, found.client_id, found.client_host, partitions)


def described_classic_group(found: Any, coordinator: int) -> GroupDescription:
    """A group of a DescribeGroups response."""
    members = tuple(_member(member, found.protocol_type) for member in found.members)
    return GroupDescription(found.group_id, found.group_state, found.protocol_data, coordinator, members)


def described_consumer_group(found: Any, coordinator: int) -> GroupDescription:
    """A group of a ConsumerGroupDescribe response."""
    members = _assigned_members(found)
    return ConsumerGroupDescription(found.group_id, found.group_state, found.assignor_name, coordinator, members)


def described_share_group(found: Any, coordinator: int) -> GroupDescription:
    """A group of a ShareGroupDescribe response."""
    members = _assigned_members(found)
    return ShareGroupDescription(found.group_id, found.group_state, found.assignor_name, coordinator, members)


def _assigned_members(found: Any) -> tuple[MemberDescription, ...]:
    members = []
    for member in found.members:
        topics = member.assignment.topic_partitions
        partitions = sorted(TopicPartition(topic.topic_name, number) for topic in topics for number in topic.partitions)
        instance_id = getattr(member, "instance_id", None)  # share groups have no static members
        members.append(
            MemberDescription(member.member_id, instance_id, member.client_id, member.client_host, tuple(partitions))
        )
    return tuple(members)


def described_transaction(found: Any, coordinator: int) -> TransactionDescription:
    """A transaction of a DescribeTransactions response."""
    is_open = found.transaction_state in OPEN_STATES and found.transaction_start_time_ms >= 0
    partitions = (TopicPartition(topic.topic, number) for topic in found.topics for number in topic.partitions)
    return TransactionDescription(
        transactional_id=found.transactional_id,
        state=found.transaction_state,
        producer_id=found.producer_id,
        producer_epoch=found.producer_epoch,
        timeout_ms=found.transaction_timeout_ms,
        started_ms=found.transaction_start_time_ms if is_open else None,
        coordinator=coordinator,
        partitions=tuple(sorted(partitions)),
    )

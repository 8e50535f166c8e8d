"""The records in which ``__consumer_offsets`` keeps groups with the protocol of KIP-848.

Keys and values have an int16 prefix, as in ``group_records``. A null value deletes its key. Kafka also stores the
target assignment and the topics that each pattern matches. We recompute both after loading.
"""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bytes, Int8, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import field, message, struct


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ConsumerGroupMetadataKey:
    """The key of a group's epoch."""

    group_id: str = field(String, "0")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ConsumerGroupMetadataValue:
    """A group's epoch, and a hash of its subscribed topics at that epoch."""

    epoch: int = field(Int32, "0+")
    metadata_hash: int = field(Int64, "0+", tag=0)
    empty_since_ms: int = field(Int64, "0+", tag=FIRST_OWN_TAG, default=-1)
    """When the group lost its last member, which starts the retention of its offsets. Kafka lacks this field."""


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ConsumerGroupMemberMetadataKey:
    """The key of a member's subscription."""

    group_id: str = field(String, "0")
    member_id: str = field(String, "0")


@struct
class ClassicProtocol:
    """An assignment protocol that a classic member supports."""

    name: str = field(String, "0+")
    metadata: bytes = field(Bytes, "0+")


@struct
class ClassicMemberMetadata:
    """The extra metadata of a member that uses the classic protocol."""

    session_timeout_ms: int = field(Int32, "0+")
    supported_protocols: list[ClassicProtocol] = field(Array(ClassicProtocol), "0+")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ConsumerGroupMemberMetadataValue:
    """Who a member is, and what it subscribes to."""

    instance_id: str | None = field(String, "0+", nullable="0+")
    rack_id: str | None = field(String, "0+", nullable="0+")
    client_id: str = field(String, "0+")
    client_host: str = field(String, "0+")
    subscribed_topic_names: list[str] = field(Array(String), "0+")
    subscribed_topic_regex: str | None = field(String, "0+", nullable="0+")
    rebalance_timeout_ms: int = field(Int32, "0+", default=-1)
    server_assignor: str | None = field(String, "0+", nullable="0+")
    classic_member_metadata: ClassicMemberMetadata | None = field(ClassicMemberMetadata, "0+", nullable="0+", tag=0)
    viewer_principal: str = field(String, "0+", tag=FIRST_OWN_TAG)
    viewer_host: str = field(String, "0+", tag=FIRST_OWN_TAG + 1)
    """The principal and host whose ACLs limit the topics that the pattern matches. Kafka lacks these two fields."""


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ConsumerGroupCurrentMemberAssignmentKey:
    """The key of a member's current assignment."""

    group_id: str = field(String, "0")
    member_id: str = field(String, "0")


@struct
class TopicPartitions:
    """Partitions of a topic, each with the member epoch at which it was assigned (KIP-1251)."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[int] = field(Array(Int32), "0+")
    assignment_epochs: list[int] | None = field(Array(Int32), "0+", nullable="0+", tag=0)


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ConsumerGroupCurrentMemberAssignmentValue:
    """A member's epoch, the partitions that it has, and those that it must give up."""

    member_epoch: int = field(Int32, "0+")
    previous_member_epoch: int = field(Int32, "0+")
    state: int = field(Int8, "0+")
    assigned_partitions: list[TopicPartitions] = field(Array(TopicPartitions), "0+")
    partitions_pending_revocation: list[TopicPartitions] = field(Array(TopicPartitions), "0+")


RECORD_TYPES: dict[type, int] = {
    ConsumerGroupMetadataKey: 3,
    ConsumerGroupMemberMetadataKey: 5,
    ConsumerGroupCurrentMemberAssignmentKey: 8,
}
"""The record type of each key class, which is written as an int16 before the key."""

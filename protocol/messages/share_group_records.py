"""The records in which ``__consumer_offsets`` keeps share groups (KIP-932).

Keys and values have an int16 prefix, as in ``group_records``. A null value deletes its key. The target assignment isn't
stored.
"""

from walrusmq.protocol.primitives import Array, Bytes, Int8, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import field, message, struct


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ShareGroupMetadataKey:
    """The key of a group's epoch."""

    group_id: str = field(String, "0")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ShareGroupMetadataValue:
    """A group's epoch, and a hash of its subscribed topics at that epoch."""

    epoch: int = field(Int32, "0+")
    metadata_hash: int = field(Int64, "0+")


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ShareGroupMemberMetadataKey:
    """The key of a member's subscription."""

    group_id: str = field(String, "0")
    member_id: str = field(String, "0")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ShareGroupMemberMetadataValue:
    """Who a member is, and what it subscribes to."""

    rack_id: str | None = field(String, "0+", nullable="0+")
    client_id: str = field(String, "0+")
    client_host: str = field(String, "0+")
    subscribed_topic_names: list[str] = field(Array(String), "0+")


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ShareGroupCurrentMemberAssignmentKey:
    """The key of a member's current assignment."""

    group_id: str = field(String, "0")
    member_id: str = field(String, "0")


@struct
class TopicPartitions:
    """Partitions of a topic."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ShareGroupCurrentMemberAssignmentValue:
    """A member's epoch and partitions."""

    member_epoch: int = field(Int32, "0+")
    previous_member_epoch: int = field(Int32, "0+")
    state: int = field(Int8, "0+")
    assigned_partitions: list[TopicPartitions] = field(Array(TopicPartitions), "0+")


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ShareStateKey:
    """The key of a group's progress in one partition. Kafka has no such record: it uses a topic of its own."""

    group_id: str = field(String, "0")
    topic_id: bytes = field(Uuid, "0")
    partition: int = field(Int32, "0")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ShareStateValue:
    """The whole state, so that compaction can drop all earlier records of the key."""

    state_epoch: int = field(Int64, "0+")
    leader_epoch: int = field(Int32, "0+")
    sequence: int = field(Int64, "0+")
    start_offset: int = field(Int64, "0+")
    runs: bytes = field(Bytes, "0+")
    """Packed ranges of offsets. Each has an int64 first and last offset, an int8 state and an int16 delivery count."""
    first_partitions: int = field(Int32, "0+", tag=0)
    """How many partitions the topic had when the group began to read it."""


RECORD_TYPES: dict[type, int] = {
    ShareGroupMemberMetadataKey: 10,
    ShareGroupMetadataKey: 11,
    ShareGroupCurrentMemberAssignmentKey: 14,
    ShareStateKey: 10_000,
}
"""The record type of each key class, which is written as an int16 before the key."""

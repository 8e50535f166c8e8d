"""The records of ``__consumer_offsets``: the keys and values in which Kafka keeps offsets and groups.

Each has an int16 prefix: the record type for a key, and the version for a value.
"""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Bytes, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import field, message, struct


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class OffsetCommitKey:
    """The key of a committed offset."""

    group: str = field(String, "0")
    topic: str = field(String, "0")
    partition: int = field(Int32, "0")


@message(api_key=None, kind="coordinator-value", versions="0-4", flexible="4+")
class OffsetCommitValue:
    """A committed offset. Version 3 adds the leader epoch (KIP-320). A null value deletes the offset."""

    offset: int = field(Int64, "0+")
    leader_epoch: int = field(Int32, "3+", default=-1, ignorable=True)
    metadata: str = field(String, "0+")
    commit_timestamp: int = field(Int64, "0+")
    expire_timestamp: int = field(Int64, "1", default=-1, ignorable=True)
    topic_id: bytes = field(Uuid, "4+", tag=0, ignorable=True)
    unchecked_client: str | None = field(String, "4+", tag=FIRST_OWN_TAG, nullable="4+", default=None, ignorable=True)
    """The id of the client, if it committed in a transaction without naming a member. Kafka lacks this field."""
    first_partition_count: int = field(Int32, "4+", tag=FIRST_OWN_TAG + 1, ignorable=True)
    """How many partitions the topic had at the group's first commit in it, or 0. Kafka lacks this field."""
    is_standalone: bool = field(Bool, "4+", tag=FIRST_OWN_TAG + 2, ignorable=True)
    """Whether it came from outside the group, and wasn't declared a reset. Kafka lacks this field."""


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class GroupMetadataKey:
    """The key of a group's state."""

    group: str = field(String, "0")


@struct
class MemberMetadata:
    """A member, with its timeouts in milliseconds, and what it subscribed to and was assigned."""

    member_id: str = field(String, "0+")
    group_instance_id: str | None = field(String, "3+", default=None, nullable="3+", ignorable=True)
    client_id: str = field(String, "0+")
    client_host: str = field(String, "0+")
    rebalance_timeout: int = field(Int32, "1+", default=-1, ignorable=True)
    session_timeout: int = field(Int32, "0+")
    subscription: bytes = field(Bytes, "0+")
    assignment: bytes = field(Bytes, "0+")


@message(api_key=None, kind="coordinator-value", versions="0-4", flexible="4+")
class GroupMetadataValue:
    """A group at the end of a rebalance. A null value deletes it."""

    protocol_type: str = field(String, "0+")
    generation: int = field(Int32, "0+")
    protocol: str | None = field(String, "0+", nullable="0+")
    leader: str | None = field(String, "0+", nullable="0+")
    current_state_timestamp: int = field(Int64, "2+", default=-1, ignorable=True)
    members: list[MemberMetadata] = field(Array(MemberMetadata), "0+")


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class SilentMembersKey:
    """The key of the record that lists overdue members, for all groups of a partition. Kafka has no such record."""


@struct
class SilentMember:
    """A member, and the time at which its session expires unless it sends a heartbeat."""

    group_id: str = field(String, "0+")
    member_id: str = field(String, "0+")
    deadline_ms: int = field(Int64, "0+")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class SilentMembersValue:
    """The members that the coordinator hasn't heard from lately."""

    members: list[SilentMember] = field(Array(SilentMember), "0+")


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class ResetFenceKey:
    """The key of the record that a live reset leaves until the group's members are back. Kafka has no such record."""

    group_id: str = field(String, "0")


@message(api_key=None, kind="coordinator-value", versions="0", flexible="0+")
class ResetFenceValue:
    """How many members a reset has removed, and their client ids. No ids stand for all."""

    until_ms: int = field(Int64, "0+")
    members: int = field(Int32, "0+")
    client_ids: list[str] = field(Array(String), "0+")
    member_checksums: list[int] = field(Array(Int64), "0+", tag=0)
    """The CRC-32 of each member's id."""


RECORD_TYPES: dict[type, int] = {
    OffsetCommitKey: 1,
    GroupMetadataKey: 2,
    SilentMembersKey: 10_002,
    ResetFenceKey: 10_010,
}
"""The record type of each key class, written as an int16 before the key. Offsets had type 0 before Kafka 0.9."""

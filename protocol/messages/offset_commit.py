"""OffsetCommit: store a group's offsets."""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct

NOT_LIVE = -2
"""In place of an error code: the broker hasn't treated the request as a live reset."""


@struct
class OffsetCommitRequestPartition:
    """The next offset to read in one partition, with its leader epoch (KIP-320) and free-form metadata."""

    partition_index: int = field(Int32, "0+")
    committed_offset: int = field(Int64, "0+")
    committed_leader_epoch: int = field(Int32, "6+", default=-1, ignorable=True)
    committed_metadata: str | None = field(String, "0+", nullable="0+")


@struct
class OffsetCommitRequestTopic:
    """The partitions of one topic. Version 10 replaces the topic's name with its id (KIP-848)."""

    name: str = field(String, "0-9", ignorable=True)
    topic_id: bytes = field(Uuid, "10+", ignorable=True)
    partitions: list[OffsetCommitRequestPartition] = field(Array(OffsetCommitRequestPartition), "0+")


@message(api_key=8, kind="request", versions="2-10", flexible="8+")
class OffsetCommitRequest(Request["OffsetCommitResponse"]):
    """Commit offsets. A member sends its generation. A client outside the group sends -1 and no member id."""

    group_id: str = field(String, "0+")
    generation_id_or_member_epoch: int = field(Int32, "1+", default=-1, ignorable=True)
    member_id: str = field(String, "1+", ignorable=True)
    group_instance_id: str | None = field(String, "7+", default=None, nullable="7+")
    retention_time_ms: int = field(Int64, "2-4", default=-1, ignorable=True)
    topics: list[OffsetCommitRequestTopic] = field(Array(OffsetCommitRequestTopic), "0+")
    is_reset: bool = field(Bool, "8+", tag=FIRST_OWN_TAG, ignorable=True)
    """WalrusMQ only: an operator sets these offsets, and not a consumer."""
    is_live: bool = field(Bool, "8+", tag=FIRST_OWN_TAG + 1, ignorable=True)
    """WalrusMQ only: reset the group even if it has members. Without topics, only check that this can be done."""


@struct
class OffsetCommitResponsePartition:
    """The result for one partition's offset."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")


@struct
class OffsetCommitResponseTopic:
    """The results for each partition of one topic."""

    name: str = field(String, "0-9", ignorable=True)
    topic_id: bytes = field(Uuid, "10+", ignorable=True)
    partitions: list[OffsetCommitResponsePartition] = field(Array(OffsetCommitResponsePartition), "0+")


@message(api_key=8, kind="response", versions="2-10", flexible="8+")
class OffsetCommitResponse:
    """The results for each topic."""

    throttle_time_ms: int = field(Int32, "3+", ignorable=True)
    topics: list[OffsetCommitResponseTopic] = field(Array(OffsetCommitResponseTopic), "0+")
    live_error_code: int = field(Int16, "8+", tag=FIRST_OWN_TAG, default=NOT_LIVE)
    """WalrusMQ only: the outcome of a request that ``is_live``."""
    live_error_message: str = field(ErrorText, "8+", tag=FIRST_OWN_TAG + 1)

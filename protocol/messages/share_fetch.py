"""ShareFetch: acknowledge records of a share group, and acquire more (KIP-932)."""

from typing import Any

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int8, Int16, Int32, Int64, Records, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class AcknowledgementBatch:
    """A range of offsets, with one acknowledgement type for all of them or one per offset.

    The types are 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
    """

    first_offset: int = field(Int64, "0+")
    last_offset: int = field(Int64, "0+")
    acknowledge_types: list[int] = field(Array(Int8), "0+")
    is_put_back: bool = field(Bool, "0+", tag=FIRST_OWN_TAG)
    """WalrusMQ only: releasing these records doesn't count towards their delivery limit."""
    error: str = field(String, "0+", tag=FIRST_OWN_TAG + 1)
    """WalrusMQ only: why the first of these records has failed, for its dead letter."""


@struct
class FetchPartition:
    """A partition and its acknowledgements."""

    partition_index: int = field(Int32, "0+")
    partition_max_bytes: int = field(Int32, "0")
    acknowledgement_batches: list[AcknowledgementBatch] = field(Array(AcknowledgementBatch), "0+")


@struct
class FetchTopic:
    """A topic's partitions that join the session, or have acknowledgements."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[FetchPartition] = field(Array(FetchPartition), "0+")


@struct
class ForgottenTopic:
    """A topic's partitions that leave the session."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@message(api_key=78, kind="request", versions="1-2", flexible="0+")
class ShareFetchRequest(Request["ShareFetchResponse"]):
    """Session epoch 0 opens a session, and -1 closes it. Acquire mode 1 makes ``max_records`` strict (KIP-1206)."""

    group_id: str | None = field(String, "0+", nullable="0+", default=None)
    member_id: str | None = field(String, "0+", nullable="0+")
    share_session_epoch: int = field(Int32, "0+")
    max_wait_ms: int = field(Int32, "0+")
    min_bytes: int = field(Int32, "0+")
    max_bytes: int = field(Int32, "0+", default=2147483647)
    max_records: int = field(Int32, "1+")
    batch_size: int = field(Int32, "1+")
    share_acquire_mode: int = field(Int8, "2+", ignorable=True)
    is_renew_ack: bool = field(Bool, "2+")
    topics: list[FetchTopic] = field(Array(FetchTopic), "0+")
    forgotten_topics_data: list[ForgottenTopic] = field(Array(ForgottenTopic), "0+")
    include_limit: bool = field(Bool, "0+", tag=FIRST_OWN_TAG)
    """Our own field, which Kafka ignores: it asks for ``delivery_limit``."""


@struct
class LeaderIdAndEpoch:
    """The partition's leader, if the request went to another node."""

    leader_id: int = field(Int32, "0+")
    leader_epoch: int = field(Int32, "0+")


@struct
class AcquiredRecords:
    """A range of offsets that the member now holds. The batches may also contain records that it doesn't hold."""

    first_offset: int = field(Int64, "0+")
    last_offset: int = field(Int64, "0+")
    delivery_count: int = field(Int16, "0+")
    delivery_limit: int = field(Int16, "0+", tag=FIRST_OWN_TAG)
    """WalrusMQ only: the group's delivery limit, or 0. A leader that sends it also supports ``is_put_back``."""


@struct
class PartitionData:
    """The answer for a partition."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    acknowledge_error_code: int = field(Int16, "0+")
    acknowledge_error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    current_leader: LeaderIdAndEpoch = field(LeaderIdAndEpoch, "0+")
    records: Any = field(Records, "0+", nullable="0")
    acquired_records: list[AcquiredRecords] = field(Array(AcquiredRecords), "0+")


@struct
class ShareFetchableTopicResponse:
    """The answer for a topic."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[PartitionData] = field(Array(PartitionData), "0+")


@struct
class NodeEndpoint:
    """The address of a leader that the response names."""

    node_id: int = field(Int32, "0+")
    host: str = field(String, "0+")
    port: int = field(Int32, "0+")
    rack: str | None = field(String, "0+", nullable="0+", default=None)


@message(api_key=78, kind="response", versions="1-2", flexible="0+")
class ShareFetchResponse:
    """The acquired records, and the outcome of the acknowledgements."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    acquisition_lock_timeout_ms: int = field(Int32, "1+")
    responses: list[ShareFetchableTopicResponse] = field(Array(ShareFetchableTopicResponse), "0+")
    node_endpoints: list[NodeEndpoint] = field(Array(NodeEndpoint), "0+")

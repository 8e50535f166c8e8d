"""TxnOffsetCommit: store a group's offsets as part of a transaction (KIP-98, KIP-447)."""

from walrusmq.protocol.primitives import Array, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class TxnOffsetCommitRequestPartition:
    """The next offset to read in one partition, with its leader epoch and free-form metadata."""

    partition_index: int = field(Int32, "0+")
    committed_offset: int = field(Int64, "0+")
    committed_leader_epoch: int = field(Int32, "2+", default=-1, ignorable=True)
    committed_metadata: str | None = field(String, "0+", nullable="0+")


@struct
class TxnOffsetCommitRequestTopic:
    """The partitions of one topic, by name up to version 5, by id in version 6 and later."""

    name: str = field(String, "0-5", ignorable=True)
    topic_id: bytes = field(Uuid, "6+", ignorable=True)
    partitions: list[TxnOffsetCommitRequestPartition] = field(Array(TxnOffsetCommitRequestPartition), "0+")


@message(api_key=28, kind="request", versions="0-6", flexible="3+")
class TxnOffsetCommitRequest(Request["TxnOffsetCommitResponse"]):
    """Sent to the group's coordinator. From version 5 on, no AddOffsetsToTxn is needed first (KIP-890)."""

    transactional_id: str = field(String, "0+")
    group_id: str = field(String, "0+")
    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    generation_id_or_member_epoch: int = field(Int32, "3+", default=-1)
    member_id: str = field(String, "3+")
    group_instance_id: str | None = field(String, "3+", default=None, nullable="3+")
    topics: list[TxnOffsetCommitRequestTopic] = field(Array(TxnOffsetCommitRequestTopic), "0+")


@struct
class TxnOffsetCommitResponsePartition:
    """The result for one partition's offset."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")


@struct
class TxnOffsetCommitResponseTopic:
    """The results for each partition of one topic."""

    name: str = field(String, "0-5", ignorable=True)
    topic_id: bytes = field(Uuid, "6+", ignorable=True)
    partitions: list[TxnOffsetCommitResponsePartition] = field(Array(TxnOffsetCommitResponsePartition), "0+")


@message(api_key=28, kind="response", versions="0-6", flexible="3+")
class TxnOffsetCommitResponse:
    """The results for each topic."""

    throttle_time_ms: int = field(Int32, "0+")
    topics: list[TxnOffsetCommitResponseTopic] = field(Array(TxnOffsetCommitResponseTopic), "0+")

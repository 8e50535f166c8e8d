"""ShareAcknowledge: acknowledge records of a share group without fetching (KIP-932)."""

from walrusmq.protocol.messages.share_fetch import AcknowledgementBatch as AcknowledgementBatch
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class AcknowledgePartition:
    """A partition's acknowledgements."""

    partition_index: int = field(Int32, "0+")
    acknowledgement_batches: list[AcknowledgementBatch] = field(Array(AcknowledgementBatch), "0+")


@struct
class AcknowledgeTopic:
    """A topic's acknowledgements."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[AcknowledgePartition] = field(Array(AcknowledgePartition), "0+")


@message(api_key=79, kind="request", versions="1-2", flexible="0+")
class ShareAcknowledgeRequest(Request["ShareAcknowledgeResponse"]):
    """Acknowledgements within a session. Session epoch -1 closes it."""

    group_id: str | None = field(String, "0+", nullable="0+", default=None)
    member_id: str | None = field(String, "0+", nullable="0+")
    share_session_epoch: int = field(Int32, "0+")
    is_renew_ack: bool = field(Bool, "2+")
    topics: list[AcknowledgeTopic] = field(Array(AcknowledgeTopic), "0+")


@struct
class LeaderIdAndEpoch:
    """The partition's leader, if the request went to another node."""

    leader_id: int = field(Int32, "0+")
    leader_epoch: int = field(Int32, "0+")


@struct
class PartitionData:
    """The answer for a partition."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    current_leader: LeaderIdAndEpoch = field(LeaderIdAndEpoch, "0+")


@struct
class ShareAcknowledgeTopicResponse:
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


@message(api_key=79, kind="response", versions="1-2", flexible="0+")
class ShareAcknowledgeResponse:
    """The outcome for each partition."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    acquisition_lock_timeout_ms: int = field(Int32, "2+", ignorable=True)
    responses: list[ShareAcknowledgeTopicResponse] = field(Array(ShareAcknowledgeTopicResponse), "0+")
    node_endpoints: list[NodeEndpoint] = field(Array(NodeEndpoint), "0+")

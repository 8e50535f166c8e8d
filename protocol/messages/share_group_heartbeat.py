"""ShareGroupHeartbeat: how members of share groups (KIP-932) join, stay and leave."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=76, kind="request", versions="1", flexible="0+")
class ShareGroupHeartbeatRequest(Request["ShareGroupHeartbeatResponse"]):
    """A member's changes. Epoch 0 joins, and -1 leaves."""

    group_id: str = field(String, "0+")
    member_id: str = field(String, "0+")
    member_epoch: int = field(Int32, "0+")
    rack_id: str | None = field(String, "0+", nullable="0+", default=None)
    subscribed_topic_names: list[str] | None = field(Array(String), "0+", nullable="0+", default=None)


@struct
class TopicPartitions:
    """Partitions of a topic."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@struct
class Assignment:
    """The partitions assigned to a member."""

    topic_partitions: list[TopicPartitions] = field(Array(TopicPartitions), "0+")


@message(api_key=76, kind="response", versions="1", flexible="0+")
class ShareGroupHeartbeatResponse:
    """The member's id and epoch, and its assignment if the assignment has changed."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    member_id: str | None = field(String, "0+", nullable="0+", default=None)
    member_epoch: int = field(Int32, "0+")
    heartbeat_interval_ms: int = field(Int32, "0+")
    assignment: Assignment | None = field(Assignment, "0+", nullable="0+", default=None)

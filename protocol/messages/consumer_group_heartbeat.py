"""ConsumerGroupHeartbeat: members of a KIP-848 group use it to join, get their partitions, stay alive and leave."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class TopicPartitions:
    """Partitions of a topic."""

    topic_id: bytes = field(Uuid, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@message(api_key=68, kind="request", versions="0-1", flexible="0+")
class ConsumerGroupHeartbeatRequest(Request["ConsumerGroupHeartbeatResponse"]):
    """A member's changes. Epoch 0 joins, -1 leaves, and -2 leaves temporarily as a static member."""

    group_id: str = field(String, "0+")
    member_id: str = field(String, "0+")
    member_epoch: int = field(Int32, "0+")
    instance_id: str | None = field(String, "0+", nullable="0+", default=None)
    rack_id: str | None = field(String, "0+", nullable="0+", default=None)
    rebalance_timeout_ms: int = field(Int32, "0+", default=-1)
    subscribed_topic_names: list[str] | None = field(Array(String), "0+", nullable="0+", default=None)
    subscribed_topic_regex: str | None = field(String, "1+", nullable="1+", default=None)
    server_assignor: str | None = field(String, "0+", nullable="0+", default=None)
    topic_partitions: list[TopicPartitions] | None = field(Array(TopicPartitions), "0+", nullable="0+", default=None)


@struct
class Assignment:
    """The partitions assigned to a member."""

    topic_partitions: list[TopicPartitions] = field(Array(TopicPartitions), "0+")


@message(api_key=68, kind="response", versions="0-1", flexible="0+")
class ConsumerGroupHeartbeatResponse:
    """The member's id and epoch, and its assignment if the assignment has changed."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    member_id: str | None = field(String, "0+", nullable="0+", default=None)
    member_epoch: int = field(Int32, "0+")
    heartbeat_interval_ms: int = field(Int32, "0+")
    assignment: Assignment | None = field(Assignment, "0+", nullable="0+", default=None)

"""ConsumerGroupDescribe: the state, members and assignments of groups with the protocol of KIP-848."""

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int8, Int16, Int32, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=69, kind="request", versions="0-1", flexible="0+")
class ConsumerGroupDescribeRequest(Request["ConsumerGroupDescribeResponse"]):
    """Ask about groups, and optionally which operations the client may perform on them."""

    group_ids: list[str] = field(Array(String), "0+")
    include_authorized_operations: bool = field(Bool, "0+")


@struct
class TopicPartitions:
    """Partitions of a topic."""

    topic_id: bytes = field(Uuid, "0+")
    topic_name: str = field(String, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@struct
class Assignment:
    """The partitions that a member has, or is to have."""

    topic_partitions: list[TopicPartitions] = field(Array(TopicPartitions), "0+")


@struct
class Member:
    """A member. Its type is 0 for the classic protocol, 1 for the consumer protocol, and -1 if unknown (KIP-1099)."""

    member_id: str = field(String, "0+")
    instance_id: str | None = field(String, "0+", nullable="0+", default=None)
    rack_id: str | None = field(String, "0+", nullable="0+", default=None)
    member_epoch: int = field(Int32, "0+")
    client_id: str = field(String, "0+")
    client_host: str = field(String, "0+")
    subscribed_topic_names: list[str] = field(Array(String), "0+")
    subscribed_topic_regex: str | None = field(String, "0+", nullable="0+", default=None)
    assignment: Assignment = field(Assignment, "0+")
    target_assignment: Assignment = field(Assignment, "0+")
    member_type: int = field(Int8, "1+", default=-1, ignorable=True)


@struct
class DescribedGroup:
    """A group. One that doesn't exist, or is a classic group, has the error GROUP_ID_NOT_FOUND."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    group_id: str = field(String, "0+")
    group_state: str = field(String, "0+")
    group_epoch: int = field(Int32, "0+")
    assignment_epoch: int = field(Int32, "0+")
    assignor_name: str = field(String, "0+")
    members: list[Member] = field(Array(Member), "0+")
    authorized_operations: int = field(Int32, "0+", default=-2147483648)


@message(api_key=69, kind="response", versions="0-1", flexible="0+")
class ConsumerGroupDescribeResponse:
    """The groups."""

    throttle_time_ms: int = field(Int32, "0+")
    groups: list[DescribedGroup] = field(Array(DescribedGroup), "0+")

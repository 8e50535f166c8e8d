"""DescribeGroups: the state and the members of groups of the classic protocol."""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Bytes, ErrorText, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=15, kind="request", versions="0-6", flexible="5+")
class DescribeGroupsRequest(Request["DescribeGroupsResponse"]):
    """Ask about groups, and optionally which operations the client may perform on them (KIP-430)."""

    groups: list[str] = field(Array(String), "0+")
    include_authorized_operations: bool = field(Bool, "3+")
    only_rebalances: bool = field(Bool, "5+", tag=FIRST_OWN_TAG, ignorable=True)
    """WalrusMQ only: list the last rebalances of groups of any type, in place of their members."""
    is_direct: bool = field(Bool, "5+", tag=FIRST_OWN_TAG + 1, ignorable=True)
    """WalrusMQ only: don't forward this, because the client wants to know the coordinator."""


@struct
class Rebalance:
    """WalrusMQ only: the cause of a rebalance, its member if it has one, and how many members were left."""

    time_ms: int = field(Int64, "5+")
    member_id: str = field(String, "5+")
    client_id: str = field(String, "5+")
    client_host: str = field(String, "5+")
    reason: str = field(String, "5+")
    members: int = field(Int32, "5+")


@struct
class DescribedGroupMember:
    """A member, with what it subscribed to and was assigned, in the bytes of the group's protocol."""

    member_id: str = field(String, "0+")
    group_instance_id: str | None = field(String, "4+", default=None, nullable="4+", ignorable=True)
    client_id: str = field(String, "0+")
    client_host: str = field(String, "0+")
    member_metadata: bytes = field(Bytes, "0+")
    member_assignment: bytes = field(Bytes, "0+")


@struct
class DescribedGroup:
    """A group. An unknown group has the state Dead. Since version 6, it also gets an error (KIP-1043)."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "6+", default=None, nullable="6+")
    group_id: str = field(String, "0+")
    group_state: str = field(String, "0+")
    protocol_type: str = field(String, "0+")
    protocol_data: str = field(String, "0+")
    members: list[DescribedGroupMember] = field(Array(DescribedGroupMember), "0+")
    authorized_operations: int = field(Int32, "3+", default=-2147483648)
    rebalances: list[Rebalance] = field(Array(Rebalance), "5+", tag=FIRST_OWN_TAG)


@message(api_key=15, kind="response", versions="0-6", flexible="5+")
class DescribeGroupsResponse:
    """The groups, in the request's order."""

    throttle_time_ms: int = field(Int32, "1+", ignorable=True)
    groups: list[DescribedGroup] = field(Array(DescribedGroup), "0+")

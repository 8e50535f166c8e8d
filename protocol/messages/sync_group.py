"""SyncGroup: the leader hands out the assignments of a generation, each member gets its own."""

from walrusmq.protocol.primitives import Array, Bytes, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class SyncGroupRequestAssignment:
    """The assignment of one member, in the encoding of the group's protocol."""

    member_id: str = field(String, "0+")
    assignment: bytes = field(Bytes, "0+")


@message(api_key=14, kind="request", versions="0-5", flexible="4+")
class SyncGroupRequest(Request["SyncGroupResponse"]):
    """Request this member's assignment. The leader sends all assignments. KIP-559 added the protocol name."""

    group_id: str = field(String, "0+")
    generation_id: int = field(Int32, "0+")
    member_id: str = field(String, "0+")
    group_instance_id: str | None = field(String, "3+", default=None, nullable="3+")
    protocol_type: str | None = field(String, "5+", default=None, nullable="5+", ignorable=True)
    protocol_name: str | None = field(String, "5+", default=None, nullable="5+", ignorable=True)
    assignments: list[SyncGroupRequestAssignment] = field(Array(SyncGroupRequestAssignment), "0+")


@message(api_key=14, kind="response", versions="0-5", flexible="4+")
class SyncGroupResponse:
    """The member's own assignment."""

    throttle_time_ms: int = field(Int32, "1+", ignorable=True)
    error_code: int = field(Int16, "0+")
    protocol_type: str | None = field(String, "5+", default=None, nullable="5+", ignorable=True)
    protocol_name: str | None = field(String, "5+", default=None, nullable="5+", ignorable=True)
    assignment: bytes = field(Bytes, "0+")

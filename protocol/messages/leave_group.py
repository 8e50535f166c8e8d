"""LeaveGroup: leave a group, or remove members from it (KIP-345)."""

from walrusmq.protocol.primitives import Array, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class MemberIdentity:
    """A member that leaves. If ``member_id`` is empty, its instance id identifies it. KIP-800 added ``reason``."""

    member_id: str = field(String, "3+")
    group_instance_id: str | None = field(String, "3+", default=None, nullable="3+")
    reason: str | None = field(String, "5+", default=None, nullable="5+", ignorable=True)


@message(api_key=13, kind="request", versions="0-5", flexible="4+")
class LeaveGroupRequest(Request["LeaveGroupResponse"]):
    """Name the members that leave: a single member up to version 2, and a list in later versions."""

    group_id: str = field(String, "0+")
    member_id: str = field(String, "0-2")
    members: list[MemberIdentity] = field(Array(MemberIdentity), "3+")


@struct
class MemberResponse:
    """The result for one member."""

    member_id: str = field(String, "3+")
    group_instance_id: str | None = field(String, "3+", nullable="3+")
    error_code: int = field(Int16, "3+")


@message(api_key=13, kind="response", versions="0-5", flexible="4+")
class LeaveGroupResponse:
    """The overall result. Version 3 adds a result for each member."""

    throttle_time_ms: int = field(Int32, "1+", ignorable=True)
    error_code: int = field(Int16, "0+")
    members: list[MemberResponse] = field(Array(MemberResponse), "3+")

"""Heartbeat: a group member reports that it is alive, and learns of rebalances."""

from walrusmq.protocol.primitives import Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=12, kind="request", versions="0-4", flexible="4+")
class HeartbeatRequest(Request["HeartbeatResponse"]):
    """A member's heartbeat for its generation."""

    group_id: str = field(String, "0+")
    generation_id: int = field(Int32, "0+")
    member_id: str = field(String, "0+")
    group_instance_id: str | None = field(String, "3+", default=None, nullable="3+")


@message(api_key=12, kind="response", versions="0-4", flexible="4+")
class HeartbeatResponse:
    """Success, or the reason why the member must rejoin."""

    throttle_time_ms: int = field(Int32, "1+", ignorable=True)
    error_code: int = field(Int16, "0+")

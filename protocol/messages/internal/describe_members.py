"""DescribeMembers: the controller reports each member's position in the metadata log."""

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64
from walrusmq.protocol.schema import Request, field, message, struct

NEVER = -1


@message(api_key=10010, kind="request", versions="0", flexible="0+")
class DescribeMembersRequest(Request["DescribeMembersResponse"]):
    """Ask for the current state."""


@struct
class MemberState:
    """A member: the index after its last entry, when it was last heard from, and whether it has caught up.

    ``heard_ms_ago`` is -1 for a member that this controller hasn't heard from.
    """

    node_id: int = field(Int32, "0+")
    is_voter: bool = field(Bool, "0+")
    log_end: int = field(Int64, "0+")
    heard_ms_ago: int = field(Int64, "0+", default=NEVER)
    has_committed: bool = field(Bool, "0+")


@message(api_key=10010, kind="response", versions="0", flexible="0+")
class DescribeMembersResponse:
    """``log_end`` is the index after the last committed entry. NOT_CONTROLLER: only the controller can answer."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    controller_id: int = field(Int32, "0+")
    term: int = field(Int64, "0+")
    log_end: int = field(Int64, "0+")
    members: list[MemberState] = field(Array(MemberState), "0+")
    is_copy: bool = field(Bool, "0+", tag=0)
    """Whether the answering node's metadata was restored from a backup, and hasn't caught up yet."""

"""RollOver: ask a partition's leader to seal its open segment."""

from walrusmq.protocol.primitives import Array, ErrorText, Int8, Int16, Int32, Uuid
from walrusmq.protocol.schema import Request, field, message

ANY_NODE = -1


@message(api_key=10016, kind="request", versions="0", flexible="0+")
class RollOverRequest(Request["RollOverResponse"]):
    """``next_leader`` should lead the next segment; -1: whichever node is next. ``reason`` is a RolloverReason.

    With the reason LEADER_LOST, the request goes to a replica of the leaderless segment, and asks for an unclean
    election. With the reason AGE, an empty segment stays open.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    next_leader: int = field(Int32, "0+", default=ANY_NODE)
    reason: int = field(Int8, "0+")
    assigned: list[int] = field(Array(Int32), "0+", tag=0)
    """With the reason REBALANCE, the partition's new nodes, beginning with ``next_leader``. It may be empty."""


@message(api_key=10016, kind="response", versions="0", flexible="0+")
class RollOverResponse:
    """On success, the next segment is open on the requested node."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)

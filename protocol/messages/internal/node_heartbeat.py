"""NodeHeartbeat: a node tells the controller that it is alive, and so keeps its session."""

from walrusmq.protocol.primitives import Bool, ErrorText, Int16, Int32, Int64
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10004, kind="request", versions="0", flexible="0+")
class NodeHeartbeatRequest(Request["NodeHeartbeatResponse"]):
    """``incarnation`` is the metadata-log index of the node's registration.

    ``applied_index`` is the last entry that the node has applied.
    """

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")
    applied_index: int = field(Int64, "0+")
    disk_problem: str = field(ErrorText, "0+", tag=0)
    """A description of the node's disk failure, or empty.

    A node with a failing disk sends heartbeats even without a session.
    """
    is_aside: bool = field(Bool, "0+", tag=1)
    reserve_used_percent: int = field(Int16, "0+", tag=10)
    """How much of its reserve of disk space the node has used."""


@message(api_key=10004, kind="response", versions="0", flexible="0+")
class NodeHeartbeatResponse:
    """Without an error the session is renewed, counted from when the request was sent.

    NOT_CONTROLLER comes with the controller's id, or -1 if that is unknown. STALE_BROKER_EPOCH means that the
    incarnation has ended. BROKER_ID_NOT_REGISTERED means that the node isn't in the cluster's metadata.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    controller_id: int = field(Int32, "0+", default=-1)
    term: int = field(Int64, "0+")
    may_step_aside: bool = field(Bool, "0+", tag=0)
    """For a node with a failing disk: whether it may stop serving, because a majority is healthy without it."""
    live_incarnation: int = field(Int64, "0+", tag=1, default=-1)
    """For a node with a failing disk: its live incarnation, if any. Its own metadata log may be out of date."""
    reserve_used_percent: int = field(Int16, "0+", tag=10)
    """A majority of the voters has used at most this much of its reserve of disk space."""

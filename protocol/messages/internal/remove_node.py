"""RemoveNode: ask the controller to remove a node permanently."""

from walrusmq.protocol.primitives import Bool, ErrorText, Int16, Int32, Int64
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10008, kind="request", versions="0", flexible="0+")
class RemoveNodeRequest(Request["RemoveNodeResponse"]):
    """The node to remove."""

    node_id: int = field(Int32, "0+")
    loses_records: bool = field(Bool, "0+", tag=0)
    """Give up the records that only this node has, if it is dead."""
    replaced_incarnation: int = field(Int64, "0+", tag=1)
    """Set by a replacement node. The old node is only removed if it is dead, and has no later incarnation."""


@message(api_key=10008, kind="response", versions="0", flexible="0+")
class RemoveNodeResponse:
    """On success, the node is unregistered, and will then lose its vote.

    NOT_CONTROLLER: nothing was done. REQUEST_TIMED_OUT: the log will show the outcome.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)

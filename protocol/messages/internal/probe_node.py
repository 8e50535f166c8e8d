"""ProbeNode: the controller asks a node whether another one's process is gone."""

from walrusmq.protocol.primitives import Bool, ErrorText, Int16, Int32
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10040, kind="request", versions="0", flexible="0+")
class ProbeNodeRequest(Request["ProbeNodeResponse"]):
    """The node to connect to."""

    node_id: int = field(Int32, "0+")


@message(api_key=10040, kind="response", versions="0", flexible="0+")
class ProbeNodeResponse:
    """``is_gone``: no connection to the node is left, and its port is closed or used by another node."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    is_gone: bool = field(Bool, "0+")

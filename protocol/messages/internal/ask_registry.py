"""AskRegistry: a node passes an HTTP request for the schema registry on to the leader of ``_schemas``."""

from walrusmq.protocol.primitives import Bytes, ErrorText, Int16, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10090, kind="request", versions="0", flexible="0+")
class AskRegistryRequest(Request["AskRegistryResponse"]):
    """A forwarded HTTP request. The sender has authenticated the client, and the leader checks the ACLs."""

    method: str = field(String, "0+")
    target: str = field(String, "0+")
    """The path and the query, as the client has sent them."""
    body: bytes = field(Bytes, "0+")
    principal: str = field(String, "0+")
    host: str = field(String, "0+")


@message(api_key=10090, kind="response", versions="0", flexible="0+")
class AskRegistryResponse:
    """An error code means that the node can't answer as the leader. The registry's own errors are in the body."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    status: int = field(Int16, "0+")
    body: bytes = field(Bytes, "0+")

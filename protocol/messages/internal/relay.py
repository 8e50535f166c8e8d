"""Relay: a third node forwards a request between two nodes that can't reach each other directly."""

from walrusmq.protocol.primitives import Bytes, ErrorText, Int8, Int16, Int32
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10011, kind="request", versions="0", flexible="0+")
class RelayRequest(Request["RelayResponse"]):
    """``body`` is a request of the API ``api_key``, in that version, from node ``sender`` to node ``to``."""

    sender: int = field(Int32, "0+")
    to: int = field(Int32, "0+")
    timeout_ms: int = field(Int32, "0+")
    api_key: int = field(Int16, "0+")
    version: int = field(Int8, "0+")
    body: bytes = field(Bytes, "0+")


@message(api_key=10011, kind="response", versions="0", flexible="0+")
class RelayResponse:
    """``body`` is the answer, in the same version. BROKER_NOT_AVAILABLE: the request certainly didn't get there."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    body: bytes = field(Bytes, "0+")

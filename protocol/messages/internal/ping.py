"""Ping: check whether a node is alive."""

from walrusmq.protocol.primitives import Bytes, Int16
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10002, kind="request", versions="0", flexible="0+")
class PingRequest(Request["PingResponse"]):
    """Usually empty."""

    padding: bytes = field(Bytes, "0+", tag=0)
    """Tests whether large packets arrive. Older nodes skip it, like any unknown tagged field."""


@message(api_key=10002, kind="response", versions="0", flexible="0+")
class PingResponse:
    """This is answered at once, before anything else."""

    error_code: int = field(Int16, "0+")

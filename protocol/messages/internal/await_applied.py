"""AwaitApplied: a node asks another to say when it has applied an entry of the metadata log."""

from walrusmq.protocol.primitives import ErrorText, Int16, Int32, Int64
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10009, kind="request", versions="0", flexible="0+")
class AwaitAppliedRequest(Request["AwaitAppliedResponse"]):
    """The entry's ``index``. After ``timeout_ms``, the node responds anyway."""

    index: int = field(Int64, "0+")
    timeout_ms: int = field(Int32, "0+")


@message(api_key=10009, kind="response", versions="0", flexible="0+")
class AwaitAppliedResponse:
    """``applied_index``: the last entry that the node has applied. It is lower than requested after a timeout."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    applied_index: int = field(Int64, "0+")

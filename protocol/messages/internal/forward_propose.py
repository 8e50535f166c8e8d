"""ForwardPropose: a command goes to the controller, which proposes it to the metadata log."""

from walrusmq.protocol.primitives import Bytes, ErrorText, Int16, Int32, Int64
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10005, kind="request", versions="0", flexible="0+")
class ForwardProposeRequest(Request["ForwardProposeResponse"]):
    """``command`` is encoded as in the log; the node that asks gives up after ``timeout_ms``."""

    timeout_ms: int = field(Int32, "0+")
    command: bytes = field(Bytes, "0+")


@message(api_key=10005, kind="response", versions="0", flexible="0+")
class ForwardProposeResponse:
    """The command's position in the log. The sender learns the outcome by applying that entry.

    NOT_CONTROLLER: nothing was proposed, and ``controller_id`` is whom to ask, -1 if unknown. REQUEST_TIMED_OUT: the
    outcome is unknown.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    index: int = field(Int64, "0+")
    term: int = field(Int64, "0+")
    controller_id: int = field(Int32, "0+", default=-1)

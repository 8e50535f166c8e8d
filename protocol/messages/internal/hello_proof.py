"""HelloProof: both sides show that they know ``cluster.secret``, without revealing it."""

from walrusmq.protocol.primitives import Bytes, ErrorText, Int16
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10001, kind="request", versions="0", flexible="0+")
class HelloProofRequest(Request["HelloProofResponse"]):
    """The connecting node's HMAC-SHA256 over both hellos."""

    proof: bytes = field(Bytes, "0+")


@message(api_key=10001, kind="response", versions="0", flexible="0+")
class HelloProofResponse:
    """The accepting node's proof. ``error_code`` is a HelloError, and ``proof`` is empty after an error."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    proof: bytes = field(Bytes, "0+")

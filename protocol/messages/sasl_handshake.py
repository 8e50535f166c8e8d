"""SaslHandshake: a client chooses how to log in."""

from walrusmq.protocol.primitives import Array, Int16, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=17, kind="request", versions="0-1", flexible="none")
class SaslHandshakeRequest(Request["SaslHandshakeResponse"]):
    """The mechanism that the client wants."""

    mechanism: str = field(String, "0+")


@message(api_key=17, kind="response", versions="0-1", flexible="none")
class SaslHandshakeResponse:
    """The mechanisms that the broker offers."""

    error_code: int = field(Int16, "0+")
    mechanisms: list[str] = field(Array(String), "0+")

"""SaslAuthenticate: one step of a login."""

from walrusmq.protocol.primitives import Bytes, Int16, Int64, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=36, kind="request", versions="0-2", flexible="2+")
class SaslAuthenticateRequest(Request["SaslAuthenticateResponse"]):
    """The client's next message, as the mechanism defines it."""

    auth_bytes: bytes = field(Bytes, "0+")


@message(api_key=36, kind="response", versions="0-2", flexible="2+")
class SaslAuthenticateResponse:
    """The broker's next message, or why it refuses the login."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(String, "0+", nullable="0+")
    auth_bytes: bytes = field(Bytes, "0+")
    session_lifetime_ms: int = field(Int64, "1+", ignorable=True)

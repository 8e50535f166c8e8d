"""IdentifyClient: a node asks a gateway which client is behind a connection that the gateway has opened."""

from walrusmq.protocol.primitives import Bytes, ErrorText, Int16, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10060, kind="request", versions="0", flexible="0+")
class IdentifyClientRequest(Request["IdentifyClientResponse"]):
    """The token with which the connection began, and its TLS channel binding."""

    token: bytes = field(Bytes, "0+")
    binding: bytes = field(Bytes, "0+")


@message(api_key=10060, kind="response", versions="0", flexible="0+")
class IdentifyClientResponse:
    """The gateway's client, and the address that it has connected from."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    principal: str = field(String, "0+")
    host: str = field(String, "0+")

"""The headers that precede the body of every frame. KIP-482 added the flexible forms."""

from walrusmq.protocol.primitives import Int16, Int32, String
from walrusmq.protocol.schema import field, message


@message(api_key=None, kind="header", versions="1-2", flexible="2+")
class RequestHeader:
    """Names the API and its version. ``client_id`` is never compact, so that a broker can read it in any version."""

    api_key: int = field(Int16, "0+", kafka_name="RequestApiKey")
    api_version: int = field(Int16, "0+", kafka_name="RequestApiVersion")
    correlation_id: int = field(Int32, "0+")
    client_id: str | None = field(String, "1+", nullable="1+", flexible="none")


@message(api_key=None, kind="header", versions="0-1", flexible="1+")
class ResponseHeader:
    """Identifies the request that this answers. A connection's responses come in request order."""

    correlation_id: int = field(Int32, "0+")

"""RenewDelegationToken: extend a token's life (KIP-48)."""

from walrusmq.protocol.primitives import Bytes, Int16, Int32, Int64
from walrusmq.protocol.schema import Request, field, message


@message(api_key=39, kind="request", versions="1-2", flexible="2+")
class RenewDelegationTokenRequest(Request["RenewDelegationTokenResponse"]):
    """The token, and how long it should last from now."""

    hmac: bytes = field(Bytes, "0+")
    renew_period_ms: int = field(Int64, "0+")


@message(api_key=39, kind="response", versions="1-2", flexible="2+")
class RenewDelegationTokenResponse:
    """When the token expires now."""

    error_code: int = field(Int16, "0+")
    expiry_timestamp_ms: int = field(Int64, "0+")
    throttle_time_ms: int = field(Int32, "0+")

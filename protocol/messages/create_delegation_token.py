"""CreateDelegationToken: ask for a token to log in with (KIP-48)."""

from walrusmq.protocol.primitives import Array, Bytes, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class CreatableRenewers:
    """Somebody who may renew the token."""

    principal_type: str = field(String, "0+")
    principal_name: str = field(String, "0+")


@message(api_key=38, kind="request", versions="1-3", flexible="2+")
class CreateDelegationTokenRequest(Request["CreateDelegationTokenResponse"]):
    """Without an owner, the token is the client's own."""

    owner_principal_type: str | None = field(String, "3+", nullable="3+")
    owner_principal_name: str | None = field(String, "3+", nullable="3+")
    renewers: list[CreatableRenewers] = field(Array(CreatableRenewers), "0+")
    max_lifetime_ms: int = field(Int64, "0+")


@message(api_key=38, kind="response", versions="1-3", flexible="2+")
class CreateDelegationTokenResponse:
    """The token, and its owner."""

    error_code: int = field(Int16, "0+")
    principal_type: str = field(String, "0+")
    principal_name: str = field(String, "0+")
    token_requester_principal_type: str = field(String, "3+")
    token_requester_principal_name: str = field(String, "3+")
    issue_timestamp_ms: int = field(Int64, "0+")
    expiry_timestamp_ms: int = field(Int64, "0+")
    max_timestamp_ms: int = field(Int64, "0+")
    token_id: str = field(String, "0+")
    hmac: bytes = field(Bytes, "0+")
    throttle_time_ms: int = field(Int32, "0+")

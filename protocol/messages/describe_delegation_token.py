"""DescribeDelegationToken: list tokens (KIP-48)."""

from walrusmq.protocol.primitives import Array, Bytes, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class DescribeDelegationTokenOwner:
    """Somebody whose tokens are wanted."""

    principal_type: str = field(String, "0+")
    principal_name: str = field(String, "0+")


@message(api_key=41, kind="request", versions="1-3", flexible="2+")
class DescribeDelegationTokenRequest(Request["DescribeDelegationTokenResponse"]):
    """Null asks for all tokens."""

    owners: list[DescribeDelegationTokenOwner] | None = field(Array(DescribeDelegationTokenOwner), "0+", nullable="0+")


@struct
class DescribedDelegationTokenRenewer:
    """Somebody who may renew the token."""

    principal_type: str = field(String, "0+")
    principal_name: str = field(String, "0+")


@struct
class DescribedDelegationToken:
    """A token, and its owner."""

    principal_type: str = field(String, "0+")
    principal_name: str = field(String, "0+")
    token_requester_principal_type: str = field(String, "3+")
    token_requester_principal_name: str = field(String, "3+")
    issue_timestamp: int = field(Int64, "0+")
    expiry_timestamp: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+")
    token_id: str = field(String, "0+")
    hmac: bytes = field(Bytes, "0+")
    renewers: list[DescribedDelegationTokenRenewer] = field(Array(DescribedDelegationTokenRenewer), "0+")


@message(api_key=41, kind="response", versions="1-3", flexible="2+")
class DescribeDelegationTokenResponse:
    """The tokens that the client may see."""

    error_code: int = field(Int16, "0+")
    tokens: list[DescribedDelegationToken] = field(Array(DescribedDelegationToken), "0+")
    throttle_time_ms: int = field(Int32, "0+")

"""The four requests for delegation tokens. There are none, so each is refused as by a Kafka without a token secret.

They are served because tools guess a broker's version from its APIs, and would take it for Kafka 1.0.
"""

from __future__ import annotations

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import NO_PERMISSIONS
from walrusmq.broker.server.handling import handles
from walrusmq.broker.server.ports import ANONYMOUS
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)
from walrusmq.protocol.messages.describe_delegation_token import (
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
)
from walrusmq.protocol.messages.expire_delegation_token import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
)
from walrusmq.protocol.messages.renew_delegation_token import RenewDelegationTokenRequest, RenewDelegationTokenResponse

FIRST_VERSION_WITH_REQUESTER = 3
USER = "User"
DISABLED = ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED


@handles(CreateDelegationTokenRequest, needs=NO_PERMISSIONS)
def create_delegation_token(request: CreateDelegationTokenRequest, context: Context) -> CreateDelegationTokenResponse:
    """Refuse, and name the owner and the client."""
    code = _refusal(context)
    if code is DISABLED and any(renewer.principal_type != USER for renewer in request.renewers):
        code = ErrorCode.INVALID_PRINCIPAL_TYPE

    client_type, _, client_name = context.connection.principal.partition(":")
    response = CreateDelegationTokenResponse(
        error_code=code,
        principal_type=(request.owner_principal_type or "") if request.owner_principal_name else client_type,
        principal_name=request.owner_principal_name or client_name,
        issue_timestamp_ms=_no_time(code),
        expiry_timestamp_ms=_no_time(code),
        max_timestamp_ms=_no_time(code),
    )
    if context.api_version >= FIRST_VERSION_WITH_REQUESTER:
        response.token_requester_principal_type = client_type
        response.token_requester_principal_name = client_name
    return response


@handles(RenewDelegationTokenRequest, needs=NO_PERMISSIONS)
def renew_delegation_token(request: RenewDelegationTokenRequest, context: Context) -> RenewDelegationTokenResponse:
    """Refuse."""
    code = _refusal(context)
    return RenewDelegationTokenResponse(error_code=code, expiry_timestamp_ms=_no_time(code))


@handles(ExpireDelegationTokenRequest, needs=NO_PERMISSIONS)
def expire_delegation_token(request: ExpireDelegationTokenRequest, context: Context) -> ExpireDelegationTokenResponse:
    """Refuse."""
    code = _refusal(context)
    return ExpireDelegationTokenResponse(error_code=code, expiry_timestamp_ms=_no_time(code))


@handles(DescribeDelegationTokenRequest, needs=NO_PERMISSIONS)
def describe_delegation_token(
    request: DescribeDelegationTokenRequest, context: Context
) -> DescribeDelegationTokenResponse:
    """Refuse."""
    return DescribeDelegationTokenResponse(error_code=_refusal(context))


def _refusal(context: Context) -> ErrorCode:
    """Kafka talks about tokens only with a client that has logged in, or has shown a certificate."""
    is_known = context.connection.principal != ANONYMOUS
    return DISABLED if is_known else ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED


def _no_time(code: ErrorCode) -> int:
    """Kafka's brokers refuse with -1. Only its controller finds that tokens are disabled, and it leaves 0."""
    return 0 if code is DISABLED else -1

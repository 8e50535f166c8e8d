"""CreateDelegationToken: refused, because there are no delegation tokens (KIP-48)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import NO_PERMISSIONS
from walrusmq.broker.handlers.steps.token_refusals import DISABLED, no_time, refusal_for
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)

FIRST_VERSION_WITH_REQUESTER = 3
USER = "User"


@handles(CreateDelegationTokenRequest, needs=NO_PERMISSIONS)
def create_delegation_token(request: CreateDelegationTokenRequest, context: Context) -> CreateDelegationTokenResponse:
    """Refuse, and name the owner and the client."""
    code = refusal_for(context)
    if code is DISABLED and any(renewer.principal_type != USER for renewer in request.renewers):
        code = ErrorCode.INVALID_PRINCIPAL_TYPE

    client_type, _, client_name = context.connection.principal.partition(":")
    response = CreateDelegationTokenResponse(
        error_code=code,
        principal_type=(request.owner_principal_type or "") if request.owner_principal_name else client_type,
        principal_name=request.owner_principal_name or client_name,
        issue_timestamp_ms=no_time(code),
        expiry_timestamp_ms=no_time(code),
        max_timestamp_ms=no_time(code),
    )
    if context.api_version >= FIRST_VERSION_WITH_REQUESTER:
        response.token_requester_principal_type = client_type
        response.token_requester_principal_name = client_name
    return response

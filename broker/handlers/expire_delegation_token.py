"""ExpireDelegationToken: refused, because there are no delegation tokens (KIP-48)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import NO_PERMISSIONS
from walrusmq.broker.handlers.steps.token_refusals import no_time, refusal_for
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.messages.expire_delegation_token import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
)


@handles(ExpireDelegationTokenRequest, needs=NO_PERMISSIONS)
def expire_delegation_token(request: ExpireDelegationTokenRequest, context: Context) -> ExpireDelegationTokenResponse:
    """Answer with the error that Kafka gives this client."""
    code = refusal_for(context)
    return ExpireDelegationTokenResponse(error_code=code, expiry_timestamp_ms=no_time(code))

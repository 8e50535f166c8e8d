"""DescribeDelegationToken: refused, because there are no delegation tokens (KIP-48)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import NO_PERMISSIONS
from walrusmq.broker.handlers.steps.token_refusals import refusal_for
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.messages.describe_delegation_token import (
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
)


@handles(DescribeDelegationTokenRequest, needs=NO_PERMISSIONS)
def describe_delegation_token(
    request: DescribeDelegationTokenRequest, context: Context
) -> DescribeDelegationTokenResponse:
    """Answer with the error that Kafka gives this client."""
    return DescribeDelegationTokenResponse(error_code=refusal_for(context))

"""DescribeUserScramCredentials: which credentials users have, without their secrets (KIP-554)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, on_cluster
from walrusmq.broker.metadata.users import Users
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_user_scram_credentials import (
    CredentialInfo,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)


@handles(DescribeUserScramCredentialsRequest, needs=on_cluster(DESCRIBE, lists_items=True))
async def describe_user_scram_credentials(
    request: DescribeUserScramCredentialsRequest, context: Context
) -> DescribeUserScramCredentialsResponse:
    """An empty or null list asks for all users."""
    known = context.node.image.users
    counts = {} if request.users else dict.fromkeys(known.by_name, 1)
    async for user in context.slicer.each(request.users or ()):
        counts[user.name] = counts.get(user.name, 0) + 1
    users = context.slicer.each(counts.items())
    return DescribeUserScramCredentialsResponse(
        error_message="", results=[_describe_user(name, count, known) async for name, count in users]
    )


def _describe_user(name: str, count: int, known: Users) -> DescribeUserScramCredentialsResult:
    if count == 1 and name in known.by_name:
        credentials = sorted(known.by_name[name].items())
        infos = [
            CredentialInfo(mechanism=mechanism, iterations=credential.iterations)
            for mechanism, credential in credentials
        ]
        return DescribeUserScramCredentialsResult(user=name, error_message="", credential_infos=infos)
    if count > 1:
        code = ErrorCode.DUPLICATE_RESOURCE
        reported = "Cannot describe SCRAM credentials for the same user twice in a single request"
    else:
        code = ErrorCode.RESOURCE_NOT_FOUND
        reported = "Attempt to describe a user credential that does not exist"
    return DescribeUserScramCredentialsResult(user=name, error_code=code, error_message=f"{reported}: {name}")

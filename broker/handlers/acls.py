"""DescribeAcls, CreateAcls and DeleteAcls as Kafka without an authorizer answers them: there are no rules to manage."""

from __future__ import annotations

from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import NO_ANSWER, handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_acls import (
    AclCreation,
    AclCreationResult,
    CreateAclsRequest,
    CreateAclsResponse,
)
from walrusmq.protocol.messages.delete_acls import (
    DeleteAclsFilter,
    DeleteAclsFilterResult,
    DeleteAclsRequest,
    DeleteAclsResponse,
)
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest, DescribeAclsResponse

#: Kafka's own words, which consoles show.
NO_AUTHORIZER = "No Authorizer is configured."
NOTHING_TO_DESCRIBE = "No Authorizer is configured on the broker"
#: Clients may not send this type or operation. It stands for values that only a newer version knows.
UNKNOWN = 0


@handles(DescribeAclsRequest)
def describe_acls(request: DescribeAclsRequest, context: Context) -> Any:
    """Answer that security is disabled, whatever is asked for."""
    if _is_unknown_filter(request):
        return _refuse(context)
    return DescribeAclsResponse(error_code=ErrorCode.SECURITY_DISABLED, error_message=NOTHING_TO_DESCRIBE)


@handles(CreateAclsRequest)
async def create_acls(request: CreateAclsRequest, context: Context) -> Any:
    """Refuse each rule."""
    async for rule in context.turns.each(request.creations):
        if _is_unknown_rule(rule):
            return _refuse(context)
    refusal = AclCreationResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_AUTHORIZER)
    return CreateAclsResponse(results=[refusal] * len(request.creations))


@handles(DeleteAclsRequest)
async def delete_acls(request: DeleteAclsRequest, context: Context) -> Any:
    """Refuse each filter."""
    async for wanted in context.turns.each(request.filters):
        if _is_unknown_filter(wanted):
            return _refuse(context)
    refusal = DeleteAclsFilterResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_AUTHORIZER)
    return DeleteAclsResponse(filter_results=[refusal] * len(request.filters))


def _is_unknown_filter(wanted: DescribeAclsRequest | DeleteAclsFilter) -> bool:
    return UNKNOWN in (
        wanted.resource_type_filter,
        wanted.pattern_type_filter,
        wanted.operation,
        wanted.permission_type,
    )


def _is_unknown_rule(rule: AclCreation) -> bool:
    return UNKNOWN in (rule.resource_type, rule.resource_pattern_type, rule.operation, rule.permission_type)


def _refuse(context: Context) -> object:
    """Close the connection, as Kafka does for a request that it can't parse."""
    context.connection.refuse(f"an ACL request with an unknown type or operation ({UNKNOWN})")
    return NO_ANSWER

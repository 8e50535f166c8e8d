"""CreateAcls: refused, as in Kafka without an authorizer."""

from __future__ import annotations

from typing import Any

from walrusmq.broker.handlers.acl_checks import NO_AUTHORIZER, UNKNOWN, refuse_unknown
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_acls import (
    AclCreation,
    AclCreationResult,
    CreateAclsRequest,
    CreateAclsResponse,
)


@handles(CreateAclsRequest)
async def create_acls(request: CreateAclsRequest, context: Context) -> Any:
    """Refuse each rule."""
    async for rule in context.slicer.each(request.creations):
        if _is_unknown_rule(rule):
            return refuse_unknown(context)
    refusal = AclCreationResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_AUTHORIZER)
    return CreateAclsResponse(results=[refusal] * len(request.creations))


def _is_unknown_rule(rule: AclCreation) -> bool:
    return UNKNOWN in (rule.resource_type, rule.resource_pattern_type, rule.operation, rule.permission_type)

"""DeleteAcls: refused, as in Kafka without an authorizer."""

from __future__ import annotations

from typing import Any

from walrusmq.broker.handlers.acl_checks import NO_AUTHORIZER, is_unknown_filter, refuse_unknown
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_acls import (
    DeleteAclsFilterResult,
    DeleteAclsRequest,
    DeleteAclsResponse,
)


@handles(DeleteAclsRequest)
async def delete_acls(request: DeleteAclsRequest, context: Context) -> Any:
    """Refuse each filter."""
    async for requested in context.slicer.each(request.filters):
        if is_unknown_filter(requested):
            return refuse_unknown(context)
    refusal = DeleteAclsFilterResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_AUTHORIZER)
    return DeleteAclsResponse(filter_results=[refusal] * len(request.filters))

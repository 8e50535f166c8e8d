"""DescribeAcls: there are no rules, as in Kafka without an authorizer."""

from __future__ import annotations

from typing import Any

from walrusmq.broker.handlers.acl_checks import is_unknown_filter, refuse_unknown
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest, DescribeAclsResponse

#: Kafka's own words, which consoles show.
NOTHING_TO_DESCRIBE = "No Authorizer is configured on the broker"


@handles(DescribeAclsRequest)
def describe_acls(request: DescribeAclsRequest, context: Context) -> Any:
    """Answer that security is disabled, whatever is asked for."""
    if is_unknown_filter(request):
        return refuse_unknown(context)
    return DescribeAclsResponse(error_code=ErrorCode.SECURITY_DISABLED, error_message=NOTHING_TO_DESCRIBE)

"""DescribeAcls: the access rules that match a filter (KIP-140)."""

from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, on_cluster
from walrusmq.broker.handlers.steps.acl_checks import filter_of, is_unknown_filter, matching_acls, refuse_unknown
from walrusmq.broker.server.handling import Unanswered, handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_acls import (
    AclDescription,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)

#: Kafka's exact text, which admin UIs display.
NOTHING_TO_DESCRIBE = "No Authorizer is configured on the broker"


@handles(DescribeAclsRequest, needs=on_cluster(DESCRIBE))
async def describe_acls(request: DescribeAclsRequest, context: Context) -> DescribeAclsResponse | Unanswered:
    """List the matching rules, grouped by resource."""
    if is_unknown_filter(request):
        return refuse_unknown(context)
    if context.node.authorizer is None:
        return DescribeAclsResponse(error_code=ErrorCode.SECURITY_DISABLED, error_message=NOTHING_TO_DESCRIBE)

    try:
        wanted = filter_of(request)
    except ValueError:  # as in Kafka, a type or operation that only the client knows matches nothing
        return DescribeAclsResponse()

    resources: dict[tuple[Any, ...], DescribeAclsResource] = {}
    async for rule in context.slicer.each(await matching_acls(wanted, context)):
        pattern = rule.resource_type, rule.name, rule.pattern_type
        if pattern not in resources:
            resources[pattern] = DescribeAclsResource(
                resource_type=rule.resource_type, resource_name=rule.name, pattern_type=rule.pattern_type
            )
        resources[pattern].acls.append(
            AclDescription(
                principal=rule.principal, host=rule.host, operation=rule.operation, permission_type=rule.permission
            )
        )

    return DescribeAclsResponse(resources=list(resources.values()))

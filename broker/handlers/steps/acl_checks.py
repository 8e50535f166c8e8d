"""The checks that DescribeAcls, CreateAcls and DeleteAcls share."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import NO_RESPONSE, Unanswered
from walrusmq.protocol.acls import Acl, AclFilter, Operation, PatternType, Permission, ResourceType
from walrusmq.protocol.messages.delete_acls import DeleteAclsFilter
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest

#: Kafka's exact text, which admin UIs display.
NO_AUTHORIZER = "No Authorizer is configured."
#: The number of an unknown resource type, pattern type, operation or permission. Clients may not send it.
UNKNOWN = 0


def is_unknown_filter(requested: DescribeAclsRequest | DeleteAclsFilter) -> bool:
    """Whether the filter has an unknown type or operation."""
    return UNKNOWN in (
        requested.resource_type_filter,
        requested.pattern_type_filter,
        requested.operation,
        requested.permission_type,
    )


def refuse_unknown(context: Context) -> Unanswered:
    """Close the connection, as Kafka does for a request that it can't parse."""
    context.connection.refuse(f"an ACL request with an unknown type or operation ({UNKNOWN})")
    return NO_RESPONSE


def filter_of(requested: DescribeAclsRequest | DeleteAclsFilter) -> AclFilter:
    """The filter in a request. Raises ValueError for an undefined type, operation or permission."""
    return AclFilter(
        resource_type=ResourceType(requested.resource_type_filter),
        name=requested.resource_name_filter,
        pattern_type=PatternType(requested.pattern_type_filter),
        principal=requested.principal_filter,
        host=requested.host_filter,
        operation=Operation(requested.operation),
        permission=Permission(requested.permission_type),
    )


async def matching_acls(wanted: AclFilter, context: Context) -> list[Acl]:
    """The rules that a filter selects."""
    candidates = context.node.image.acls.candidates(wanted)
    return [rule async for rule in context.slicer.each(candidates) if wanted.matches(rule)]

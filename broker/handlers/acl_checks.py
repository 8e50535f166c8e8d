"""The checks that DescribeAcls, CreateAcls and DeleteAcls share."""

from __future__ import annotations

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.handling import NO_RESPONSE
from walrusmq.protocol.messages.delete_acls import (
    DeleteAclsFilter,
)
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest

#: Kafka's own words, which consoles show.
NO_AUTHORIZER = "No Authorizer is configured."
#: Clients may not send this type or operation. It stands for values that only a newer version knows.
UNKNOWN = 0


def is_unknown_filter(requested: DescribeAclsRequest | DeleteAclsFilter) -> bool:
    """Whether the filter has an unknown type or operation."""
    return UNKNOWN in (
        requested.resource_type_filter,
        requested.pattern_type_filter,
        requested.operation,
        requested.permission_type,
    )


def refuse_unknown(context: Context) -> object:
    """Close the connection, as Kafka does for a request that it can't parse."""
    context.connection.refuse(f"an ACL request with an unknown type or operation ({UNKNOWN})")
    return NO_RESPONSE

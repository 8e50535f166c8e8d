"""DescribeGroups: state and members of classic groups (KIP-40, KIP-1043)."""

from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.classic.group_messages import describe_group
from walrusmq.broker.groups.members import GroupState
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, GROUP, each_name
from walrusmq.broker.handlers.guards.response_sizes import ResponseSize
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.describe_groups import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
)

#: Before this version, an unknown group is reported as dead, without an error.
FIRST_VERSION_THAT_MISSES_GROUPS = 6


@handles(DescribeGroupsRequest, needs=each_name(DESCRIBE, GROUP))
async def describe_groups(request: DescribeGroupsRequest, context: Context) -> DescribeGroupsResponse:
    """Answer each group in the request's order."""
    size = ResponseSize()
    describe = _rebalances if request.only_rebalances else _describe
    groups = [describe(group_id, context, size) async for group_id in size.each(request.groups, context.slicer)]
    if request.include_authorized_operations:
        for group in groups:
            if not group.error_code:
                group.authorized_operations = context.access.operations(GROUP, group.group_id)
    return DescribeGroupsResponse(groups=groups)


def _describe(group_id: str, context: Context, size: ResponseSize) -> DescribedGroup:
    try:
        size.check()
        group = context.node.groups().group(group_id)
        response = describe_group(group) if isinstance(group, ClassicGroup) else _missing(group_id, context)
        size.grow(1 + len(response.members), sum(map(_bytes_of, response.members)))
    except KafkaError as error:
        return DescribedGroup(group_id=group_id, error_code=error.code)
    return response


def _rebalances(group_id: str, context: Context, size: ResponseSize) -> DescribedGroup:
    coordinator = context.node.groups()
    try:
        size.check()
        history = coordinator.group(group_id) and coordinator.history.of(group_id)
        last = history.last if history else []
        size.grow(
            1 + len(last),
            sum(len(rebalance.member_id) + len(rebalance.client_id) + len(rebalance.reason) for rebalance in last),
        )
    except KafkaError as error:
        return DescribedGroup(group_id=group_id, error_code=error.code)
    return DescribedGroup(group_id=group_id, rebalances=last)


def _bytes_of(member: DescribedGroupMember) -> int:
    """A member's approximate size in the response."""
    texts = len(member.member_id) + len(member.group_instance_id or "") + len(member.client_id)
    return texts + len(member.member_metadata) + len(member.member_assignment)


def _missing(group_id: str, context: Context) -> DescribedGroup:
    missing = DescribedGroup(group_id=group_id, group_state=GroupState.DEAD.value)
    if context.api_version >= FIRST_VERSION_THAT_MISSES_GROUPS:
        missing.error_code = ErrorCode.GROUP_ID_NOT_FOUND
        missing.error_message = f"Group {group_id} not found."
    return missing

"""LeaveGroup: remove a member immediately. Since version 3, a request may name several (KIP-345)."""

from walrusmq.broker.groups.causes import Cause
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, on_group
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse
from walrusmq.runtime.timing.time_slicer import batches

FIRST_VERSION_WITH_SEVERAL = 3
#: How many members are removed together, so that they cause only one rebalance.
MEMBERS_PER_REBALANCE = 1000


@handles(LeaveGroupRequest, needs=on_group(READ))
async def leave_group(request: LeaveGroupRequest, context: Context) -> LeaveGroupResponse:
    """Remove each member or report its error. The remaining members rebalance."""
    coordinator = context.node.groups()
    context.connection.activity.note_leave(request.group_id)

    try:
        if context.api_version < FIRST_VERSION_WITH_SEVERAL:
            (code,) = await coordinator.remove_members(request.group_id, [(request.member_id, None)])
            return LeaveGroupResponse(error_code=code)

        members = []
        async for leaving in context.slicer.each(batches(request.members, MEMBERS_PER_REBALANCE)):
            identities = [(member.member_id, member.group_instance_id) for member in leaving]
            for member in leaving:
                coordinator.history.explain(request.group_id, member.member_id, member.reason, Cause.LEFT)

            codes = await coordinator.remove_members(request.group_id, identities)
            members += [
                MemberResponse(member_id=member_id, group_instance_id=instance_id, error_code=code)
                for (member_id, instance_id), code in zip(identities, codes, strict=True)
            ]
    except KafkaError as error:
        return LeaveGroupResponse(error_code=error.code)

    return LeaveGroupResponse(members=members)

"""SyncGroup: the leader submits the assignments, and each member gets its own."""

from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.consumer import classic_requests
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, on_group
from walrusmq.broker.handlers.steps.removed_members import sync_alone
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from walrusmq.runtime.timing.waits import Deferred

#: From this version on, a member must state the protocol that it expects (KIP-559).
FIRST_VERSION_WITH_PROTOCOL = 5


@handles(SyncGroupRequest, needs=on_group(READ))
def sync_group(request: SyncGroupRequest, context: Context) -> SyncGroupResponse | Deferred:
    """Answer once the assignments are stored."""
    coordinator = context.node.groups()
    is_named = request.protocol_type is not None and request.protocol_name is not None
    if context.api_version >= FIRST_VERSION_WITH_PROTOCOL and not is_named:
        return SyncGroupResponse(error_code=ErrorCode.INCONSISTENT_GROUP_PROTOCOL)

    try:
        group = coordinator.group_of_members(request.group_id)
    except KafkaError as error:
        return SyncGroupResponse(error_code=error.code)
    if coordinator.was_removed_by_reset(request.group_id, request.member_id):
        return sync_alone(request)
    if not isinstance(group, ClassicGroup | ConsumerGroup):
        return SyncGroupResponse(error_code=ErrorCode.UNKNOWN_MEMBER_ID)

    response = coordinator.waiting(group.group_id, SyncGroupResponse(error_code=ErrorCode.NOT_COORDINATOR))
    if isinstance(group, ConsumerGroup):
        classic_requests.sync(group, request, response, coordinator.now_ms())
    else:
        group.sync(request, response, coordinator.now_ms())
    coordinator.run_effects(group)
    return response

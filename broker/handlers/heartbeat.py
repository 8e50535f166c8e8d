"""Heartbeat: keep a group member's session alive."""

from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.consumer import classic_requests
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, on_group
from walrusmq.broker.handlers.steps.removed_members import code_for_heartbeat
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import CoordinatorLoadInProgress, ErrorCode, KafkaError
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from walrusmq.runtime.timing.waits import Deferred


@handles(HeartbeatRequest, needs=on_group(READ))
def heartbeat(request: HeartbeatRequest, context: Context) -> HeartbeatResponse | Deferred:
    """Extend the session, or say what the member must do instead."""
    try:
        return _beat(request, context)
    except CoordinatorLoadInProgress:
        # As in Kafka, succeed while the group loads. All sessions start afresh afterwards.
        return HeartbeatResponse()
    except KafkaError as error:
        return HeartbeatResponse(error_code=error.code)


def _beat(request: HeartbeatRequest, context: Context) -> HeartbeatResponse | Deferred:
    coordinator = context.node.groups()
    group = coordinator.group_of_members(request.group_id)
    context.connection.activity.note_group(request.group_id)
    if coordinator.was_removed_by_reset(request.group_id, request.member_id):
        return HeartbeatResponse(error_code=code_for_heartbeat(request, context))

    if isinstance(group, ClassicGroup):
        group.heartbeat(request.member_id, request.group_instance_id, request.generation_id, coordinator.now_ms())
        coordinator.run_effects(group)
        return HeartbeatResponse()

    if not isinstance(group, ConsumerGroup):
        return HeartbeatResponse(error_code=ErrorCode.UNKNOWN_MEMBER_ID)
    response = coordinator.waiting(group.group_id, HeartbeatResponse(error_code=ErrorCode.NOT_COORDINATOR))
    classic_requests.heartbeat(group, request, response, coordinator.now_ms())
    coordinator.run_effects(group)
    return response

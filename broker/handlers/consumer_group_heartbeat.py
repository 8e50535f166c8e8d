"""ConsumerGroupHeartbeat: a member joins, stays in or leaves its group, and learns its partitions (KIP-848)."""

from walrusmq.broker.groups.assigned.consumer_members import JOIN_EPOCH
from walrusmq.broker.groups.assigned.subscriptions import Viewer
from walrusmq.broker.groups.consumer import consumer_requests
from walrusmq.broker.groups.consumer.consumer_requests import Client, check_heartbeat, refused_heartbeat
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, READ, TOPIC, on_group
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import FencedMemberEpoch, KafkaError, NotCoordinator
from walrusmq.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
)

#: From this version on, a member chooses its own id (KIP-1082).
FIRST_VERSION_WITH_OWN_IDS = 1


@handles(ConsumerGroupHeartbeatRequest, needs=on_group(READ))
async def consumer_group_heartbeat(
    request: ConsumerGroupHeartbeatRequest, context: Context
) -> ConsumerGroupHeartbeatResponse:
    """Answer once the member's changes are stored. A heartbeat never waits for other members."""
    coordinator = context.node.groups()
    client_host = f"/{context.connection.client_host}"
    is_joining = request.member_epoch == JOIN_EPOCH
    if is_joining and not request.member_id and context.api_version < FIRST_VERSION_WITH_OWN_IDS:
        request.member_id = coordinator.new_member_id("consumer")
    try:
        check_heartbeat(request, coordinator.rules.assignors)
        async for name in context.slicer.each(request.subscribed_topic_names or ()):
            context.access.require(DESCRIBE, TOPIC, name)
        await coordinator.wait_for_load(request.group_id)
        if is_joining:
            group = coordinator.shard(request.group_id).consumer_group_to_join(request.group_id, client_host)
        else:
            group = coordinator.consumer_group(request.group_id)
    except KafkaError as error:
        return refused_heartbeat(error)

    if request.member_epoch > JOIN_EPOCH and coordinator.was_removed_by_reset(group.group_id, request.member_id):
        # After UNKNOWN_MEMBER_ID, @platformatic/kafka would repeat its heartbeat forever.
        return refused_heartbeat(FencedMemberEpoch(f"group {group.group_id} has been reset"))

    activity = context.connection.activity
    if request.member_epoch < JOIN_EPOCH:
        activity.note_leave(group.group_id)
    else:
        activity.note_group(group.group_id)
    if is_joining and activity.comes_back_to(group.group_id):
        coordinator.history.explain_return(group.group_id, request.member_id)

    dropped = refused_heartbeat(NotCoordinator("this node no longer coordinates the group"))
    to = coordinator.waiting(group.group_id, dropped)
    viewer = context.access.identity and Viewer(*context.access.identity)
    client = Client(context.client_id or "", client_host, viewer, context.connection)
    consumer_requests.heartbeat(group, request, client, to, coordinator.now_ms())
    coordinator.run_effects(group)
    response: ConsumerGroupHeartbeatResponse = await to.wait()
    return response

"""ShareGroupHeartbeat: a member joins, stays in or leaves its share group, and learns its partitions (KIP-932)."""

from walrusmq.broker.groups.assigned.consumer_members import JOIN_EPOCH
from walrusmq.broker.groups.consumer.consumer_requests import Client
from walrusmq.broker.groups.share import share_requests
from walrusmq.broker.groups.share.share_requests import check_heartbeat, refused_heartbeat
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, READ, TOPIC, on_group
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError, NotCoordinator
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse


@handles(ShareGroupHeartbeatRequest, needs=on_group(READ))
async def share_group_heartbeat(request: ShareGroupHeartbeatRequest, context: Context) -> ShareGroupHeartbeatResponse:
    """Answer once the member's changes are stored. The first response already has its assignment."""
    coordinator = context.node.groups()
    client_host = f"/{context.connection.client_host}"
    try:
        check_heartbeat(request)
        async for name in context.slicer.each(request.subscribed_topic_names or ()):
            context.access.require(DESCRIBE, TOPIC, name)

        await coordinator.wait_for_load(request.group_id)
        if request.member_epoch == JOIN_EPOCH:
            group = coordinator.shard(request.group_id).share_group_to_join(request.group_id, client_host)
        else:
            group = coordinator.shares.group(request.group_id)
    except KafkaError as error:
        return refused_heartbeat(error)

    context.connection.activity.note_group(group.group_id)
    dropped = refused_heartbeat(NotCoordinator("this node no longer coordinates the group"))
    to = coordinator.waiting(group.group_id, dropped)
    client = Client(context.client_id or "", client_host, None)
    share_requests.heartbeat(group, request, client, to, coordinator.now_ms())
    coordinator.run_effects(group)
    response: ShareGroupHeartbeatResponse = await to.wait()
    return response

"""ListGroups: the groups that this node coordinates (KIP-518, KIP-848)."""

from walrusmq.broker.coordination.listing import ShardListing
from walrusmq.broker.groups.shard import GroupShard
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import CLUSTER, DESCRIBE, GROUP, in_handler
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.list_groups import (
    NOT_IDLE,
    NOT_STATED,
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
)


@handles(ListGroupsRequest, needs=in_handler("DESCRIBE on the cluster, or else on each group that is listed"))
async def list_groups(request: ListGroupsRequest, context: Context) -> ListGroupsResponse:
    """List the groups that match both filters, ignoring case."""
    states = {state.lower() async for state in context.slicer.each(request.states_filter)}
    types = {group_type.lower() async for group_type in context.slicer.each(request.types_filter)}

    allows = context.access.allows
    listing = ShardListing(context.node.groups().shards)
    response = ListGroupsResponse()
    try:
        context.node.failovers.check_listable(OFFSETS_TOPIC)
        async for shard in listing:
            response.groups += [
                ListedGroup(
                    group_id=group.group_id,
                    protocol_type=group.protocol_type or "",
                    group_state=group.state.value,
                    group_type=group.group_type,
                    idle_ms=_idle_ms(shard, group.group_id, context) if request.include_idle_times else NOT_STATED,
                )
                async for group in context.slicer.each(list(shard.groups.values()))
                if allows(DESCRIBE, CLUSTER) or allows(DESCRIBE, GROUP, group.group_id)
                if (not states or group.state.value.lower() in states) and (not types or group.group_type in types)
            ]
    except KafkaError as error:
        return ListGroupsResponse(error_code=error.code)

    if request.include_shards:
        response.shards = listing.covered
    return response


def _idle_ms(shard: GroupShard, group_id: str, context: Context) -> int:
    since_ms = shard.unused_since_ms(group_id)
    return NOT_IDLE if since_ms is None else max(0, context.node.clock.now_ms() - since_ms)

"""UnregisterBroker: a node leaves the cluster for good (KIP-500)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, on_cluster
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse


@handles(UnregisterBrokerRequest, needs=on_cluster(ALTER))
async def unregister_broker(request: UnregisterBrokerRequest, context: Context) -> UnregisterBrokerResponse:
    """Remove a node, even a live one. It also loses its vote, because a node is both broker and controller."""
    code, message = await context.node.cluster.remove_node(request.broker_id, loses_records=request.loses_records)
    return UnregisterBrokerResponse(error_code=code, error_message=message)

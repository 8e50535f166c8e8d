"""Asks any node about its clients, on behalf of a user."""

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.protocol.errors import BrokerNotAvailable
from walrusmq.protocol.messages.clients import ClientQuery, ClientReport
from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest, DescribeClientsResponse

TIMEOUT_MS = 5000
"""How long another node may take to list a page of its clients."""


async def client_report(node: Services, query: ClientQuery, user: Client) -> ClientReport:
    """The answer of the node that the query names. Raises KafkaError, TransportError."""
    if query.node_id != node.me.node_id and not node.image.is_live(query.node_id):
        raise BrokerNotAvailable(f"node {query.node_id} isn't live")

    request = DescribeClientsRequest(query=query, principal=user.principal, host=user.host)
    response: DescribeClientsResponse = await node.cluster.call(
        query.node_id, request, TIMEOUT_MS, node.diagnostics.describe_clients
    )
    return response.report

"""The admin client's requests for seeing who does what: a group's rebalances, and the nodes' clients."""

import asyncio
from typing import Any, NamedTuple

from walrusmq.client.admin.descriptions import ClientDescription, Rebalance, Writing
from walrusmq.client.admin.nodes import SERVING, find_details
from walrusmq.client.errors import NEEDS_WALRUSMQ, BrokerError, check, the_one
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.acls import full_principal
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.clients import NO_NODE, ClientConnection, ClientQuery, ClientReport
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest, DescribeClusterResponse
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest

MAX_FILTER_LENGTH = 1000


class Rates(NamedTuple):
    """A connection's traffic of the last seconds. Each is None if its node is too old to measure it."""

    requests_per_s: float | None
    received_bytes_per_s: float | None
    sent_bytes_per_s: float | None


async def list_rebalances(cluster: Cluster, group: str) -> list[Rebalance]:
    """See `Admin.list_rebalances`."""
    response = await cluster.ask_coordinator(
        group,
        DescribeGroupsRequest(groups=[group], only_rebalances=True),
        lambda answer: [result.error_code for result in answer.groups],
    )
    found = the_one(response.groups, f"group {group}")
    if found.error_code != ErrorCode.GROUP_ID_NOT_FOUND:
        check(found.error_code, f"group {group}", found.error_message)
    return [
        Rebalance(
            rebalance.time_ms,
            rebalance.reason,
            rebalance.member_id or None,
            rebalance.client_id,
            rebalance.client_host,
            rebalance.members,
        )
        for rebalance in found.rebalances
    ]


async def find_connections(
    admin: Any, *, topic: str | None, group: str | None, user: str | None, node: int | None
) -> list[tuple[ClientDescription, Rates]]:
    """Like `Admin.list_clients`, but with each connection's rates."""
    if any(text is not None and not 0 < len(text) <= MAX_FILTER_LENGTH for text in (topic, group, user)):
        raise ValueError(f"a filter must have 1 to {MAX_FILTER_LENGTH} characters")

    async def of_node(node_id: int) -> list[tuple[ClientDescription, Rates]]:
        query = ClientQuery(node_id=node_id, topic=topic or "", group=group or "")
        query.principal = full_principal(user) if user else ""
        found = []
        while True:
            report = await ask_about_clients(admin, query)
            found += [(_describe_client(node_id, connection), _rates(connection)) for connection in report.connections]
            if report.next_after <= query.after:
                return found
            query.after = report.next_after

    nodes = await serving_nodes(admin) if node is None else [node]
    return [client for found in await asyncio.gather(*map(of_node, nodes)) for client in found]


async def serving_nodes(admin: Any) -> list[int]:
    """The ids of the nodes that have clients. Unlike the metadata, this also names the nodes behind a gateway."""
    return [node.node_id for node in await find_details(admin._cluster, "listing clients") if node.state in SERVING]


async def find_troubles(admin: Any, node: int) -> ClientReport:
    """What a node has noticed about its clients, for the rules in `walrusmq.findings`."""
    return await ask_about_clients(admin, ClientQuery(node_id=node, troubles=True))


async def ask_about_clients(admin: Any, query: ClientQuery) -> ClientReport:
    """Ask a node itself, or through another if it isn't in the metadata. Raises a ClientError."""
    cluster = admin._cluster
    what = f"listing the clients of node {query.node_id}"
    request = DescribeClusterRequest(clients=query)
    is_listed = query.node_id in cluster.metadata.nodes
    response: DescribeClusterResponse = await (
        cluster.ask_node(query.node_id, request) if is_listed else cluster.ask(request)
    )
    check(response.error_code, what, response.error_message)
    if response.clients.node_id == NO_NODE:
        raise BrokerError(ErrorCode.UNSUPPORTED_VERSION, what, NEEDS_WALRUSMQ)
    return response.clients


def _rates(found: ClientConnection) -> Rates:
    rates = found.requests_per_s, found.received_bytes_per_s, found.sent_bytes_per_s
    return Rates(*(None if rate < 0 else rate for rate in rates))


def _describe_client(node_id: int, found: ClientConnection) -> ClientDescription:
    return ClientDescription(
        node=node_id,
        address=found.address,
        user=found.principal,
        client_id=found.client_id,
        library=found.software or None,
        version=found.software_version or None,
        age_ms=found.age_ms,
        idle_ms=found.idle_ms,
        writes=tuple(
            Writing(topic.name, topic.acks, topic.is_idempotent, topic.is_transactional) for topic in found.writes
        ),
        reads=tuple(found.reads),
        groups=tuple(found.groups),
        has_more=found.has_more,
    )

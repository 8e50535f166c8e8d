"""``walrusmq nodes``: show the nodes of a cluster, their state, and what they hold."""

import json
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option
from walrusmq.cli.output.explanations import refusal
from walrusmq.cli.output.tables import show_table, size_text
from walrusmq.cli.parsing.commands import Failed, command, json_option, tell
from walrusmq.client.errors import ConnectError
from walrusmq.client.servers import Servers
from walrusmq.findings.cluster import outage, shortage
from walrusmq.findings.placement import shares, still_to_move, to_move
from walrusmq.protocol.messages.describe_cluster import (
    UNKNOWN,
    DescribeClusterRequest,
    DescribeClusterResponse,
    NodeDetails,
    ReplicaDetails,
)
from walrusmq.runtime.network.address import address_text

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

VERSION = 0
"""The version of DescribeCluster to send. All brokers support it, and it can carry our tagged fields."""
NOT_KNOWN = "-"
HEADINGS = (
    "ID",
    "ROLE",
    "STATE",
    "HEARD",
    "CLIENTS",
    "NODES",
    "VERSION",
    "LEADS",
    "OFFSETS",
    "DISK",
    "COPIES",
    "SHARE",
    "RACK",
)


@command("nodes")
@bootstrap_option
@json_option
async def nodes(bootstrap: Servers, as_json: bool) -> None:
    """Show the nodes of a cluster, and what they hold.

    \b
    HEARD             the time since the node's last heartbeat
    LEADS             the open segments that it leads
    OFFSETS and DISK  the size of all its copies of segments
    COPIES            how many segments it has a copy of
    SHARE             its part of all open segments, as a leader or a follower

    Missing replicas, and what is still to move, are reported below the table.
    """
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        cluster = await described(admin)
    if as_json:
        click.echo(json.dumps(_as_json(cluster), indent=2))
    else:
        show_table(HEADINGS, [_row(node, cluster) for node in cluster.details])
    lacks = [] if as_json else filter(None, [outage(cluster.copies), shortage(cluster.copies), still_to_move(cluster)])
    for problem in (*cluster.problems, *lacks):
        tell(f"walrusmq nodes: {problem}", err=True)


async def described(admin: Admin) -> DescribeClusterResponse:
    """Describe any cluster, as far as its brokers allow. Raises Failed."""
    cluster = await _ask_for_details(admin, DescribeClusterRequest(include_details=True, include_copies=True))
    if cluster.details:
        return cluster

    brokers = [(broker.broker_id, broker.host, broker.port) for broker in cluster.brokers]
    if not brokers:
        plain = await admin.describe_cluster()
        cluster.cluster_id = plain.cluster_id or ""
        brokers = [node[:3] for node in plain.nodes]

    cluster.details = [
        NodeDetails(node_id=number, host=host, port=port, state="live") for number, host, port in brokers
    ]
    cluster.controller_id = UNKNOWN  # Kafka names a random broker
    return cluster


async def walrusmq_nodes(admin: Admin, asked: int | None = None) -> dict[int, NodeDetails]:
    """The nodes of `walrusmq_cluster`, by id."""
    return {node.node_id: node for node in (await walrusmq_cluster(admin, asked)).details}


async def walrusmq_cluster(
    admin: Admin, asked: int | None = None, request: DescribeClusterRequest | None = None
) -> DescribeClusterResponse:
    """The cluster as reported by node ``asked``, or by any node if that is None. Raises Failed unless it is WalrusMQ.

    Each command that needs WalrusMQ calls this first, because its requests mean something else to Kafka. There,
    removing a node unregisters a live broker, and a rollover cancels a reassignment.

    A ``request`` must ask for the details, and may ask for more.
    """
    cluster = await _ask_for_details(admin, request or DescribeClusterRequest(include_details=True), asked)
    if not cluster.details:
        raise Failed("this command needs WalrusMQ, and the broker is another kind, such as Kafka: use that one's tools")
    return cluster


async def _ask_for_details(
    admin: Admin, request: DescribeClusterRequest, asked: int | None = None
) -> DescribeClusterResponse:
    """Send DescribeCluster.

    Only WalrusMQ fills in ``details``. The response is empty if the broker doesn't support the request.
    """
    try:
        cluster: DescribeClusterResponse = await admin.ask(request, node=asked, version=VERSION)
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return DescribeClusterResponse()
    if cluster.error_code:
        raise Failed(refusal(cluster.error_code, "describing the cluster", cluster.error_message))
    return cluster


def _as_json(cluster: DescribeClusterResponse) -> dict[str, Any]:
    partitions, size_bytes = to_move(cluster)
    return {
        "cluster_id": cluster.cluster_id,
        "controller_id": _drop_unknown(cluster.controller_id),
        "nodes": [_node_as_json(node, cluster) for node in cluster.details],
        "problems": cluster.problems,
        "feature_level": _drop_unknown(cluster.copies.feature_level),
        "copies": None if cluster.copies.feature_level == UNKNOWN else _replicas_as_json(cluster.copies),
        "to_move": {"partitions": partitions, "bytes": size_bytes},
    }


def _replicas_as_json(counts: ReplicaDetails) -> dict[str, int]:
    return {
        "partitions_without_leader": counts.partitions_without_leader,
        "partitions_under_min_isr": counts.partitions_under_min_insync,
        "under_replicated_partitions": counts.under_replicated_partitions,
        "unreadable_segments": counts.unreadable_segments,
        "under_replicated_segments": counts.under_replicated_segments,
        "repair_bytes": counts.repair_bytes,
    }


def _node_as_json(node: NodeDetails, cluster: DescribeClusterResponse) -> dict[str, Any]:
    return {
        "node_id": node.node_id,
        "listen": _address(node.host, node.port),
        "internal_listen": _address(node.internal_host, node.internal_port),
        "is_voter": node.is_voter,
        "is_controller": node.node_id == cluster.controller_id,
        "state": node.state,
        "session_age_ms": _drop_unknown(node.session_age_ms),
        "version": node.version or None,
        "segments_led": _drop_unknown(node.segments_led),
        "entries": _drop_unknown(node.entries),
        "disk_bytes": _drop_unknown(node.size_bytes),
        "copies": _drop_unknown(node.copies),
        "rack": node.rack or None,
        "share": shares(cluster).get(node.node_id),
    }


def _row(node: NodeDetails, cluster: DescribeClusterResponse) -> tuple[str, ...]:
    share = shares(cluster).get(node.node_id)
    return (
        str(node.node_id),
        _role(node, cluster.controller_id),
        node.state,
        _age(node.session_age_ms),
        _address(node.host, node.port) or NOT_KNOWN,
        _address(node.internal_host, node.internal_port) or NOT_KNOWN,
        node.version or NOT_KNOWN,
        _count(node.segments_led),
        _count(node.entries),
        NOT_KNOWN if node.size_bytes == UNKNOWN else size_text(node.size_bytes),
        _count(node.copies),
        NOT_KNOWN if share is None else f"{share:.0%}",
        node.rack or NOT_KNOWN,
    )


def _role(node: NodeDetails, controller_id: int) -> str:
    if node.node_id == controller_id:
        return "controller"
    if not node.internal_host:
        return NOT_KNOWN
    return "voter" if node.is_voter else "learner"


def _drop_unknown(number: int) -> int | None:
    return None if number == UNKNOWN else number


def _address(host: str, port: int) -> str | None:
    return address_text(host, port) if host else None


def _age(age_ms: int) -> str:
    return NOT_KNOWN if age_ms == UNKNOWN else f"{age_ms / 1000:.1f} s"


def _count(number: int) -> str:
    return NOT_KNOWN if number == UNKNOWN else str(number)

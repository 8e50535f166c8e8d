"""What nodes report about themselves and their cluster, for our own commands. This isn't public API.

The rules in `walrusmq.findings` read these reports. Each function asks once, and raises a ClientError.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.nodes import check_details
from walrusmq.client.errors import ConnectError, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.clients import GroupOutlook
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest
from walrusmq.protocol.messages.describe_cluster import (
    UNKNOWN,
    DescribeClusterRequest,
    DescribeClusterResponse,
    NodeDetails,
)
from walrusmq.protocol.messages.describe_log_dirs import DescribableLogDirTopic, DescribeLogDirsRequest

DESCRIBING = "describing the cluster"
ANY = 1
"""Kafka's code for "match anything" in an ACL filter."""


class NodeState(NamedTuple):
    """A node of a cluster, live or not. ``host`` is empty until it has registered."""

    node_id: int
    host: str
    state: str


class Folder(NamedTuple):
    """A data folder of a node, with the bytes of the partitions that were asked for."""

    path: str
    usable_bytes: int
    total_bytes: int
    sizes: dict[TopicPartition, int]
    has_failed: bool


async def describe_any_cluster(admin: Admin) -> DescribeClusterResponse:
    """The nodes and the counts of replicas, as far as this kind of broker tells them."""
    cluster = await _ask(admin, DescribeClusterRequest(include_details=True, include_copies=True))
    check(cluster.error_code, DESCRIBING, cluster.error_message)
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


async def describe_walrusmq(
    admin: Admin,
    *,
    asked: int | None = None,
    with_copies: bool = False,
    with_settings: bool = False,
    removed: Sequence[int] = (),
) -> DescribeClusterResponse:
    """The cluster as node ``asked`` or any node sees it, and what the loss of the ``removed`` nodes would do.

    Raises BrokerError unless the broker is WalrusMQ.
    """
    request = DescribeClusterRequest(
        include_details=True, include_copies=with_copies, explains_settings=with_settings, removed_nodes=list(removed)
    )
    cluster = await _ask(admin, request, asked)
    check_details(cluster, DESCRIBING)
    return cluster


async def find_states(admin: Admin, asked: int | None = None) -> dict[int, NodeState]:
    """The nodes of `describe_walrusmq`, by id."""
    nodes = (await describe_walrusmq(admin, asked=asked)).details
    return {node.node_id: NodeState(node.node_id, node.host, node.state) for node in nodes}


async def count_voters(admin: Admin) -> int:
    """0 until the cluster has formed."""
    return sum(node.is_voter for node in (await _ask(admin, DescribeClusterRequest(include_details=True))).details)


async def examine(admin: Admin, node: int, *, probes_disk: bool = False) -> DescribeClusterResponse:
    """What a node says about itself. Other brokers say nothing."""
    return await _ask(admin, DescribeClusterRequest(include_details=True, examines_node=probes_disk), node)


async def diagnose(admin: Admin, examined: list[int]) -> DescribeClusterResponse:
    """The warnings that only nodes can find, except for those that `examine` has shown of these nodes."""
    request = DescribeClusterRequest(diagnoses=True, examined_nodes=examined, explains_settings=True)
    return await admin.ask(request, node=examined[0] if examined else None)


async def judge_group(admin: Admin, group: str) -> GroupOutlook:
    """Where a group's lag is heading. Other brokers ignore the question, so the outlook stays empty."""
    response = await _ask(admin, DescribeClusterRequest(outlook_of=group))
    check(response.error_code, f"group {group}", response.error_message)
    return response.outlook


async def _ask(admin: Admin, request: DescribeClusterRequest, node: int | None = None) -> DescribeClusterResponse:
    """The response is empty if the broker lacks the request. Version 0 can carry all our tagged fields."""
    try:
        return await admin.ask(request, node=node, version=0)
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return DescribeClusterResponse()


async def find_folders(admin: Admin, node: int, partitions: Mapping[str, list[int]] | None) -> list[Folder]:
    """A node's data folders, with the sizes of these partitions, or of all."""
    request = DescribeLogDirsRequest(topics=None)
    if partitions is not None:
        request.topics = [DescribableLogDirTopic(topic=name, partitions=some) for name, some in partitions.items()]
    response = await admin.ask(request, node=node)

    folders = []
    for found in response.results:
        sizes = {
            TopicPartition(topic.name, part.partition_index): part.partition_size
            for topic in found.topics
            for part in topic.partitions
        }
        has_failed = bool(response.error_code or found.error_code)
        folders.append(Folder(found.log_dir, found.usable_bytes, found.total_bytes, sizes, has_failed))
    return folders


async def enforces_acls(admin: Admin, node: int) -> bool:
    """Whether a node has an authorizer."""
    no_rules = DescribeAclsRequest(
        resource_type_filter=ANY,
        resource_name_filter=None,
        pattern_type_filter=ANY,
        principal_filter="",
        host_filter=None,
        operation=ANY,
        permission_type=ANY,
    )
    return (await admin.ask(no_rules, node=node)).error_code != ErrorCode.SECURITY_DISABLED

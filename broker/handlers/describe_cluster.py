"""DescribeCluster: the nodes of the cluster, for admin clients (KIP-700, KIP-919)."""

from walrusmq.broker.handlers.cluster_view.addresses import address_of, controller_for_clients, node_addresses
from walrusmq.broker.handlers.cluster_view.replica_details import add_replicas, count_and_survey
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import (
    CLUSTER,
    DESCRIBE,
    GROUP,
    NOT_ASKED_FOR,
    cluster_operations,
    in_handler,
)
from walrusmq.broker.metadata import differences
from walrusmq.broker.metadata.value_changes import removal_effects
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.broker.server.handling import Outcome, handles
from walrusmq.findings.finding import to_wire
from walrusmq.protocol.errors import (
    ErrorCode,
    KafkaError,
    MismatchedEndpointType,
    UnsupportedEndpointType,
)
from walrusmq.protocol.messages.clients import NO_NODE, ClientQuery
from walrusmq.protocol.messages.describe_cluster import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
    ReplicaDetails,
    ReportedWarning,
)

BROKERS = 1
CONTROLLERS = 2


@handles(DescribeClusterRequest, needs=in_handler("DESCRIBE on the cluster, for its details and authorized operations"))
def describe_cluster(request: DescribeClusterRequest, context: Context) -> Outcome:
    """Describe the nodes as brokers. Unlike in Kafka, there are no controller endpoints for clients.

    Only our own tools ask for details. The details name the real controller and need requests to other nodes, so the
    handler then returns a coroutine.
    """
    response = _build_response(request, context)
    if (request.explains_settings or request.removed_nodes) and not response.error_code:
        _explain_settings(request, response, context)

    if request.clients.node_id != NO_NODE and not response.error_code:
        return _with_clients(request.clients, response, context)
    if request.diagnoses and not response.error_code:
        return _with_warnings(request, response, context)
    if request.outlook_of and not response.error_code:
        return _with_outlook(request.outlook_of, response, context)
    if request.include_details and not response.error_code:
        return _with_details(request, response, context)
    return response


def _explain_settings(request: DescribeClusterRequest, response: DescribeClusterResponse, context: Context) -> None:
    node = context.node
    if request.explains_settings:
        unstated = differences.values_without_live_node(node.me.node_id, node.image, node.settings)
        response.unstated_values = to_wire(unstated)
        response.run_time_values = [
            ReportedWarning(what=finding.what, advice=finding.advice)
            for finding in differences.run_time_values(node.image, node.settings)
        ]

    if removed := sorted(node.image.nodes.keys() & request.removed_nodes):
        response.removal_effects = to_wire(removal_effects(node.image, removed))


async def _with_clients(
    query: ClientQuery, response: DescribeClusterResponse, context: Context
) -> DescribeClusterResponse:
    from walrusmq.broker.handlers.cluster_view.client_reports import client_report
    from walrusmq.consensus.transport.errors import TransportError

    try:
        response.clients = await client_report(context.node, query, _user(context))
    except (KafkaError, TransportError) as error:
        response.error_code = error.code if isinstance(error, KafkaError) else ErrorCode.BROKER_NOT_AVAILABLE
        response.error_message = str(error)
    return response


async def _with_warnings(
    request: DescribeClusterRequest, response: DescribeClusterResponse, context: Context
) -> DescribeClusterResponse:
    # A gateway's client has examined this node, whatever id the gateway has given it.
    examined = [context.node.me.node_id] if context.only_broker() else request.examined_nodes

    response.warnings = await context.node.diagnostics.diagnose(_user(context), examined)
    response.is_diagnosed = True
    return response


async def _with_outlook(group: str, response: DescribeClusterResponse, context: Context) -> DescribeClusterResponse:
    response.outlook = await context.node.diagnostics.find_outlook(_user(context), group)
    return response


def _user(context: Context) -> Client:
    return Client(context.connection.principal, context.connection.client_host)


async def _with_details(
    request: DescribeClusterRequest, response: DescribeClusterResponse, context: Context
) -> DescribeClusterResponse:
    if request.examines_node:
        await context.node.disk.examine()
        response.node_problems = context.node.diagnostics.problems()
        response.set_aside_count = context.node.diagnostics.count_set_aside()

    response.controller_id = context.node.proposer.controller_id
    described = await context.node.cluster.describe_nodes(lambda node_id: address_of(node_id, context))
    response.details, response.problems = described
    if request.include_copies:
        await _add_replicas(response, context)

    response.store_problems = context.node.diagnostics.store_problems()
    response.unstored_age_ms = await context.node.diagnostics.measure_unstored_age_ms()
    response.port_security = context.node.diagnostics.describe_ports()
    response.clock_ms = context.node.clock.now_ms()
    return response


async def _add_replicas(response: DescribeClusterResponse, context: Context) -> None:
    node = context.node
    counts, survey = await node.shared_work.outcome(
        ReplicaDetails, lambda: node.slicer.run(count_and_survey(node.image, node.led.log_config))
    )
    await add_replicas(response, counts, survey, node, context.access)


def _build_response(request: DescribeClusterRequest, context: Context) -> DescribeClusterResponse:
    try:
        _check_endpoint_type(request.endpoint_type)
        is_about_settings = request.explains_settings or request.removed_nodes
        if request.include_details or request.diagnoses or is_about_settings or request.clients.node_id != NO_NODE:
            context.access.require(DESCRIBE, CLUSTER)
        if request.outlook_of:
            context.access.require(DESCRIBE, GROUP, request.outlook_of)
    except KafkaError as error:
        return DescribeClusterResponse(error_code=error.code, error_message=str(error))

    addresses = node_addresses(context)
    controller_id = controller_for_clients(context, addresses)
    brokers = [
        DescribeClusterBroker(broker_id=address.node_id, host=address.host, port=address.port, rack=address.rack)
        for address in addresses
    ]
    if request.include_fenced_brokers and not context.only_broker():
        brokers += _list_fenced_brokers(context)

    operations = cluster_operations(context) if request.include_cluster_authorized_operations else NOT_ASKED_FOR
    return DescribeClusterResponse(
        cluster_id=context.node.me.cluster_id,
        controller_id=controller_id,
        brokers=brokers,
        cluster_authorized_operations=operations,
    )


def _list_fenced_brokers(context: Context) -> list[DescribeClusterBroker]:
    """The nodes that aren't live, reported as fenced brokers (KIP-1073)."""
    fenced = []
    for node in context.node.image.nodes.values():
        address = address_of(node.id, context)
        if address is not None and not node.is_live:
            host, port = address
            fenced.append(
                DescribeClusterBroker(broker_id=node.id, host=host, port=port, rack=node.rack, is_fenced=True)
            )
    return fenced


def _check_endpoint_type(endpoint_type: int) -> None:
    if endpoint_type == CONTROLLERS:
        raise MismatchedEndpointType("this address is for clients of brokers, and the request asks for controllers")
    if endpoint_type != BROKERS:
        raise UnsupportedEndpointType(f"unknown endpoint type {endpoint_type}: use {BROKERS} for brokers")

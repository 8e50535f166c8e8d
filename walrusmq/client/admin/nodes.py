"""The admin client's requests about nodes: their details, their settings and their removal."""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from walrusmq.client.configs import BROKER, alter_request
from walrusmq.client.errors import NEEDS_WALRUSMQ, BrokerError, ConnectError, check, the_one
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest, DescribeClusterResponse, NodeDetails
from walrusmq.protocol.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse

SERVING = ("live", "draining")
"""The states of the nodes that have clients."""
REMOVAL_ANSWER_S = 30
"""How long a node may take to answer one request for a removal."""
REMOVAL_POLL_S = 1.0
"""How often to ask for the progress of a removal."""


async def find_details(cluster: Cluster, what: str) -> list[NodeDetails]:
    """All nodes, also behind a gateway. Raises BrokerError unless the broker is WalrusMQ.

    So it also guards the requests that mean something else to Kafka. There, removing a node unregisters a live broker,
    and a rollover cancels a reassignment.
    """
    request = DescribeClusterRequest(include_details=True)
    response = await cluster.retry(what, lambda: cluster.ask(request))
    check_details(response, what)
    return response.details


def check_details(response: DescribeClusterResponse, what: str) -> None:
    """Raise BrokerError unless the response has the details that only WalrusMQ sends."""
    check(response.error_code, what, response.error_message)
    if not response.details:
        raise BrokerError(ErrorCode.UNSUPPORTED_VERSION, what, NEEDS_WALRUSMQ)


async def alter_configs(cluster: Cluster, configs: Mapping[str, str | None], node: int | None) -> None:
    """See `Admin.alter_node_configs`."""
    what = "changing the setting"
    request = alter_request(BROKER, "" if node is None else str(node), configs)

    if node is not None:
        await cluster.retry(what, lambda: cluster.refresh(()))

    if node is None or len(cluster.metadata.nodes) == 1:  # the only broker may be a gateway, which forwards it
        response = await cluster.ask(request, version=0)
    else:
        response = await cluster.ask_node(node, request, version=0)

    outcome = the_one(response.responses, what)
    check(outcome.error_code, what, outcome.error_message)


async def remove(
    cluster: Cluster, node: int, *, lose_records: bool, on_progress: Callable[[str], object] | None
) -> None:
    """See `Admin.remove_node`."""
    what = f"removing node {node}"
    details = await find_details(cluster, what)
    staying = [other.node_id for other in details if other.node_id != node and other.state in SERVING and other.host]
    request = UnregisterBrokerRequest(broker_id=node, loses_records=lose_records)

    reported = None
    while True:
        response = await _ask_to_remove(cluster, request, staying)
        if response.error_code != ErrorCode.REASSIGNMENT_IN_PROGRESS:
            break

        if on_progress is not None and response.error_message != reported:
            reported = response.error_message
            on_progress(reported or "")
        await asyncio.sleep(REMOVAL_POLL_S)

    check(response.error_code, what, response.error_message)


async def _ask_to_remove(
    cluster: Cluster, request: UnregisterBrokerRequest, staying: Sequence[int]
) -> UnregisterBrokerResponse:
    """Ask a node that stays in the cluster, since the removed node may stop before it can answer."""
    *others, last = staying or (request.broker_id,)
    for node in others:
        try:
            return await cluster.ask_node(node, request, version=0, wait_s=REMOVAL_ANSWER_S)
        except ConnectError:
            continue
    return await cluster.ask_node(last, request, version=0, wait_s=REMOVAL_ANSWER_S)

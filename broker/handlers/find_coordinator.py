"""FindCoordinator: which node coordinates a group or a transactional id, for one key or for several (KIP-699)."""

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.handlers.cluster_view.addresses import addresses_of
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import DESCRIBE, in_handler
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.acls import ResourceType
from walrusmq.protocol.errors import (
    CoordinatorNotAvailable,
    InvalidRequest,
    KafkaError,
)
from walrusmq.protocol.messages.find_coordinator import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse

FIRST_VERSION_WITH_SEVERAL = 4
GROUP = 0
TRANSACTION = 1
RESOURCE_TYPES = {GROUP: ResourceType.GROUP, TRANSACTION: ResourceType.TRANSACTIONAL_ID}
NOBODY = -1


@handles(FindCoordinatorRequest, needs=in_handler("DESCRIBE on each group or transactional id"))
async def find_coordinator(request: FindCoordinatorRequest, context: Context) -> FindCoordinatorResponse:
    """Answer each key. The first request creates the coordinator's topic."""
    if context.api_version >= FIRST_VERSION_WITH_SEVERAL:
        keys = context.slicer.each(request.coordinator_keys)
        return FindCoordinatorResponse(coordinators=[await _find(key, request.key_type, context) async for key in keys])
    found = await _find(request.key, request.key_type, context)
    return FindCoordinatorResponse(
        error_code=found.error_code,
        error_message=found.error_message,
        node_id=found.node_id,
        host=found.host,
        port=found.port,
    )


async def _find(key: str, key_type: int, context: Context) -> Coordinator:
    node = context.node
    try:
        if key_type in RESOURCE_TYPES:
            context.access.require(DESCRIBE, RESOURCE_TYPES[key_type], key)
        _check_type(key_type)

        topic = OFFSETS_TOPIC if key_type == GROUP else TRANSACTIONS_TOPIC
        await node.failovers.wait_for(state_partition(node.image, topic, key))
        coordinator = node.groups() if key_type == GROUP else node.transactions()
        leader = await coordinator.leader_for(key)

        addresses = addresses_of((leader,), context)
        if not addresses:
            raise CoordinatorNotAvailable(f"node {leader}, which coordinates {key}, can't be reached now")
    except KafkaError as error:
        return Coordinator(
            key=key, node_id=NOBODY, host="", port=NOBODY, error_code=error.code, error_message=str(error)
        )

    (address,) = addresses
    return Coordinator(key=key, node_id=address.node_id, host=address.host, port=address.port, error_message="")


def _check_type(key_type: int) -> None:
    if key_type not in (GROUP, TRANSACTION):
        raise InvalidRequest(f"unknown coordinator type {key_type}")

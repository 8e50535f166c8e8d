"""AlterPartitionReassignments: move partitions to other nodes, change their replica count, or cancel (KIP-455).

The response only confirms that the reassignment is recorded. The leader then starts a new segment on the new nodes, and
moves the older, sealed segments in the background. If a single node is assigned, that node becomes the leader before
the response is sent.
"""

from functools import partial

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import ALTER, on_cluster
from walrusmq.broker.handlers.steps.audit import audit
from walrusmq.broker.handlers.steps.partition_changes import Change, Outcome, carry_out, refuse, topic_with
from walrusmq.broker.metadata.commands import AUTO_REPLICAS, AssignPartition, MarkAutomatic
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.placement.members import with_replicas
from walrusmq.broker.placement.new_partitions import check_replicas, checked_nodes
from walrusmq.broker.placement.pools import ROTATING, pool_of
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import (
    ErrorCode,
    InvalidReplicaAssignment,
    InvalidReplicationFactor,
    KafkaError,
    PolicyViolation,
)
from walrusmq.protocol.messages.alter_partition_reassignments import (
    SAME_REPLICAS,
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartition,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)

ROLLOVER_COMMAND = "walrusmq", 0
"""The client id and API version that identify ``walrusmq rollover --to``, in all releases.

The single node in its request means the next leader, and doesn't reduce the partition to one replica.
"""


class NoReassignmentInProgress(KafkaError):
    """A move that has finished, or never began, can't be cancelled."""

    code = ErrorCode.NO_REASSIGNMENT_IN_PROGRESS


@handles(AlterPartitionReassignmentsRequest, needs=on_cluster(ALTER, lists_items=True))
async def alter_partition_reassignments(
    request: AlterPartitionReassignmentsRequest, context: Context
) -> AlterPartitionReassignmentsResponse:
    """Handle each partition independently."""
    await context.node.cluster.catch_up(request.timeout_ms)

    responses: dict[str, ReassignableTopicResponse] = {}
    async for topic in context.slicer.each(request.topics):
        responses[topic.name] = ReassignableTopicResponse(name=topic.name, partitions=[])

    changes: list[tuple[Change, Outcome]] = []
    partitions = ((topic.name, partition) for topic in request.topics for partition in topic.partitions)
    async for name, requested in context.slicer.each(partitions):
        outcome = ReassignablePartitionResponse(partition_index=requested.partition_index, error_message=None)
        responses[name].partitions.append(outcome)
        try:
            changes.append((_plan(request, name, requested, context), outcome))
        except KafkaError as error:
            refuse(outcome, error)

    await carry_out(changes, request.timeout_ms, context)

    if not request.to_next_node:
        async for name, answered in context.slicer.each(responses.items()):
            if count := sum(1 for partition in answered.partitions if not partition.error_code):
                audit(context, "changed topic", name, f"the replicas of {count} of its partitions")

    return AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=request.allow_replication_factor_change,
        error_message=None,
        responses=list(responses.values()),
    )


def _plan(
    request: AlterPartitionReassignmentsRequest, name: str, requested: ReassignablePartition, context: Context
) -> Change:
    """Validate one partition's entry, and return the function that carries it out.

    Raises UnknownTopicOrPartition, InvalidReplicaAssignment or InvalidReplicationFactor.
    """
    node = context.node
    image = context.node.image
    index = requested.partition_index
    topic = topic_with(image, name, index)

    if request.to_next_node:
        return partial(node.requested_rollovers.roll_over, topic.id, index)
    if request.to_automatic:
        if pool_of(topic, node.settings) is None:
            raise PolicyViolation(f"the topic {name} is pinned: set its walrus.rotation to on")
        return partial(_mark_automatic, node, topic.id, index, is_automatic=True)
    if request.copies != SAME_REPLICAS:
        _check_replicas(node, request.copies)
        return partial(_set_replicas, node, topic.id, index, request.copies)
    if requested.replicas is None:
        return partial(_cancel, node, topic.id, index)

    nodes = checked_nodes(requested.replicas, image)
    if not any(map(image.is_live, nodes)):
        raise InvalidReplicaAssignment(f"node {nodes[0]} isn't live")

    partition = topic.partitions[index]
    present = possible_replicas(image, partition.copies)
    if len(nodes) == 1 and (context.client_id, context.api_version) == ROLLOVER_COMMAND:
        return partial(_move_leader, node, topic.id, index, nodes[0])

    if len(nodes) != present and not request.allow_replication_factor_change:
        raise InvalidReplicationFactor(f"The replication factor is changed from {present} to {len(nodes)}")
    if len(nodes) == 1 < present and context.is_gateway:
        # The gateway shows one replica of each partition, so this client can't know that it would drop the others.
        raise InvalidReplicaAssignment(
            f"the gateway shows one replica, but {name}-{index} has {present}, and this plan would drop the others. "
            "Connect to a node's own port, or use `walrusmq topics alter TOPIC --replicas 1`"
        )

    factor = partition.copies if len(nodes) == present else len(nodes)
    command = AssignPartition(topic_id=topic.id, partition=index, copies=factor, assigned=nodes, is_reassignment=True)
    return partial(_reassign, node, command)


def _check_replicas(node: Services, factor: int) -> None:
    if factor < AUTO_REPLICAS:
        raise InvalidReplicationFactor(f"a partition can't have {factor} copies")
    check_replicas(node.image, node.settings, factor)


async def _move_leader(node: Services, topic_id: bytes, index: int, leader: int) -> None:
    if leader != node.image.partition(topic_id, index).open.leader:
        await node.requested_rollovers.roll_over(topic_id, index, leader)
    if pool_of(node.image.existing_topic(topic_id), node.settings) != ROTATING:
        await _mark_automatic(node, topic_id, index, is_automatic=False)


async def _mark_automatic(node: Services, topic_id: bytes, index: int, *, is_automatic: bool) -> None:
    if is_automatic != node.image.partition(topic_id, index).is_automatic:
        await node.proposer.propose_batched(
            MarkAutomatic(topic_id=topic_id, partition=index, is_automatic=is_automatic)
        )


async def _reassign(node: Services, command: AssignPartition) -> None:
    """Record the new assignment. If it has a single node, move the leadership there first."""
    if len(command.assigned) == 1:
        await _move_leader(node, command.topic_id, command.partition, command.assigned[0])
    await node.proposer.propose_batched(command)


async def _set_replicas(node: Services, topic_id: bytes, index: int, factor: int) -> None:
    if factor != node.image.partition(topic_id, index).copies:
        await node.proposer.propose_batched(with_replicas(node.image, topic_id, index, factor))


async def _cancel(node: Services, topic_id: bytes, index: int) -> None:
    """Restore the former assignment. Sealed segments that have already moved may stay where they are."""
    partition = node.image.partition(topic_id, index)
    if not partition.is_reassigning:
        raise NoReassignmentInProgress("No partition reassignment is in progress.")
    former = [node_id for node_id in partition.former_assigned if node_id in node.image.nodes]
    command = AssignPartition(topic_id=topic_id, partition=index, copies=partition.former_copies, assigned=former)
    await node.proposer.propose_batched(command)

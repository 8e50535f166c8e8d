"""AlterPartitionReassignments: partitions roll over to other nodes, which lead them from then on (KIP-455).

Sealed segments stay where they are, so a move is quick. It is complete when the response is sent.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.metadata.placement import checked_nodes
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import (
    ErrorCode,
    InvalidReplicaAssignment,
    KafkaError,
    RequestTimedOut,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartition,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)
from walrusmq.protocol.messages.internal.roll_over import ANY_NODE
from walrusmq.runtime.time_slicer import batches

ROLLOVERS_AT_ONCE = 20


class NothingMoves(KafkaError):
    """A move that has finished, or never began, can't be cancelled."""

    code = ErrorCode.NO_REASSIGNMENT_IN_PROGRESS


class _Move(NamedTuple):
    topic_id: bytes
    partition: int
    next_leader: int
    outcome: ReassignablePartitionResponse


@handles(AlterPartitionReassignmentsRequest)
async def alter_partition_reassignments(
    request: AlterPartitionReassignmentsRequest, context: Context
) -> AlterPartitionReassignmentsResponse:
    """Report each partition's result, once it has its new leader."""
    node = context.node
    until_s = asyncio.get_running_loop().time() + request.timeout_ms / 1000
    responses: dict[str, ReassignableTopicResponse] = {}
    async for topic in context.slicer.each(request.topics):
        responses[topic.name] = ReassignableTopicResponse(name=topic.name, partitions=[])
    moves: list[_Move] = []
    every = ((topic.name, each) for topic in request.topics for each in topic.partitions)
    async for name, requested in context.slicer.each(every):
        outcome = ReassignablePartitionResponse(partition_index=requested.partition_index, error_message=None)
        responses[name].partitions.append(outcome)
        try:
            move = _plan(node, name, requested, outcome, to_next_node=request.to_next_node)
        except KafkaError as error:
            _refuse(outcome, error)
        else:
            if move is not None:
                moves.append(move)
    for batch in batches(moves, ROLLOVERS_AT_ONCE):
        await asyncio.gather(*(_do(node, move, until_s) for move in batch))
    if moves:
        await node.proposer.others_have_applied()
    return AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=request.allow_replication_factor_change,
        error_message=None,
        responses=list(responses.values()),
    )


def _plan(
    node: Services,
    name: str,
    requested: ReassignablePartition,
    outcome: ReassignablePartitionResponse,
    *,
    to_next_node: bool,
) -> _Move | None:
    """Plan the rollover, if one is needed.

    Raises UnknownTopicOrPartition, InvalidReplicaAssignment, NothingMoves.
    """
    index = requested.partition_index
    topic = node.image.topics_by_name.get(name)
    if topic is None or not 0 <= index < len(topic.partitions):
        raise UnknownTopicOrPartition(f"there is no partition {name}/{index}")
    if to_next_node:
        return _Move(topic.id, index, ANY_NODE, outcome)
    if requested.replicas is None:
        raise NothingMoves(f"{name}/{index} doesn't move")
    next_leader, *others = checked_nodes(requested.replicas, node.image)
    if others:
        raise InvalidReplicaAssignment("a partition can only be moved to one node yet")
    if next_leader == topic.partitions[index].open.leader:
        return None
    if not node.image.is_live(next_leader):
        raise InvalidReplicaAssignment(f"node {next_leader} isn't live")
    return _Move(topic.id, index, next_leader, outcome)


async def _do(node: Services, move: _Move, until_s: float) -> None:
    try:
        if asyncio.get_running_loop().time() >= until_s:
            raise RequestTimedOut("the request timed out before it reached this partition: nothing was done")
        await node.requested_rollovers.roll_over(move.topic_id, move.partition, move.next_leader)
    except KafkaError as error:
        _refuse(move.outcome, error)


def _refuse(outcome: ReassignablePartitionResponse, error: KafkaError) -> None:
    outcome.error_code, outcome.error_message = error.code, str(error)

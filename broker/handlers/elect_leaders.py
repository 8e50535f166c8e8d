"""ElectLeaders: move partitions to their preferred leaders, or elect leaders for leaderless partitions (KIP-460)."""

from collections.abc import Iterator
from functools import partial

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import ALTER, on_cluster
from walrusmq.broker.handlers.steps.partition_changes import Change, Outcome, carry_out, refuse, topic_with
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.leaders import can_lead_again
from walrusmq.broker.replication.failover_end import closers, members_of
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError
from walrusmq.protocol.messages.elect_leaders import (
    PREFERRED,
    UNCLEAN,
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)


class ElectionNotNeeded(KafkaError):
    """The partition has the leader that the election would give it."""

    code = ErrorCode.ELECTION_NOT_NEEDED


class PreferredLeaderNotAvailable(KafkaError):
    """The first assigned node can't take over now."""

    code = ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE


class EligibleLeadersNotAvailable(KafkaError):
    """No node that has the partition's open segment is live."""

    code = ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE


@handles(ElectLeadersRequest, needs=on_cluster(ALTER, lists_items=True))
async def elect_leaders(request: ElectLeadersRequest, context: Context) -> ElectLeadersResponse:
    """Answer once the partitions have their leaders. A request for all partitions omits those that need no election."""
    await context.node.cluster.catch_up(request.timeout_ms)

    results: dict[str, list[PartitionResult]] = {}
    changes: list[tuple[Change, Outcome]] = []
    async for name, index in context.slicer.each(_list_requested_partitions(request, context.node.image)):
        outcome = PartitionResult(partition_id=index, error_message=None)
        try:
            changes.append((_plan(context.node, request.election_type, name, index), outcome))
        except KafkaError as error:
            refuse(outcome, error)
        if request.topic_partitions is not None or outcome.error_code != ErrorCode.ELECTION_NOT_NEEDED:
            results.setdefault(name, []).append(outcome)

    await carry_out(changes, request.timeout_ms, context)
    topics = [ReplicaElectionResult(topic=name, partition_result=outcomes) for name, outcomes in results.items()]
    return ElectLeadersResponse(replica_election_results=topics)


def _list_requested_partitions(request: ElectLeadersRequest, image: ClusterImage) -> Iterator[tuple[str, int]]:
    if request.topic_partitions is None:
        return ((topic.name, index) for topic in image.visible_topics() for index in range(len(topic.partitions)))
    return ((topic.topic, index) for topic in request.topic_partitions for index in topic.partitions)


def _plan(node: Services, election_type: int, name: str, index: int) -> Change:
    """Check that an election is needed and possible, and return the function that holds it. Raises a KafkaError."""
    if election_type not in (PREFERRED, UNCLEAN):
        raise InvalidRequest(f"Unknown election type {election_type}")

    image = node.image
    topic = topic_with(image, name, index)
    partition = topic.partitions[index]
    has_leader = image.has_leader(partition)
    preferred = partition.assigned[0]
    if has_leader and (election_type == UNCLEAN or partition.open.leader == preferred):
        raise ElectionNotNeeded("Leader election not needed for topic partition.")

    if election_type == PREFERRED:
        if not can_lead_again(image, partition):
            raise PreferredLeaderNotAvailable(f"node {preferred} isn't in sync, or is draining or leaving")
        return partial(node.requested_rollovers.roll_over, topic.id, index, preferred)

    live = closers(image, members_of(image, partition), int.from_bytes(topic.id[:4]) + index)
    if not live:
        raise EligibleLeadersNotAvailable("no node that has the open segment is live")
    return partial(node.requested_rollovers.elect_uncleanly, topic.id, index, live[0])

"""The admin client's requests that change where partitions are: their replication factor, and rollovers.

They are AlterPartitionReassignments requests with extra fields that only WalrusMQ knows.
"""

from collections.abc import Iterable, Iterator
from itertools import batched

from walrusmq.client.admin.nodes import find_details
from walrusmq.client.errors import BrokerError, check, the_one
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)

AUTO = 0
MAX_REPLICAS = 32767
PARTITIONS_AT_ONCE = 200
ROLLOVERS_AT_ONCE = 100
ROLLOVER_CLIENT_ID = "walrusmq"
"""Only with this client id and in version 0 does a node read a single replica as the next leader."""
ROLLOVER_TIMEOUT_S = 20
PASSING = frozenset({ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION})
"""A request that fails with one of these errors is sent again. Repeating the request is harmless."""


def factor_of(replicas: object) -> int:
    """Convert the user's argument to the request's field ``copies``. Raises ValueError."""
    if replicas == "auto":
        return AUTO
    if isinstance(replicas, int) and not isinstance(replicas, bool) and 1 <= replicas <= MAX_REPLICAS:
        return replicas
    raise ValueError(f'replicas must be "auto" or a number from 1 to {MAX_REPLICAS}, not {replicas!r}')


def factor_requests(topic: str, partitions: int, factor: int) -> Iterator[AlterPartitionReassignmentsRequest]:
    """The requests for all partitions. Their replica lists are empty, so that other brokers refuse them."""
    for start in range(0, partitions, PARTITIONS_AT_ONCE):
        indexes = range(partitions)[start : start + PARTITIONS_AT_ONCE]
        named = [ReassignablePartition(partition_index=index, replicas=[]) for index in indexes]
        yield AlterPartitionReassignmentsRequest(
            topics=[ReassignableTopic(name=topic, partitions=named)], copies=factor
        )


async def ask_for_replicas(cluster: Cluster, request: AlterPartitionReassignmentsRequest) -> None:
    """Send one of `factor_requests`. Raises ClientError."""
    what = f"changing the copies of {request.topics[0].name}"
    response = await cluster.ask(request)
    check(response.error_code, what, response.error_message)
    for outcome in the_one(response.responses, what).partitions:
        if outcome.error_code == ErrorCode.INVALID_REPLICA_ASSIGNMENT:
            why = "this broker can't choose the nodes: that needs WalrusMQ"
            raise BrokerError(ErrorCode.UNSUPPORTED_VERSION, what, why)
        check(outcome.error_code, what, outcome.error_message)


async def roll_over(cluster: Cluster, topic: str, partitions: Iterable[int], to: int | None) -> dict[int, BrokerError]:
    """See `Admin.roll_over`."""
    if to is not None and cluster.client_id != ROLLOVER_CLIENT_ID:
        raise ValueError(f"a rollover to a given node needs the default client_id, {ROLLOVER_CLIENT_ID!r}")

    request = AlterPartitionReassignmentsRequest(to_next_node=to is None)
    return await _ask_for_each(
        cluster, f"rolling {topic} over", request, topic, partitions, None if to is None else [to]
    )


async def balance(cluster: Cluster, topic: str, partitions: Iterable[int]) -> None:
    """See `Admin.balance_topic`."""
    request = AlterPartitionReassignmentsRequest(to_automatic=True)
    refusals = await _ask_for_each(cluster, f"balancing {topic}", request, topic, partitions, None)
    if refusals:
        raise refusals[min(refusals)]


async def _ask_for_each(
    cluster: Cluster,
    what: str,
    request: AlterPartitionReassignmentsRequest,
    topic: str,
    partitions: Iterable[int],
    replicas: list[int] | None,
) -> dict[int, BrokerError]:
    """Send the request for some partitions at a time, and return the error of each that is refused."""
    await find_details(cluster, what)
    request.timeout_ms = ROLLOVER_TIMEOUT_S * 1000

    refusals = {}
    for some in batched(partitions, ROLLOVERS_AT_ONCE, strict=False):
        named = [ReassignablePartition(partition_index=index, replicas=replicas) for index in some]
        request.topics = [ReassignableTopic(name=topic, partitions=named)]
        connection = await cluster.retry(what, cluster.any_connection)
        response = await connection.send(request, cluster.request_timeout_s + ROLLOVER_TIMEOUT_S, version=0)

        check(response.error_code, what, response.error_message)
        for outcome in the_one(response.responses, what).partitions:
            if outcome.error_code:
                refusals[outcome.partition_index] = BrokerError(outcome.error_code, what, outcome.error_message)

    return refusals

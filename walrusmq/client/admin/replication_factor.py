"""The requests of `Admin.alter_replicas`, which sets a topic's replication factor.

They are AlterPartitionReassignments requests with an extra field that only WalrusMQ knows.
"""

from collections.abc import Iterator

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
            why = "this broker can't choose the nodes: it is Apache Kafka, or a WalrusMQ from before replication"
            raise BrokerError(ErrorCode.UNSUPPORTED_VERSION, what, why)
        check(outcome.error_code, what, outcome.error_message)

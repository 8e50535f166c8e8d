"""AlterPartitionReassignments: move partitions to other nodes (KIP-455).

Two tagged fields are WalrusMQ's own. One moves leadership to the next node, and the other sets the number of replicas.
In both cases the broker chooses the nodes.
"""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct

SAME_REPLICAS = -1


@struct
class ReassignablePartition:
    """A partition and the nodes that it should move to; null cancels a move."""

    partition_index: int = field(Int32, "0+")
    replicas: list[int] | None = field(Array(Int32), "0+", nullable="0+", default=None)


@struct
class ReassignableTopic:
    """The partitions of one topic."""

    name: str = field(String, "0+")
    partitions: list[ReassignablePartition] = field(Array(ReassignablePartition), "0+")


@message(api_key=45, kind="request", versions="0-1", flexible="0+")
class AlterPartitionReassignmentsRequest(Request["AlterPartitionReassignmentsResponse"]):
    """Move partitions.

    With ``to_next_node``, each partition opens a new segment on the next node, and its ``replicas`` field is ignored.
    """

    timeout_ms: int = field(Int32, "0+", default=60000)
    allow_replication_factor_change: bool = field(Bool, "1+", default=True)
    topics: list[ReassignableTopic] = field(Array(ReassignableTopic), "0+")
    to_next_node: bool = field(Bool, "0+", tag=FIRST_OWN_TAG)
    copies: int = field(Int16, "0+", tag=FIRST_OWN_TAG + 1, default=SAME_REPLICAS)
    """The new number of replicas, which overrides ``replicas``. 0 means three, or fewer in a smaller cluster."""
    to_automatic: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 2)
    """Let the cluster choose the partitions' nodes from now on. This overrides ``replicas``."""


@struct
class ReassignablePartitionResponse:
    """The outcome for one partition."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+")


@struct
class ReassignableTopicResponse:
    """The outcomes for the partitions of one topic."""

    name: str = field(String, "0+")
    partitions: list[ReassignablePartitionResponse] = field(Array(ReassignablePartitionResponse), "0+")


@message(api_key=45, kind="response", versions="0-1", flexible="0+")
class AlterPartitionReassignmentsResponse:
    """The outcome for each partition, or one error for all."""

    throttle_time_ms: int = field(Int32, "0+")
    allow_replication_factor_change: bool = field(Bool, "1+", default=True, ignorable=True)
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+")
    responses: list[ReassignableTopicResponse] = field(Array(ReassignableTopicResponse), "0+")

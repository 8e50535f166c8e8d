"""ElectLeaders: let partitions be led by their preferred nodes, or by any that is left (KIP-183, KIP-460)."""

from walrusmq.protocol.primitives import Array, ErrorText, Int8, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct

PREFERRED = 0
UNCLEAN = 1


@struct
class TopicPartitions:
    """The partitions of one topic."""

    topic: str = field(String, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@message(api_key=43, kind="request", versions="0-2", flexible="2+")
class ElectLeadersRequest(Request["ElectLeadersResponse"]):
    """Elect leaders for these partitions; null means all that need it."""

    election_type: int = field(Int8, "1+")
    topic_partitions: list[TopicPartitions] | None = field(Array(TopicPartitions), "0+", nullable="0+")
    timeout_ms: int = field(Int32, "0+", default=60000)


@struct
class PartitionResult:
    """The outcome for one partition."""

    partition_id: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+")


@struct
class ReplicaElectionResult:
    """The outcomes for the partitions of one topic."""

    topic: str = field(String, "0+")
    partition_result: list[PartitionResult] = field(Array(PartitionResult), "0+")


@message(api_key=43, kind="response", versions="0-2", flexible="2+")
class ElectLeadersResponse:
    """The outcome for each partition, or one error for all."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "1+")
    replica_election_results: list[ReplicaElectionResult] = field(Array(ReplicaElectionResult), "0+")

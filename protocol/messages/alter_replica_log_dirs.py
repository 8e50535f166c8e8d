"""AlterReplicaLogDirs: move replicas to another data folder of the same node (KIP-113)."""

from walrusmq.protocol.primitives import Array, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class AlterReplicaLogDirTopic:
    """Partitions of a topic."""

    name: str = field(String, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@struct
class AlterReplicaLogDir:
    """A folder's absolute path, and its partitions."""

    path: str = field(String, "0+")
    topics: list[AlterReplicaLogDirTopic] = field(Array(AlterReplicaLogDirTopic), "0+")


@message(api_key=34, kind="request", versions="1-2", flexible="2+")
class AlterReplicaLogDirsRequest(Request["AlterReplicaLogDirsResponse"]):
    """The folders, each with the partitions that it is to hold."""

    dirs: list[AlterReplicaLogDir] = field(Array(AlterReplicaLogDir), "0+")


@struct
class AlterReplicaLogDirPartitionResult:
    """The answer for a partition."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")


@struct
class AlterReplicaLogDirTopicResult:
    """The answer for a topic."""

    topic_name: str = field(String, "0+")
    partitions: list[AlterReplicaLogDirPartitionResult] = field(Array(AlterReplicaLogDirPartitionResult), "0+")


@message(api_key=34, kind="response", versions="1-2", flexible="2+")
class AlterReplicaLogDirsResponse:
    """The outcome for each partition."""

    throttle_time_ms: int = field(Int32, "0+")
    results: list[AlterReplicaLogDirTopicResult] = field(Array(AlterReplicaLogDirTopicResult), "0+")

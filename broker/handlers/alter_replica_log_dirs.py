"""AlterReplicaLogDirs: move replicas to another data folder (KIP-113). A node has only one, so nothing ever moves."""

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import ALTER, CLUSTER, in_handler
from walrusmq.broker.partitions.partition_sizes import replica_size_of
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.alter_replica_log_dirs import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)

type Outcomes = dict[str, dict[int, int]]
"""An error code for each topic name and partition index."""


@handles(AlterReplicaLogDirsRequest, needs=in_handler("ALTER on the cluster"))
async def alter_replica_log_dirs(request: AlterReplicaLogDirsRequest, context: Context) -> AlterReplicaLogDirsResponse:
    """Succeed for replicas that are already in the folder. The last entry for a partition counts, as in Kafka."""
    refusal = context.access.refusal(ALTER, CLUSTER)
    outcomes: Outcomes = {}
    async for folder in context.slicer.each(request.dirs):
        async for topic in context.slicer.each(folder.topics):
            async for index in context.slicer.each(topic.partitions):
                code = refusal.code if refusal else _outcome(folder.path, topic.name, index, context.node)
                outcomes.setdefault(topic.name, {})[index] = code
    return await response_with(outcomes, context)


async def response_with(outcomes: Outcomes, context: Context) -> AlterReplicaLogDirsResponse:
    """The response that has these error codes."""
    response = AlterReplicaLogDirsResponse()
    async for name, codes in context.slicer.each(outcomes.items()):
        partitions = [
            AlterReplicaLogDirPartitionResult(partition_index=index, error_code=code)
            async for index, code in context.slicer.each(codes.items())
        ]
        response.results.append(AlterReplicaLogDirTopicResult(topic_name=name, partitions=partitions))
    return response


def _outcome(path: str, name: str, index: int, node: Services) -> ErrorCode:
    if path != node.store.folder:
        return ErrorCode.LOG_DIR_NOT_FOUND
    topic = node.image.topics_by_name.get(name)
    if topic is None or not 0 <= index < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return ErrorCode.REPLICA_NOT_AVAILABLE if replica_size_of(topic, index, node.store) is None else ErrorCode.NONE

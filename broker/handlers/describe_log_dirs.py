"""DescribeLogDirs: each partition's disk usage, and the free space (KIP-113, KIP-827)."""

import logging
from collections.abc import Iterable

from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.needs import DESCRIBE, on_cluster
from walrusmq.broker.partitions.partition_sizes import replica_size_of
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_log_dirs import (
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from walrusmq.runtime.disk.disk_space import DiskSpace

logger = logging.getLogger("walrusmq.log_dirs")


@handles(DescribeLogDirsRequest, needs=on_cluster(DESCRIBE))
async def describe_log_dirs(request: DescribeLogDirsRequest, context: Context) -> DescribeLogDirsResponse:
    """Report this node's only directory. Tools add up the results of all nodes."""
    node = context.node
    result = DescribeLogDirsResult(log_dir=node.store.folder)
    try:
        space = node.disk.space() if node.disk.is_stalled else await node.store.background.run(lambda: _space(node))
        result.usable_bytes, result.total_bytes = space
    except OSError as error:
        logger.warning("can't get the size of the file system of %s: %s", node.store.folder, error)
        result.error_code = ErrorCode.KAFKA_STORAGE_ERROR
        return DescribeLogDirsResponse(results=[result])
    result.topics = await _sizes(await _list_wanted_partitions(request, context), context)
    return DescribeLogDirsResponse(results=[result])


def _space(node: Services) -> DiskSpace:
    return DiskSpace.of(node.store.files, node.store.folder)


async def _list_wanted_partitions(request: DescribeLogDirsRequest, context: Context) -> dict[str, Iterable[int]]:
    """The requested partitions, without duplicates."""
    if request.topics is None:
        return {topic.name: range(len(topic.partitions)) for topic in context.node.image.visible_topics()}
    found: dict[str, dict[int, None]] = {}
    async for topic in context.slicer.each(request.topics):
        found.setdefault(topic.topic, {}).update(dict.fromkeys(topic.partitions))
    return dict(found)


async def _sizes(requested: dict[str, Iterable[int]], context: Context) -> list[DescribeLogDirsTopic]:
    """Return the size of each requested partition of which this node holds any segment, grouped by topic."""
    node = context.node
    topics = []
    async for name, indexes in context.slicer.each(requested.items()):
        sizes = []
        async for index in context.slicer.each(indexes):
            topic = node.image.topics_by_name.get(name)  # the topic may have been deleted meanwhile
            held = replica_size_of(topic, index, node.store) if topic and 0 <= index < len(topic.partitions) else None
            if held is not None:
                sizes.append(DescribeLogDirsPartition(partition_index=index, partition_size=held.size_bytes))
        if sizes:
            topics.append(DescribeLogDirsTopic(name=name, partitions=sizes))
    return topics

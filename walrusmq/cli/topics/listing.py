"""The rows of ``walrusmq topics list``. Each request covers all topics."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from walrusmq.cli.output.tables import size_text
from walrusmq.cli.topics.replicas import Replication, find_replication
from walrusmq.client.admin.admin import Admin, TopicDescription
from walrusmq.client.admin.node_reports import find_folders
from walrusmq.client.admin.offset_queries import find_bounds
from walrusmq.client.errors import ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.gaps import count_between

FOR_PIPES = ("topic", "partitions")
FOR_JSON = ("topic", "partitions", "replicas")
FOR_TERMINALS = ("topic", "partitions", "offsets", "size", "replicas")
FORMATS: dict[str, Callable[[Any], str]] = {"offsets": "{:,}".format, "size": size_text}
NOT_KNOWN = "-"
#: A node that doesn't answer delays the list by no more than this.
DETAILS_TIMEOUT_S = 5.0


async def find_rows(admin: Admin, columns: Sequence[str]) -> list[dict[str, Any]]:
    """A row for each topic. Only these columns are asked for. A figure is None if a node or a permission is missing."""
    topics = await admin.describe_topics()
    figures: dict[str, Mapping[str, object]] = {
        "topic": {topic.name: topic.name for topic in topics},
        "partitions": {topic.name: len(topic.partitions) for topic in topics},
    }

    if topics and "replicas" in columns:
        replication = await find_replication(admin, topics, with_gaps="offsets" in columns)
        figures["replicas"] = {name: each.count for name, each in replication.items()}
        if "offsets" in columns:
            figures["offsets"], figures["size"] = await asyncio.gather(
                _if_available(_count_records(admin, topics, replication)),
                _if_available(_find_sizes(admin, replication)),
            )

    return [{column: figures[column].get(topic.name) for column in columns} for topic in topics]


def cells_of(row: Mapping[str, Any]) -> list[str]:
    """A row as the texts of a table."""
    return [NOT_KNOWN if value is None else FORMATS.get(column, str)(value) for column, value in row.items()]


async def _if_available(figures: Awaitable[dict[str, int]]) -> dict[str, int]:
    try:
        return await asyncio.wait_for(figures, DETAILS_TIMEOUT_S)
    except ClientError, TimeoutError:  # the table shows that they aren't known
        return {}


async def _count_records(
    admin: Admin, topics: Sequence[TopicDescription], replication: Mapping[str, Replication]
) -> dict[str, int]:
    """Count by offsets. Finding transaction markers and compacted records would mean reading each log."""
    led = [topic for topic in topics if all(part.leader >= 0 for part in topic.partitions)]
    partitions = [TopicPartition(topic.name, part.partition) for topic in led for part in topic.partitions]
    bounds = await find_bounds(admin, partitions)

    records: Counter[str] = Counter()
    for where in partitions:
        reported = replication[where.topic].reported.get(where.partition)
        gaps = reported.gaps if reported else []
        records[where.topic] += count_between(bounds[where].start, bounds[where].stop, gaps)
    return records


async def _find_sizes(admin: Admin, replication: Mapping[str, Replication]) -> dict[str, int]:
    """The bytes of all replicas on the disks of the running nodes."""
    nodes = (await admin.describe_cluster()).nodes
    by_node = await asyncio.gather(*(find_folders(admin, node.node_id, None) for node in nodes))
    folders = [folder for of_node in by_node for folder in of_node]
    if not all(by_node) or any(folder.has_failed for folder in folders):
        return {}

    sizes = Counter(dict.fromkeys(replication, 0))
    for folder in folders:
        for where, size_bytes in folder.sizes.items():
            sizes[where.topic] += size_bytes
    return sizes

"""The table that ``walrusmq topics list`` shows on a terminal. Each request covers all topics."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Mapping, Sequence

from walrusmq.cli.output.tables import size_text
from walrusmq.cli.topics.replicas import Replication, find_replication
from walrusmq.client.admin.admin import Admin, TopicDescription
from walrusmq.client.admin.node_reports import find_folders
from walrusmq.client.admin.offset_queries import find_bounds
from walrusmq.client.errors import ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.gaps import count_between

HEADINGS = ("TOPIC", "PARTITIONS", "OFFSETS", "SIZE", "REPLICAS")
NOT_KNOWN = "-"
#: A node that doesn't answer delays the list by no more than this.
DETAILS_TIMEOUT_S = 5.0


async def detailed_rows(admin: Admin, topics: Sequence[TopicDescription]) -> list[tuple[str, ...]]:
    """A row for each topic. A figure is left out if a node or a permission is missing for it."""
    replication = await find_replication(admin, topics, with_gaps=True)
    records, sizes = await asyncio.gather(
        _if_available(_count_records(admin, topics, replication)), _if_available(_find_sizes(admin, replication))
    )
    return [
        (
            topic.name,
            str(len(topic.partitions)),
            f"{records[topic.name]:,}" if topic.name in records else NOT_KNOWN,
            size_text(sizes[topic.name]) if topic.name in sizes else NOT_KNOWN,
            str(replication[topic.name].count),
        )
        for topic in topics
    ]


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

"""Finds what the nodes' activity reports lack. A partition that moves while they are written may be in none of them."""

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.protocol.coverage import Coverage, ListedShards
from walrusmq.protocol.messages.internal.describe_activity import DescribeActivityResponse
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import PartitionKey


@dataclass(slots=True)
class Unreported:
    """The partitions that no report covers."""

    group_shards: list[PartitionKey] = field(default_factory=list)
    transaction_shards: list[PartitionKey] = field(default_factory=list)
    partitions: set[PartitionKey] = field(default_factory=set)
    """Those with records. Their leaders always have them open, and so report them."""


def find_unreported(
    image: ClusterImage, reports: Sequence[DescribeActivityResponse], used: Container[PartitionKey]
) -> Steps[Unreported]:
    """``used`` has partitions that are known to have records, even if they have no sealed segment yet."""
    unreported = Unreported(
        group_shards=_missing_shards(image, OFFSETS_TOPIC, (report.group_shards for report in reports)),
        transaction_shards=_missing_shards(
            image, TRANSACTIONS_TOPIC, (report.transaction_shards for report in reports)
        ),
    )

    reported: set[PartitionKey] = set()
    for report in reports:
        reported.update(zip(report.partitions.topic_ids, report.partitions.indexes, strict=True))
        yield

    for topic in list(image.topics.values()):
        for index, partition in enumerate(topic.partitions):
            key = topic.id, index
            if key not in reported and (partition.sealed or key in used):
                unreported.partitions.add(key)
        yield
    return unreported


def _missing_shards(image: ClusterImage, topic_name: str, listed: Iterable[ListedShards]) -> list[PartitionKey]:
    topic = image.topics_by_name.get(topic_name)
    if topic is None:
        return []

    coverage = Coverage()
    coverage.add(ListedShards(count=len(topic.partitions)))
    for shards in listed:
        coverage.add(shards)
    return [(topic.id, index) for index in coverage.missing]

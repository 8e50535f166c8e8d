"""The segments of all partitions in the form that the page draws: plain lists and dicts, ready for JSON."""

from __future__ import annotations

from bisect import bisect_right
from heapq import nlargest
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.settings.topic_configs import log_config
from walrusmq.client.gaps import Gaps, count_between, gaps_around

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
    from walrusmq.broker.overview.cluster_activity import ClusterActivity, OpenEnd
    from walrusmq.broker.settings import Settings

MAX_SEALED_SHOWN = 40
"""The newest sealed segments of a partition are drawn one by one. Older ones are sent as totals."""
MAX_PARTITIONS_OF_TOPIC = 1_000
MAX_GAPS = 40
"""Only the largest are sent: compaction may leave many small ones."""

Json = dict[str, Any]


def topic_json(topic: TopicImage, activity: ClusterActivity, settings: Settings) -> Json:
    """A topic with the chains of its partitions. ``full`` has the entries and bytes at which a segment is sealed."""
    config = log_config(topic.configs, settings)
    shown = topic.partitions[:MAX_PARTITIONS_OF_TOPIC]
    return {
        "internal": is_internal(topic.name),
        "partitions": len(topic.partitions),
        "full": [config.max_segment_entries, config.segment_bytes],
        "chains": [chain_json(partition, activity.end_of(topic, index)) for index, partition in enumerate(shown)],
    }


def chain_json(partition: PartitionImage, end: OpenEnd) -> Json:
    """The segments of a partition, oldest first.

    ``older`` has a row for each node: its id, and how many segments, entries and bytes of the older ones it holds. A
    row of ``sealed`` is a segment: id, holder, first offset, end offset, bytes. ``open`` has id, leader, first offset,
    high watermark and bytes. ``gaps`` are the ranges of offsets that lie in no segment.
    """
    older: dict[int, list[int]] = {}
    for details in partition.sealed[:-MAX_SEALED_SHOWN]:
        sums = older.setdefault(details.members[0], [0, 0, 0])
        sums[0] += 1
        sums[1] += details.end_offset - details.first_offset
        sums[2] += details.size_bytes
    opened = partition.open
    return {
        "start": partition.log_start_offset,
        "older": [[holder, *sums] for holder, sums in older.items()],
        "sealed": [
            [details.id, details.members[0], details.first_offset, details.end_offset, details.size_bytes]
            for details in partition.sealed[-MAX_SEALED_SHOWN:]
        ],
        "open": [opened.id, opened.leader, opened.first_offset, end.high_watermark, end.size_bytes],
        "gaps": nlargest(MAX_GAPS, gaps_of(partition), key=lambda gap: gap[1] - gap[0]),
    }


def gaps_of(partition: PartitionImage, offset: int = 0) -> Gaps:
    """The gaps of a partition. They are only valid from ``offset`` on."""
    sealed = partition.sealed[bisect_right(partition.sealed, offset, key=attrgetter("end_offset")) :]
    return gaps_around(map(attrgetter("first_offset", "end_offset"), sealed), partition.open.first_offset)


def records_from(offset: int, topic: TopicImage, index: int, activity: ClusterActivity) -> int:
    """The lag of a group at this offset. It is never negative, though a commit may be newer than the last report."""
    return count_between(offset, activity.high_watermark(topic, index), gaps_of(topic.partitions[index], offset))

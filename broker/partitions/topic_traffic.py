"""How much this node has appended to each topic. It is derived from the log ends, so appends pay nothing."""

from dataclasses import dataclass

from walrusmq.segments.leader.partition import Partition

MAX_TOPICS = 250
"""How many topics get their own metric series. The limit keeps a scrape from holding up the event loop."""
OTHER_TOPICS = "(other)"
"""The label for the sum of the rest. No topic can have this name."""


@dataclass(slots=True)
class Appends:
    """Counts since the node started."""

    entries: int = 0
    size_bytes: int = 0


class TopicTraffic:
    """Counts the records and bytes appended to each topic, in the partitions that this node leads."""

    def __init__(self) -> None:
        self.by_topic: dict[str, Appends] = {}
        self._counted: dict[Partition, tuple[Appends, int, int]] = {}
        """By partition: its topic's counters, and the `_records_end` and position up to which they include it."""

    def start_counting(self, partition: Partition, max_topics: int) -> None:
        """Count what is appended from now on."""
        has_room = partition.topic in self.by_topic or len(self.by_topic) < min(max_topics, MAX_TOPICS)
        label = partition.topic if has_room else OTHER_TOPICS
        traffic = Appends() if partition.is_hidden else self.by_topic.setdefault(label, Appends())
        self._counted[partition] = traffic, _records_end(partition), partition.high_position

    def count(self, partition: Partition) -> None:
        """Add what was appended since the last call. A failed sync shortens the log, but no counter decreases."""
        if partition in self._counted:
            traffic, offset, position = self._counted[partition]
            end = max(offset, _records_end(partition))
            traffic.entries += end - offset
            traffic.size_bytes += max(0, partition.high_position - position)
            self._counted[partition] = traffic, end, partition.high_position

    def stop_counting(self, partition: Partition) -> None:
        """Count the rest of the partition's open segment, and stop tracking it."""
        self.count(partition)
        del self._counted[partition]

    def forget(self, topic: str) -> None:
        """Drop the counters of a deleted topic."""
        self.by_topic.pop(topic, None)


def _records_end(partition: Partition) -> int:
    """The high watermark without the offsets that have no record. It dips until a placed batch is acknowledged."""
    return partition.high_watermark - partition.log.unused_offsets

"""The leader epoch in which a new topic begins: 0 as in Kafka, unless its name has been in use.

librdkafka identifies a topic by name, and ignores a leader whose epoch is lower than one that it has seen.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from walrusmq.broker.metadata.image_parts import TopicImage

MAX_DELETED_NAMES = 10_000
"""Once more names than this have been deleted, the oldest are forgotten, and new topics no longer begin at 0."""


@dataclass(slots=True)
class FirstEpochs:
    """Part of the cluster image."""

    floor: int = 0
    """Above the epochs of all topics whose names aren't known any more."""
    by_name: dict[str, int] = field(default_factory=dict)
    """For the names of deleted topics, oldest first."""

    def of(self, name: str) -> int:
        """The first epoch of a new topic with this name."""
        return max(self.floor, self.by_name.get(name, 0))

    def created(self, topic: TopicImage) -> None:
        """Forget the name, since the topic has its epochs now."""
        self.by_name.pop(topic.name, None)

    def deleted(self, topic: TopicImage) -> None:
        """Remember how far the topic's epochs went."""
        highest = max(partition.open.leader_epoch for partition in topic.partitions)
        self.by_name[topic.name] = max(highest + 1, topic.epoch_floor)
        if len(self.by_name) > MAX_DELETED_NAMES:
            self.floor = max(self.floor, self.by_name.pop(next(iter(self.by_name))))

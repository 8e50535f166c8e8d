"""The first leader epoch of a new topic. It is 0 as in Kafka, unless a deleted topic had the same name.

librdkafka identifies a topic by name, and ignores a leader whose epoch is lower than one that it has seen.
"""

from dataclasses import dataclass, field

from walrusmq.broker.metadata.image_parts import TopicImage

MAX_DELETED_NAMES = 10_000
"""Once more names than this have been deleted, the oldest are forgotten, and new topics no longer begin at 0."""


@dataclass(slots=True)
class FirstEpochs:
    """The part of the cluster image that remembers the leader epochs of deleted topics."""

    floor: int = 0
    """The lowest first epoch of any new topic. It exceeds the epochs of all deleted topics that are forgotten."""
    by_name: dict[str, int] = field(default_factory=dict)
    """The first epoch for each deleted topic's name, oldest deletion first."""

    def of(self, name: str) -> int:
        """The first epoch of a new topic with this name."""
        return max(self.floor, self.by_name.get(name, 0))

    def forget_name(self, topic: TopicImage) -> None:
        """Forget the name, since the new topic carries the epoch from now on."""
        self.by_name.pop(topic.name, None)

    def remember_epochs(self, topic: TopicImage) -> None:
        """Remember how far the topic's epochs went."""
        highest = max(partition.open.leader_epoch for partition in topic.partitions)
        self.by_name[topic.name] = max(highest + 1, topic.epoch_floor)
        if len(self.by_name) > MAX_DELETED_NAMES:
            self.floor = max(self.floor, self.by_name.pop(next(iter(self.by_name))))

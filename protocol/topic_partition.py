"""The name of a partition, as the clients and the findings of a node use it."""

from collections.abc import Iterable
from typing import NamedTuple


class TopicPartition(NamedTuple):
    """A partition of a topic.

    >>> print(TopicPartition("orders", 0))
    orders-0

    Args:
        topic: The topic's name.
        partition: The partition's number, counted from 0.
    """

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Group partitions by topic, as requests list them.

    >>> by_topic([TopicPartition("a", 0), TopicPartition("a", 1)])
    {'a': [0, 1]}
    """
    topics: dict[str, list[int]] = {}
    for topic, partition in partitions:
        topics.setdefault(topic, []).append(partition)
    return topics

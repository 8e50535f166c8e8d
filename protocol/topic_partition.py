"""The name of a partition, as the clients and the findings of a node use it."""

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

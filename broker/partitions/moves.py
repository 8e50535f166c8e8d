"""What this node knows of how partitions have moved, so that it can serve clients whose metadata is out of date."""

from __future__ import annotations

from walrusmq.broker.metadata.image_parts import EPOCH_RAISING_REASONS, RolledOver


class Moves:
    """Remembers which partitions this node has handed over, and since which epoch each log has only grown.

    It is kept in memory only. Forgetting is safe: the client then gets the error that it would get from Kafka.
    """

    __slots__ = ("_intact_since", "_led", "is_redirecting")

    def __init__(self) -> None:
        self._led: dict[bytes, set[int]] = {}
        self._intact_since: dict[bytes, dict[int, int]] = {}
        """By topic id and partition: the leader epoch since which no rollover can have cut the log."""
        self.is_redirecting = False
        """Whether this node is about to stop, so that clients must find the leaders."""

    def rolled_over(self, topic_id: bytes, index: int, reason: int, rolled: RolledOver) -> None:
        """Note a rollover on any node."""
        since = self._intact_since.setdefault(topic_id, {})
        if reason in EPOCH_RAISING_REASONS:
            since[index] = rolled.open.leader_epoch
        else:
            since.setdefault(index, rolled.sealed.leader_epoch)

    def handed_over(self, topic_id: bytes, index: int) -> None:
        """Note that this node has passed a partition to another one, in good order."""
        self._led.setdefault(topic_id, set()).add(index)

    def has_led(self, topic_id: bytes, index: int) -> bool:
        """Whether this node has handed the partition over, so that clients may still take it for the leader."""
        return index in self._led.get(topic_id, ())

    def is_intact_since(self, topic_id: bytes, index: int, leader_epoch: int) -> bool:
        """Whether the log has only grown since that epoch. A client that knows no later one has missed nothing."""
        since = self._intact_since.get(topic_id, {}).get(index)
        return since is not None and leader_epoch >= since

    def begin_redirecting(self) -> None:
        """Stop forwarding for moved partitions, so that clients find the new leaders before this node shuts down."""
        self.is_redirecting = True

    def fenced(self) -> None:
        """This node's session has ended, so it no longer stands in for any leader."""
        self._led.clear()

    def image_replaced(self, topic_ids: set[bytes]) -> None:
        """Forget which logs are intact, because a snapshot doesn't say why its segments were sealed."""
        self._intact_since.clear()
        self._led = {topic_id: indexes for topic_id, indexes in self._led.items() if topic_id in topic_ids}

    def forget(self, topic_id: bytes) -> None:
        """The topic was deleted."""
        self._led.pop(topic_id, None)
        self._intact_since.pop(topic_id, None)

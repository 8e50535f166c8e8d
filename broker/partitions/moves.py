"""Remembers recent leader changes, so that this node can still serve clients whose metadata is out of date."""

from math import inf

from walrusmq.broker.metadata.image_parts import RolledOver
from walrusmq.runtime.timing import clocks
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import EPOCH_RAISING_REASONS

RACK_READER_S = 1800.0
"""How long a silent consumer may still rely on its follower. See `Moves.may_strand_readers`."""


class Moves:
    """Remembers which partitions this node has handed over, and since which epoch each log has only grown.

    It is kept in memory only. Forgetting is safe: the client then gets the error that it would get from Kafka.
    """

    __slots__ = ("_intact_since", "_led", "_rack_reader_s", "is_redirecting")

    def __init__(self) -> None:
        self._led: dict[bytes, set[int]] = {}
        self._intact_since: dict[bytes, dict[int, int]] = {}
        """By partition: the leader epoch since which no failover or recovery can have truncated the log."""
        self.is_redirecting = False
        """Whether this node is about to stop, so that clients must find the leaders."""
        self._rack_reader_s = -inf

    def note_rack_reader(self) -> None:
        """Record that a consumer reads from a follower now."""
        self._rack_reader_s = clocks.steady_s()

    def rolled_over(self, topic_id: bytes, index: int, reason: int, rolled: RolledOver) -> None:
        """Record that a partition has opened a new segment, on any node."""
        since = self._intact_since.setdefault(topic_id, {})
        if reason in EPOCH_RAISING_REASONS:
            since[index] = rolled.open.leader_epoch
        else:
            since.setdefault(index, rolled.sealed.leader_epoch)

    def handed_over(self, topic_id: bytes, index: int) -> None:
        """Record that this node has passed a partition to a new leader, without a failure."""
        self._led.setdefault(topic_id, set()).add(index)

    def has_led(self, topic_id: bytes, index: int) -> bool:
        """Whether this node has handed the partition over, so that clients may still take it for the leader."""
        return index in self._led.get(topic_id, ())

    def is_intact_since(self, topic_id: bytes, index: int, leader_epoch: int) -> bool:
        """Whether the log hasn't been truncated since that epoch, so that positions from that epoch are valid."""
        since = self._intact_since.get(topic_id, {}).get(index)
        return since is not None and leader_epoch >= since

    def may_strand_readers(self, config: LogConfig) -> bool:
        """Whether a partition with this config needs a new epoch when it loses a follower.

        franz-go waits half an hour for a preferred replica that has died, unless the leader or its epoch changes.
        Internal topics are left out, because a coordinator loads its state again in a new epoch.
        """
        return clocks.steady_s() - self._rack_reader_s < RACK_READER_S and not config.is_reserved

    def begin_redirecting(self) -> None:
        """Stop forwarding for moved partitions, so that clients find the new leaders before this node shuts down."""
        self.is_redirecting = True

    def stop_serving_moved(self) -> None:
        """Stop serving the partitions that were handed over, because this node's session has ended."""
        self._led.clear()

    def image_replaced(self, topic_ids: set[bytes]) -> None:
        """Forget which logs are intact, because a snapshot doesn't say why its segments were sealed."""
        self._intact_since.clear()
        self._led = {topic_id: indexes for topic_id, indexes in self._led.items() if topic_id in topic_ids}

    def forget(self, topic_id: bytes) -> None:
        """Forget a deleted topic."""
        self._led.pop(topic_id, None)
        self._intact_since.pop(topic_id, None)

"""A partition as its readers see it, on its leader or on a follower.

A node may serve whatever it has below a high watermark of the leader. All members have those records, so no failover
takes them back.
"""

from collections.abc import Callable
from typing import Any

from walrusmq.protocol.errors import FencedLeaderEpoch, UnknownLeaderEpoch
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.segments.chain import Chain
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.verification import FreshOffsets
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.reads.reading import UnreadableRanges
from walrusmq.segments.resources import StoreResources

MAX_READ_ENDS = 32
"""How many readers' positions are cached per log, so that readers at the end needn't scan at all."""


class ReadablePartition:
    """The state that ``partition_reads`` needs. `Partition` and `FollowedPartition` keep it up to date."""

    __slots__ = (
        "_config",
        "_watchers",
        "chain",
        "fresh_offsets",
        "high_position",
        "high_watermark",
        "index",
        "leader_epoch",
        "log",
        "log_start_offset",
        "read_ends",
        "resources",
        "topic",
        "topic_id",
        "unreadable",
    )

    def __init__(
        self,
        resources: StoreResources,
        topic: str,
        topic_id: bytes,
        index: int,
        config: LogConfig,
        chain: Chain,
        log: OpenLog,
        log_start_offset: int,
    ) -> None:
        self.resources = resources
        """The files, threads and lease that all partitions of this node use."""
        self.topic = topic
        self.topic_id = topic_id
        self.index = index
        """The partition's number within its topic."""
        self._config = config

        self.chain = chain
        """The sealed segments. All of them end at or before the open segment's first offset."""
        self.log = log
        """The open segment's log. Each rollover replaces it, so a callback must check that its log is still current."""
        self.log_start_offset = log_start_offset
        """The first offset that consumers may read. It never decreases."""
        self.leader_epoch = log.segment.leader_epoch
        """The open segment's epoch, which is written into each batch. It never decreases."""

        self.high_watermark = log.end_offset
        """Consumers see only the offsets below it. It decreases only when a failed sync rewinds an unreplicated log."""
        self.high_position = log.position
        """The byte position of the high watermark in the open log. The two always change together."""

        self.unreadable: UnreadableRanges | None = None
        """The offsets of malformed batches, which consumers skip. Usually None."""
        self.read_ends: BoundedDict[int, int] = BoundedDict(MAX_READ_ENDS)
        """The position in the open log of each offset at which a recent read ended. The next usually begins there."""
        self.fresh_offsets = FreshOffsets()
        """Tracks which records were written so recently that a read needn't verify them."""
        self._watchers: dict[Callable[[Any], None], None] = {}

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"

    @property
    def config(self) -> LogConfig:
        """The log's settings."""
        return self._config

    @property
    def log_end_offset(self) -> int:
        """The offset that the next entry gets."""
        return self.log.end_offset

    @property
    def last_stable_offset(self) -> int:
        """The first offset of the oldest open transaction, or else the high watermark.

        read_committed consumers see only the offsets below it.
        """
        raise NotImplementedError

    @property
    def is_gone(self) -> bool:
        """Whether this object has stopped serving the partition, for good."""
        raise NotImplementedError

    @property
    def may_have_moved(self) -> bool:
        """Whether this node has proposed another leader for the next segment, so that its end offsets may be stale."""
        return False

    @property
    def may_be_deposed(self) -> bool:
        """Whether this node takes itself for the leader, although another node may lead by now."""
        return False

    def load(self) -> None:
        """Load what a read of the open segment needs, unless it is in memory. Raises KafkaStorageError."""

    def mark_open_log_suspect(self) -> None:
        """Start the repair of the open segment, because it seems corrupt."""
        raise NotImplementedError

    def mark_suspect(self, offset: int) -> None:
        """Start the repair of the segment that contains this corrupt offset, if this node has a replica of it."""
        if offset >= self.log.segment.first_offset:
            self.mark_open_log_suspect()
        elif (place := self.chain.at_offset(offset)) >= 0 and self.chain.holds(self.chain.sealed[place]):
            self.chain.log(place).mark_suspect()

    def skip_unreadable(self, start: int, end: int) -> None:
        """Make consumers skip the offsets from `start` up to `end`, whose records no client can decode."""
        self.unreadable = self.unreadable or UnreadableRanges()
        self.unreadable.add(start, end)

    def watch(self, callback: Callable[[Any], None]) -> None:
        """Call `callback` with the partition each time the high watermark moves, and when the partition goes away."""
        self._watchers[callback] = None

    def unwatch(self, callback: Callable[[Any], None]) -> None:
        self._watchers.pop(callback, None)

    def notify(self) -> None:
        """Notify all watchers."""
        for callback in tuple(self._watchers):
            callback(self)

    def check_leader_epoch(self, current_leader_epoch: int) -> None:
        """Check a client's leader epoch against the partition's (KIP-320). -1 skips the check.

        Raises FencedLeaderEpoch for an older one, UnknownLeaderEpoch for a newer one.
        """
        if current_leader_epoch >= 0 and current_leader_epoch != self.leader_epoch:
            text = f"epoch {current_leader_epoch} for {self}, whose leader epoch is {self.leader_epoch}"
            raise FencedLeaderEpoch(text) if current_leader_epoch < self.leader_epoch else UnknownLeaderEpoch(text)

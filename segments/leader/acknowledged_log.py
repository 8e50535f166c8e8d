"""When a partition's batches count: once they are synced as its topic asks, and all followers have them.

That moves the high watermark, and answers the producers. All calls are made on the event loop's thread.
"""

from __future__ import annotations

import logging
from abc import abstractmethod
from enum import Enum
from typing import Protocol

from walrusmq.protocol.errors import (
    KafkaError,
    NotEnoughReplicasAfterAppend,
    UnknownTopicOrPartition,
)
from walrusmq.segments.chain import Chain
from walrusmq.segments.leader.partition_log import PartitionLog
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.segment import SealedSegment
from walrusmq.segments.sync.commit import Acknowledged, Acknowledgements, LogSync

logger = logging.getLogger("walrusmq.segments")


Mark = tuple[int, int, int]
"""A place between two batches of the open log: its offset, its position, and the largest timestamp before it."""


class PartitionState(Enum):
    """A partition goes from OPEN to STOPPED and back with each rollover. GONE and DELETED are final."""

    OPEN = "its open segment takes appends"
    STOPPED = "its open segment is being sealed, and never takes another append"
    GONE = "another node leads it, or this one is shutting down"
    DELETED = "its topic was deleted"


OPEN, STOPPED, GONE, DELETED = PartitionState


class Followers(Protocol):
    """The other members of a replicated segment, as its leader sees them."""

    copied: Mark
    """How far all of them have acknowledged the log. They call `raise_high_watermark` when it moves."""

    def send(self, batch: memoryview) -> None:
        """Send them the batch that has just become the log's last."""

    def report_failed_sync(self) -> None:
        """Have the segment fenced. They may have acknowledged batches that the leader has lost."""

    def close(self) -> None:
        """The segment was sealed or fenced."""


class AcknowledgedLog(PartitionLog):
    """Adds syncs and followers to the reads of `PartitionLog`. `Partition` adds appends."""

    __slots__ = (
        "_for_followers",
        "_syncs_each",
        "_why_gone",
        "acknowledgements",
        "followers",
        "is_held",
        "may_have_moved",
        "state",
        "takes_directly",
    )

    def __init__(
        self,
        shared: StoreResources,
        topic: str,
        topic_id: bytes,
        index: int,
        config: LogConfig,
        chain: Chain,
        log: OpenLog,
        producers: Producers,
        log_start_offset: int,
    ) -> None:
        super().__init__(shared, topic, topic_id, index, config, chain, log, producers, log_start_offset)
        self.state = OPEN
        self.takes_directly = False
        """Whether a producer's batch may go to `append_fields` at once.

        `AppendQueue` sets it when an append wasn't blocked. Whatever could block the next one calls `queue_appends`.
        """
        self._why_gone: type[KafkaError] = UnknownTopicOrPartition
        self.followers: Followers | None = None
        """Set for each replicated segment, before its first append."""
        self.is_held = False
        """Whether batches must wait, because a follower is far behind. See `hold`."""
        self.may_have_moved = False
        """Whether this node has proposed another leader for the next segment. That one may be appending already."""
        self.acknowledgements = Acknowledgements()
        self._for_followers = Acknowledgements()
        self._syncs_each = False

    @abstractmethod
    def _ask_for_rollover(self, reason: str) -> None:
        """Have the open segment sealed at once."""

    @property
    def is_open(self) -> bool:
        """Whether the open segment takes appends."""
        return self.state is OPEN

    @property
    def is_gone(self) -> bool:
        """Whether this node has stopped serving it, for good."""
        return self.state is GONE or self.state is DELETED

    def queue_appends(self) -> None:
        """Send the next append through `AppendQueue`, which finds out whether it must wait."""
        self.takes_directly = False

    def hold(self) -> None:
        """Make batches wait until `release`."""
        self.is_held = True
        self.queue_appends()

    def release(self) -> None:
        """End a `hold`. The caller resumes the queue."""
        self.is_held = False

    def stop(self) -> None:
        """Permanently stop appends to the open segment."""
        if self.state is OPEN:
            self._enter(STOPPED)

    def _enter(self, state: PartitionState) -> None:
        assert not self.is_gone or state in (GONE, DELETED), "a partition that has gone never returns"
        self.state = state
        self.queue_appends()

    @property
    def may_be_deposed(self) -> bool:
        """Whether another member may have taken over. This node's ends and groups would then be out of date."""
        return self.followers is not None and not self.shared.lease.is_valid

    def when_acknowledged(self, end_offset: int, callback: Acknowledged) -> None:
        """Like `when_synced`. In a replicated segment, wait until all members have acknowledged that much."""
        if self.followers is None:
            self.when_synced(end_offset, callback)
        elif end_offset <= self.high_watermark:
            callback(None)
        else:
            self._for_followers.add(end_offset, callback)

    def when_durable(self, end_offset: int, callback: Acknowledged) -> None:
        """Like `when_acknowledged`, but a segment with one member is synced first, unless `fsync` is `never`.

        For markers and transaction state: a power loss that takes one of them would tear a transaction apart.
        """
        if self.followers is None and not self.is_gone:
            if self._config.effective_durability is Durability.NEVER and end_offset <= self.high_watermark:
                callback(None)
                return
            if end_offset > self.log.synced_offset and not self.log.is_rewound:
                self.sync_soon()
        self.when_acknowledged(end_offset, callback)

    def raise_high_watermark(self) -> None:
        """In a replicated segment: move it to the lowest end that all members have acknowledged."""
        assert self.followers is not None
        log, lowest = self.log, self.followers.copied
        if self._syncs_each and log.synced_offset < lowest[0]:
            lowest = log.synced_offset, log.synced_position, log.synced_max_timestamp
        self._acknowledge(lowest)

    def _acknowledge(self, mark: Mark) -> None:
        if mark[0] > self.high_watermark:
            assert mark[0] <= self.log.end_offset, "the high watermark never passes the log's end"
            self.high_watermark, self.high_position, self.high_timestamp = mark
            self._for_followers.release(mark[0])
            if self._watchers:
                self.notify()

    def was_sealed(self, sealed: SealedSegment) -> None:
        """The seal of a replicated segment is recorded: enough nodes hold all of it, though a member may not."""
        if self.followers is not None and (sealed.id, sealed.end_offset) == (self.log.segment.id, self.log.end_offset):
            self._acknowledge((sealed.end_offset, sealed.size_bytes, sealed.max_timestamp))

    def give_up_waiting(self, error: KafkaError) -> None:
        """Answer the producers of the batches that not all members have. Those stay, and may become visible."""
        self._for_followers.fail(error)

    def _end_stream(self) -> None:
        followers, self.followers = self.followers, None
        self.release()
        if followers is not None:
            followers.close()

    def when_synced(self, end_offset: int, callback: Acknowledged) -> None:
        """Call `callback` on the loop once the log is on disk up to `end_offset`. Callbacks run in order.

        It gets None, or the error that says why durability can't be confirmed (see `unacknowledged`).
        """
        if self.is_gone:
            callback(self.unacknowledged())
        elif end_offset <= self.log.synced_offset:
            callback(None)
        elif self.log.is_rewound or (self.followers is not None and self.log.sync_error is not None):
            callback(self.unacknowledged())
        else:
            self.acknowledgements.add(end_offset, callback)

    def sync_soon(self) -> None:
        """Sync the open segment to its present end, whatever `fsync` says; see `when_synced`."""
        self.shared.commit.request(self.log, self._synced)

    def gone(self) -> KafkaError:
        """The error for clients that still use this node."""
        return self._why_gone(f"{self} isn't led by this node any more")

    def unacknowledged(self) -> KafkaError:
        """The error for a written batch after a failed sync, or after the partition has gone.

        Unless its topic was deleted, the batch may still be in the file. So the error doesn't say "not written".
        """
        if self.state is DELETED:
            return self.gone()
        cause = f"{self} was closed" if self.is_gone else f"a sync of {self} failed"
        return NotEnoughReplicasAfterAppend(f"{cause}: what was appended may be lost")

    def _synced(self, sync: LogSync) -> None:
        """On the loop: the commit thread is done with a sync of one of our logs."""
        log = self.log
        if sync.log is not log or self.is_gone:
            return
        if sync.error is not None:
            self._sync_failed(sync.error)
            return
        if sync.end_offset < log.synced_offset:  # an urgent sync has overtaken it
            return
        log.synced_to(sync.end_offset, sync.position, sync.max_timestamp)
        if self.followers is not None:
            self.raise_high_watermark()
            self.acknowledgements.release(sync.end_offset)
            return
        has_moved = sync.end_offset > self.high_watermark
        if has_moved:
            self.high_watermark = sync.end_offset
            self.high_position, self.high_timestamp = sync.position, sync.max_timestamp
        self.acknowledgements.release(sync.end_offset)
        if has_moved and self._watchers:
            self.notify()

    def _sync_failed(self, error: OSError) -> None:
        """Handle a failed sync. The kernel may have dropped pages, so nothing after the last synced end is reliable."""
        log = self.log
        if log.is_rewound:
            return
        if self.followers is not None:
            logger.error("%s: a sync failed (%s): the other members of its open segment take over", self, error)
            self.stop()
            self.acknowledgements.fail(self.unacknowledged())
            self.followers.report_failed_sync()
            return
        if log.has_final_end:
            logger.error("%s: a sync failed (%s): the segment being sealed may be damaged", self, error)
            return
        logger.error(
            "%s: a sync failed (%s): the open segment ends at its last synced offset, %d, instead of %d",
            self,
            error,
            log.synced_offset,
            log.end_offset,
        )
        # nobody resends a batch that was acknowledged before its sync, so later ones mustn't wait for it
        unanswered = log.synced_offset + 1 if self._syncs_each else self.acknowledgements.first_end
        if unanswered is not None:
            self.producers.refuse_lost(unanswered - 1, self.unacknowledged(), self.shared.clock.now_ms())
        log.rewind()
        self.unreadable = None  # its offsets may be reused for other records
        self.stop()
        if self.high_watermark > log.end_offset:
            self.high_watermark = log.end_offset
            self.high_position = log.position
        self.acknowledgements.fail(self.unacknowledged())
        self._ask_for_rollover("recovery")

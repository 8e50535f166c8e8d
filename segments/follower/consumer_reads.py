"""A partition that consumers read on a follower of its open segment (KIP-392)."""

from collections.abc import Callable

from walrusmq.segments.chain import Chain
from walrusmq.segments.follower.follower_log import FollowerLog
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.reads.readable_partition import ReadablePartition
from walrusmq.segments.resources import StoreResources


class FollowedPartition(ReadablePartition):
    """Shows the follower's log up to the high watermark that the leader has told it.

    The last stable offset comes from the leader too, because the log may have markers above the high watermark.
    The object stands for one state of the partition's metadata, and is closed when that changes.
    """

    __slots__ = ("_is_closed", "_replica", "_stable_offset", "_verify", "is_doubted", "is_told", "was_read")

    def __init__(
        self,
        resources: StoreResources,
        config: LogConfig,
        chain: Chain,
        empty_log: OpenLog,
        log_start_offset: int,
        verify: Callable[[], None],
    ) -> None:
        """``empty_log`` stands in for the replica until a first batch creates that. ``verify`` scans the replica."""
        folder = empty_log.folder
        super().__init__(
            resources, folder.topic, folder.topic_id, folder.index, config, chain, empty_log, log_start_offset
        )
        self._verify = verify
        self._replica: FollowerLog | None = None
        self._stable_offset = log_start_offset
        self._is_closed = False

        self.is_told = False
        """Whether the leader has told the high watermark. Until then, nothing may be read or reported."""
        self.is_doubted = False
        """Whether readers must go to the leader, because this replica may be damaged or left behind."""
        self.was_read = True
        """Whether a consumer has asked for the partition since its owner last cleared this."""

    @property
    def last_stable_offset(self) -> int:
        """See `ReadablePartition.last_stable_offset`."""
        return self._stable_offset

    @property
    def is_gone(self) -> bool:
        """See `ReadablePartition.is_gone`."""
        return self._is_closed

    @property
    def has_readers(self) -> bool:
        """Whether a consumer has read it lately, or waits for its next records."""
        return self.was_read or bool(self._watchers)

    def use_replica(self, replica: FollowerLog | None) -> None:
        """Read from the store's present replica of the partition. Any replica but the first, intact one is doubted."""
        if self._replica is None and replica is not None and replica.log.segment.id == self.log.segment.id:
            self._replica = replica
            self.log = replica.log

        is_damaged = replica is not None and (replica.failure is not None or replica.log.is_corrupt)
        if is_damaged or replica is not self._replica:
            self.doubt()

    def raise_high_watermark(self, high_watermark: int, position: int, stable_offset: int) -> None:
        """Take over the leader's offsets. Messages may overtake each other, so older offsets are ignored."""
        if high_watermark > self.log.end_offset or position > self.log.position:
            self.doubt()  # the leader has sealed the segment without this follower
            return
        if self.is_told and high_watermark <= self.high_watermark and stable_offset <= self._stable_offset:
            return

        self.is_told = True
        if high_watermark > self.high_watermark:
            self.high_watermark = high_watermark
            self.high_position = position
        self._stable_offset = min(max(stable_offset, self._stable_offset), self.high_watermark)
        self.notify()

    def mark_open_log_suspect(self) -> None:
        """Scan the replica. If it is corrupt, the leader continues without it."""
        self.doubt()
        self._verify()

    def doubt(self) -> None:
        """Send the readers to the leader."""
        if not self.is_doubted:
            self.is_doubted = True
            self.notify()

    def close(self) -> None:
        """Release the files of the sealed segments, and make the readers look the partition up again."""
        self._is_closed = True
        self.chain.close()
        self.notify()

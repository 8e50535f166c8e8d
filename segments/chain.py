"""A partition's sealed segments in order, with lookups by offset, time and epoch, and with retention.

Lookups bisect over the chain's metadata, so a long chain hardly slows them.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable, Container, Sequence
from itertools import accumulate

from walrusmq.runtime.timing.clocks import is_ahead, is_dated
from walrusmq.segments.log.sealed_log import SealedLog
from walrusmq.segments.log.transactions import Aborts
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import NO_TIMESTAMP, SealedSegment


class Chain:
    """The metadata of a partition's sealed segments. `make_log` opens a segment's log when it is first read."""

    __slots__ = ("_crossing", "_first_offsets", "_logs", "_make_log", "_max_timestamps", "changes", "holds", "sealed")

    def __init__(
        self,
        sealed: Sequence[SealedSegment],
        make_log: Callable[[SealedSegment], SealedLog],
        holds: Callable[[SealedSegment], bool] = lambda segment: True,
    ) -> None:
        self.sealed = list(sealed)
        """The metadata, oldest first."""
        self.holds = holds
        """Whether a segment's files are on this node."""
        self.changes = 0
        """Counts the changes, so that periodic work can skip a chain that it has seen."""
        self._make_log = make_log
        self._logs: dict[int, SealedLog] = {}
        self._first_offsets = [segment.first_offset for segment in self.sealed]
        self._max_timestamps: list[int] | None = None
        self._crossing: Aborts | None = None

    def __len__(self) -> int:
        return len(self.sealed)

    def at_offset(self, offset: int) -> int:
        """The index of the segment that contains `offset`, or -1 if the offset is before all of them."""
        return bisect_right(self._first_offsets, offset) - 1

    def at_timestamp(self, timestamp: int) -> int:
        """The index of the first segment with a record at or after that time, or else the chain's length."""
        if self._max_timestamps is None:
            self._max_timestamps = list(accumulate((segment.max_timestamp for segment in self.sealed), max))
        return bisect_left(self._max_timestamps, timestamp)

    def at_epoch(self, epoch: int) -> int:
        """The index of the first segment that ends in a greater leader epoch, or else the chain's length."""
        return bisect_right(self.sealed, epoch, key=lambda segment: segment.leader_epoch)

    def crossing_aborts(self) -> Aborts:
        """The aborted transactions whose marker is in a later sealed segment than their first record."""
        if self._crossing is None:
            self._crossing = Aborts(abort for segment in self.sealed for abort in segment.crossing_aborts)
        return self._crossing

    def log(self, place: int) -> SealedLog:
        """The log of the segment at an index."""
        segment = self.sealed[place]
        log = self._logs.get(segment.id)
        if log is None:
            log = self._logs[segment.id] = self._make_log(segment)
        return log

    def add(self, log: SealedLog) -> None:
        """Add a newly sealed segment."""
        segment = log.segment
        assert not self.sealed or self.sealed[-1].end_offset <= segment.first_offset, "an overlap in the chain"
        self.sealed.append(segment)
        self._first_offsets.append(segment.first_offset)
        self._logs[segment.id] = log
        self._record_change()

    def drop_below(self, offset: int, kept_ids: Container[int] = ()) -> list[SealedSegment]:
        """Remove the segments that end at or before `offset`, except for `kept_ids`, and return their metadata."""
        count = bisect_right(self.sealed, offset, key=lambda segment: segment.end_offset)
        dropped = [segment for segment in self.sealed[:count] if segment.id not in kept_ids]
        kept = [segment for segment in self.sealed[:count] if segment.id in kept_ids]
        self.sealed[:count] = kept
        self._first_offsets[:count] = [segment.first_offset for segment in kept]
        for segment in dropped:
            self._let_go(segment.id)
        self._record_change()
        return dropped

    def replace(self, place: int, segment: SealedSegment) -> None:
        """Replace the metadata of the segment at an index, for example after a compaction or a change of holders."""
        self._let_go(self.sealed[place].id)
        self.sealed[place] = segment
        self._first_offsets[place] = segment.first_offset
        self._record_change()

    def absorb(self, place: int, segment: SealedSegment) -> list[SealedSegment]:
        """Like `replace`, for a segment that may be merged. Removes its earlier pieces, and returns their metadata."""
        start = bisect_right(self.sealed, segment.first_offset, hi=place, key=lambda sealed: sealed.end_offset)
        pieces = self.sealed[start:place]
        self.replace(place, segment)
        for piece in pieces:
            self._let_go(piece.id)
        del self.sealed[start:place]
        del self._first_offsets[start:place]
        return pieces

    def remove(self, place: int) -> None:
        """Remove the segment at an index, because compaction or corruption has left it without records."""
        self._let_go(self.sealed[place].id)
        del self.sealed[place]
        del self._first_offsets[place]
        self._record_change()

    def _record_change(self) -> None:
        self._max_timestamps = self._crossing = None
        self.changes += 1

    def _let_go(self, segment_id: int) -> None:
        log = self._logs.pop(segment_id, None)
        if log is not None:
            log.close()

    def close(self) -> None:
        """Close all files."""
        for log in self._logs.values():
            log.close()


def newest_ms(max_timestamp: int, written_ms: int, now_ms: int) -> int | None:
    """The time from which a segment's age counts: the later of its largest timestamp and its last write.

    So records with old timestamps stay as long as any others. None if neither tells, because it is unknown or ahead.
    """
    if is_ahead(written_ms, now_ms):
        return None
    return max((time_ms for time_ms in (max_timestamp, written_ms) if is_dated(time_ms, now_ms)), default=None)


async def find_retention_start(
    sealed: Sequence[SealedSegment],
    now_ms: int,
    config: LogConfig,
    open_size: int,
    log_start_offset: int,
    file_time_ms: Callable[[SealedSegment], Awaitable[int]],
) -> int | None:
    """The new log start offset under retention, or None if nothing has expired.

    `open_size` is the open segment's size in bytes. As in Kafka, whole segments are removed, oldest first. A segment
    expires by age if its `newest_ms` is too old, or without one, its `file_time_ms`. It expires by size if at least
    `retention_bytes` remain without it. It also expires if all its records were deleted before it was sealed.
    """
    start: int | None = None
    limit_bytes = config.retention_bytes
    excess = open_size + sum(segment.size_bytes for segment in sealed) - limit_bytes if limit_bytes >= 0 else -1

    for segment in sealed:
        if segment.end_offset > log_start_offset and excess < segment.size_bytes:
            if config.retention_ms < 0:
                break
            written_ms = NO_TIMESTAMP if config.ages_by_timestamp else segment.written_ms
            if (time_ms := newest_ms(segment.max_timestamp, written_ms, now_ms)) is None:
                time_ms = await file_time_ms(segment)
            if time_ms >= now_ms - config.retention_ms:
                break
        excess -= segment.size_bytes
        start = max(segment.end_offset, log_start_offset)
    return start

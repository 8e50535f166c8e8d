"""Decides when an open segment is sealed: by ``max.segment.entries``, ``segment.bytes`` or ``segment.ms``.

`Monitor` checks these limits periodically. In between, each append checks whether the segment has reached twice a
limit, so that a fast producer can't make it much larger than that.
"""

from walrusmq.segments.log.checkpoint import CHECKPOINT_INTERVAL_BYTES
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

MAX_ENTRIES = 2**31 - 1
"""The number of records at which a segment stops taking appends, regardless of the settings.

Offset indexes use 32 bits. The limit is half of their range, because one more batch may double the count.
"""
IMMEDIATELY = 0
"""A time that is always in the past."""


class Thresholds:
    """The end offset, file position and time at which an append has extra work to do.

    They normally lie at twice the configured limits. `position` is lower if a checkpoint is due first. `ms` is
    `IMMEDIATELY` in an empty segment and after a failed write, so that the next append starts the segment's age or
    clears the error.
    """

    __slots__ = (
        "_checkpoint_position",
        "_config",
        "_first_offset",
        "_full_position",
        "ms",
        "offset",
        "position",
    )

    def __init__(self, config: LogConfig, log: OpenLog) -> None:
        self._config = config
        self._first_offset = log.segment.first_offset
        self._full_position = 2 * config.segment_bytes
        self.offset = self._first_offset + min(2 * config.max_segment_entries, MAX_ENTRIES)
        self.ms = IMMEDIATELY
        if log.started_ms >= 0:
            self.start_aging(log)
        self.schedule_checkpoint(log.checkpoint_position)

    def start_aging(self, log: OpenLog) -> None:
        """Start counting the segment's age, now that it has its first batch."""
        self.ms = log.started_ms + 2 * self._config.segment_ms

    def schedule_checkpoint(self, position: int) -> None:
        """Schedule the next checkpoint for `CHECKPOINT_INTERVAL_BYTES` after `position`."""
        self._checkpoint_position = position + CHECKPOINT_INTERVAL_BYTES
        self.position = min(self._full_position, self._checkpoint_position)

    def is_checkpoint_due(self, log: OpenLog) -> bool:
        return log.position >= self._checkpoint_position

    def passed_twice(self, log: OpenLog, now_ms: int) -> RolloverReason | None:
        """The threshold that the segment has exceeded by a factor of two, if any."""
        if log.end_offset >= self.offset:
            return RolloverReason.ENTRIES
        if log.position >= self._full_position:
            return RolloverReason.BYTES
        return RolloverReason.AGE if now_ms >= self.ms else None

    def due(self, log: OpenLog, now_ms: int) -> RolloverReason | None:
        """The threshold that the segment has reached, if any. An empty segment has reached none."""
        config = self._config
        entries = log.end_offset - self._first_offset
        if not entries:
            return None
        if entries >= min(config.max_segment_entries, MAX_ENTRIES):
            return RolloverReason.ENTRIES
        if log.position >= config.segment_bytes:
            return RolloverReason.BYTES
        if log.started_ms > now_ms:  # the clock has gone back, so the age counts from now
            log.started_ms = now_ms
        return RolloverReason.AGE if now_ms - log.started_ms >= config.segment_ms else None

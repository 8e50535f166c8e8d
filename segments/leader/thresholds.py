"""When an open segment is due for a rollover: by entries (max.segment.entries), segment.bytes or its age (segment.ms).

The monitor checks each threshold, and every append checks twice the threshold. So a segment never gets much larger than
that.
"""

from __future__ import annotations

from walrusmq.segments.log.checkpoint import CHECKPOINT_INTERVAL_BYTES
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log_config import LogConfig

MAX_ENTRIES = 2**31 - 1
"""The entry count at which a rollover is urgent, regardless of settings. Offset indexes use 32 bits, and one batch may
double the count."""
AT_ONCE = 0
"""A time that is always in the past."""


class Thresholds:
    """The limits that each append checks.

    `offset` and `ms` are twice the configured values. So is `position`, unless the next checkpoint is due first. `ms`
    is AT_ONCE while the segment has no batch, and after a write that failed, because the next write then has extra work
    to do.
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
        self.ms = AT_ONCE
        if log.started_ms >= 0:
            self.started(log)
        self.checkpointed(log.checkpoint_position)

    def started(self, log: OpenLog) -> None:
        """The segment has its first batch: its age counts from now on."""
        self.ms = log.started_ms + 2 * self._config.segment_ms

    def checkpointed(self, position: int) -> None:
        """The next checkpoint is due an interval after `position`."""
        self._checkpoint_position = position + CHECKPOINT_INTERVAL_BYTES
        self.position = min(self._full_position, self._checkpoint_position)

    def is_checkpoint_due(self, log: OpenLog) -> bool:
        return log.position >= self._checkpoint_position

    def passed_twice(self, log: OpenLog, now_ms: int) -> str | None:
        """The threshold that the segment has exceeded by a factor of two, if any."""
        if log.end_offset >= self.offset:
            return "entries"
        if log.position >= self._full_position:
            return "bytes"
        return "age" if now_ms >= self.ms else None

    def due(self, log: OpenLog, now_ms: int) -> str | None:
        """The threshold that the segment has reached, if any. An empty segment has reached none."""
        config = self._config
        entries = log.end_offset - self._first_offset
        if not entries:
            return None
        if entries >= min(config.max_segment_entries, MAX_ENTRIES):
            return "entries"
        if log.position >= config.segment_bytes:
            return "bytes"
        return "age" if now_ms - log.started_ms >= config.segment_ms else None

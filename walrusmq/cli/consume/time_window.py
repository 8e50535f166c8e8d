"""Decides where ``consume --until`` stops. Producers set the timestamps, so those may be out of order."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from datetime import datetime

    from walrusmq.client import Record, TopicPartition

LOOK_AHEAD_OFFSETS = 10_000
"""A partition is read until this many offsets in a row are too new. Reading all the rest could take hours."""


class TimeWindow:
    """The time from ``since`` up to just before ``until``."""

    def __init__(self, since: datetime | None, until: datetime) -> None:
        self._since_ms = -math.inf if since is None else int(since.timestamp() * 1000)
        self.until_ms = int(until.timestamp() * 1000)
        self.stops: dict[TopicPartition, int] = {}
        self._first_too_new: dict[TopicPartition, int] = {}
        self._ends: dict[TopicPartition, int] = {}
        self._disordered: set[TopicPartition] = set()

    def begin(self, where: TopicPartition, *, first_too_new: int, end: int) -> None:
        """Set a partition's first stop."""
        self._first_too_new[where] = first_too_new
        self._ends[where] = end
        self.stops[where] = min(end, first_too_new + LOOK_AHEAD_OFFSETS)

    def follow(self, where: TopicPartition, records: Sequence[Record], position: int) -> None:
        """Move the stop on if the records that were read up to ``position`` include a latecomer."""
        if any(self.is_beyond(where, record.offset) and record.timestamp < self.until_ms for record in records):
            self._disordered.add(where)
            self.stops[where] = min(self._ends[where], position + LOOK_AHEAD_OFFSETS)

    def is_beyond(self, where: TopicPartition, offset: int) -> bool:
        """Whether a record at this offset is a latecomer, unless it is too new."""
        return offset > self._first_too_new[where]

    def pick(self, records: Sequence[Record]) -> list[Record]:
        """The records within the time. One without a timestamp can only be judged by its place."""
        return [record for record in records if self._has(record)]

    def _has(self, record: Record) -> bool:
        if record.timestamp >= 0:
            return self._since_ms <= record.timestamp < self.until_ms

        from walrusmq.client import TopicPartition

        return record.offset < self._first_too_new[TopicPartition(record.topic, record.partition)]

    @property
    def unfinished(self) -> list[TopicPartition]:
        """The partitions that weren't read to their end."""
        return sorted(where for where, stop in self.stops.items() if stop < self._ends[where])

    @property
    def doubtful(self) -> list[TopicPartition]:
        """The partitions that had latecomers, and weren't read to their end."""
        return [where for where in self.unfinished if where in self._disordered]

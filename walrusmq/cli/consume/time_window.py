"""Picks the records for ``consume --until``. Producers set the timestamps, so those may be out of order."""

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from datetime import datetime

    from walrusmq.client import Record, TopicPartition


class TimeWindow:
    """The time from ``since`` up to just before ``until``."""

    def __init__(self, since: datetime | None, until: datetime) -> None:
        self._since_ms = -math.inf if since is None else int(since.timestamp() * 1000)
        self._until_ms = int(until.timestamp() * 1000)
        self.first_too_new: dict[TopicPartition, int] = {}
        """The offset of each partition's first record from ``until`` on."""

    def pick(self, records: Sequence[Record]) -> list[Record]:
        """The records within the time. One without a timestamp can only be judged by its place."""
        return [record for record in records if self._has(record)]

    def _has(self, record: Record) -> bool:
        if record.timestamp >= 0:
            return self._since_ms <= record.timestamp < self._until_ms

        from walrusmq.client import TopicPartition

        return record.offset < self.first_too_new[TopicPartition(record.topic, record.partition)]

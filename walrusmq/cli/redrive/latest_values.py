"""Tells whether a record still has the latest value of its key, for ``walrusmq redrive`` into a compacted topic."""

import hashlib
from dataclasses import dataclass, field

from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.records.record_spans import read_span
from walrusmq.client import Admin, Consumer, Record, TopicPartition
from walrusmq.client.admin.offset_queries import find_bounds
from walrusmq.runtime.timing import clocks

MAX_KEYS = 2_000_000
"""Limits the memory: each key takes two digests and an entry in a dict."""
DIGEST_BYTES = 15
FRESH_S = 1.0
"""After this long, the records that a partition has gained are read too."""


@dataclass(slots=True)
class Scan:
    """The last value of each key between two offsets, as digests."""

    start: int
    end: int
    values: dict[bytes | None, bytes | None] = field(default_factory=dict)
    fresh_until_s: float = float("-inf")


class LatestValues:
    """Reads partitions from the records in question to their ends."""

    def __init__(self, admin: Admin, consumer: Consumer) -> None:
        self._admin = admin
        self._consumer = consumer
        self._scans: dict[TopicPartition, Scan] = {}

    async def is_latest(self, record: Record) -> bool:
        """Whether sending a record again leaves its key's value as it is.

        A key without any record counts as deleted, because compaction removes tombstones too.
        """
        where = TopicPartition(record.topic, record.partition)
        scan = self._scans.get(where)
        if scan is None or record.offset < scan.start:
            # If dead letters are out of order, one more scan serves them all.
            start = record.offset if scan is None else 0
            scan = Scan(start=start, end=start)
            self._scans[where] = scan

        if clocks.steady_s() > scan.fresh_until_s:
            await self._extend(where, scan)

        return scan.values.get(_digest(record.key)) == _digest(record.value)

    async def _extend(self, where: TopicPartition, scan: Scan) -> None:
        """Read up to the high watermark, and so wait for the transactions that are open."""
        bounds = (await find_bounds(self._admin, [where]))[where]
        if scan.start >= bounds.stop:  # the topic has been created again
            scan.start = 0
            scan.end = 0

        async for records in read_span(self._consumer, where, max(scan.end, bounds.start), bounds.stop):
            scan.values.update((_digest(record.key), _digest(record.value)) for record in records)
            if sum(len(other.values) for other in self._scans.values()) > MAX_KEYS:
                raise Failed(f"{where.topic} is compacted, and has too many newer keys to check: see --overwrite")

        scan.end = bounds.stop
        scan.fresh_until_s = clocks.steady_s() + FRESH_S


def _digest(data: bytes | None) -> bytes | None:
    return None if data is None else hashlib.blake2b(data, digest_size=DIGEST_BYTES).digest()

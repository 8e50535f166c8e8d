"""Reads the records that a share group's dead letters name, for ``walrusmq redrive``.

Dead letters of many partitions come interleaved. So one read serves several partitions, and what it brings is kept.
"""

import asyncio
import contextlib
from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping

from walrusmq.client import Admin, ClientError, Consumer, Record, TopicPartition, Unreadable
from walrusmq.client.admin.offset_queries import find_bounds

MAX_KEPT_BYTES = 64 << 20
"""Limits the records that are kept from earlier reads."""
MAX_READ_BYTES = 32 << 20
"""Limits one read. Its partitions get equal shares, but at most `MAX_PARTITION_BYTES`."""
MAX_PARTITION_BYTES = 8 << 20
MAX_PARTITIONS_PER_READ = 16
"""This many fit into one fetch response, even if each has many records."""
RECORDS_PER_STEP = 250
RECORD_OBJECT_BYTES = 400
WAIT_MS = 500

type Place = tuple[TopicPartition, int]
"""A partition, and an offset in it."""


class HiddenRecord(Exception):
    """The record exists, but is behind an open transaction."""


class OriginalRecords:
    """Finds records by their offsets."""

    def __init__(self, admin: Admin, consumer: Consumer) -> None:
        self._admin = admin
        self._consumer = consumer
        self._kept: OrderedDict[Place, Record] = OrderedDict()
        self._kept_bytes = 0
        self._firsts: dict[TopicPartition, int] = {}
        """The records before these offsets are known to be deleted."""
        self._expected: dict[Place, None] = {}
        self._is_sharing = True

    def expect(self, places: Iterable[Place]) -> None:
        """Name the records that will be asked for next, so that they can be read together."""
        self._expected = dict.fromkeys(places if self._is_sharing else ())

    async def find(self, where: TopicPartition, offset: int, partitions: int) -> Record | None:
        """None if the record is gone. Its topic has ``partitions``. Raises HiddenRecord or a ClientError."""
        place = where, offset
        self._expected.pop(place, None)
        if not self._is_missing(place):
            return self._kept.get(place)

        await self._make_room()
        starts = self._choose_starts(where, offset, partitions)
        if len(starts) > 1:
            try:
                await self._read_together(starts)
            except ClientError:  # another partition may be at fault. If not, the error is raised again below
                self._is_sharing = False
                self._expected = {}

        if self._is_missing(place):
            await self._read_alone(where, offset)
        return self._kept.get(place)

    def _is_missing(self, place: Place) -> bool:
        where, offset = place
        return place not in self._kept and offset >= self._firsts.get(where, 0)

    async def _make_room(self) -> None:
        while self._kept_bytes > MAX_KEPT_BYTES:
            self._kept_bytes -= _memory_bytes(self._kept.popitem(last=False)[1])
            if len(self._kept) % RECORDS_PER_STEP == 0:
                await asyncio.sleep(0)

    def _choose_starts(self, where: TopicPartition, offset: int, partitions: int) -> dict[TopicPartition, int]:
        """Add the first missing record of other partitions of the topic. Each is tried only once in this way."""
        starts = {where: offset}
        for other, its_offset in list(self._expected):
            is_new = other not in starts and self._is_missing((other, its_offset))
            if is_new and other.topic == where.topic and other.partition < partitions:
                starts[other] = its_offset
                del self._expected[other, its_offset]
            if len(starts) == MAX_PARTITIONS_PER_READ:
                break

        return starts

    async def _read_together(self, starts: Mapping[TopicPartition, int]) -> None:
        firsts = await self._consumer.beginning_offsets(starts)
        ends = await self._consumer.end_offsets(starts)
        self._firsts.update(firsts)

        await self._read({where: offset for where, offset in starts.items() if firsts[where] <= offset < ends[where]})

    async def _read_alone(self, where: TopicPartition, offset: int) -> None:
        bounds = (await find_bounds(self._admin, [where]))[where]
        self._firsts[where] = bounds.start
        if offset not in bounds:
            return
        if offset >= (await self._consumer.end_offsets([where]))[where]:
            raise HiddenRecord(f"an open transaction hides offset {offset} of {where}")

        await self._read({where: offset})

    async def _read(self, starts: Mapping[TopicPartition, int]) -> None:
        """Read until each partition has passed its start."""
        consumer = self._consumer
        await consumer.assign(starts)
        for where, offset in starts.items():
            consumer.seek(where, offset)

        read_bytes: Counter[TopicPartition] = Counter()
        share_bytes = min(MAX_READ_BYTES // max(len(starts), 1), MAX_PARTITION_BYTES)

        async def keep_next(timeout_ms: int) -> bool:
            found = await consumer.getmany(timeout_ms=timeout_ms, max_records=RECORDS_PER_STEP)
            for where, records in found.items():
                read_bytes[where] += self._keep(where, records)
                if read_bytes[where] >= share_bytes:
                    consumer.pause(where)

            await asyncio.sleep(0)
            return bool(found)

        try:
            while any(consumer.position(where) in (None, offset) for where, offset in starts.items()):
                await keep_next(WAIT_MS)

            # Keep the rest of the fetch too, or the next dead letters would fetch it again.
            with contextlib.suppress(Unreadable):  # that is raised again if a dead letter needs the record
                while await keep_next(0):
                    pass
        finally:
            consumer.resume()

    def _keep(self, where: TopicPartition, records: list[Record]) -> int:
        """Returns the size of the records."""
        total_bytes = 0
        for record in records:
            size_bytes = _memory_bytes(record)
            total_bytes += size_bytes
            if self._kept.setdefault((where, record.offset), record) is record:
                self._kept_bytes += size_bytes

        return total_bytes


def _memory_bytes(record: Record) -> int:
    header_bytes = sum(len(name) + len(value or b"") for name, value in record.headers)
    return RECORD_OBJECT_BYTES + len(record.key or b"") + len(record.value or b"") + header_bytes

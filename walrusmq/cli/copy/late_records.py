"""Counts and appends *late* records: those that reach the source after the target has opened for other producers.

They can't keep their offsets. The journal names the producer ids under which they are appended. So after an
interruption, the target's batches show how many have arrived, and the way back leaves them out.
In a compacted topic, a key that the target's own producers have written keeps their value, on the way back too.
"""

import asyncio
from collections.abc import AsyncIterator, Collection
from functools import partial

from walrusmq.cli.copy import settings
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.keys import KEY_OVERHEAD_BYTES, MAX_KEYS_BYTES, read_keys
from walrusmq.cli.copy.partitions import PartitionCopy
from walrusmq.cli.copy.sides import TIMEOUT_MS, Log
from walrusmq.cli.copy.waypoints import TopicKey
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.encoding import NO_HEADERS, Unsent, encode_batch, pack_headers
from walrusmq.client.records import Record
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import MAX_SEQUENCE
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

MAX_COUNTED = 100_000
"""Counting reads the records. It stops at about this many in a partition."""
POLL_S = 0.1
"""How often the target is asked whether its open transactions have ended."""
MAX_REPAIRS = 10
"""How often newer records are written again, if still newer ones keep arriving just before them."""


async def count(log: Log, start: int, end: int) -> int:
    """How many committed records a range of offsets has."""
    found = 0
    async for header, batch in log.batches(await log.start(start) if start < end else end, end):
        found += 0 if batch is None else header.record_count
        if found >= MAX_COUNTED:
            break
    return found


async def append(job: Job, key: TopicKey, copies: Collection[PartitionCopy]) -> None:
    """Append the late records of these partitions. This run must hold the topic."""
    state = job.journal.state(key)
    target_ends = await job.target.ends([copy.where for copy in copies])
    begun = {str(copy.where.partition): [copy.position, target_ends[copy.where]] for copy in copies} | state.late_ends

    producer_id = await job.target.call(job.target.new_producer_id())
    await job.journal.update(key, late_producers=[*state.late_producers, producer_id], late_ends=begun)

    reached = dict(begun)
    is_compacted = await settings.is_compacted(job, key[0])

    async def append_partition(copy: PartitionCopy) -> None:
        late = _LateRecords(job, copy, [*state.late_producers, producer_id])
        await late.find(*begun[str(copy.where.partition)])
        if late.start < late.end and is_compacted:
            async with job.comparing:
                await late.append_by_keys(copy.target_end)
        elif late.start < late.end:
            await late.append_all()
        reached[str(copy.where.partition)] = [late.end, await copy.ours.end()]

    await job.read_each(copies, append_partition)
    await job.journal.update(key, late_ends=reached)


class _LateRecords:
    """Appends one partition's late records under the last of the ``producers``. The others are earlier runs'."""

    def __init__(self, job: Job, copy: PartitionCopy, producers: list[int]) -> None:
        self.start = self.end = 0
        """The source's offsets of the records that aren't known to be appended."""
        self._job = job
        self._where, self._theirs, self._ours = copy.where, copy.theirs, copy.ours
        self._producers = producers
        self._sequence = 0
        self._target_start: int | None = None
        """Where an interrupted run began to append them. None if the source has deleted some since."""

        self._newer: dict[bytes | None, Record | None] = {}
        """For each late key, the last record of the target's own producers."""
        self._buried: dict[bytes | None, Record] = {}
        """Those of them that a late record follows."""
        self._last_arrived: Record | None = None
        self._read_to = self._unread_offsets = self._size_bytes = 0

    async def find(self, start: int, target_start: int) -> None:
        """Find out which offsets the source still has."""
        self.start = await self._theirs.start(start)
        self.end = max(self.start, await self._theirs.stable_end())
        if self.start == start:
            self._target_start = target_start
        else:
            gone = f"offsets {start} to {self.start - 1} of {self._where}"
            self._job.progress.fail(f"the source has deleted {gone} before they were appended")

    async def _batches(self) -> AsyncIterator[tuple[Codec, list[Record]]]:
        async for header, batch in self._theirs.batches(self.start, self.end):
            yield Codec(header.codec), [*self._theirs.records_in(batch, self.start, self.end)]

    async def _write(self, codec: Codec, records: Collection[Record]) -> None:
        job, where = self._job, self._where
        fields: Unsent = []
        for record in records:
            headers = pack_headers(record.headers) if record.headers else NO_HEADERS
            fields += (record.timestamp, record.key, record.value, headers)

        if records:
            encoded = encode_batch(fields, codec, self._producers[-1], 0, self._sequence & MAX_SEQUENCE)
            await job.journal.hold_lease(self._ours.key[:2])
            await job.target.retried(f"writing to {where}", partial(job.target.produce, where, encoded))
            self._sequence += len(records)
            job.progress.records[where.topic] += len(records)

    async def append_all(self) -> None:
        """Append the records, but not as many as an interrupted run has appended."""
        ours = self._ours.uncommitted
        arrived = 0
        if self._target_start is not None and len(self._producers) > 1:
            async for header, _ in ours.batches(await ours.start(self._target_start), await ours.end()):
                arrived += header.last_offset_delta + 1 if header.producer_id in self._producers else 0

        async for codec, records in self._batches():
            await self._write(codec, records[arrived:])
            arrived = max(0, arrived - len(records))

    async def append_by_keys(self, switch: int) -> None:
        """Append the records whose keys the target's own producers haven't written since the offset ``switch``.

        Such a record may arrive just before a late one. It is then written again.
        """
        written_ms: dict[bytes | None, int] = {}
        async for _, records in self._batches():
            self._take_room(
                sum(len(each.key or b"") + KEY_OVERHEAD_BYTES for each in records if each.key not in written_ms)
            )
            written_ms |= {record.key: record.timestamp for record in records if record.key is not None}

        self._newer = dict.fromkeys(written_ms)
        self._read_to = switch
        await self._read_target()
        doubtful = await self._find_doubtful(written_ms) if self._unread_offsets else set()
        await self._skip_arrived()

        left_out = 0
        async for codec, records in self._batches():
            await self._read_target()
            due = [record for record in records if not (self._newer.get(record.key) or record.key in doubtful)]
            left_out += len(records) - len(due)
            await self._write(codec, due)

        if left_out:
            self._job.progress.notify(
                f"left out {counted(left_out, 'late record')} of {self._where}, so that newer ones of their keys stay"
            )

        for _ in range(MAX_REPAIRS):
            await self._read_target()
            if not self._buried:
                return
            for record in list(self._buried.values()):
                await self._write(Codec.NONE, [record])
        raise Failed(
            f"{self._where} on the target keeps getting records of late keys: pause its producers, and run this again"
        )

    def _take_room(self, size_bytes: int) -> None:
        self._size_bytes += size_bytes
        if self._size_bytes > MAX_KEYS_BYTES:
            raise Failed(f"{self._where} has too many late keys to compare them with the target's in memory")

    async def _read_target(self) -> None:
        """Read on to the target's end, once the transactions that are open now have ended."""
        ours = self._ours
        end = await ours.end()
        deadline_s = clocks.steady_s() + TIMEOUT_MS / 1000
        while await ours.stable_end() < end:
            if clocks.steady_s() > deadline_s:
                raise Failed(f"{ours.where} on the target has an open transaction: run this again when it has ended")
            await asyncio.sleep(POLL_S)

        start = await ours.start(self._read_to)
        self._unread_offsets += end - self._read_to
        async for header, batch in ours.batches(start, end):
            self._unread_offsets -= header.record_count
            for record in ours.records_in(batch, start, end):
                if record.key in self._newer:
                    self._note(record, is_late=header.producer_id in self._producers)
        self._read_to = end

    def _note(self, record: Record, *, is_late: bool) -> None:
        newer = self._newer[record.key]
        self._buried.pop(record.key, None)
        if not is_late:
            self._take_room(len(record.value or b"") - len((newer and newer.value) or b""))
            self._newer[record.key] = record
        elif newer is None or not _are_alike(record, newer):
            if self._target_start is not None and record.offset >= self._target_start:
                self._last_arrived = record
            if newer is not None:
                self._buried[record.key] = newer

    async def _skip_arrived(self) -> None:
        """Go on after an interrupted run's last record. If the source has compacted that away, begin again.

        With `LogAppendTime` the target has given it another timestamp, so that begins again too.
        """
        if (last := self._last_arrived) is not None:
            async for record in self._theirs.records(self.start, self.end):
                if _are_alike(record, last) and record.timestamp == last.timestamp:
                    self.start = record.offset + 1
                    return

    async def _find_doubtful(self, written_ms: dict[bytes | None, int]) -> set[bytes | None]:
        """The keys that the target lacks, and whose late records are old enough for a newer tombstone to be gone."""
        job, where = self._job, self._where
        kept_ms = int((await job.target.configs(where.topic))["delete.retention.ms"].value or 0)
        doubtful = {key for key, at_ms in written_ms.items() if at_ms < clocks.wall_ms() - kept_ms}
        if doubtful:
            async for key, _ in read_keys(self._ours):
                doubtful.discard(key)

        if doubtful and not job.options.allow_differences:
            raise Failed(
                f"{where} on the target may have deleted {counted(len(doubtful), 'key')} of its late records, and "
                "removed the tombstones since. --allow-differences appends only the other keys' records"
            )
        return doubtful


def _are_alike(one: Record, other: Record) -> bool:
    return (one.key, one.value, one.headers) == (other.key, other.value, other.headers)

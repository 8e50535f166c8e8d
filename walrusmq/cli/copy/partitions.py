"""Copies the records of one partition exactly once, for ``walrusmq copy``.

Before it writes, a run (one execution of the command) stores a *waypoint* in the journal: a plan of the next records.
All runs use the producer id in the partition's waypoints, and continue its sequence numbers. The batch headers on the
target therefore show how far the copy has got, and which batches another producer wrote. The broker also rejects a
duplicate of a killed run's last batch.

Brokers eventually forget producers, so sequence numbers alone can't fence concurrent runs. A run therefore only writes
under its own waypoint, and while it holds the journal's lease.
"""

from collections.abc import Collection
from dataclasses import replace
from itertools import batched
from typing import Any, NamedTuple

from walrusmq.cli.copy.chains import Chain
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.keys import deleted_keys
from walrusmq.cli.copy.modes import RENUMBER
from walrusmq.cli.copy.sides import Log, SideFailed
from walrusmq.cli.copy.waypoints import Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.encoding import FIELDS, NO_HEADERS, RECORD_OVERHEAD_BYTES, Unsent, encode_batch, pack_headers
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.raw_batches import RequestBackoff
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import MAX_SEQUENCE, BatchHeader
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

MAX_BATCH_BYTES = 512 << 10
"""The size limit of a batch before compression. A batch that the target rejects as too large is split in half."""
MAX_BATCH_RECORDS = 5_000
"""This also limits the size of a waypoint."""
MAX_BYTES_PER_WAYPOINT = 64 << 20
"""A run that resumes reads up to this much of each partition."""
TOO_LARGE = frozenset({ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE})
IN_THE_WAY = {
    ErrorCode.MESSAGE_TOO_LARGE: "raise max.message.bytes",
    ErrorCode.RECORD_LIST_TOO_LARGE: "raise segment.bytes",
    ErrorCode.INVALID_TIMESTAMP: "raise message.timestamp.after.max.ms",
    ErrorCode.INVALID_RECORD: "set cleanup.policy=delete",
}
"""Advice for when the target rejects a record.

The source may hold old records that break its topic's current settings, which the target has copied.
"""


class Broken(Failed):
    """A topic's copy can't be continued. The ``advice`` depends on the whole topic, and is added later."""

    def __init__(self, fact: str, advice: str = "") -> None:
        super().__init__(f"{fact}. {advice}" if advice else fact)
        self.fact = fact


class Diverged(Broken):
    """Records that were copied differ. That is stored, since new records could hide it."""


class InUse(Failed):
    """Other producers have written to a partition of the target."""


class Seam(NamedTuple):
    """The last record that was copied before a source offset. See ``comparison``."""

    position: int
    offset: int
    """Its offset on the source. Without a record, the source has none from here to the position."""
    digest: int | None

    @classmethod
    def at(cls, position: int, offset: int, record: Record) -> Seam:
        """The digest is valid only in this process."""
        return cls(position, offset, hash((record.timestamp, record.key, record.value, *record.headers)))


def spoilt(where: TopicPartition) -> Diverged:
    """The error for a partition with wrong records."""
    return Diverged(f"{where} on the target has a late batch of an earlier run in place of other records")


class PartitionCopy:
    """Copies one partition. No batch is sent before the journal has a waypoint that plans its records."""

    def __init__(self, job: Job, theirs: Log, ours: Log, skipped: Collection[int] = ()) -> None:
        """The batches of the producers in ``skipped`` aren't copied."""
        self.where = theirs.where
        self.theirs = theirs
        self.ours = ours
        self.skipped = skipped
        self.seam: Seam | None = None
        self._job = job
        self._key = ours.key
        self._target = job.target
        self._journal = job.journal
        self._progress = job.progress
        self._reached = 0
        self._read_to = 0
        self._bytes_since_waypoint = 0
        self._batch_bytes = MAX_BATCH_BYTES
        self._has_missed_offsets = False
        self._is_repairing = False
        self._may_get_late_batch = False

    @property
    def chain(self) -> Chain:
        """Its waypoints."""
        return self._journal.chains[self._key]

    @property
    def _waypoint(self) -> Waypoint:
        return self.chain.last

    @property
    def target_end(self) -> int:
        """The offset after the last record that is known to have arrived."""
        return max(self._reached, self._waypoint.target_offset)

    @property
    def _written(self) -> int:
        return self.target_end - self._waypoint.target_offset

    @property
    def position(self) -> int:
        """All records before this source offset have been copied."""
        return max(self._read_to, self._waypoint.source_after(self._written))

    @property
    def hole(self) -> tuple[int, ...]:
        """See `Waypoint.hole`."""
        return self._waypoint.hole

    @property
    def has_unchecked_keys(self) -> bool:
        """Whether a tombstone may have been missed."""
        return self._has_missed_offsets or self._waypoint.has_unchecked_keys

    async def take_over(self) -> bool:
        """Fence an unfinished earlier run, and return whether there was one.

        The caller must then wait for the earlier run's lease to expire.

        The new waypoint repeats that run's plan, so a batch that is still in flight remains valid.
        """
        if not self._waypoint.room or self._waypoint.run == self._journal.run:
            return False
        await self._journal.add(replace(self._waypoint, number=self._waypoint.number + 1))
        self._may_get_late_batch = True
        return True

    async def _add_waypoint(self, offsets: list[int], **changes: Any) -> None:
        """Store a waypoint that plans these source offsets.

        The journal ignores it if a delayed waypoint with the same number arrives first, so callers must recheck
        `_waypoint`.
        """
        waypoint = replace(self._waypoint.after(self._written, offsets), has_unchecked_keys=self.has_unchecked_keys)
        await self._journal.add(replace(waypoint, **changes))

    async def _skip_to(self, source_start: int) -> None:
        """Skip records that the source has deleted. The gap is stored in a waypoint, so later runs report it too."""
        first = self.position
        await self._renumber()
        self._has_missed_offsets = True
        self._progress.fail(self.hole_in_words((first, source_start)))
        while self._waypoint.source_offset < source_start:
            await self._add_waypoint([], source_offset=source_start, hole=(first, source_start, self.target_end))

    def hole_in_words(self, hole: tuple[int, ...] = ()) -> str:
        """A message that names the offsets of this hole or else the stored one, and says what to do."""
        first, end, *_ = hole or self.hole
        return (
            f"the source has deleted offsets {first} to {end - 1} of {self.where} before they could be copied: raise "
            "its retention. --allow-differences accepts the loss"
        )

    async def copy_to(self, end: int) -> None:
        """Copy the committed records before a source offset."""
        while self.position < end:
            try:
                await self._copy(self.position, end)
            except SideFailed as failure:
                await self._skip_to(await self.theirs.start_after(failure, self.position))

    async def _renumber(self) -> None:
        """Call this before the next record gets another offset. Raises Failed if it mustn't."""
        while self._waypoint.is_exact:
            if not self._job.options.renumbers:
                raise Failed(f"the records of {self.where} would get other offsets from {self.position} on. {RENUMBER}")
            await self._add_waypoint([], source_offset=self.position, is_exact=False)

    async def _copy(self, start: int, end: int) -> None:
        offsets: list[int] = []
        records: Unsent = []
        size_bytes = 0
        codec = Codec.NONE
        expected = start
        last = None

        async for header, batch in self.theirs.batches(start, end):
            lacks_records = batch is not None and header.record_count <= header.last_offset - header.base_offset
            self._has_missed_offsets |= header.base_offset > expected or lacks_records or not header.has_records
            expected = header.last_offset + 1
            if header.producer_id in self.skipped:
                continue

            for record in self.theirs.records_in(batch, start, end):
                _, _, offset, timestamp, key, value, headers = record
                last = record
                packed = pack_headers(headers) if headers else NO_HEADERS
                record_bytes = RECORD_OVERHEAD_BYTES + len(key or b"") + len(value or b"") + len(packed)
                if size_bytes + record_bytes > self._batch_bytes or len(offsets) == MAX_BATCH_RECORDS:
                    await self._write(offsets, records, codec)
                    offsets = []
                    records = []
                    size_bytes = 0
                    codec = Codec.NONE

                offsets.append(offset)
                records += (timestamp, key, value, packed)
                size_bytes += record_bytes
                codec = codec or Codec(header.codec)

        await self._write(offsets, records, codec)
        self._has_missed_offsets |= expected < end
        if end != self.target_end:
            await self._renumber()
        self._read_to = end
        self.seam = None if last is None else Seam.at(end, last.offset, last)

    async def check_keys(self, *, is_compacted: bool) -> None:
        """Write a tombstone for each key that the source has deleted, but that still has a value on the target."""
        deleted = 0
        if is_compacted:
            async for keys in deleted_keys(self.theirs, self.ours):
                await self._delete(keys)
                deleted += len(keys)
        self._report_deleted(deleted)

        while self._waypoint.has_unchecked_keys or self._waypoint.is_repair:
            await self._add_waypoint([], source_offset=self.position, has_unchecked_keys=False)
        self._has_missed_offsets = False

    def _report_deleted(self, keys: int) -> None:
        if keys:
            line = f"{self.where}: deleted {counted(keys, 'key')} whose tombstones the source has removed"
            self._progress.notify(line)

    async def _delete(self, keys: list[bytes]) -> None:
        """Write tombstones.

        If a batch's outcome is unknown, the whole batch is sent again, since a duplicate tombstone does no harm.
        """
        largest_bytes = RECORD_OVERHEAD_BYTES + max(map(len, keys), default=0)
        per_batch = max(1, min(MAX_BATCH_RECORDS, MAX_BATCH_BYTES // largest_bytes))
        self._is_repairing = True
        try:
            for some in batched(keys, per_batch, strict=False):
                records: Unsent = []
                for key in some:
                    records += (clocks.wall_ms(), key, None, NO_HEADERS)
                await self._write([self.position] * len(some), records, Codec.NONE)
        finally:
            self._is_repairing = False

    async def _write(self, offsets: list[int], records: Unsent, codec: Codec) -> None:
        """Store records. After an error, the target is asked what it has, and only the rest is sent."""
        must_compare = self._may_get_late_batch and bool(offsets)
        first = self.target_end
        if offsets and offsets[-1] != first + len(offsets) - 1:
            await self._renumber()

        await self._write_rest(offsets, records, codec)
        if must_compare:
            self._may_get_late_batch = False
            await self._compare(first, records)

    async def _compare(self, first: int, records: Unsent) -> None:
        """Raise Failed unless the target has these very records starting at offset ``first``.

        A delayed batch of the previous run may have been stored instead. Its records differ if the source has been
        compacted after that run.
        """
        end = min(first + len(records) // FIELDS, self.target_end)
        async for record in self.ours.uncommitted.records(await self.ours.start(first), end):
            at = (record.offset - first) * FIELDS
            if records[at + 1 : at + 3] != [record.key, record.value]:
                raise spoilt(self.where)

    async def _write_rest(self, offsets: list[int], records: Unsent, codec: Codec) -> None:
        backoff = self._target.backoff()
        while offsets:
            try:
                if await self._send(offsets, records, codec):
                    return
                problem = None
            except ClientError as error:
                code = error.code if isinstance(error, BrokerError) else None
                if code in TOO_LARGE and len(offsets) > 1:
                    await self._write_halves(offsets, records, codec)
                    return
                problem = error

            await self._recover(problem, backoff, offsets[0])

            position = self.position
            done = sum(offset < position for offset in offsets)
            offsets = offsets[done:]
            records = records[done * FIELDS :]
            self._progress.add(self.where, done, position)

    async def _recover(self, error: ClientError | None, backoff: RequestBackoff, offset: int) -> None:
        """After a failed write of this source offset, pause and ask the target what it has. Or raise Failed."""
        is_misplaced = isinstance(error, BrokerError) and error.code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        if error is not None and not (error.is_retriable or is_misplaced):
            raise self._explain_refusal(error, offset) from error

        await self._target.call(backoff.wait(f"writing to {self.where}", error))
        await self.check_target()

    def _explain_refusal(self, error: ClientError, offset: int) -> Failed:
        failure = SideFailed(self._target, error)
        message = f"{failure.message}. The copy has stopped at the source's offset {offset}"
        if failure.code in IN_THE_WAY:
            message += f": {IN_THE_WAY[failure.code]} for {self.where.topic} on the target, and run it again"
        return Failed(message)

    async def _write_halves(self, offsets: list[int], records: Unsent, codec: Codec) -> None:
        half = len(offsets) // 2
        self._batch_bytes = max(self._batch_bytes // 2, MAX_BATCH_BYTES // 64)
        await self._write_rest(offsets[:half], records[: half * FIELDS], codec)
        await self._write_rest(offsets[half:], records[half * FIELDS :], codec)

    async def _send(self, offsets: list[int], records: Unsent, codec: Codec) -> bool:
        """Send a batch once. Returns whether the batch is where its waypoint expects it."""
        while self._is_repairing and not (
            self._waypoint.is_repair and self._written + len(offsets) <= self._waypoint.room
        ):
            await self._add_waypoint([], source_offset=self.position, is_repair=True, room=len(offsets))
        while not self._is_repairing and (
            self._bytes_since_waypoint > MAX_BYTES_PER_WAYPOINT or not self._waypoint.covers(self._written, offsets)
        ):
            await self._add_waypoint(offsets)
            self._bytes_since_waypoint = 0

        waypoint = self._waypoint
        batch = encode_batch(records, codec, waypoint.producer_id, 0, waypoint.sequence_after(self._written))
        if await self._produce(batch) != self.target_end:
            return False

        self._reached = self.target_end + len(offsets)
        if not self._is_repairing:
            self._progress.add(self.where, len(offsets), offsets[-1] + 1)
        return True

    async def _produce(self, batch: bytearray) -> int:
        """Send a batch under the lease, and return its offset. Raises a ClientError."""
        self._bytes_since_waypoint += len(batch)
        await self._target.connect(self.where)
        await self._journal.hold_lease(self._key[:2])
        return await self._target.produce(self.where, batch)

    async def finish(self) -> None:
        """Store a final waypoint that plans no records, so that the next run has nothing to check."""
        if self._waypoint.room or self._read_to > self._waypoint.source_offset:
            await self._add_waypoint([], source_offset=self.position)

    def trust(self, end: int) -> bool:
        """Take all offsets before the target's ``end`` for this copy's. Returns False if that can't be."""
        if not self.target_end <= end <= self._waypoint.target_offset + self._waypoint.room:
            return False
        self._reached = end
        return True

    async def check_target(self) -> None:
        """Find out how many records have arrived. Raises InUse, or Broken if the target has lost some."""
        start = await self.ours.start()
        end = await self.ours.end()

        # Read the waypoints after the offsets: a waypoint is written before its batches, so none is missed.
        await self._journal.catch_up()
        if end < self.target_end:
            raise self.lost(end)
        await self._find_arrivals(max(start, self.target_end), end)

    async def _find_arrivals(self, start: int, end: int) -> None:
        async for header, _ in self.ours.uncommitted.batches(start, end):
            if header.producer_id == self._waypoint.producer_id:
                await self._count(header)
            elif header.has_records:
                raise self._foreign(header.base_offset)

        if end - self._waypoint.target_offset <= self._waypoint.room:
            self._reached = end  # retention or compaction has removed the last batches
        else:
            await self._jump_to(end, None)

    async def _count(self, header: BatchHeader) -> None:
        index = (header.base_sequence - self._waypoint.sequence) & MAX_SEQUENCE
        if header.base_offset != self._waypoint.target_offset + index:
            await self._jump_to(header.base_offset, index)
        self._reached = header.last_offset + 1

    async def _jump_to(self, offset: int, index: int | None) -> None:
        """Go on after a gap in the target's offsets, such as after a restore.

        ``index`` is the next record's position in the current waypoint's plan, or None if that is unknown.
        """
        gap_start = next((first for first, after in await self.ours.gaps() if first < offset <= after), None)
        if gap_start is None or gap_start - self._waypoint.target_offset > self._waypoint.room:
            raise self._foreign(self.target_end)
        if gap_start < self.target_end:
            raise self.lost(gap_start)
        if index not in (None, gap_start - self._waypoint.target_offset):
            raise self.lost(-1)
        if self._job.options.only_checks:
            raise Failed(f"the offsets of {self.where} have jumped on the target, and the copy hasn't run since")

        self._reached = gap_start
        await self._renumber()
        while self._waypoint.target_offset != offset:
            planned = self._waypoint.source_offsets(
                self._written, min(MAX_BATCH_RECORDS, self._waypoint.room - self._written)
            )
            await self._add_waypoint(planned, target_offset=offset)

    def _foreign(self, offset: int) -> InUse:
        return InUse(f"{self.where} on the target has records that this copy didn't write, from offset {offset} on")

    def lost(self, end: int) -> Failed:
        """The error for a target that ends too early. What came after the last waypoint can be copied again."""
        fact = f"{self.where} on the {self._target.name} has lost records that were copied"
        return Diverged(fact) if end < self._waypoint.target_offset else Failed(f"{fact}: run this again")

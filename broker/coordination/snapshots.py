"""Snapshots in a coordinator's log, so that loading time depends on the size of the state and not on its history.

A snapshot has the `LiveRecords` before some offset, its *start*. It is appended to the same log, in parts, so it is
replicated like any other record. A load *replays* the ordinary records from that start offset on.

A snapshot is computed from the log alone, and the log stays complete without it. So a snapshot that is unfinished, or
may not match the log, can safely be ignored.
"""

import asyncio
from dataclasses import dataclass, field
from struct import Struct
from typing import NamedTuple

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, Write
from walrusmq.broker.coordination.live_records import LiveRecords
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.coordination.state_log import StateLog
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import Record, RecordBatch
from walrusmq.protocol.records.markers import marker_in
from walrusmq.runtime.timing.time_slicer import TimeSlicer

#: A snapshot is due once a load would replay at least this much, and at least the size of the last snapshot. Replaying
#: this much takes about 5 ms.
MIN_REPLAY_BYTES = 1 << 16
#: The size limit for one part of a snapshot. The topic's ``max.message.bytes`` may allow less.
PART_BYTES = 1 << 16
#: How many offsets before the log's end are searched first for a snapshot. Each further search takes twice as many.
FIRST_SEARCH_OFFSETS = 32

RECORD_TYPE = 10_001
_KEY = Struct(">hi")
"""The record type, and the part's number."""
_KEY_PREFIX = _KEY.pack(RECORD_TYPE, 0)[:2]
_VALUE = Struct(">hqii")
"""The version, which is 0, and the fields of a `_Snapshot`. The part's bytes follow."""


class _Snapshot(NamedTuple):
    """The description of a snapshot, which each of its parts repeats."""

    start_offset: int
    leader_epoch: int
    """The leader epoch in which the snapshot was computed.

    Parts appended in a later epoch are ignored, since the log may have been truncated in between.
    """
    part_count: int


@dataclass(slots=True)
class LoadedState:
    """The result of reading a partition: its live records, and how many bytes had to be read."""

    records: LiveRecords = field(default_factory=LiveRecords)
    start_offset: int | None = None
    """The start of the snapshot, if one was used."""
    snapshot_bytes: int = 0
    replay_bytes: int = 0
    part_numbers: set[int] = field(default_factory=set)
    """The parts that were seen, of any snapshot."""


class Snapshots:
    """Loads one partition from its latest snapshot, and writes new snapshots. Each load has its own instance."""

    def __init__(self, log: StateLog, index: int, slicer: TimeSlicer) -> None:
        self._log = log
        self._index = index
        self._slicer = slicer
        self._start_offset: int | None = None
        self._snapshot_bytes = 0
        self._replay_from_bytes = log.written_bytes[index]
        """The value that `StateLog.written_bytes` had where the replay begins."""
        self._written: _Snapshot | None = None
        """The snapshot that this instance wrote last. It saves the next one a search."""

    async def load(self) -> LiveRecords:
        """Read the partition to its end. Raises KafkaError."""
        stored = await self._read(None)
        self._start_offset = stored.start_offset
        self._snapshot_bytes = stored.snapshot_bytes
        self._replay_from_bytes = self._log.written_bytes[self._index] - stored.replay_bytes
        return stored.records

    @property
    def is_due(self) -> bool:
        """Whether a new snapshot is needed: the replay is long, or begins in a sealed segment.

        Compaction may remove records from a sealed segment, and a snapshot is useless without all later records.
        """
        replay_bytes = self._log.written_bytes[self._index] - self._replay_from_bytes
        if replay_bytes >= max(MIN_REPLAY_BYTES, self._snapshot_bytes):
            return True
        partition = self._log.get_led_partition(self._index) if replay_bytes else None
        return (
            partition is not None
            and self._start_offset is not None
            and self._start_offset < partition.log.segment.first_offset
            and self._snapshot_bytes < partition.config.segment_bytes // 2
        )

    async def write(self) -> None:
        """Append a snapshot of all acknowledged records.

        Raises KafkaError. A retry waits until enough new records were written.
        """
        self._replay_from_bytes = self._log.written_bytes[self._index]
        self._start_offset = None

        partition = self._log.open(self._index)
        start_offset = partition.high_watermark
        leader_epoch = partition.leader_epoch
        stored = await self._read(start_offset)

        part_bytes = min(PART_BYTES, max(partition.config.max_message_bytes // 2, 1))
        parts = await self._slicer.run(stored.records.pack_parts(part_bytes))
        self._snapshot_bytes = sum(map(len, parts))

        for number in sorted(stored.part_numbers.difference(range(len(parts)))):
            await self._append(number, None)  # delete a leftover part of a larger snapshot

        head = _VALUE.pack(0, start_offset, leader_epoch, len(parts))
        for number, part in enumerate(parts):
            await self._append(number, head + part)
        self._written = _Snapshot(start_offset, leader_epoch, len(parts))
        self._start_offset = start_offset

    async def _append(self, number: int, value: bytes | None) -> None:
        outcome: asyncio.Future[int | KafkaError] = asyncio.get_running_loop().create_future()

        def settled(result: int | KafkaError) -> None:
            if not outcome.done():
                outcome.set_result(result)

        record = StateRecord(_KEY.pack(RECORD_TYPE, number), value)
        self._log.append(self._index, Write([record], lambda *_: None, is_state=False), settled)
        if isinstance(error := await outcome, KafkaError):
            raise error
        await self._slicer.next()

    async def _read(self, end_offset: int | None) -> LoadedState:
        search_end = self._log.open(self._index).high_watermark if end_offset is None else end_offset
        snapshot = self._written or await self._find(search_end)
        stored = None if snapshot is None else await self._read_from(snapshot, end_offset)
        if stored is None:
            stored = LoadedState()
            async for batch in self._log.read(self._index, 0, end_offset):
                await self._add(batch, stored)
        return stored

    async def _find(self, end_offset: int) -> _Snapshot | None:
        """The latest snapshot whose last part was written, searching backwards."""
        found = None
        span = FIRST_SEARCH_OFFSETS
        while found is None and end_offset > self._log.open(self._index).log_start_offset:
            async for batch in self._log.read(self._index, end_offset - span, end_offset):
                if (part := _part_in(batch)) is not None and part[0] == part[1].part_count - 1:
                    found = part[1]
            end_offset -= span
            span *= 2
        return found

    async def _read_from(self, snapshot: _Snapshot, end_offset: int | None) -> LoadedState | None:
        """Read a snapshot and all later records. None if one is missing: it may have been a tombstone or marker."""
        stored = LoadedState(start_offset=snapshot.start_offset)
        next_offset = snapshot.start_offset
        parts: list[bytes] = []
        early: list[RecordBatch] | None = []
        """The batches before the snapshot's last part. They are applied once the snapshot is complete."""

        async for batch in self._log.read(self._index, next_offset, end_offset):
            header = batch.header
            if header.base_offset != next_offset or header.record_count != header.last_offset_delta + 1:
                return None
            next_offset = header.last_offset + 1
            if early is None:
                await self._add(batch, stored)
                continue

            early.append(batch)
            if (part := _part_in(batch)) is not None and part[:2] == (len(parts), snapshot):
                parts.append(part[2])
            if len(parts) == snapshot.part_count:
                stored.snapshot_bytes = sum(map(len, parts))
                await self._slicer.run(stored.records.add_packed(parts))
                async for early_batch in self._slicer.each(early):
                    await self._add(early_batch, stored)
                early = None

        return stored if early is None else None

    async def _add(self, batch: RecordBatch, stored: LoadedState) -> None:
        header = batch.header
        records = batch.records
        if records and (number := _part_number(records[0])) is not None and not header.is_control:
            if records[0].value is None:
                stored.part_numbers.discard(number)
            else:
                stored.part_numbers.add(number)
            return

        stored.replay_bytes += header.size_bytes
        if header.is_control:
            await self._slicer.run(stored.records.end_transaction(marker_in(batch)))
            return
        producer_id = header.producer_id if header.is_transactional else NO_PRODUCER_ID
        for record in records:  # no need to yield: this takes a tenth as long as decoding the batch did
            stored.records.add(record.offset, record.key or b"", record.value, producer_id)


def _part_number(record: Record) -> int | None:
    key = record.key
    return _KEY.unpack(key)[1] if key is not None and len(key) == _KEY.size and key[:2] == _KEY_PREFIX else None


def _part_in(batch: RecordBatch) -> tuple[int, _Snapshot, bytes] | None:
    """Return the number, description and bytes of the snapshot part in a batch, or None if it has no usable part."""
    if not batch.records or (number := _part_number(batch.records[0])) is None:
        return None
    value = batch.records[0].value
    if value is None or len(value) < _VALUE.size:
        return None
    version, *fields = _VALUE.unpack_from(value)
    snapshot = _Snapshot(*fields)
    if version or snapshot.leader_epoch != batch.header.partition_leader_epoch:
        return None
    return number, snapshot, value[_VALUE.size :]

"""Implements ``batches(max_wait_ms=...)``: batches of so many records or so much time, across partitions.

While a batch gathers, its records are only counted, and stay in their positions. They are all handed out in one step.
So a commit, a rebalance, a seek or a cancellation never meets half a batch.
"""

import math
from dataclasses import dataclass
from typing import Any, NamedTuple

from walrusmq.client.consumer.deserializers import MAX_BATCH_S, Deserializers
from walrusmq.client.consumer.positions import Position
from walrusmq.client.consumer.reader import Reader
from walrusmq.client.errors import Unreadable, check_positive
from walrusmq.client.network.client_clock import TURN_S, client_clock
from walrusmq.client.process_calls import IsStopped
from walrusmq.client.records import Record, payload_bytes
from walrusmq.runtime.timing import clocks

DEFAULT_MAX_RECORDS = 100_000
DEFAULT_MAX_BYTES = 16 << 20
SIGN_OF_LIFE_S = 0.25
"""How often a waiting batch counts as a read. Its unread records would otherwise look like those of a stuck program."""


class BatchLimits(NamedTuple):
    """A batch ends at the first of these."""

    records: int
    wait_s: float
    size_bytes: int

    @classmethod
    def of(cls, max_records: int | None, max_wait_ms: float, max_bytes: int | None) -> BatchLimits:
        """Check the arguments of ``batches``. Raises ValueError."""
        if not max_wait_ms >= 0:
            raise ValueError(f"max_wait_ms can't be negative, but is {max_wait_ms}")
        if max_bytes is not None:
            check_positive(max_bytes=max_bytes)

        return cls(max_records or DEFAULT_MAX_RECORDS, max_wait_ms / 1000, max_bytes or DEFAULT_MAX_BYTES)


@dataclass(slots=True)
class Part:
    """The next records of one partition, which the batch will have."""

    first: Record
    count: int = 0
    size_bytes: int = 0

    def is_next_in(self, position: Position) -> bool:
        """False after a pause, a seek, a revocation, or a read by another task."""
        has_record = position.at < len(position.unpacked)
        return has_record and not position.holds and position.unpacked[position.at] is self.first


class Gatherer:
    """The state of one loop over such batches."""

    def __init__(self, reader: Reader, limits: BatchLimits, deserializers: Deserializers | None) -> None:
        self._reader = reader
        self._fetcher = reader.fetcher
        self._limits = limits
        self._deserializers = deserializers

        self._parts: dict[Position, Part] = {}
        self._count = 0
        self._size_bytes = 0
        self._is_full = False
        self._due_at = math.inf
        self._first: list[Position] = []
        """The partitions that the next batch begins with."""

    async def next_batch(self, is_stopped: IsStopped) -> list[Record[Any, Any]]:
        """Mark the caller's last records as handled, and wait for a batch. Empty after a stop. Raises a ClientError."""
        self._reader.begin_read()
        while True:
            await self._gather(is_stopped)
            if is_stopped():
                return []

            first = next(iter(self._parts.values())).first
            if records := self._hand_out():
                return records

            assert self._deserializers is not None, "only a missing schema leaves a batch empty"
            await self._deserializers.try_to_load(first)

    async def _gather(self, is_stopped: IsStopped) -> None:
        await client_clock().catch_up()
        while True:
            self._reader.begin_read()
            if self._fetcher.failure is not None:
                raise self._fetcher.failure
            if is_stopped():
                return

            self._drop_outdated()
            has_counted_all = self._count_arrivals()
            if self._is_full:
                return

            now = clocks.steady_s()
            self._due_at = min(self._due_at, now + self._limits.wait_s) if self._parts else math.inf
            if not has_counted_all:
                await client_clock().catch_up()
            elif now >= self._due_at or self._has_waited_before():
                return
            else:
                await self._wait_for_change(min(self._due_at - now, SIGN_OF_LIFE_S))

    def _has_waited_before(self) -> bool:
        return any(part.first.offset in position.waited for position, part in self._parts.items())

    async def _wait_for_change(self, timeout_s: float) -> None:
        timer = self._reader.loop.call_later(timeout_s, self._fetcher.notify)
        try:
            await self._fetcher.change()
        finally:
            timer.cancel()

    def _drop_outdated(self) -> None:
        self._parts = {position: part for position, part in self._parts.items() if part.is_next_in(position)}
        self._count = sum(part.count for part in self._parts.values())
        self._size_bytes = sum(part.size_bytes for part in self._parts.values())
        self._is_full = self._count == self._limits.records

    def _count_arrivals(self) -> bool:
        """Count records until the batch is full. Returns False if the event loop needs a turn first."""
        yield_at = clocks.steady_s() + TURN_S
        first = [position for position in self._first if position.is_readable]
        for position in [*first, *self._fetcher.readable]:
            while not self._is_full and (records := self._find_uncounted(position)):
                self._add(position, records)
                if clocks.steady_s() > yield_at:
                    return False
        return True

    def _find_uncounted(self, position: Position) -> list[Record]:
        counted = self._parts[position].count if position in self._parts else 0
        if not counted:
            self._reader.unpack(position)
        else:
            position.unpack_beyond(counted)

        start = position.at + counted
        return position.unpacked[start : start + self._limits.records - self._count]

    def _add(self, position: Position, records: list[Record]) -> None:
        part = self._parts.get(position) or Part(records[0])
        for record in records:
            size_bytes = payload_bytes(record)
            if self._count and self._size_bytes + size_bytes > self._limits.size_bytes:
                self._is_full = True
                break

            part.count += 1
            part.size_bytes += size_bytes
            self._count += 1
            self._size_bytes += size_bytes

        if part.count:
            self._parts[position] = part
            self._fetcher.recheck(position)  # its buffer may have room again
        self._is_full |= self._count == self._limits.records or self._size_bytes >= self._limits.size_bytes

    def _hand_out(self) -> list[Record[Any, Any]]:
        # If a deserializer cuts the batch short or fails, the rest has waited long enough, even for the next loop.
        for position, part in self._parts.items():
            position.waited = range(part.first.offset, position.unpacked[position.at + part.count - 1].offset + 1)

        try:
            records = self._present()
        except BaseException:
            for position in self._parts:
                position.put_back(position.hand)
            raise

        # While memory is short, partitions don't take turns, since each would unpack a batch.
        self._first = [position for position in self._parts if not position.hand or self._fetcher.is_full]
        self._reader.progress.claim([position for position in self._parts if position.hand])

        if len(records) == self._count:
            for position in self._parts:
                position.waited = range(0)

        self._due_at = math.inf
        self._parts = {}
        return records

    def _present(self) -> list[Record[Any, Any]]:
        """A batch ends before a record that is unreadable or lacks its schema."""
        batch: list[Record[Any, Any]] = []
        deadline = clocks.steady_s() + MAX_BATCH_S
        for position, part in self._parts.items():
            records = position.hand_out(part.count)
            try:
                batch += records if self._deserializers is None else self._deserializers.of_all(records, position)
            except Unreadable:
                if not batch:
                    raise

            if position.hand < part.count or clocks.steady_s() > deadline:
                break

        return batch

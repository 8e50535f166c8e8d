"""Reads the committed records of one partition in either direction (a *walk*), for ``record_pages.py``.

A walk reads one *stretch*, a range of offsets, at a time. Logs can only be read forward, so a backward walk reads the
stretch before its position, and reverses it. Stretches begin short, which keeps an ordinary page cheap, and then grow,
so that a long search needs few fetches.
"""

from collections import deque
from collections.abc import AsyncIterator, Callable, Container
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.holders import is_lost
from walrusmq.broker.metadata.image_parts import PartitionImage
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.broker.record_browser.record_forms import Json
from walrusmq.client.consumer.isolation import READ_COMMITTED
from walrusmq.client.consumer.positions import Position
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.offsets.counting import fetch_once
from walrusmq.client.offsets.lookups import EARLIEST, find_offsets
from walrusmq.client.record_search import Search, may_name_schema
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.gaps import count_between, joined, start_of_last
from walrusmq.protocol.records.batch import NO_TIMESTAMP
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.runtime.timing.clocks import is_ahead
from walrusmq.runtime.work.background import Pace

if TYPE_CHECKING:
    from walrusmq.broker.record_browser.record_schemas import Decoder

GROWTH = 4
FIRST_FETCH_BYTES = 16 << 10
FETCH_BYTES = 256 << 10
STRETCH_BYTES = 1 << 20
"""A backward stretch that exceeds this size before its last fetch is abandoned, and retried with fewer offsets."""
UNPACKED_BYTES = 4 << 20
"""The rest of a fetch is dropped once this much is decompressed. Otherwise it could expand to gigabytes."""
MAX_STRETCH_OFFSETS = 8_192
"""The longest stretch. With small records, a longer one would take too much of a request's time."""
SKIMMING_SCALE = 4
"""While a search decodes less than one in this many records, stretches and fetches may be so many times as long."""
MAX_WIDENING_OFFSETS = 10_000
"""How far a search extends a stretch to take in its first batch whole. librdkafka's batches have no more records."""


class Step(NamedTuple):
    """A matching record, or the end of a stretch. The page merges all partitions' steps by their first three fields."""

    time_ms: int
    """In a backward walk, this is no older than the records before it in its stretch, since it was written after them.

    Otherwise one old timestamp would hide the newer ones behind it. A timestamp that lies ahead counts only for itself.
    """
    offset: int
    partition: int
    place: int
    """Where the walk is after this step."""
    record: Json | None


@dataclass(slots=True)
class PageState:
    """The state that the walks of one page share."""

    cluster: Cluster
    is_backward: bool
    search: Search | None
    show: Callable[[Record], Json]
    limit: int
    pace: Pace
    now_ms: int
    decoder: Decoder | None = None

    def finds(self, record: Record) -> bool:
        """Whether the record belongs on the page."""
        decode = None if self.decoder is None else self.decoder.text_of
        return self.search is None or self.search.matches(record, decode)

    def may_find(self, _: TopicPartition, __: BatchHeader, body: bytes) -> bool:
        """Whether a record of an unpacked batch may belong on the page."""
        if self.search is None or self.search.may_be_in(body):
            return True
        return self.decoder is not None and may_name_schema(body, pause=self.pace.step)


class Walk:
    """A walk through one partition. Its position, a *place*, lies between offsets: place 5 is between 4 and 5."""

    def __init__(
        self,
        reading: PageState,
        where: TopicPartition,
        image: PartitionImage,
        live: Container[int],
        place: int,
        offsets: range,
    ) -> None:
        """The walk stays within ``offsets``."""
        end = offsets.stop
        self.where = where
        self.start = min(max(image.log_start_offset, offsets.start), end)
        self.end = end
        self.first = self.place = max(self.start, min(place, end))
        """Where the walk began, and where it is after the steps that the page has consumed."""
        self.steps: deque[Step] = deque()
        self.problem: ClientError | None = None
        """The error that has ended the walk, if any."""
        self.lost = joined(
            [(segment.first_offset, segment.end_offset) for segment in image.sealed if is_lost(segment, live)]
        )
        """The offsets that are only on nodes that are down. The walk steps over them."""
        self._gaps = joined(gaps_of(image), self.lost)
        self._reading = reading
        self._read = self.place
        self._width = 0
        self._scale = 1
        self._fetch_bytes = FIRST_FETCH_BYTES

    def count(self, one: int, other: int) -> int:
        """How many offsets between two places can be read."""
        return count_between(max(self.start, min(one, other)), max(one, other), self._gaps)

    @property
    def needs_reading(self) -> bool:
        """Whether the walk has run out of steps, and has more to read."""
        is_over = self._read <= self.start if self._reading.is_backward else self._read >= self.end
        return not (self.steps or is_over or self.problem)

    async def read(self, first_width: int) -> None:
        """Read one stretch. It may add no step. An error ends the walk, and becomes its `problem`."""
        self._width = self._width or first_width
        try:
            await (self._read_backward() if self._reading.is_backward else self._read_forward())
        except ClientError as error:
            self.problem = error

    async def _read_forward(self) -> None:
        start = next((after for first, after in self._gaps if first <= self._read < after), self._read)
        position = await self._fetch(start) if start < self.end else None
        if position is None:
            self._reach(min(self.end, max(start, self.start)), None)
            return

        last = None
        found = 0
        async for last in self._records(position, self.end):
            if self._reading.finds(last):
                self._add(last, last.timestamp, last.offset + 1)
                found += 1
                if found == self._width:
                    self._width = min(self._width * GROWTH, self._reading.limit)
                    self._read = last.offset + 1
                    return

        self._reach(min(self.end, position.fetched or start), last)

    async def _read_backward(self) -> None:
        end = self._read
        at = start = max(self.start, start_of_last(self._width, end, self._gaps))
        found: deque[tuple[Record, int]] = deque(maxlen=self._reading.limit)
        is_long_search = self._reading.search is not None and end != self.first
        oldest = None
        latest_ms = NO_TIMESTAMP
        size_bytes = 0
        decoded = 0

        while (at := next((after for first, after in self._gaps if first <= at < after), at)) < end:
            if size_bytes > STRETCH_BYTES * self._scale:
                self._width = max(1, min(self._width // GROWTH, self.count(start, at)))
                return

            if (position := await self._fetch(at)) is None:
                return

            if at == start and is_long_search:  # or the next stretch would search this batch again
                start = position.widen(max(self.start, start - MAX_WIDENING_OFFSETS))

            fetched_bytes = position.buffered_bytes
            async for record in self._records(position, end):
                oldest = oldest or record
                decoded += 1
                if record.timestamp > latest_ms and not is_ahead(record.timestamp, self._reading.now_ms):
                    latest_ms = record.timestamp
                if self._reading.finds(record):
                    found.append((record, max(record.timestamp, latest_ms)))

            at = position.fetched or end
            size_bytes = size_bytes + max(fetched_bytes, position.unpacked_bytes)

        for record, time_ms in reversed(found):
            self._add(record, time_ms, record.offset)
        if len(found) == found.maxlen:  # the deque may have dropped older matches
            self._read = self.steps[-1].place
            return

        self._reach(start, oldest)
        is_skimming = self._reading.search is not None and 0 < decoded * SKIMMING_SCALE < self.count(start, end)
        self._scale = SKIMMING_SCALE if is_skimming else 1

        if oldest is None or size_bytes * GROWTH <= STRETCH_BYTES * self._scale:
            self._width *= GROWTH
        if is_skimming:  # go straight to a stretch that is safely below the limit
            self._width = max(1, self.count(start, end) * STRETCH_BYTES * (SKIMMING_SCALE - 1) // size_bytes)
            self._fetch_bytes = FETCH_BYTES * SKIMMING_SCALE
        if oldest is not None:
            self._width = min(self._width, MAX_STRETCH_OFFSETS * self._scale)

    def _add(self, record: Record, time_ms: int, place: int) -> None:
        self._reading.pace.step()
        self.steps.append(Step(time_ms, record.offset, record.partition, place, self._reading.show(record)))

    def _reach(self, place: int, last: Record | None) -> None:
        """End a stretch, of which ``last`` is the furthest record."""
        self._read = place
        if self.steps and last is not None and self.steps[-1].offset == last.offset:
            self.steps[-1] = self.steps[-1]._replace(place=place)
        elif last is not None:
            self.steps.append(Step(last.timestamp, last.offset, last.partition, place, None))
        else:
            self.place = place

    async def _records(self, position: Position, end: int) -> AsyncIterator[Record]:
        """The fetched records before ``end``. Raises Unreadable."""
        position.sieve = self._reading.may_find
        while (position.next_offset or 0) < end:
            self._reading.pace.step()
            position.unpack()
            position.drop_beyond(UNPACKED_BYTES)
            if not (records := position.unpacked[position.at :]):
                return
            position.at += len(records)
            if records[-1].offset >= end:
                records = [record for record in records if record.offset < end]
            if self._reading.decoder is not None:
                await self._reading.decoder.learn(records)
            for record in records:
                yield record

    async def _fetch(self, offset: int) -> Position | None:
        """At least one batch, or None if retention has just deleted the offset. Raises a ClientError."""
        cluster = self._reading.cluster
        backoff = RequestBackoff(self._reading.cluster.request_timeout_s)
        max_bytes = self._fetch_bytes
        self._fetch_bytes = min(self._fetch_bytes * GROWTH, FETCH_BYTES * self._scale)

        while True:
            problem = None
            try:
                position = await fetch_once(cluster, self.where, offset, READ_COMMITTED, max_bytes)
                if position.fetched != offset or position.error is not None:
                    return position
            except ClientError as error:
                if isinstance(error, BrokerError) and error.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                    start = (await find_offsets(cluster, {self.where: EARLIEST}, READ_COMMITTED))[self.where]
                    if start > offset:
                        self.start = min(start, self.end)
                        return None
                elif not error.is_retriable:
                    raise
                problem = error
                cluster.metadata.lose_leader(*self.where)

            await backoff.wait(f"reading {self.where} at offset {offset}", problem)

"""Counts the records between two offsets, for a consumer's lag and for the admin client.

Transaction markers and aborted records have offsets too, but consumers never see them. Other offsets are unused. Only
reading the log shows where they are. So short ranges are read, and in long ranges every offset is counted.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from walrusmq.client.consumer.fetch_session import LAST_VERSION_WITH_NAMES
from walrusmq.client.consumer.positions import Position
from walrusmq.client.errors import BrokerError, ClientError, Unreadable, check, the_one
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.offsets.lookups import find_gaps
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.gaps import Gaps, count_between, joined, start_of_last
from walrusmq.protocol.lag import MAX_COUNTED_OFFSETS
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.runtime.work.tasks import start_task

MAX_FETCHES = 4
"""The most fetches for counting one partition's range."""
FETCH_BYTES = 256 << 10
FETCH_WAIT_MS = 100
"""How long a fetch may wait. The records exist already, but the leader may have to get them from another node."""
PARTITIONS_AT_ONCE = 16
RECORDS_AT_ONCE = 100
MAX_COUNTING_S = 2.0
"""The time limit for one count, because a node that holds some of the records may be down."""
MAX_LAST_FETCHES = 100
"""The limit on fetches for finding where a partition's last records begin."""
LOST_RECORDS = (ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.CORRUPT_MESSAGE)
COUNTING = "counting"
"""The name of a separate connection for these fetches, so that an abandoned fetch delays no other request."""

log = logging.getLogger("walrusmq.client")

type Spans = Mapping[TopicPartition, tuple[int, int]]
"""The first offset and the end of a range in each partition."""


class Span(NamedTuple):
    """A range of offsets. Several groups may each have one in the same partition."""

    where: TopicPartition
    start: int
    end: int


async def count_records(cluster: Cluster, spans: Spans, isolation: int) -> dict[TopicPartition, int]:
    """How many records each span has."""
    counts = await count_spans(cluster, _list_spans(spans), isolation, MAX_COUNTING_S)
    return {span.where: count for span, count in counts.items()}


async def count_spans(cluster: Cluster, spans: Collection[Span], isolation: int, limit_s: float) -> dict[Span, int]:
    """Like `count_records`. What several spans share is read once."""
    gaps = await _gaps(cluster, {span.where for span in spans})

    def count(span: Span) -> int:
        return count_between(span.start, span.end, gaps[span.where])

    async def visit(reading: Scan, span: Span) -> None:
        if hidden := await reading.find_hidden(max(span.start, reading.reached), span.end):
            gaps[span.where] = joined(gaps[span.where], hidden)

    short = [span for span in spans if 0 < count(span) <= MAX_COUNTED_OFFSETS]
    await _visit_spans(cluster, short, visit, isolation, limit_s)
    return {span: count(span) for span in spans}


async def find_last(cluster: Cluster, spans: Spans, count: int, isolation: int) -> dict[TopicPartition, int]:
    """Where the last ``count`` records of each span begin."""
    gaps = await _gaps(cluster, spans)

    def start_of(where: TopicPartition) -> int:
        return max(spans[where][0], start_of_last(count, spans[where][1], gaps[where]))

    async def scan(where: TopicPartition) -> None:
        (first, scanned) = spans[where]
        width = count
        reading = Scan(cluster, where, isolation, MAX_LAST_FETCHES)
        while first < start_of(where) < scanned and reading.fetches_left:
            start = max(first, start_of_last(width, scanned, gaps[where]))
            hidden = await reading.find_hidden(start, scanned)
            gaps[where] = joined(gaps[where], [(at, min(after, scanned)) for at, after in hidden if at < scanned])
            scanned = start
            width = 2 * width

    await _scan_all(list(spans) if count <= MAX_COUNTED_OFFSETS else [], scan, MAX_COUNTING_S)
    return {where: start_of(where) for where in spans}


async def find_times(cluster: Cluster, spans: Spans, isolation: int) -> dict[TopicPartition, int]:
    """The timestamp of each span's first record, as far as that can be read in time."""
    times = await time_spans(cluster, _list_spans(spans), isolation, MAX_COUNTING_S)
    return {span.where: timestamp for span, timestamp in times.items()}


async def time_spans(cluster: Cluster, spans: Collection[Span], isolation: int, limit_s: float) -> dict[Span, int]:
    """Like `find_times`. A batch in which several spans begin is read once."""
    gaps = await _gaps(cluster, {span.where for span in spans})  # unlike the reads, this raises if no broker answers
    with_records = [span for span in spans if count_between(span.start, span.end, gaps[span.where])]

    firsts = await _find_firsts(cluster, with_records, isolation, limit_s)
    return {span: timestamp for span, (_, timestamp) in firsts.items() if timestamp >= 0}


async def find_next(cluster: Cluster, spans: Spans, isolation: int) -> dict[TopicPartition, int]:
    """The offset of each span's first record, as far as that can be read in time."""
    firsts = await _find_firsts(cluster, _list_spans(spans), isolation, MAX_COUNTING_S)
    return {span.where: offset for span, (offset, _) in firsts.items()}


async def _find_firsts(
    cluster: Cluster, spans: Iterable[Span], isolation: int, limit_s: float
) -> dict[Span, tuple[int, int]]:
    """The offset and the timestamp of each span's first record."""
    firsts = {}

    async def visit(reading: Scan, span: Span) -> None:
        if (record := await reading.find_first(span.start, span.end)) is not None:
            firsts[span] = record.offset, record.timestamp

    await _visit_spans(cluster, [span for span in spans if span.start < span.end], visit, isolation, limit_s)
    return firsts


async def _visit_spans(
    cluster: Cluster, spans: list[Span], visit: Callable[[Scan, Span], Awaitable[None]], isolation: int, limit_s: float
) -> None:
    """Visit each partition's spans in ascending order, with one `Scan`. Each span may use `MAX_FETCHES`."""
    by_partition = _by_partition(spans)

    async def scan(where: TopicPartition) -> None:
        reading = Scan(cluster, where, isolation, MAX_FETCHES)
        for span in by_partition[where]:
            reading.fetches_left = MAX_FETCHES
            with _passing_over_lost_records(where):
                await visit(reading, span)

    await _scan_all(list(by_partition), scan, limit_s)


@contextmanager
def _passing_over_lost_records(where: TopicPartition) -> Iterator[None]:
    """If one span's records are deleted or corrupt, those of the next span may still be readable."""
    try:
        yield
    except (BrokerError, Unreadable) as error:
        if isinstance(error, BrokerError) and error.code not in LOST_RECORDS:
            raise
        log.info("%s can't be read for counting: %s", where, error)


def _list_spans(spans: Spans) -> list[Span]:
    return [Span(where, start, end) for where, (start, end) in spans.items()]


def _by_partition(spans: Iterable[Span]) -> dict[TopicPartition, list[Span]]:
    """The distinct spans of each partition, in the order of their starts."""
    found: dict[TopicPartition, set[Span]] = {}
    for span in spans:
        found.setdefault(span.where, set()).add(span)
    return {where: sorted(own) for where, own in found.items()}


async def _gaps(cluster: Cluster, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Gaps]:
    gaps = await find_gaps(cluster, (where.topic for where in partitions))
    return {where: gaps.get(where, ()) for where in partitions}


async def _scan_all(
    partitions: list[TopicPartition], scan: Callable[[TopicPartition], Awaitable[None]], limit_s: float
) -> None:
    """Call ``scan`` for as many partitions as possible within ``limit_s``."""

    async def work() -> None:
        while partitions:
            where = partitions.pop()
            try:
                await scan(where)
            except ClientError as error:  # for example, the user may describe the topic, but not read it
                log.info("%s can't be read for counting: %s", where, error)

    tasks = [start_task(work()) for _ in partitions[:PARTITIONS_AT_ONCE]]
    try:
        if tasks:
            done, _ = await asyncio.wait(tasks, timeout=limit_s)
            for task in done:
                task.result()
    finally:
        for task in tasks:
            task.cancel()


class Scan:
    """Reads a partition with a limited number of fetches, and keeps the last one for the next question."""

    def __init__(self, cluster: Cluster, where: TopicPartition, isolation: int, fetches: int) -> None:
        self.fetches_left = fetches
        self._cluster = cluster
        self._where = where
        self._isolation = isolation
        self._position = Position(where, NO_TOPIC_ID, 0, 0)
        self._records: deque[Record] = deque()
        """Those that were decoded from the last fetch, and that no span has passed yet."""

    @property
    def reached(self) -> int:
        """Where the last fetch has ended."""
        return self._position.fetched or 0

    async def find_hidden(self, start: int, end: int) -> Gaps:
        """The ranges without a visible record from ``start`` to at least ``end``, or until no fetch is left."""
        found: list[tuple[int, int]] = []
        while await self._fetch_from(start, end, FETCH_BYTES):
            found += joined(self._position.hidden(), self._position.unused(start))
            start = self.reached

        return found

    async def find_first(self, start: int, end: int) -> Record | None:
        """A span's first record, for ascending starts. None if it has none, or the fetches don't reach one."""
        max_bytes = 1  # the first batch comes whole, and is usually enough
        while (record := await self._find_fetched(start)) is None:
            if not await self._fetch_from(max(start, self.reached), end, max_bytes):
                return None
            max_bytes = FETCH_BYTES

        return record if record.offset < end else None

    async def _fetch_from(self, offset: int, end: int, max_bytes: int) -> bool:
        """Returns whether that has brought anything. An open transaction or an unreadable batch ends the reading."""
        if offset >= end or not self.fetches_left:
            return False

        self.fetches_left -= 1
        self._position = await fetch_once(self._cluster, self._where, offset, self._isolation, max_bytes)
        return self.reached > offset

    async def _find_fetched(self, start: int) -> Record | None:
        if start >= self.reached:
            self._records.clear()
            return None

        while True:
            while self._records and self._records[0].offset < start:
                self._records.popleft()
            if self._records:
                return self._records[0]

            self._position.unpack()
            self._records.extend(self._position.hand_out(RECORDS_AT_ONCE))
            if not self._records:
                return None
            await asyncio.sleep(0)


async def fetch_once(
    cluster: Cluster, where: TopicPartition, offset: int, isolation: int, max_bytes: int = FETCH_BYTES
) -> Position:
    """Fetch once, and return a `Position` that holds the batches, if any. Raises a ClientError."""
    what = f"reading {where}"
    if cluster.metadata.leader(*where) is None:
        await cluster.refresh([where.topic])
    if (leader := cluster.metadata.leader(*where)) is None:
        raise BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, what)

    asked = FetchPartition(partition=where.partition, fetch_offset=offset, partition_max_bytes=max_bytes)
    request = FetchRequest(
        max_wait_ms=FETCH_WAIT_MS,
        min_bytes=1,
        max_bytes=max_bytes,
        isolation_level=isolation,
        topics=[FetchTopic(topic=where.topic, partitions=[asked])],
    )
    response = await cluster.ask_node(leader, request, version=LAST_VERSION_WITH_NAMES, purpose=COUNTING)

    check(response.error_code, what)
    data = the_one(the_one(response.responses, what).partitions, what)
    check(data.error_code, what)

    position = Position(where, NO_TOPIC_ID, offset, 0)
    if data.records:
        position.buffer_batches(data.records, data.aborted_transactions or ())
    return position

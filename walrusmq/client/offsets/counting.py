"""Counts the records between two offsets, for a consumer's lag and for the admin client.

Transaction markers and aborted records have offsets too, but consumers never see them. Only reading the log shows where
they are. So short ranges are read, and in long ranges every offset is counted.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping

from walrusmq.client.consumer.fetch_session import LAST_VERSION_WITH_NAMES
from walrusmq.client.consumer.positions import Position
from walrusmq.client.errors import BrokerError, ClientError, check, the_one
from walrusmq.client.metadata import NO_TOPIC_ID, TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.offsets.gaps import Gaps, count_between, joined, start_of_last
from walrusmq.client.offsets.lookups import find_gaps
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic

MAX_COUNTED_OFFSETS = 1_000
"""Longer ranges aren't read, because a few markers hardly change their count."""
MAX_FETCHES = 4
"""The most fetches for counting one partition's range."""
FETCH_BYTES = 256 << 10
FETCH_WAIT_MS = 100
"""How long a fetch may wait. The records exist already, but the leader may have to get them from another node."""
PARTITIONS_AT_ONCE = 16
MAX_COUNTING_S = 2.0
"""The time limit for one count, because a node that holds some of the records may be down."""
MAX_LAST_FETCHES = 100
"""The limit on fetches for finding where a partition's last records begin."""
COUNTING = "counting"
"""The name of a separate connection for these fetches, so that an abandoned fetch delays no other request."""

log = logging.getLogger("walrusmq.client")

Spans = Mapping[TopicPartition, tuple[int, int]]
"""The first offset and the end of a range in each partition."""


async def count_records(cluster: Cluster, spans: Spans, isolation: int) -> dict[TopicPartition, int]:
    """How many records each span has."""
    gaps = await _gaps(cluster, spans)

    async def scan(where: TopicPartition) -> None:
        gaps[where] = joined(gaps[where], await Scan(cluster, where, isolation, MAX_FETCHES).hidden(*spans[where]))

    await _scan_all(
        [where for where in spans if 0 < count_between(*spans[where], gaps[where]) <= MAX_COUNTED_OFFSETS], scan
    )
    return {where: count_between(*span, gaps[where]) for where, span in spans.items()}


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
            gaps[where] = joined(gaps[where], await reading.hidden(start, scanned))
            scanned = start
            width = 2 * width

    await _scan_all(list(spans) if count <= MAX_COUNTED_OFFSETS else [], scan)
    return {where: start_of(where) for where in spans}


async def find_times(cluster: Cluster, spans: Spans, isolation: int) -> dict[TopicPartition, int]:
    """The timestamp of each span's first record, as far as that can be read in time."""
    gaps = await _gaps(cluster, spans)  # unlike the reads, this raises if no broker answers
    with_records = {where: span for where, span in spans.items() if count_between(*span, gaps[where])}
    firsts = await find_firsts(cluster, with_records, isolation)
    return {where: timestamp for where, (_, timestamp) in firsts.items() if timestamp >= 0}


async def find_firsts(cluster: Cluster, spans: Spans, isolation: int) -> dict[TopicPartition, tuple[int, int]]:
    """The offset and timestamp of each span's first record, as far as that can be read in time."""
    firsts = {}

    async def scan(where: TopicPartition) -> None:
        max_bytes = 1  # the first batch comes whole, and is usually enough
        (start, end) = spans[where]
        for _ in range(MAX_FETCHES):
            position = await fetch_once(cluster, where, start, isolation, max_bytes)
            position.unpack()
            for record in position.hand_out(1):
                if record.offset < end:
                    firsts[where] = record.offset, record.timestamp
                return
            if position.fetched is None or not start < position.fetched < end:
                return
            start = position.fetched
            max_bytes = FETCH_BYTES

    await _scan_all([where for where, (start, end) in spans.items() if start < end], scan)
    return firsts


async def _gaps(cluster: Cluster, spans: Spans) -> dict[TopicPartition, Gaps]:
    gaps = await find_gaps(cluster, (where.topic for where in spans))
    return {where: gaps.get(where, ()) for where in spans}


async def _scan_all(partitions: list[TopicPartition], scan: Callable[[TopicPartition], Awaitable[None]]) -> None:
    """Call ``scan`` for as many partitions as possible within `MAX_COUNTING_S`."""

    async def work() -> None:
        while partitions:
            where = partitions.pop()
            try:
                await scan(where)
            except ClientError as error:  # for example, the user may describe the topic, but not read it
                log.info("%s can't be read for counting: %s", where, error)

    tasks = [asyncio.create_task(work()) for _ in partitions[:PARTITIONS_AT_ONCE]]
    try:
        if tasks:
            done, _ = await asyncio.wait(tasks, timeout=MAX_COUNTING_S)
            for task in done:
                task.result()
    finally:
        for task in tasks:
            task.cancel()


class Scan:
    """Reads the headers of a partition's batches."""

    def __init__(self, cluster: Cluster, where: TopicPartition, isolation: int, fetches: int) -> None:
        self.fetches_left = fetches
        self._cluster = cluster
        self._where = where
        self._isolation = isolation

    async def hidden(self, start: int, end: int) -> Gaps:
        """The ranges of markers and aborted records from ``start`` to ``end``. Stops early when no fetches are left."""
        found: list[tuple[int, int]] = []
        while start < end and self.fetches_left:
            self.fetches_left -= 1
            position = await fetch_once(self._cluster, self._where, start, self._isolation)
            found += [(first, min(after, end)) for first, after in position.hidden() if first < end]
            if position.fetched is None or position.fetched <= start:  # an open transaction begins here
                break
            start = position.fetched
        return found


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

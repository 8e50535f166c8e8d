"""Questions about offsets that our own commands and the test kit ask through an `Admin`. They aren't public API."""

import math
from collections.abc import AsyncGenerator, Collection, Iterable
from functools import partial
from typing import Any

from walrusmq.client.consumer.isolation import isolation_of
from walrusmq.client.consumer.positions import Position
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import Cluster, bounded
from walrusmq.client.offsets import committed, counting, lookups
from walrusmq.client.offsets.committed import Commit, fetch_some_committed
from walrusmq.client.offsets.counting import Span as Span
from walrusmq.client.offsets.lookups import Moment as Moment
from walrusmq.client.offsets.lookups import timestamp_of as timestamp_of
from walrusmq.client.records import IsolationLevel, Record
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode
from walrusmq.protocol.gaps import Gaps

COMMITTED = isolation_of("read_committed")
GROUPS_PER_LIMIT = 16
"""The reads for this many groups share one `counting.MAX_COUNTING_S`."""
MAX_TIMEOUT_FRACTION = 2 / 3
"""The part of the request timeout that the reads may take. They give what they have by then, unlike a timeout."""


@bounded
async def find_gaps(admin: Any, topics: Iterable[str]) -> dict[TopicPartition, Gaps]:
    """The offsets of each partition that lie in no segment."""
    return await lookups.find_gaps(admin._cluster, topics)


@bounded
async def find_bounds(admin: Any, partitions: Collection[TopicPartition]) -> dict[TopicPartition, range]:
    """The offsets that each partition has. Unlike `Admin.find_offsets`, this doesn't describe the whole topic first."""
    isolation = isolation_of("read_uncommitted")
    firsts = await lookups.find_offsets(admin._cluster, dict.fromkeys(partitions, lookups.EARLIEST), isolation)
    ends = await lookups.find_offsets(admin._cluster, dict.fromkeys(partitions, lookups.LATEST), isolation)
    return {where: range(firsts[where], ends[where]) for where in partitions}


@bounded
async def find_next(admin: Any, spans: counting.Spans, isolation_level: IsolationLevel) -> dict[TopicPartition, int]:
    """The offset of each span's first record, if it has one that can be read."""
    return await counting.find_next(admin._cluster, spans, isolation_of(isolation_level))


@bounded
async def count_spans(admin: Any, spans: Collection[Span], groups: int) -> dict[Span, int]:
    """Like `Admin.count_records`, for the spans of several groups at once."""
    return await counting.count_spans(admin._cluster, spans, COMMITTED, _find_time_limit_s(admin, groups))


@bounded
async def time_spans(admin: Any, spans: Collection[Span], groups: int) -> dict[Span, int]:
    """Like `Admin.find_times`, for the spans of several groups at once."""
    return await counting.time_spans(admin._cluster, spans, COMMITTED, _find_time_limit_s(admin, groups))


def _find_time_limit_s(admin: Any, groups: int) -> float:
    timeout_s: float = admin._cluster.request_timeout_s
    return min(counting.MAX_COUNTING_S * math.ceil(groups / GROUPS_PER_LIMIT), timeout_s * MAX_TIMEOUT_FRACTION)


@bounded
async def find_storage(admin: Any, topic: str) -> list[tuple[lookups.Segment, bool]]:
    """The segments of a topic, and whether the object store has each."""
    return await lookups.find_storage(admin._cluster, topic)


async def read_span(admin: Any, span: Span) -> AsyncGenerator[list[Record]]:
    """Yield a span's records, aborted ones too, and perhaps some after them. Raises a ClientError."""
    cluster: Cluster = admin._cluster
    start = span.start
    while start < span.end:
        fetch = partial(_fetch_some, cluster, span.where, start)
        position = await cluster.retry(f"reading {span.where}", fetch, RETRIABLE_CODES)
        while records := position.hand_out():
            yield records

        position.unpack()  # raises the error of an unreadable batch
        assert position.next_offset is not None
        start = position.next_offset


async def _fetch_some(cluster: Cluster, where: TopicPartition, offset: int) -> Position:
    try:
        position = await counting.fetch_once(cluster, where, offset, isolation_of("read_uncommitted"))
    except ClientError:
        cluster.metadata.lose_leader(*where)
        raise

    if position.fetched == offset and position.error is None:  # the leader is still getting them
        raise BrokerError(ErrorCode.REQUEST_TIMED_OUT, f"reading {where}")
    return position


async def fetch_commits(admin: Any, group: str) -> dict[TopicPartition, Commit]:
    """Like `Admin.group_offsets`, with the text of each. Raises a ClientError."""
    commits, errors = await fetch_some_committed(admin._cluster, group, None, require_stable=False)
    if errors:
        raise errors[min(errors)]
    return commits


async def commit(admin: Any, group: str, where: TopicPartition, offset: int, text: str) -> None:
    """Store an offset with a text, for a group without members. Raises a ClientError."""
    await committed.commit(admin._cluster, group, {where: offset}, text, is_reset=False)

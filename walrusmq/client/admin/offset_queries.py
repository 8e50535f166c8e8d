"""Questions about offsets that our own commands and the test kit ask through an `Admin`. They aren't public API."""

import math
from collections.abc import Collection, Iterable
from typing import Any

from walrusmq.client.consumer.isolation import isolation_of
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import bounded
from walrusmq.client.offsets import counting, lookups
from walrusmq.client.records import IsolationLevel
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
async def count_spans(admin: Any, spans: Collection[counting.Span], groups: int) -> dict[counting.Span, int]:
    """Like `Admin.count_records`, for the spans of several groups at once."""
    return await counting.count_spans(admin._cluster, spans, COMMITTED, _find_time_limit_s(admin, groups))


@bounded
async def time_spans(admin: Any, spans: Collection[counting.Span], groups: int) -> dict[counting.Span, int]:
    """Like `Admin.find_times`, for the spans of several groups at once."""
    return await counting.time_spans(admin._cluster, spans, COMMITTED, _find_time_limit_s(admin, groups))


def _find_time_limit_s(admin: Any, groups: int) -> float:
    timeout_s: float = admin._cluster.request_timeout_s
    return min(counting.MAX_COUNTING_S * math.ceil(groups / GROUPS_PER_LIMIT), timeout_s * MAX_TIMEOUT_FRACTION)


@bounded
async def find_storage(admin: Any, topic: str) -> list[tuple[lookups.Segment, bool]]:
    """The segments of a topic, and whether the object store has each."""
    return await lookups.find_storage(admin._cluster, topic)

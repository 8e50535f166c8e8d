"""Builds one page of a topic's records for the browser. It reads each partition with a `Walk`, and merges by time.

The node keeps nothing between two pages. Instead, each page comes with a *cursor* for either end, which has an offset
for each partition. So paging neither skips nor repeats a record, whatever the timestamps are.
"""

import asyncio
import heapq
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
from walrusmq.broker.record_browser.record_forms import IN_LIST, WHOLE, Json, format_record, plain
from walrusmq.broker.record_browser.record_query import UNKNOWN, RecordQuery
from walrusmq.broker.record_browser.record_walk import PageState, Walk
from walrusmq.broker.record_browser.viewers_client import is_unanswered
from walrusmq.client.admin.admin import Admin
from walrusmq.client.consumer.isolation import READ_COMMITTED
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.offsets.lookups import LATEST, find_some_offsets
from walrusmq.client.records import Record
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.background import Pace

if TYPE_CHECKING:
    from walrusmq.broker.record_browser.record_schemas import Decoder

LAST_RECORDS = 20
"""How many records ``/records`` has."""
READING_S = 1.0
"""After this long, a page is returned even if it isn't full, provided that it has advanced.

Other viewers are waiting.
"""
PARTITIONS_AT_ONCE = 8
MAX_PROBLEMS = 5
MAX_NAMED_PARTITIONS = 20
MIN_WIDTH = 4
"""A first stretch has at least this many offsets, so that a walk sees past a last record with an old timestamp."""


class RecordPageRequest:
    """One request for records. `prepare` runs on the node's event loop, and the rest on a `ViewersThread`."""

    def __init__(
        self, image: ClusterImage, topic: TopicImage, query: RecordQuery, decoder: Decoder | None = None
    ) -> None:
        self._decoder = decoder
        self._topic = topic
        self._query = query
        self._live = {node.id for node in image.live_nodes}
        self._images: dict[TopicPartition, PartitionImage] = {}
        self._problems: dict[int, ClientError] = {}
        """Why a partition has no walk."""
        self._walks: list[Walk] = []
        self._reached_ms: int | None = None

    def prepare(self) -> Steps[None]:
        """Copy the partitions' segment lists, which the node keeps changing while the thread reads them."""
        for index in self._query.partitions:
            partition = self._topic.partitions[index]
            self._images[TopicPartition(self._topic.name, index)] = replace(partition, sealed=partition.sealed[:])
            yield

    async def page(self, admin: Admin) -> Json:
        """The answer of ``/browse``, with the oldest record first. Raises a ClientError."""
        query = self._query
        show = partial(format_record, room=WHOLE if query.is_whole else IN_LIST, decoder=self._decoder)
        records = await self._read(admin._cluster, show)

        if query.is_backward:
            records.reverse()
        if query.since is not None:
            records = _merge_by_time(records)

        walks = self._walks
        older = {walk.where.partition: min(walk.first, walk.place) for walk in walks}
        newer = {walk.where.partition: max(walk.first, walk.place) for walk in walks}

        return {
            "topicId": self._topic.id.hex(),
            "records": records,
            "before": self._cursor(older),
            "after": self._cursor(newer),
            "older": sum(walk.count(walk.start, older[walk.where.partition]) for walk in walks),
            "newer": sum(walk.count(newer[walk.where.partition], walk.end) for walk in walks),
            "searched": sum(walk.count(walk.first, walk.place) for walk in walks),
            "reached": self._reached_ms,
            "problems": self._all_problems(),
        }

    async def last_records(self, admin: Admin) -> list[Json]:
        """The answer of ``/records``, with the newest record first. Raises a ClientError if any may be missing."""
        self._query = replace(self._query, limit=LAST_RECORDS)
        records = await self._read(admin._cluster, plain)
        if problems := self._all_problems():
            raise ClientError(problems[0])
        return records

    def _cursor(self, places: dict[int, int]) -> str:
        given = self._query.offsets or self._query.since or [UNKNOWN] * len(self._query.partitions)
        return ".".join(str(places.get(index, at)) for index, at in zip(self._query.partitions, given, strict=True))

    def _all_problems(self) -> list[str]:
        found = _describe(self._problems | {walk.where.partition: walk.problem for walk in self._walks if walk.problem})
        if self._decoder is not None and self._decoder.problem is not None:
            found.append(self._decoder.problem)

        for walk in self._walks:
            low, high = sorted((walk.first, walk.place))
            found += [
                f"Offsets {first:,} to {end - 1:,} of partition {walk.where.partition} are left out: they are only on"
                " nodes that are down."
                for first, end in walk.lost
                if first < high and low < end
            ]

        rest = len(found) - MAX_PROBLEMS
        return [*found[:MAX_PROBLEMS], f"And {rest} more like this."] if rest > 1 else found

    async def _read(self, cluster: Cluster, show: Callable[[Record], Json]) -> list[Json]:
        query = self._query
        clock = asyncio.get_running_loop().time
        pace = Pace()
        reading = PageState(
            cluster=cluster,
            is_backward=query.is_backward,
            search=query.search,
            show=show,
            limit=query.limit,
            pace=pace,
            now_ms=clocks.wall_ms(),
            decoder=self._decoder,
        )
        await self._begin(reading)

        walks = self._walks
        records = list[Json]()
        share = 2 * query.limit // max(1, sum(walk.needs_reading for walk in walks)) + 1
        width = min(query.limit, max(MIN_WIDTH, share))
        pick = max if query.is_backward else min
        ends_s = clock() + READING_S
        taken: Counter[Walk] = Counter()

        while len(records) < query.limit:
            pace.step()
            if unread := [walk for walk in walks if walk.needs_reading]:
                if clock() >= ends_s and any(walk.place != walk.first for walk in walks):
                    _keep_progress(walks)
                    break
                await _read_all(unread, width)
            elif ready := [walk for walk in walks if walk.steps]:
                walk = pick(ready, key=lambda walk: (-taken[walk], walk.steps[0][:3]))
                self._reached_ms, _, _, walk.place, record = walk.steps.popleft()
                if record is not None:
                    records.append(record)
                    if query.since is not None:  # or one producer's fast clock would keep the others off the page
                        taken[walk] += 1
            else:
                break

        return records

    async def _begin(self, reading: PageState) -> None:
        """Find each partition's end, and the place where its walk begins."""
        query = self._query
        for where, image in self._images.items():
            if self._live.isdisjoint(image.open.members):
                self._problems[where.partition] = BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, f"reading {where}")

        ends = await self._offsets(reading.cluster, LATEST)
        if query.time_ms is not None:
            places = await self._offsets(reading.cluster, query.time_ms)
        else:
            given = dict(zip(self._images, query.offsets or (), strict=False))
            places = {where: end if query.is_backward else 0 for where, end in ends.items()}
            places |= {where: offset for where, offset in given.items() if where in ends and offset != UNKNOWN}

        since = dict(zip(self._images, query.since or (), strict=False))
        for where in sorted(places):
            reading.pace.step()
            image = self._images[where]
            first = since.get(where, 0)
            if first == UNKNOWN:  # it had no leader, so only its open segment can have new records
                first = image.open.first_offset
            self._walks.append(Walk(reading, where, image, self._live, places[where], range(first, ends[where])))

    async def _offsets(self, cluster: Cluster, timestamp: int) -> dict[TopicPartition, int]:
        """Look up each readable partition's offset for a timestamp.

        A failure is recorded as that partition's problem.
        """
        wanted = {where: timestamp for where in self._images if where.partition not in self._problems}
        found: dict[TopicPartition, int] = {}
        backoff = RequestBackoff(cluster.request_timeout_s)

        while wanted:
            some, problem = await find_some_offsets(cluster, wanted, READ_COMMITTED)
            found |= some
            wanted = {where: timestamp for where in wanted if where not in some}
            if not wanted:
                break

            try:
                await backoff.wait("finding offsets", problem)
            except ClientError as error:
                self._problems |= {where.partition: error for where in wanted}
                break

        return found


def _describe(problems: dict[int, ClientError]) -> list[str]:
    """One line for all partitions that have the same problem."""
    by_reason: dict[str, list[str]] = {}
    for index, error in sorted(problems.items()):
        reason = "no leader answers" if is_unanswered(error) else str(error)
        by_reason.setdefault(reason, []).append(str(index))

    lines = []
    for reason, indexes in by_reason.items():
        noun = "Partition" if len(indexes) == 1 else "Partitions"
        lines.append(f"{noun} {first_few(indexes, MAX_NAMED_PARTITIONS)} can't be read: {reason}.")
    return lines


def _merge_by_time(records: list[Json]) -> list[Json]:
    """Each partition's records keep their order, whatever their timestamps are."""
    by_partition: dict[int, list[Json]] = {}
    for record in records:
        by_partition.setdefault(record["partition"], []).append(record)
    return list(heapq.merge(*by_partition.values(), key=lambda record: record["time"]))


def _keep_progress(walks: list[Walk]) -> None:
    """Pass the stretches that were searched in vain, or the next page would search them again."""
    for walk in walks:
        while walk.steps and walk.steps[0].record is None:
            walk.place = walk.steps.popleft().place


async def _read_all(walks: list[Walk], width: int) -> None:
    """Let each walk read its next range of offsets, a few walks at a time."""

    async def work() -> None:
        while walks:
            await walks.pop().read(width)

    await asyncio.gather(*[work() for _ in walks[:PARTITIONS_AT_ONCE]])

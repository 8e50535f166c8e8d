"""Polls all nodes for the offsets of their partitions and groups, for the overview page and ``/metrics/kafka``."""

import asyncio
from collections.abc import Container, Iterable, Sequence
from copy import copy
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.activity.record_times import sealed_at
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC, is_internal
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.findings.arrivals import Arrivals
from walrusmq.findings.nodes import clock_ahead_ms
from walrusmq.protocol.acls import Operation, ResourceType
from walrusmq.protocol.coverage import Coverage, ListedShards
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.internal.describe_activity import (
    DescribeActivityRequest,
    DescribeActivityResponse,
    GroupActivity,
    LongTransaction,
    TransactionalPartition,
)
from walrusmq.protocol.messages.internal.describe_record_times import (
    UNKNOWN_TIME,
    DescribeRecordTimesRequest,
    DescribeRecordTimesResponse,
)
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import PartitionKey

if TYPE_CHECKING:
    from walrusmq.broker.activity.own_activity import OwnActivity
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.metadata.image_parts import TopicImage
    from walrusmq.broker.security.authorizer import Access
    from walrusmq.protocol.gaps import Gaps

TIMEOUT_MS = 900
"""A node that takes longer to respond counts as silent. Its previous report stays in use."""
RETRY_PAUSES_S = (0.01, 0.04, 0.15, 0.4)
"""The pauses before the leaders are asked again for partitions that have moved, or are still loading."""
PARTITIONS_PER_REQUEST = 1_000
"""Each may have 20 samples, and a response is encoded in one step."""


class OpenEnd(NamedTuple):
    """The current end of an open segment."""

    segment_id: int
    high_watermark: int
    size_bytes: int


class RecordPlace(NamedTuple):
    """Where a record is."""

    topic_id: bytes
    partition: int
    offset: int


class ClusterActivity:
    """Asks all live nodes at once. Used on the event loop, by one caller at a time."""

    def __init__(self, node: Services, own: OwnActivity, *, include_health: bool, extra_timeout_ms: int = 0) -> None:
        """``own`` reports this node's activity. The other nodes get ``extra_timeout_ms`` on top of `TIMEOUT_MS`."""
        self._image = node.image
        self._clock = node.clock
        self._call_peer = node.cluster.call
        self._slicer = node.slicer
        self._failovers = node.failovers
        self._own = own
        self._request = DescribeActivityRequest(include_health=include_health)
        self._extra_timeout_ms = extra_timeout_ms

        self.clocks_ahead_ms: dict[int, float] = {}
        """How far each node's clock is ahead of this node's, if it has reported its health."""
        self._ends: dict[bytes, dict[int, OpenEnd]] = {}
        """Each partition's end, by topic id and index. Partitions that were never used have no entry."""
        self.nodes: dict[int, DescribeActivityResponse] = {}
        """Each live node's last report."""
        self.transactional: dict[tuple[bytes, int], TransactionalPartition] = {}
        """The partitions with transactions near their ends, by topic id and index."""
        self.silent: dict[int, str] = {}
        """The live nodes that didn't answer the last time, and why."""
        self.unreported = Unreported()
        self._reports: list[DescribeActivityResponse] = []
        """The reports of the last refresh, oldest first. A node that was asked again has several."""

    async def refresh(self) -> dict[bytes, list[int]]:
        """Ask all nodes. Returns the partitions that have changed since the last time: indexes by topic id."""
        ids = [node.id for node in self._image.live_nodes]
        silent: dict[int, str] = {}
        answers = await self._ask_each(ids, silent)
        kept = [(node_id, self.nodes[node_id]) for node_id in silent if node_id in self.nodes]

        for pause_s in (*RETRY_PAUSES_S, None):  # pragma: no branch (None ends the loop)
            reports = [report for _, report in kept + answers]
            unreported = await self._slicer.run(find_unreported(self._image, reports, self.transactional))
            if pause_s is None or not await self._find_owing_nodes(unreported, silent):
                break

            await asyncio.sleep(pause_s)
            owing = await self._find_owing_nodes(unreported, silent)
            answers += await self._ask_each([node_id for node_id in ids if node_id in owing], silent)

        self.silent = silent
        self.nodes = dict(sorted(dict(kept + answers).items()))
        self.unreported = unreported
        self._reports = reports
        self.transactional = {
            (partition.topic_id, partition.index): partition
            for reported in reports
            for partition in reported.transactional
        }

        for topic_id in self._ends.keys() - self._image.topics.keys():
            del self._ends[topic_id]

        changed: dict[bytes, list[int]] = {}
        for _, report in answers:
            self._merge(report, changed)
        return changed

    async def _ask_each(self, ids: list[int], silent: dict[int, str]) -> list[tuple[int, DescribeActivityResponse]]:
        """Return the nodes' reports, and add the nodes that give none to ``silent``."""
        answers = []
        for node_id, response in zip(ids, await asyncio.gather(*map(self._describe, ids)), strict=True):
            if isinstance(response, str):
                silent[node_id] = response
            else:
                answers.append((node_id, response))
        return answers

    async def _find_owing_nodes(self, unreported: Unreported, silent: dict[int, str]) -> set[int]:
        """The nodes that lead an unreported partition, or are about to. In a lasting outage, there are none."""
        owing: set[int] = set()
        keys = [*unreported.group_shards, *unreported.transaction_shards, *unreported.partitions]
        async for topic_id, index in self._slicer.each(keys):
            topic = self._image.topics.get(topic_id)
            if topic is None or index >= len(topic.partitions):
                continue

            partition = topic.partitions[index]
            if self._image.has_leader(partition):
                owing.add(partition.open.leader)
            elif self._failovers.is_under_way(partition):
                owing.update(filter(self._image.is_live, partition.open.members))

        return owing - silent.keys()

    def answering(self) -> set[int]:
        """The ids of the live nodes that aren't silent."""
        return {node.id for node in self._image.live_nodes} - self.silent.keys()

    def end_of(self, topic: TopicImage, index: int) -> OpenEnd:
        """A partition's end. Until its leader has reported, this is the start of its open segment."""
        opened = topic.partitions[index].open
        reported = self._ends.get(topic.id, {}).get(index)
        if reported is not None and reported.segment_id == opened.id:
            return reported
        return OpenEnd(opened.id, opened.first_offset, 0)

    def high_watermark(self, topic: TopicImage, index: int) -> int:
        """Return a partition's high watermark. Unlike `end_of`, this accepts a segment that we don't know yet."""
        first_offset = topic.partitions[index].open.first_offset
        reported = self._ends.get(topic.id, {}).get(index)
        return first_offset if reported is None else max(first_offset, reported.high_watermark)

    def knows_end(self, topic: TopicImage, index: int) -> bool:
        """Whether a partition has a leader that has reported. Otherwise it may end beyond its `high_watermark`."""
        partition = topic.partitions[index]
        return self._image.has_leader(partition) and partition.open.leader in self.nodes

    def get_hidden_offsets(self, topic: TopicImage, index: int) -> Gaps:
        """Return the offset ranges of transaction markers and aborted records near a partition's end."""
        found = self.transactional.get((topic.id, index))
        return () if found is None else list(zip(found.hidden_firsts, found.hidden_ends, strict=False))

    def held_back(self, topic: TopicImage, indexes: Iterable[int]) -> int:
        """How many records of these partitions are hidden from read_committed consumers by open transactions."""
        return sum(found.held_back for index in indexes if (found := self.transactional.get((topic.id, index))))

    def transactions(self, access: Access) -> list[LongTransaction]:
        """List the long-running transactions that a viewer may see, the oldest first."""
        found = {
            transaction.transactional_id: transaction
            for reported in self._reports
            for transaction in reported.transactions
        }
        seen = []
        for transaction in sorted(found.values(), key=lambda transaction: -transaction.open_ms):
            if access.allows(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, transaction.transactional_id):
                seen.append(copy(transaction))
                seen[-1].topics = [
                    written
                    for written in transaction.topics
                    if not is_internal(written.topic) and access.sees(written.topic)
                ]
        return seen

    def _merge(self, answer: DescribeActivityResponse, changed: dict[bytes, list[int]]) -> None:
        reported = answer.partitions
        topics = self._image.topics
        ends = self._ends
        columns = zip(reported.segment_ids, reported.high_watermarks, reported.open_bytes, strict=True)
        for topic_id, index, end in zip(reported.topic_ids, reported.indexes, columns, strict=True):
            of_topic = ends.get(topic_id)
            if of_topic is None:
                if topic_id not in topics:
                    continue  # it has just been deleted
                of_topic = ends[topic_id] = {}
            known = of_topic.get(index)
            if known != end and (known is None or known.segment_id <= end[0]):
                of_topic[index] = OpenEnd._make(end)
                changed.setdefault(topic_id, []).append(index)

    def groups(self) -> list[GroupActivity]:
        """The reported groups: first those with members, then those that committed last. So limits drop the dead."""
        # Two nodes may report a group while it moves.
        found = {group.group_id: group for reported in self._reports for group in reported.groups}
        return sorted(found.values(), key=lambda group: (not group.members, -group.active_ms))

    async def record_times(self, records: Iterable[RecordPlace]) -> dict[RecordPlace, int]:
        """When records were written, in ms since 1970, according to the nodes that hold them.

        If no node answers, a record in a sealed segment gets that segment's latest timestamp. Others are left out.
        """
        times: dict[RecordPlace, int] = {}
        by_holder: dict[int, list[RecordPlace]] = {}
        for place in dict.fromkeys(records):
            topic = self._image.topics.get(place.topic_id)
            if topic is None:
                continue

            partition = topic.partitions[place.partition]
            details = sealed_at(partition, place.offset)
            if details is not None and details.max_timestamp != UNKNOWN_TIME:
                times[place] = details.max_timestamp

            leader = partition.open.leader
            able = [holder for holder in (details.holders if details else [leader]) if self._image.is_live(holder)]
            if able:  # a leader reads fastest
                by_holder.setdefault(leader if leader in able else able[0], []).append(place)

        responses = await asyncio.gather(*(self._ask_times(holder, asked) for holder, asked in by_holder.items()))
        return times | {
            place: timestamp
            for asked, response in zip(by_holder.values(), responses, strict=True)
            for place, timestamp in zip(asked, response.timestamps, strict=False)
            if timestamp != UNKNOWN_TIME
        }

    async def arrivals(self, partitions: Sequence[PartitionKey]) -> dict[PartitionKey, Arrivals]:
        """When records arrived in these partitions. All nodes are asked, since any may have led one lately."""
        found: dict[PartitionKey, Arrivals] = {}
        for first in range(0, len(partitions), PARTITIONS_PER_REQUEST):
            asked = partitions[first : first + PARTITIONS_PER_REQUEST]
            samples = await self._ask_for_samples(asked)
            found |= {key: Arrivals(samples[key]) async for key in self._slicer.each(asked)}
        return found

    async def _ask_for_samples(self, partitions: Sequence[PartitionKey]) -> dict[PartitionKey, list[tuple[int, int]]]:
        topic_ids, indexes = map(list, zip(*partitions, strict=True))
        request = DescribeRecordTimesRequest(watched_topic_ids=topic_ids, watched_indexes=indexes)
        responses = await asyncio.gather(*(self._ask_node(node_id, request) for node_id in self.answering()))

        samples: dict[PartitionKey, list[tuple[int, int]]] = {key: [] for key in partitions}
        for response in responses:
            reported = zip(response.sample_ages_ms, response.sample_ends, strict=False)
            async for key, count in self._slicer.each(zip(partitions, response.sample_counts, strict=False)):
                samples[key] += islice(reported, count)
        return samples

    async def skip_markers(self, places: Sequence[RecordPlace]) -> dict[RecordPlace, RecordPlace]:
        """The first record at or after each place. Those whose leader doesn't answer are left out."""
        by_leader: dict[int, list[RecordPlace]] = {}
        async for place in self._slicer.each(dict.fromkeys(places)):
            if (topic := self._image.topics.get(place.topic_id)) is not None:
                by_leader.setdefault(topic.partitions[place.partition].open.leader, []).append(place)

        leaders = list(by_leader.keys() & self.answering())
        responses = await asyncio.gather(*(self._ask_times(leader, by_leader[leader]) for leader in leaders))
        return {
            place: place._replace(offset=offset)
            for leader, response in zip(leaders, responses, strict=True)
            async for place, offset in self._slicer.each(zip(by_leader[leader], response.record_offsets, strict=False))
        }

    async def _ask_times(self, holder: int, places: list[RecordPlace]) -> DescribeRecordTimesResponse:
        topic_ids, indexes, offsets = map(list, zip(*places, strict=True))
        request = DescribeRecordTimesRequest(topic_ids=topic_ids, indexes=indexes, offsets=offsets)
        return await self._ask_node(holder, request)

    async def _ask_node(self, node_id: int, request: DescribeRecordTimesRequest) -> DescribeRecordTimesResponse:
        """The response is empty if the node gives none."""
        try:
            response: DescribeRecordTimesResponse = await self._call_peer(
                node_id, request, TIMEOUT_MS + self._extra_timeout_ms, self._own.record_times
            )
        except TransportError, KafkaError:
            return DescribeRecordTimesResponse()
        return response

    async def _describe(self, node_id: int) -> DescribeActivityResponse | str:
        began_ms = self._clock.now_ms()
        try:
            response: DescribeActivityResponse = await self._call_peer(
                node_id, self._request, TIMEOUT_MS + self._extra_timeout_ms, self._own.describe
            )
        except (TransportError, KafkaError) as error:
            return str(error)

        if response.health.is_known:
            ahead_ms = clock_ahead_ms(response.health.clock_ms, began_ms=began_ms, ended_ms=self._clock.now_ms())
            self.clocks_ahead_ms[node_id] = ahead_ms
        return response


@dataclass(slots=True)
class Unreported:
    """The partitions that no report covers."""

    group_shards: list[PartitionKey] = field(default_factory=list)
    transaction_shards: list[PartitionKey] = field(default_factory=list)
    partitions: set[PartitionKey] = field(default_factory=set)
    """Those with records. Their leaders always have them open, and so report them."""


def find_unreported(
    image: ClusterImage, reports: Sequence[DescribeActivityResponse], used: Container[PartitionKey]
) -> Steps[Unreported]:
    """``used`` has partitions that are known to have records, even if they have no sealed segment yet."""
    unreported = Unreported(
        group_shards=_missing_shards(image, OFFSETS_TOPIC, (report.group_shards for report in reports)),
        transaction_shards=_missing_shards(
            image, TRANSACTIONS_TOPIC, (report.transaction_shards for report in reports)
        ),
    )

    reported: set[PartitionKey] = set()
    for report in reports:
        reported.update(zip(report.partitions.topic_ids, report.partitions.indexes, strict=True))
        yield

    for topic in list(image.topics.values()):
        for index, partition in enumerate(topic.partitions):
            key = topic.id, index
            if key not in reported and (partition.sealed or key in used):
                unreported.partitions.add(key)
        yield
    return unreported


def _missing_shards(image: ClusterImage, topic_name: str, listed: Iterable[ListedShards]) -> list[PartitionKey]:
    topic = image.topics_by_name.get(topic_name)
    if topic is None:
        return []

    coverage = Coverage()
    coverage.add(ListedShards(count=len(topic.partitions)))
    for shards in listed:
        coverage.add(shards)
    return [(topic.id, index) for index in coverage.missing]

"""Measures the lag of consumer groups and share groups in records and seconds, and logs when one falls behind."""

import logging
from collections.abc import Iterator
from heapq import nlargest
from typing import NamedTuple, Self

from walrusmq.broker.activity.cluster_activity import ClusterActivity, RecordPlace
from walrusmq.broker.activity.record_times import sealed_at
from walrusmq.broker.groups.offsets import IDLE_MS
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.dead_letter_topics import holds_dead_letters
from walrusmq.broker.metadata.holders import is_lost
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.broker.metadata.topics import is_compacted
from walrusmq.findings.applications import behind
from walrusmq.findings.lags import Lag, Work
from walrusmq.protocol.cursors import REDRIVE_CURSOR
from walrusmq.protocol.gaps import count_between, joined
from walrusmq.protocol.lag import BEHIND_S, is_dropped, total_lag, unread_span
from walrusmq.protocol.messages.internal.describe_activity import (
    GroupActivity,
    GroupOffsets,
    InFlight,
    QueueOutcomes,
    ShareOffsets,
)
from walrusmq.runtime.timing.time_slicer import Steps

logger = logging.getLogger("walrusmq.groups")

CAUGHT_UP_S = 15
"""A group has caught up below this lag.

It is lower than `BEHIND_S`, so that a group whose lag hovers around that limit doesn't fill the log.
"""
MAX_BEHIND = 100
"""The limit on lagging group and topic pairs that are tracked for the log. Groups without members get half of it."""
MAX_TIMED_PARTITIONS = 32
"""Each timestamp costs a read. So only this many partitions of a group's topic are read: those with the most lag."""
MAX_TIMED_RECORDS = 10_000
"""The limit on reads for all groups together."""
UNLOGGED_FIELDS = ("work", "trend", "waiting", "uncommitted", "is_abandoned", "is_changelog", "standalone_commit_age_s")


class OffsetSample(NamedTuple):
    """A group's committed offsets in all partitions of a topic. None stands for a partition without one."""

    topic: TopicImage
    offsets: dict[int, int | None]


def readings(group: GroupActivity, image: ClusterImage) -> Iterator[OffsetSample]:
    """The existing topics that a group has offsets in, or subscribes to."""
    committed = {offsets.topic: offsets for offsets in group.committed}

    for name in dict.fromkeys([*committed, *group.subscribed]):
        topic = image.topics_by_name.get(name)
        if topic is None:
            continue

        indexes = range(len(topic.partitions))
        offsets: dict[int, int | None] = dict.fromkeys(indexes)
        if name in committed:
            pairs = zip(committed[name].indexes, committed[name].offsets, strict=True)
            offsets.update((index, offset) for index, offset in pairs if index in indexes)

        yield OffsetSample(topic, offsets)


def partition_lag(committed: int | None, topic: TopicImage, index: int, activity: ClusterActivity) -> int | None:
    """How many records a group has yet to read in a partition, or None if that is unknown."""
    return least_lag(committed, topic, index, activity) if activity.knows_end(topic, index) else None


def least_lag(committed: int | None, topic: TopicImage, index: int, activity: ClusterActivity) -> int | None:
    """The lag up to the last end that is known."""
    partition = topic.partitions[index]
    span = unread_span(committed, start=partition.log_start_offset, end=activity.high_watermark(topic, index))
    if span is None:
        return None

    first, end = span
    gaps = gaps_of(partition, first)
    if hidden := activity.get_hidden_offsets(topic, index):
        gaps = joined(gaps, hidden)
    return count_between(first, end, gaps)


def next_record(committed: int, topic: TopicImage, index: int, activity: ClusterActivity) -> RecordPlace:
    """The first unread record. Markers and aborted records before it are skipped, since they may be much older."""
    offset = max(committed, topic.partitions[index].log_start_offset)
    for first, end in activity.get_hidden_offsets(topic, index):
        if first <= offset < end:
            return RecordPlace(topic.id, index, end)
    return RecordPlace(topic.id, index, offset)


def is_out_of_reach(partition: PartitionImage, offset: int, live: set[int]) -> bool:
    """Whether none of these nodes can serve the record at an offset."""
    sealed = sealed_at(partition, offset)
    return live.isdisjoint(partition.open.members) or (sealed is not None and is_lost(sealed, live))


class QueueEvidence(NamedTuple):
    """What the partitions' leaders say about share groups."""

    outcomes: dict[tuple[str, str], list[QueueOutcomes]]
    in_flight: dict[tuple[str, str, int], InFlight]

    @classmethod
    def of(cls, activity: ClusterActivity) -> Steps[Self]:
        """Collect it from the nodes' reports."""
        evidence = cls({}, {})
        for report in activity.nodes.values():
            for outcomes in report.queue_outcomes:
                evidence.outcomes.setdefault((outcomes.group_id, outcomes.topic), []).append(outcomes)
                yield
            for held in report.in_flight:
                evidence.in_flight[held.group_id, held.topic, held.index] = held
                yield
        return evidence


class LagWatch:
    """Measures lag for scrapes, open pages and ``doctor``. It logs when a group falls behind, and has caught up."""

    def __init__(self, node: Services) -> None:
        self._node = node
        self._behind: set[tuple[str, str]] = set()

    async def measure(self, activity: ClusterActivity) -> list[Lag]:
        """Measure each group's lag in each topic."""
        unread = await self._node.slicer.run(self._count_all(activity))
        times = await activity.record_times(place for places in unread.values() for place in places)

        now_ms = self._node.clock.now_ms()
        self._behind &= {(lag.group, lag.topic) for lag in unread if not lag.is_dropped}

        lags = []
        async for counted, places in self._node.slicer.each(unread.items()):
            known = [times[place] for place in places if place in times]
            lag = counted._replace(seconds=max(0, now_ms - min(known)) / 1000) if known else counted
            self._log_change(lag)
            lags.append(lag)
        return lags

    def _count_all(self, activity: ClusterActivity) -> Steps[dict[Lag, list[RecordPlace]]]:
        unread = {}
        room = MAX_TIMED_RECORDS
        queues = yield from QueueEvidence.of(activity)

        for group in activity.groups():
            committed = {offsets.topic: offsets for offsets in group.committed}
            for reading in readings(group, self._node.image):
                if group.group_id == REDRIVE_CURSOR and holds_dead_letters(reading.topic):
                    continue  # its lag is reported as waiting dead letters

                lag, places = yield from _count(group, reading, activity)
                lag = self._classify(lag, group, reading.topic, committed.get(lag.topic))
                unread[lag] = [] if lag.is_abandoned else places[:room]
                room -= len(unread[lag])

            for share in group.shares:
                if (topic := self._node.image.topics_by_name.get(share.topic)) is not None:
                    lag, places = yield from _count_jobs(group, share, topic, activity, queues)
                    idle_ms = self._node.clock.now_ms() - group.active_ms
                    lag = lag._replace(is_abandoned=not group.members and group.active_ms > 0 and idle_ms >= IDLE_MS)
                    unread[lag] = [] if lag.is_abandoned else places[:room]
                    room -= len(unread[lag])
            yield

        return unread

    def _classify(self, lag: Lag, group: GroupActivity, topic: TopicImage, committed: GroupOffsets | None) -> Lag:
        """Add what the group's commits say about its use of the topic."""
        if committed is None:
            return lag._replace(is_changelog=bool(group.committed) and is_compacted(topic, self._node.settings))

        active_ms = committed.active_ms or group.active_ms
        if group.members or active_ms <= 0:
            return lag

        idle_ms = max(0, self._node.clock.now_ms() - active_ms)
        if idle_ms >= IDLE_MS:
            return lag._replace(is_abandoned=True, uncommitted=())
        return lag._replace(standalone_commit_age_s=idle_ms / 1000) if committed.is_standalone else lag

    def _log_change(self, lag: Lag) -> None:
        if lag.seconds is None:
            return

        key = (lag.group, lag.topic)
        has_room = len(self._behind) < (MAX_BEHIND if lag.members else MAX_BEHIND // 2)

        if key not in self._behind and lag.seconds >= BEHIND_S and has_room:
            self._behind.add(key)
            measured = {name: value for name, value in lag._asdict().items() if name not in UNLOGGED_FIELDS}
            logger.warning("%s.", behind(lag).what, extra=measured)
        elif key in self._behind and lag.seconds < CAUGHT_UP_S:
            self._behind.remove(key)
            logger.info("group %s has caught up in %s", *key)


def count_lags(group_id: str, image: ClusterImage, activity: ClusterActivity) -> Steps[list[Lag]]:
    """One group's lag in each topic, in records only."""
    lags = []
    for group in activity.groups():
        for reading in readings(group, image) if group.group_id == group_id else ():
            lag, _ = yield from _count(group, reading, activity)
            lags.append(lag)
    return lags


def _count(
    group: GroupActivity, reading: OffsetSample, activity: ClusterActivity
) -> Steps[tuple[Lag, list[RecordPlace]]]:
    """Count a group's unread records in a topic, and choose the records whose age tells the lag in seconds."""
    topic = reading.topic
    lags = []
    lagging = []
    uncommitted = []
    for index, offset in reading.offsets.items():
        records = least_lag(offset, topic, index, activity)
        lags.append(records if activity.knows_end(topic, index) else None)
        if records is None:
            uncommitted.append(index)
        elif records and offset is not None:
            lagging.append((records, index, offset))
        yield

    total = total_lag(lags)
    lag = Lag(group.group_id, topic.name, len(group.members), total or 0, unknown_partitions=lags.count(None))
    if is_dropped(topic.name, group.subscribed):
        return lag._replace(is_dropped=True), []
    if total == 0:
        return lag._replace(seconds=0.0), []
    if any(offset is not None for offset in reading.offsets.values()):
        lag = lag._replace(uncommitted=tuple(uncommitted))

    return _locate(lag, lagging, topic, activity)


def _count_jobs(
    group: GroupActivity, share: ShareOffsets, topic: TopicImage, activity: ClusterActivity, queues: QueueEvidence
) -> Steps[tuple[Lag, list[RecordPlace]]]:
    """Like `_count`, for a share group. While it finishes other jobs, those that its workers hold aren't late."""
    work = Work.of(queues.outcomes.get((group.group_id, topic.name), ()))
    total = 0
    lagging = []
    for index, offset, done in zip(share.indexes, share.start_offsets, share.done_counts, strict=True):
        yield
        if index >= len(topic.partitions):
            continue

        end = activity.high_watermark(topic, index)
        jobs = max(0, count_between(offset, end, gaps_of(topic.partitions[index], offset)) - done)
        if not jobs or not least_lag(offset, topic, index, activity):  # markers are no jobs
            continue

        total += jobs
        held = queues.in_flight.get((group.group_id, topic.name, index))
        first = max(offset, held.first_free_offset) if held is not None and work.is_finishing else offset
        is_readable = first < end - activity.held_back(topic, [index])  # a long transaction has its own finding
        if is_readable and least_lag(first, topic, index, activity):
            lagging.append((jobs, index, first))

    lag = Lag(group.group_id, topic.name, len(group.members), total, work=work)
    if share.is_dropped:
        return lag._replace(is_dropped=True), []
    if not lagging:
        return lag._replace(seconds=0.0), []
    return _locate(lag, lagging, topic, activity)


def _locate(
    lag: Lag, lagging: list[tuple[int, int, int]], topic: TopicImage, activity: ClusterActivity
) -> tuple[Lag, list[RecordPlace]]:
    """``lagging`` has the count, the partition and the first offset of the records that wait."""
    timed = nlargest(MAX_TIMED_PARTITIONS, lagging)
    places = [next_record(offset, topic, index, activity) for _, index, offset in timed]

    live = activity.answering()
    is_blocked = any(is_out_of_reach(topic.partitions[place.partition], place.offset, live) for place in places)
    return lag._replace(is_blocked=is_blocked), places

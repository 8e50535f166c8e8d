"""Measures consumer groups' lag in seconds, and warns about it on the overview page and in the log."""

from __future__ import annotations

import logging
from typing import NamedTuple

from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image_parts import PartitionImage
from walrusmq.broker.overview.cluster_activity import ClusterActivity, RecordPlace
from walrusmq.broker.overview.record_times import sealed_at
from walrusmq.broker.overview.segment_map import is_lost, records_from
from walrusmq.client.gaps import BEHIND_S, Gaps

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


class Lag(NamedTuple):
    """A group's lag in one topic."""

    group: str
    topic: str
    members: int
    records: int
    seconds: float = 0.0
    """The age of the oldest unread record."""
    is_blocked: bool = False
    """Whether the next record of a partition is only on nodes that are down."""

    def __str__(self) -> str:
        cause = "Its consumers are too slow, or don't commit" if self.members else "None of its consumers is running"
        if self.is_blocked:
            cause = "Its next records are on a node that is down"
        return f"{self.group} is {roughly(self.seconds)} behind in {self.topic}. {cause}."


class LagWatch:
    """Measures lag for scrapes and open pages. It logs when a group falls behind, and when it has caught up."""

    def __init__(self, node: Services) -> None:
        self._node = node
        self._behind: set[tuple[str, str]] = set()

    async def measure(self, activity: ClusterActivity) -> list[Lag]:
        """Measure each group's lag in each topic. A lag is left out if none of its records' timestamps can be read."""
        unread = await self._unread(activity)
        times = await activity.record_times(place for places in unread.values() for place in places)
        now_ms = self._node.clock.now_ms()
        self._behind &= {(lag.group, lag.topic) for lag in unread}
        lags = []
        async for lag, places in self._node.slicer.each(unread.items()):
            known = [times[place] for place in places if place in times]
            if known or not lag.records:
                lags.append(lag._replace(seconds=max(0, now_ms - min(known, default=now_ms)) / 1000))
                self._log_change(lags[-1])
        return lags

    async def _unread(self, activity: ClusterActivity) -> dict[Lag, list[RecordPlace]]:
        unread: dict[Lag, list[RecordPlace]] = {}
        room, live = MAX_TIMED_RECORDS, {node.id for node in self._node.image.live_nodes} - activity.silent.keys()
        read_topics = [(group, committed) for group in activity.groups() for committed in group.committed]
        async for group, committed in self._node.slicer.each(read_topics):
            topic = self._node.image.topics_by_name.get(committed.topic)
            if topic is None:
                continue  # it has just been deleted
            behind = [
                (records, index, offset)
                async for index, offset in self._node.slicer.each(
                    zip(committed.indexes, committed.offsets, strict=True)
                )
                if index < len(topic.partitions) and (records := records_from(offset, topic, index, activity))
            ]
            timed = sorted(behind, reverse=True)[: min(room, MAX_TIMED_PARTITIONS)]
            room -= len(timed)
            is_blocked = any(_is_out_of_reach(topic.partitions[index], offset, live) for _, index, offset in timed)
            total = sum(records for records, _, _ in behind)
            lag = Lag(group.group_id, topic.name, len(group.members), total, is_blocked=is_blocked)
            unread[lag] = [
                RecordPlace(topic.id, index, _past(offset, activity.hidden(topic, index))) for _, index, offset in timed
            ]
        return unread

    def _log_change(self, lag: Lag) -> None:
        key = lag.group, lag.topic
        has_room = len(self._behind) < (MAX_BEHIND if lag.members else MAX_BEHIND // 2)
        if key not in self._behind and lag.seconds >= BEHIND_S and has_room:
            self._behind.add(key)
            logger.warning("group %s", str(lag), extra=lag._asdict())
        elif key in self._behind and lag.seconds < CAUGHT_UP_S:
            self._behind.remove(key)
            logger.info("group %s has caught up in %s", *key)


def _is_out_of_reach(partition: PartitionImage, offset: int, live: set[int]) -> bool:
    sealed = sealed_at(partition, offset)
    return live.isdisjoint(partition.open.members) or (sealed is not None and is_lost(sealed, live))


def _past(offset: int, hidden: Gaps) -> int:
    """Skip the markers and aborted records at ``offset``, which may be much older than the first unread record."""
    return next((end for first, end in hidden if first <= offset < end), offset)


def roughly(seconds: float) -> str:
    """Format a duration for people, such as "3 minutes"."""
    for unit, unit_s in (("days", 86_400), ("hours", 3_600), ("minutes", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds // unit_s:.0f} {unit}"
    return f"{seconds:.0f} seconds"

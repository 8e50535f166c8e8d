"""Finds how fast topics grow. No node keeps a history, so this searches their last records by time."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from math import isqrt

from walrusmq.broker.activity.cluster_activity import ClusterActivity, RecordPlace
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.client.offsets.gaps import count_between
from walrusmq.findings.trends import WRITES_S

MAX_PARTITIONS = 512
"""Each costs up to a dozen reads of a batch's header. Topics that don't fit get no rate."""
PRECISION = 0.01


@dataclass(slots=True)
class Bisection:
    """At least the last ``recent`` offsets of a partition are recent, and fewer than the last ``old``."""

    topic: TopicImage
    index: int
    end: int
    old: int
    recent: int = 0

    @property
    def is_done(self) -> bool:
        return self.old - self.recent <= max(1, PRECISION * self.recent)

    @property
    def probe(self) -> RecordPlace:
        """The last record comes first, since that settles an idle partition."""
        distance = max(self.recent + 1, isqrt(self.recent * self.old))
        return RecordPlace(self.topic.id, self.index, self.end - distance)


async def find_write_rates(names: Iterable[str], node: Services, activity: ClusterActivity) -> dict[str, float]:
    """The offsets per second of each topic whose records can be read."""
    if activity.silent:  # each round could wait for a timeout
        return {}

    since_ms = node.clock.now_ms() - 1000 * WRITES_S
    searches = _begin(names, node, activity)
    rates = {search.topic.name: 0.0 for search in searches}

    while unfinished := [search for search in searches if search.topic.name in rates and not search.is_done]:
        times = await activity.record_times(search.probe for search in unfinished)
        for search in unfinished:
            probe = search.probe
            if probe not in times:
                rates.pop(search.topic.name, None)
            elif times[probe] >= since_ms:
                search.recent = search.end - probe.offset
            else:
                search.old = search.end - probe.offset

    async for search in node.slicer.each(searches):
        if search.topic.name in rates:
            first = search.end - search.recent
            gaps = gaps_of(search.topic.partitions[search.index], first)
            rates[search.topic.name] += count_between(first, search.end, gaps) / WRITES_S
    return rates


def _begin(names: Iterable[str], node: Services, activity: ClusterActivity) -> list[Bisection]:
    searches: list[Bisection] = []
    for name in dict.fromkeys(names):
        topic = node.image.topics_by_name.get(name)
        if topic is None or len(searches) + len(topic.partitions) > MAX_PARTITIONS:
            continue

        for index, partition in enumerate(topic.partitions):
            end = activity.high_watermark(topic, index)
            searches.append(Bisection(topic, index, end, old=end - partition.log_start_offset + 1))

    return searches

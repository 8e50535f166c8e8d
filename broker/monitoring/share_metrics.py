"""The metrics of share groups.

A group's coordinator reports its backlog, even if the group has no members. The partitions' leaders report all other
metrics.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from walrusmq.metrics import catalogue

if TYPE_CHECKING:
    from walrusmq.broker.groups.share.share_state import ShareState
    from walrusmq.broker.handlers.context import Services
    from walrusmq.metrics.counters import Reading
    from walrusmq.runtime.timing.time_slicer import Steps

VERDICTS = ("gap", "accept", "release", "reject", "renew")
"""The label of each acknowledgement type, indexed by Kafka's number for it."""

Stored = list[tuple[str, bytes, int, "ShareState"]]


class ShareMetrics:
    """Collects the metrics of share groups before each scrape."""

    def __init__(self, node: Services) -> None:
        self._node = node
        self._backlogs: Counter[tuple[str, ...]] = Counter()
        self._in_flight: Counter[tuple[str, ...]] = Counter()
        provide = node.metrics.provide
        shares = node.shares
        provide(catalogue.SHARE_BACKLOG, lambda: self._first_series(self._backlogs))
        provide(catalogue.SHARE_IN_FLIGHT, lambda: self._first_series(self._in_flight))
        provide(catalogue.SHARE_SESSIONS, lambda: len(shares.started.sessions) if shares.started else 0)
        provide(catalogue.SHARE_ACKNOWLEDGED, self._verdicts)
        provide(catalogue.SHARE_DELIVERED, partial(self._count, "delivered"))
        provide(catalogue.SHARE_EXPIRED, partial(self._count, "expired"))
        provide(catalogue.SHARE_EXHAUSTED, partial(self._count, "exhausted"))
        provide(catalogue.SHARE_DELETED, partial(self._count, "deleted"))
        provide(catalogue.SHARE_DEAD_LETTERS, partial(self._count, "dead_letters"))
        provide(catalogue.SHARE_FAILURES, partial(self._count, "failures"))

    async def refresh(self) -> None:
        """Bring the numbers up to date. Partitions whose leaders don't answer are left out."""
        from walrusmq.broker.metadata.offset_gaps import gaps_of  # it loads parts of the client

        node = self._node
        in_flight = Counter[tuple[str, ...]]()
        backlogs = Counter[tuple[str, ...]]()
        if node.shares.started is not None:
            async for queue in node.slicer.each(node.shares.started.each_queue()):
                in_flight[queue.group_id, queue.topic] += queue.in_flight
        stored = await node.slicer.run(self._collect_stored_state())
        ends = await node.share_store().ends({(topic_id, index) for _, topic_id, index, _ in stored}) if stored else {}
        async for group_id, topic_id, index, state in node.slicer.each(stored):
            topic = node.image.topics.get(topic_id)
            end = ends.get((topic_id, index))
            if topic is not None and end is not None:
                gaps = gaps_of(topic.partitions[index], state.start_offset)
                backlogs[group_id, topic.name] += max(state.lag(end.log_start_offset, end.high_watermark, gaps), 0)
        self._in_flight = in_flight
        self._backlogs = backlogs

    def _collect_stored_state(self) -> Steps[Stored]:
        coordinator = self._node.groups.started
        if coordinator is None:
            return []
        from walrusmq.broker.groups.share.share_group import ShareGroup

        stored: Stored = []
        for shard in coordinator.shards.loaded:
            for group in list(shard.groups.values()):
                if isinstance(group, ShareGroup):
                    for topic_id, states in list(group.states.by_topic.items()):
                        stored += [(group.group_id, topic_id, index, state) for index, state in states.items()]
                        yield
                yield
        return stored

    def _first_series(self, values: Counter[tuple[str, ...]]) -> Reading:
        return dict(islice(values.items(), self._node.settings.metrics_partitions))

    def _count(self, name: str) -> Reading:
        deliveries = self._node.shares.started
        return 0 if deliveries is None else int(getattr(deliveries.counts, name))

    def _verdicts(self) -> Reading:
        deliveries = self._node.shares.started
        counts = {} if deliveries is None else {int(key): count for key, count in deliveries.counts.verdicts.items()}
        return {(name,): counts.get(number, 0) for number, name in enumerate(VERDICTS)}

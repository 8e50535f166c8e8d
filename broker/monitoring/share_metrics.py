"""The metrics of share groups.

A group's coordinator reports its backlog, even if the group has no members. The partitions' leaders report all other
metrics.
"""

from collections import Counter
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.restore_points import is_hidden
from walrusmq.metrics import catalogue

if TYPE_CHECKING:
    from walrusmq.broker.groups.share.share_state import ShareState
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.metadata.image_parts import TopicImage
    from walrusmq.metrics.counters import Reading
    from walrusmq.runtime.timing.time_slicer import Steps

VERDICTS = ("gap", "accept", "release", "reject", "renew")
"""The label of each acknowledgement type, indexed by Kafka's number for it."""

type Stored = list[tuple[str, TopicImage, int, ShareState | None]]
"""A group's state in each partition of its topics."""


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
        """Bring the numbers up to date. A backlog that is unknown has no series."""
        node = self._node
        in_flight = Counter[tuple[str, ...]]()
        if node.shares.started is not None:
            async for queue in node.slicer.each(node.shares.started.each_queue()):
                if not is_hidden(queue.topic):
                    in_flight[queue.group_id, queue.topic] += queue.in_flight
        stored = await node.slicer.run(self._collect_stored_state())
        self._backlogs = await self._count_backlogs(stored) if stored else Counter()
        self._in_flight = in_flight

    async def _count_backlogs(self, stored: Stored) -> Counter[tuple[str, ...]]:
        from walrusmq.broker.metadata.offset_gaps import gaps_of  # it loads parts of the client
        from walrusmq.protocol.lag import total_lag

        node = self._node
        ends = await node.share_store().ends({(topic.id, index) for _, topic, index, _ in stored})

        lags: dict[tuple[str, ...], list[int | None]] = {}
        async for group_id, topic, index, state in node.slicer.each(stored):
            end = ends.get((topic.id, index))
            if end is None:
                lag = None
            elif state is None or state.start_offset < 0:
                lag = 0 if end.log_start_offset >= end.high_watermark else None
            else:
                gaps = gaps_of(topic.partitions[index], state.start_offset)
                lag = state.lag(end.log_start_offset, end.high_watermark, gaps)
            lags.setdefault((group_id, topic.name), []).append(lag)

        totals = {labels: total_lag(of_topic) async for labels, of_topic in node.slicer.each(lags.items())}
        return Counter({labels: total for labels, total in totals.items() if total is not None})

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
                        if (topic := self._node.image.topic(topic_id)) is not None:
                            indexes = range(len(topic.partitions))
                            stored += [(group.group_id, topic, index, states.get(index)) for index in indexes]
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

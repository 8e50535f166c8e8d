"""Notices when the topics of a consumer gain partitions, are deleted and created again, or match its pattern."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable

from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.consumer.subscription import Subscription
from walrusmq.client.errors import ClientError
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.client.network.cluster import Cluster

METADATA_AGE_S = 30.0
"""How often a consumer looks for new partitions."""
MISSING_TOPIC_S = 0.5
"""How often it looks while one of its topics doesn't exist."""

log = logging.getLogger("walrusmq.client")


class TopicWatch:
    """Watches the partition counts of a consumer's topics. Its metadata requests never auto-create a topic."""

    def __init__(self, cluster: Cluster, fetcher: Fetcher, subscription: Subscription) -> None:
        self.subscription = subscription
        self.counts: dict[str, int] = {}
        """Each topic's partition count, or 0 if unknown. A deleted topic keeps its count, since it may be back soon."""
        self._on_change: Callable[[], None] | None = None
        self._cluster = cluster
        self._fetcher = fetcher
        self._ids: dict[str, bytes] = {}
        """Each topic's id when it was last counted. Another id means that the topic was re-created."""
        self._has_matched = False
        """Whether the set of topics that match the pattern has changed, and that has yet to be reported."""

    def report_changes_to(self, on_change: Callable[[], None]) -> None:
        """Call ``on_change`` whenever a partition count or the set of matching topics changes.

        This isn't a constructor argument, because the callback's owner is chosen later. That owner is the `Group`, or
        the `Reader` if the consumer has no group.
        """
        self._on_change = on_change

    def unsubscribe(self) -> None:
        """Drop the subscription and its callback, because the program now assigns partitions itself."""
        self.subscription = Subscription((), None)
        self._on_change = None
        self.follow(())

    def follow(self, topics: Iterable[str]) -> None:
        """Watch exactly these topics, starting from what the metadata says now."""
        self.counts = dict.fromkeys(topics, 0)
        self._ids = {}
        self._count()
        if not all(self.counts.values()):
            self._fetcher.topics_changed.set()

    async def refresh(self) -> None:
        """Ask for the topics now, and act on what has changed. Raises a ClientError."""
        positions = self._fetcher.positions
        subscription = self.subscription
        if await subscription.match(self._cluster):
            self._has_matched = True  # remembered, in case the refresh below fails

        matching = subscription.topics - subscription.names
        await self._cluster.refresh(self.counts.keys() | matching | {where.topic for where in positions})
        for position in filter(self._fetcher.is_outdated, positions.values()):
            self._fetcher.recheck(position)

        has_matched = self._has_matched
        self._has_matched = False
        if (self._count() or has_matched) and self._on_change is not None:
            self._on_change()

    def _count(self) -> bool:
        """Update the counts, and return whether any has changed.

        A lower count is ignored as stale metadata, unless the topic was re-created.
        """
        before = self.counts.copy()
        for name, count in before.items():
            if (topic := self._cluster.metadata.topics.get(name)) is not None:
                is_same = self._ids.get(name) == topic.topic_id and topic.topic_id != NO_TOPIC_ID
                self.counts[name] = max(len(topic.leaders), count if is_same else 0)
                self._ids[name] = topic.topic_id
        return self.counts != before

    async def run(self) -> None:
        """Refresh periodically, and whenever the fetcher suspects a change."""
        is_complete = True
        while True:
            pause_s = METADATA_AGE_S if is_complete else MISSING_TOPIC_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(pause_s, self.subscription.pause_s)):
                    await self._fetcher.topics_changed.wait()
            self._fetcher.topics_changed.clear()
            try:
                await self.refresh()
                is_complete = self.counts.keys() <= self._cluster.metadata.topics.keys()
            except ClientError as error:  # a serious problem makes fetches fail too, and those report it
                log.info("can't look for new partitions: %s", error)
                is_complete = False

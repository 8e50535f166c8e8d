"""The topics that a consumer subscribes to, by name and by pattern, and the watch for changes to them."""

import asyncio
import contextlib
import logging
import re
from collections.abc import Callable, Iterable

from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.errors import ClientError, ConnectError
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.messages.metadata import MetadataRequest

MIN_LISTING_S = 1.0
MAX_LISTING_S = 30.0
LISTING_S_PER_PARTITION = 0.005
"""A pattern needs the list of all topics. The larger the cluster, the less often it is fetched."""
GONE_S = 10.0
"""A matching topic is dropped only once it has been missing for this long, because a lagging node may not list it."""
QUEUES_DEAD_LETTERS = "dlq.share."
"""The broker copies failed jobs to these topics unasked. A pattern that matched them would get such a job twice."""

log = logging.getLogger("walrusmq.client")

METADATA_AGE_S = 30.0
"""How often a consumer looks for new partitions."""
MISSING_TOPIC_S = 0.5
"""How often it looks while one of its topics doesn't exist."""


class Subscription:
    """A consumer's topics. The pattern is matched here, not in the broker, so it works the same with every broker."""

    def __init__(self, names: Iterable[str], pattern: str | re.Pattern[str] | None) -> None:
        if not all(isinstance(name, str) for name in names):
            raise TypeError('pass each topic as a separate argument: Consumer("localhost:9092", "orders", "payments")')
        if pattern is not None and not isinstance(getattr(pattern, "pattern", pattern), str):
            raise TypeError(f"pattern must be a regular expression for text, not {pattern!r}")
        try:
            self.pattern = None if pattern is None else re.compile(pattern)
        except re.error as error:
            raise ValueError(f"pattern {pattern!r} isn't a regular expression: {error}") from None
        self.names = frozenset(names)
        self._seen_at: dict[str, float] = {}
        self.pause_s = MAX_LISTING_S
        """How long until the topics should be listed again."""

    @property
    def topics(self) -> frozenset[str]:
        """The named topics, and those that match."""
        return self.names.union(self._seen_at)

    def is_only_matched(self, topic: str) -> bool:
        """Whether the pattern matches a topic that isn't named."""
        return topic not in self.names and self._matches(topic)

    def _matches(self, topic: str) -> bool:
        if self.pattern is None or topic.startswith(QUEUES_DEAD_LETTERS):
            return False
        return self.pattern.fullmatch(topic) is not None

    async def match(self, cluster: Cluster) -> bool:
        """Look for topics that match. Returns whether they have changed. Raises a ClientError."""
        if self.pattern is None:
            return False

        now = asyncio.get_running_loop().time()
        response = await cluster.ask(MetadataRequest(topics=None, allow_auto_topic_creation=False))
        if response.error_code or not response.brokers:
            why = "the broker can't list the topics: the cluster is starting, or has lost its majority"
            raise ConnectError(ConnectError.OTHER, "", why)

        partitions = sum(len(topic.partitions) for topic in response.topics)
        self.pause_s = min(max(partitions * LISTING_S_PER_PARTITION, MIN_LISTING_S), MAX_LISTING_S)

        before = self.topics
        listed = (topic.name for topic in response.topics if topic.name is not None and not topic.is_internal)
        self._seen_at.update(dict.fromkeys(filter(self._matches, listed), now))
        self._seen_at = {name: seen_at for name, seen_at in self._seen_at.items() if now - seen_at < GONE_S}

        if new := self.topics - before:
            log.info("the pattern %s matches %s", self.pattern.pattern, ", ".join(sorted(new)))
        return self.topics != before


class TopicWatch:
    """Notices when the topics of a consumer gain partitions, are deleted and created again, or match its pattern.

    Its metadata requests never auto-create a topic.
    """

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

"""The topics that a consumer subscribes to: by name, and by pattern."""

import asyncio
import logging
import re
from collections.abc import Iterable

from walrusmq.client.errors import ConnectError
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

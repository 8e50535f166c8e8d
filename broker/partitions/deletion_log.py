"""Logs what retention has deleted, and which setting made it do so."""

import logging
from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.settings import Settings
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.segments.log_config import LogConfig

logger = logging.getLogger("walrusmq.retention")

#: The budget for ten seconds. One more line counts the rest by topic.
MAX_LINES = 200
MAX_LINES_OF_TOPIC = 20


class Deletion(NamedTuple):
    """The records that one check of retention has removed from a partition."""

    topic_id: bytes
    partition: int
    offsets: range
    kept_bytes: int
    """The partition's size afterwards."""
    config: LogConfig


class DeletionLog:
    """Used by leaders, and by a failover that applies retention in a leader's place."""

    def __init__(self, image: ClusterImage, settings: Settings) -> None:
        self._image = image
        self._settings = settings
        self._budget = LogBudget.summed(
            logger, "deletions by retention", lines=MAX_LINES, per_source=MAX_LINES_OF_TOPIC
        )

    def record(self, deletion: Deletion) -> None:
        """Log a deletion, unless it has only freed records that a client had deleted before."""
        topic = self._image.topics.get(deletion.topic_id)
        if topic is None or not deletion.offsets or not self._budget.admits(topic.name):
            return

        # The size limit never leaves less than it allows.
        config = deletion.config
        if config.retention_ms < 0 or 0 <= config.retention_bytes <= deletion.kept_bytes:
            name, limit = "retention.bytes", config.retention_bytes
        else:
            name, limit = "retention.ms", config.retention_ms

        if name in topic.configs:
            cause = f"the topic has {name}={limit}"
        else:
            cause = f"log.{name} is {limit} ({self._settings.origin(f'log.{name}')})"

        where = f"{topic.name}-{deletion.partition}"
        logger.info(
            "%s: retention deleted offsets %d to %d, because %s",
            where,
            deletion.offsets[0],
            deletion.offsets[-1],
            cause,
        )

    def flush(self) -> None:
        """Count the lines that were left out. Call this when the node stops."""
        self._budget.flush()

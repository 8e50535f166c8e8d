"""The monitor loop: seals full or old segments, starts retention, and retries the metadata log after disk errors."""

import asyncio
import contextlib
import logging
import math

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import MoveLogStart, SetConfigs, SetFeatureLevel
from walrusmq.broker.metadata.members import USUAL_REPLICAS
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.retention import Retention
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.monitor")

#: How many partitions are checked before other work gets its turn: about a millisecond.
PARTITIONS_PER_ITERATION = 500
#: Freeing a full disk takes several retention checks. So on such a disk, they come this often, for `URGENT_FOR_S` after
#: a regular check, a change of configs, or a deletion of records.
URGENT_RETENTION_S = 1.0
URGENT_FOR_S = 60.0


class Monitor:
    """Checks all partitions every ``monitor.check.ms``, and retention every ``log.retention.check.interval.ms``."""

    def __init__(
        self, parts: NodeParts, led: LedPartitions, rollovers: Rollovers, retention: Retention, store: SegmentStore
    ) -> None:
        self._settings = parts.settings
        self._clock = parts.clock
        self._image = parts.image
        self._proposer = parts.proposer
        self._led = led
        self._rollovers = rollovers
        self._retention = retention
        self._store = store
        self._disk = parts.disk

        self._is_urgent = False
        self._urgent_until_s = -math.inf
        self._tasks = Tasks(logger)
        self._last_retention_s = 0.0
        self._has_checked_replicas = False

    def start(self) -> None:
        """Start the periodic checks. Retention may wait for other nodes, so it has a task of its own."""
        self._last_retention_s = self._clock.monotonic()
        self._image.subscribe(self._follow)
        self._tasks.every(lambda: self._settings.monitor_check_ms / 1000, self._check_segments, "a segment check")
        self._tasks.every(self._retention_pause_s, self._check_retention, "a retention check")

    def _follow(self, change: MetadataChange) -> None:
        if isinstance(change.command, SetConfigs | MoveLogStart):
            self._urgent_until_s = self._clock.monotonic() + URGENT_FOR_S

    def _retention_pause_s(self) -> float:
        usual_s = self._settings.monitor_check_ms / 1000
        return min(usual_s, URGENT_RETENTION_S) if self._is_urgent else usual_s

    async def stop(self) -> None:
        """Stop checking."""
        if self._tasks:
            self._image.unsubscribe(self._follow)
        await self._tasks.end()
        self._retention.deletions.flush()
        self._retention.points.lines.flush()

    async def _check_segments(self) -> None:
        await self._check_rollovers()
        if self._proposer.log.is_disk_failing:
            await self._try_metadata_log()

        if not self._has_checked_replicas and len(self._image.nodes) >= USUAL_REPLICAS:
            self._has_checked_replicas = True
            await self._warn_of_single_replicas()

    async def _warn_of_single_replicas(self) -> None:
        """Warn of topics that have only one replica.

        Topics from before an upgrade keep their single replica, and nothing else would show that until a disk is lost.
        """
        names = []
        for count, topic in enumerate(self._image.visible_topics(), 1):
            if topic.partitions[0].copies == 1:
                names.append(topic.name)
            if count % PARTITIONS_PER_ITERATION == 0:
                await asyncio.sleep(0)

        if names:
            logger.warning(
                "one lost disk would lose records of the topics that have only one replica (%d, such as %s). "
                "To give all topics three, run `walrusmq topics alter --all --replicas auto`",
                len(names),
                names[0],
            )

    async def _check_retention(self) -> None:
        is_full = self._disk.is_full()
        now_s = self._clock.monotonic()
        is_due = now_s - self._last_retention_s >= self._settings.log_retention_check_interval_ms / 1000
        if is_due:
            self._last_retention_s = now_s
            self._urgent_until_s = now_s + URGENT_FOR_S

        self._is_urgent = is_full and now_s < self._urgent_until_s
        if is_full:
            self._store.resources.removals.start_now()
        await self._proposer.log.refill_reserve()

        if is_full:
            await self._retention.points.free_disk()
        if is_due or self._is_urgent:
            await self._retention.apply()
        if is_due:
            await self._retention.points.expire()

    async def _check_rollovers(self) -> None:
        now_ms = self._clock.now_ms()
        for count, partition in enumerate(self._led, 1):
            if partition.is_open:
                reason = partition.rollover_due(now_ms)
                if reason is not None and not self._awaits_append(partition, reason):
                    self._rollovers.begin(partition, reason, can_wait=True)
            if count % PARTITIONS_PER_ITERATION == 0:
                await asyncio.sleep(0)

    def _awaits_append(self, partition: Partition, reason: RolloverReason) -> bool:
        """Kafka notices a segment's age or size only when a record arrives. The coordinators' topics don't wait."""
        is_kafkas_limit = reason in (RolloverReason.AGE, RolloverReason.BYTES)
        return self._settings.seals_only_on_append and is_kafkas_limit and not partition.config.is_reserved

    async def _try_metadata_log(self) -> None:
        """Propose a command that changes nothing, to find out whether the metadata log can be written again.

        Otherwise an unready node might never get the request that shows that it has recovered.
        """
        with contextlib.suppress(KafkaError):  # still failing; the log and /readyz already report it
            await self._proposer.propose(SetFeatureLevel(level=self._image.feature_level))

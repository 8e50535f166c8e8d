"""The cleaner compacts the partitions that this node leads, one at a time, the dirtiest first."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, TypeVar

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.scan import DamagedLog
from walrusmq.runtime.background import import_in_thread
from walrusmq.runtime.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.broker.compaction.compaction_rounds import CompactionRounds, DueRound
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.repair.holder_changes import HolderChanges
    from walrusmq.runtime.time_slicer import Steps
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.log_config import Compaction
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.cleaner")

T = TypeVar("T")

#: The minimum interval between checks, whatever ``log.cleaner.backoff.ms`` says.
SHORTEST_BACKOFF_S = 0.01
#: How long a partition that couldn't be compacted is left alone.
RETRY_AFTER_FAILURE_S = 60.0


class Cleaner:
    """Checks for partitions to compact every ``log.cleaner.backoff.ms``."""

    def __init__(
        self, parts: NodeParts, changes: Callable[[], HolderChanges], store: SegmentStore, led: LedPartitions
    ) -> None:
        self._parts = parts
        self._clock = parts.clock
        self._image = parts.image
        self._changes = changes
        self._store = store
        self._led = led
        self._tasks = Tasks(logger)
        self._is_at_work = asyncio.Lock()
        self._rounds: CompactionRounds | None = None
        self._failed_until_s: dict[Partition, float] = {}
        self._waiting: set[Partition] = set()
        """The partitions that were already logged as waiting for a dead node."""

    def start(self) -> None:
        """Start the periodic check."""
        self._tasks.every(self._backoff_s, self._compact_due, "a compaction round")

    async def stop(self) -> None:
        """Abandon the current round, and stop."""
        await self._tasks.end()
        if self._rounds is not None:
            await self._rounds.stop()

    async def compact_all(self) -> None:
        """Compact every partition that has new sealed segments, however little of its log is new.

        Raises the error if a partition can't be compacted.
        """
        async with self._is_at_work:
            for partition, rules in await self._compacted():
                due = await self._due(partition, rules._replace(min_dirty_ratio=-1.0))
                if due is not None:
                    await self._loaded_rounds().run(due)
                if self._loaded_rounds().may_merge(partition):
                    await self._loaded_rounds().merge(partition, rules)

    def _backoff_s(self) -> float:
        return max(self._parts.settings.log_cleaner_backoff_ms / 1000, SHORTEST_BACKOFF_S)

    async def _compact_due(self) -> None:
        async with self._is_at_work:
            self._failed_until_s = {each: until_s for each, until_s in self._failed_until_s.items() if not each.is_gone}
            self._waiting = {each for each in self._waiting if not each.is_gone}
            if requested := await self._compacted():
                await self._compact(requested)

    async def _compacted(self) -> list[tuple[Partition, Compaction]]:
        """The partitions of compacted topics that have sealed segments, except those that failed recently."""
        now_s = self._clock.monotonic()
        return [
            (partition, rules)
            async for partition in self._parts.slicer.each(self._led)
            if (rules := partition.config.compaction) is not None
            and partition.chain.sealed
            and now_s >= self._failed_until_s.get(partition, 0.0)
        ]

    async def _due(self, partition: Partition, rules: Compaction) -> DueRound | None:
        rounds = self._loaded_rounds()
        if rounds.is_idle(partition) or not await self._parts.slicer.run(self._is_whole(partition)):
            return None
        return await rounds.due(partition, rules)

    def _is_whole(self, partition: Partition) -> Steps[bool]:
        """Whether this node has all sealed segments of the partition. If not, `Reconciler` will copy them here."""
        is_whole, down = True, set[int]()
        for segment in list(partition.chain.sealed):
            if segment.size_bytes and not self._store.holds(segment):
                is_whole = False
                if not (segment.stored_key or any(map(self._image.is_live, segment.holders))):
                    down.update(segment.holders)
            yield
        if not down:
            self._waiting.discard(partition)
        elif partition not in self._waiting:
            self._waiting.add(partition)
            logger.warning(
                "%s can't be compacted until node %s is back, because that node holds some of its segments",
                partition,
                ", ".join(map(str, sorted(down))),
            )
        return is_whole

    async def _compact(self, requested: list[tuple[Partition, Compaction]]) -> None:
        if self._rounds is None:
            await import_in_thread("walrusmq.broker.compaction.compaction_rounds")
            await import_in_thread("walrusmq.broker.repair.assembly")  # `_changes` needs it
        rounds = self._loaded_rounds()
        rounds.forget_closed()
        due = [
            each
            async for partition, rules in self._parts.slicer.each(requested)
            if (each := await self._tried(partition, self._due(partition, rules))) is not None
        ]
        for each in sorted(due, key=lambda each: each.plan.dirty_ratio, reverse=True):
            await self._tried(each.partition, rounds.run(each))
        async for partition, rules in self._parts.slicer.each(await self._compacted()):
            if rounds.may_merge(partition):
                await self._tried(partition, rounds.merge(partition, rules))

    def _loaded_rounds(self) -> CompactionRounds:
        if self._rounds is None:
            from walrusmq.broker.compaction.compaction_rounds import CompactionRounds

            self._rounds = CompactionRounds(self._parts, self._changes(), self._store)
        return self._rounds

    async def _tried(self, partition: Partition, work: Awaitable[T]) -> T | None:
        """Return the result of ``work``. If it fails, return None and skip the partition for a while."""
        try:
            return await work
        except Exception as error:
            if not partition.is_gone:
                self._parts.metrics.compaction_failures += 1
                self._failed_until_s[partition] = self._clock.monotonic() + RETRY_AFTER_FAILURE_S
                logger.error(
                    "%s can't be compacted, retrying in %d s: %s",
                    partition,
                    RETRY_AFTER_FAILURE_S,
                    error,
                    exc_info=None if isinstance(error, KafkaError | OSError | DamagedLog) else error,
                )
            return None

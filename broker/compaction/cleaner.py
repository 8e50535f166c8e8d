"""The cleaner compacts the partitions that this node leads, one at a time, the dirtiest first."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from walrusmq.broker.compaction.store_limit import NO_LIMIT, StoreLimit
from walrusmq.protocol.errors import CorruptMessage, KafkaError, KafkaStorageError
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.work.background import import_in_thread
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue

if TYPE_CHECKING:
    from walrusmq.broker.compaction.compaction_rounds import CompactionRounds, DueRound
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.repair.holder_changes import HolderChanges
    from walrusmq.runtime.timing.time_slicer import Steps
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.log_config import Compaction
    from walrusmq.segments.segment import PartitionKey
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.cleaner")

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
        self._image = parts.image
        self._changes = changes
        self._store = store
        self._led = led
        self._tasks = Tasks(logger)
        self._is_at_work = asyncio.Lock()
        self._rounds: CompactionRounds | None = None
        retry_policy = RetryPolicy(RETRY_AFTER_FAILURE_S, RETRY_AFTER_FAILURE_S)
        self._retries = WorkQueue(self._retry, 1, logger, "a compaction round", retry_policy)
        self._store_limit: Callable[[PartitionKey], StoreLimit | None] = lambda key: NO_LIMIT
        self._waiting: set[Partition] = set()
        """The partitions that were already logged as waiting for a dead node."""

    def start(self) -> None:
        """Start the periodic check."""
        self._tasks.every(self._backoff_s, self._compact_due, "a compaction round")

    def use_object_store(self, limit_of: Callable[[PartitionKey], StoreLimit | None]) -> None:
        """``limit_of`` gives None for a partition that must wait for its uploads."""
        self._store_limit = limit_of

    async def abandon(self) -> None:
        """Abandon the current round, and begin no other. This doesn't wait for the disk."""
        await self._tasks.end()
        await self._retries.stop()
        if self._rounds is not None:
            self._rounds.abandon()

    async def stop(self) -> None:
        """Like `abandon`, but also wait for the thread."""
        await self.abandon()
        if self._rounds is not None:
            await self._rounds.stop()

    async def compact_all(self) -> None:
        """Compact every partition that has new sealed segments, however little of its log is new.

        It doesn't wait for uploads. Raises the error if a partition can't be compacted.
        """
        async with self._is_at_work:
            for partition, rules in await self._list_compacted_partitions():
                due = await self._due(partition, rules._replace(min_dirty_ratio=-1.0), NO_LIMIT)
                if due is not None:
                    await self._loaded_rounds().run(due)
                if self._loaded_rounds().may_merge(partition):
                    await self._loaded_rounds().merge(partition, rules)

    def _backoff_s(self) -> float:
        return max(self._parts.settings.log_cleaner_backoff_ms / 1000, SHORTEST_BACKOFF_S)

    async def _compact_due(self) -> None:
        async with self._is_at_work:
            self._waiting = {partition for partition in self._waiting if not partition.is_gone}
            if requested := await self._list_compacted_partitions():
                await self._compact(requested)

    async def _retry(self, partition: Partition) -> None:
        async with self._is_at_work:
            if not partition.is_gone and (rules := partition.config.compaction) is not None:
                await self._compact([(partition, rules)])

    async def _list_compacted_partitions(self) -> list[tuple[Partition, Compaction]]:
        """The partitions of compacted topics that have sealed segments, except those that failed recently."""
        return [
            (partition, rules)
            async for partition in self._parts.slicer.each(self._led)
            if (rules := partition.config.compaction) is not None
            and partition.chain.sealed
            and partition not in self._retries
        ]

    async def _due(self, partition: Partition, rules: Compaction, limit: StoreLimit) -> DueRound | None:
        rounds = self._loaded_rounds()
        if rounds.is_idle(partition) or not await self._parts.slicer.run(self._is_whole(partition)):
            return None
        return await rounds.due(partition, rules, limit)

    def _is_whole(self, partition: Partition) -> Steps[bool]:
        """Whether this node has all sealed segments of the partition. If not, `Reconciler` will copy them here."""
        is_whole = True
        down = set[int]()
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

        allowed = [
            (partition, rules, limit)
            async for partition, rules in self._parts.slicer.each(requested)
            if (limit := self._store_limit((partition.topic_id, partition.index))) is not None
        ]

        failed: set[Partition] = set()
        due_rounds = []
        async for partition, rules, limit in self._parts.slicer.each(allowed):
            with self._retrying(partition, failed):
                if due := await self._due(partition, rules, limit):
                    due_rounds.append(due)

        for due in sorted(due_rounds, key=lambda due: due.plan.dirty_ratio, reverse=True):
            with self._retrying(due.partition, failed):
                await rounds.run(due)

        async for partition, rules, limit in self._parts.slicer.each(allowed):
            if partition not in failed and not limit.is_store_behind and rounds.may_merge(partition):
                with self._retrying(partition, failed):
                    await rounds.merge(partition, rules)

    def _loaded_rounds(self) -> CompactionRounds:
        if self._rounds is None:
            from walrusmq.broker.compaction.compaction_rounds import CompactionRounds

            self._rounds = CompactionRounds(self._parts, self._changes(), self._store)
        return self._rounds

    def _is_due_to_stop(self, error: Exception) -> bool:
        """Whether the cluster has refused a step while a node is stopping or down, as in any restart."""
        is_refusal = isinstance(error, KafkaError) and not isinstance(error, KafkaStorageError | CorruptMessage)
        return is_refusal and any(node.is_stopping or not node.is_live for node in self._image.nodes.values())

    @contextmanager
    def _retrying(self, partition: Partition, failed: set[Partition]) -> Iterator[None]:
        """If the block fails, log that, add the partition to ``failed``, and try it again after a pause."""
        try:
            yield
        except Exception as error:
            failed.add(partition)
            if partition.is_gone:
                return

            self._parts.metrics.compaction_failures += 1
            pause_s = self._retries.retry(partition)
            logger.log(
                logging.INFO if self._is_due_to_stop(error) else logging.ERROR,
                "%s can't be compacted, retrying in %d s: %s",
                partition,
                pause_s,
                error,
                exc_info=None if isinstance(error, KafkaError | OSError | CorruptLog) else error,
            )

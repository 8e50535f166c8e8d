"""Reads, commits and expires the offsets of the groups that this node coordinates.

The offsets themselves are in *shards* (``shard.py``), one for each partition of ``__consumer_offsets``.
"""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from heapq import heappush, heappushpop
from itertools import islice

from walrusmq.broker.coordination.shards import Shards
from walrusmq.broker.groups.members import GroupsMemory, bytes_of_group
from walrusmq.broker.groups.offsets import IDLE_MS, CommittedOffset, OffsetsByTopic, TopicPartition
from walrusmq.broker.groups.shard import GroupShard, Removal
from walrusmq.protocol.errors import KafkaError, NotCoordinator
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.limits.log_budget import LogBudget, shortened
from walrusmq.runtime.timing.time_slicer import TimeSlicer, batches
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.transaction_admission import Origin
from walrusmq.segments.log_config import FOREVER
from walrusmq.segments.sync.commit import Acknowledged

logger = logging.getLogger("walrusmq.groups")

#: How many removals are stored together. They take a few milliseconds.
REMOVALS_PER_BATCH = 200
#: How many groups' expired offsets are logged one by one in a period of `LogBudget.summed`.
EXPIRY_LINES = 20
#: How many idle groups are chosen for removal at once. Sorting them takes a few milliseconds.
MAX_CHOSEN = 5_000
#: How long an offset of a restored topic waits for a gap between its group's own commits, which it mustn't overwrite.
MOVE_PAUSE_S = 0.01
MAX_MOVE_PAUSES = 100
REMOVED_IDLE = "removed the offsets of group %s, which was idle for over a week: max.groups.bytes is short"


class CommittedOffsets:
    """Reads, commits and expires offsets, each through its group's shard. Long work runs in the background."""

    def __init__(self, shards: Shards[GroupShard], slicer: TimeSlicer) -> None:
        self._shards = shards
        self._slicer = slicer
        self._tasks = Tasks(logger)
        self._to_sweep: dict[GroupShard, None] = {}
        self._is_sweeping = False
        self._one_ended = asyncio.Event()
        self._expiries = LogBudget.summed(logger, "expiries of groups' offsets", lines=EXPIRY_LINES, per_source=1)

    async def stop(self) -> None:
        """Cancel the background work."""
        await self._tasks.end()
        self._expiries.flush()

    def __contains__(self, group_id: str) -> bool:
        shard = self._shards.find(group_id)
        return shard is not None and group_id in shard.offsets

    def of(self, group_id: str) -> OffsetsByTopic:
        """A group's committed offsets; empty if there is no such group.

        Raises CoordinatorLoadInProgress, NotCoordinator.
        """
        return self._shards.of(group_id).get_committed_offsets(group_id)

    def pending(self, group_id: str) -> Mapping[TopicPartition, object]:
        """Return a mapping whose keys are the partitions with an offset in an open transaction. Raises like `of`."""
        return self._shards.of(group_id).pending.of(group_id)

    def commit(
        self,
        group_id: str,
        committed: Mapping[TopicPartition, CommittedOffset],
        done: Acknowledged,
        origin: Origin | None = None,
    ) -> None:
        """See `GroupShard.commit`. ``done`` is called with the acknowledgement or the error. Raises as `of`."""
        shard = self._shards.of(group_id)
        to = self._waiting(shard)
        to.when_done(done)
        shard.commit(group_id, committed, origin, to)
        self._shards.run_effects(shard)

    def end_transaction(self, index: int, marker: Marker, done: Acknowledged) -> None:
        """Append a marker to a partition of ``__consumer_offsets``, and apply it before ``done`` is called."""
        try:
            shard = self._shards.at(index)
        except KafkaError as error:
            done(error)
            return

        def ended(error: KafkaError | None) -> None:
            self._one_ended.set()
            self._one_ended.clear()
            done(error)

        to = self._waiting(shard)
        to.when_done(ended)
        shard.end_transaction(marker, to)
        self._shards.run_effects(shard)

    async def wait_for_markers(self, group_id: str, keys: set[TopicPartition] | None, until_s: float) -> None:
        """Wait until no open transaction has any of these offsets, or until the loop's time ``until_s``."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(until_s):
                while (pending := self.pending(group_id)) and (keys is None or not pending.keys().isdisjoint(keys)):
                    await self._one_ended.wait()

    def _waiting(self, shard: GroupShard) -> Deferred:
        """A Deferred for a change whose reply is None or a KafkaError."""
        return self._shards.waiting(shard, NotCoordinator("this node no longer coordinates the group"))

    async def remove(self, group_id: str, keys: Iterable[TopicPartition]) -> None:
        """Remove offsets of a group. Raises the errors of `of`, and storage errors."""
        shard = self._shards.of(group_id)
        held = shard.keys_of(group_id)
        await self._remove(shard, [Removal(group_id, key) for key in keys if key in held])

    async def remove_group(self, group_id: str) -> None:
        """Remove a group with its offsets, unless members join meanwhile.

        In that case only the offsets are removed. Raises the same errors as `remove`.
        """
        shard = self._shards.of(group_id)
        await self._remove(
            shard, [*(Removal(group_id, key) for key in shard.keys_of(group_id)), Removal(group_id, None)]
        )

    async def expire(self, retention_ms: int, now_ms: Callable[[], int]) -> None:
        """Remove the offsets that have expired, and groups without members that have none left (KIP-211)."""
        for shard in self._shards.loaded:
            shard.fences.expire(REMOVALS_PER_BATCH, self._shards.now_ms())
            self._shards.run_effects(shard)
            # hold ids, not groups: freeing many groups at once would block the loop
            group_ids = list(shard.groups)
            expired = (shard.find_expired_offsets(group_id, retention_ms, now_ms()) for group_id in group_ids)
            async for group_id, count in self._slicer.each((await self._remove_old(shard, expired)).items()):
                name = shortened(group_id)
                cause = f"offsets.retention.minutes is {retention_ms // 60_000}"
                if retention_ms == FOREVER:
                    cause = "its client has set a retention"
                if self._expiries.admits(name):
                    logger.info("unused offsets of group %s have expired: %s", name, cause, extra={"partitions": count})
            await self._remove_old(shard, ([Removal(group_id, None)] for group_id in group_ids))

    async def make_room(self, memory: GroupsMemory, now_ms: int) -> None:
        """While the memory is short, remove the groups that have been idle for `IDLE_MS`, the oldest first."""
        while memory.excess_bytes > 0:
            used_bytes = memory.used
            for shard, group_ids in await self._oldest_idle(memory, now_ms):
                removals = (shard.find_expired_offsets(group_id, IDLE_MS, now_ms) for group_id in group_ids)
                for group_id in await self._remove_old(shard, removals):
                    if self._expiries.admits(name := shortened(group_id)):
                        logger.warning(REMOVED_IDLE, name)
                await self._remove_old(shard, ([Removal(group_id, None)] for group_id in group_ids))

            if memory.used >= used_bytes:
                return

    async def _oldest_idle(self, memory: GroupsMemory, now_ms: int) -> Iterable[tuple[GroupShard, list[str]]]:
        """As many of the longest idle groups as the memory needs, up to `MAX_CHOSEN`, by shard."""
        shards = list(self._shards.loaded)
        newest_first: list[tuple[int, str, int]] = []
        for place, shard in enumerate(shards):
            async for group_id in self._slicer.each(list(shard.groups)):
                if (since_ms := shard.idle_since_ms(group_id)) is not None and since_ms <= now_ms - IDLE_MS:
                    push = heappush if len(newest_first) < MAX_CHOSEN else heappushpop
                    push(newest_first, (-since_ms, group_id, place))

        chosen: dict[GroupShard, list[str]] = {}
        excess_bytes = memory.excess_bytes
        async for _, group_id, place in self._slicer.each(sorted(newest_first, reverse=True)):
            if excess_bytes <= 0:
                break
            chosen.setdefault(shards[place], []).append(group_id)
            excess_bytes -= bytes_of_group(group_id) + shards[place].offsets.bytes_of(group_id)
        return chosen.items()

    def sweep(self, shards: Iterable[GroupShard]) -> None:
        """Hide the offsets of deleted topics now, and remove them in the background, or rename them."""
        for shard in shards:
            if shard.offsets:
                shard.may_be_stale = True
                self._to_sweep[shard] = None
        if self._to_sweep and not self._is_sweeping:
            self._is_sweeping = True
            self._tasks.run(self._sweep(), "removing the offsets of deleted topics")

    async def _sweep(self) -> None:
        try:
            while self._to_sweep:
                shard, _ = self._to_sweep.popitem()
                shard.has_strays = False
                async for group_id in self._slicer.each(list(shard.offsets)):
                    await self._move_strays(shard, group_id)
                await self._remove_old(shard, map(shard.pop_stale_offsets, list(shard.offsets)))
                shard.may_be_stale = shard in self._to_sweep or shard.has_strays
        finally:
            self._is_sweeping = False

    async def _move_strays(self, shard: GroupShard, group_id: str) -> None:
        """Store offsets under their topics' present names. Readers find one that can't move where it is."""
        pauses = 0
        last: dict[TopicPartition, CommittedOffset] = {}
        while self._shards.is_current(shard) and pauses < MAX_MOVE_PAUSES:
            pending = shard.pending.of(group_id)
            strays = (stray for stray in shard.find_strays(group_id).items() if stray[0] not in pending)
            batch = dict(islice(strays, REMOVALS_PER_BATCH))
            if not batch or batch == last:
                return
            if shard.is_committing(group_id):
                pauses += 1
                await asyncio.sleep(MOVE_PAUSE_S)
                continue

            to = self._waiting(shard)
            shard.commit(group_id, batch, None, to)
            self._shards.run_effects(shard)
            if (error := await to.wait()) is not None:
                logger.warning("the offsets of group %s keep their topic's old name: %s", shortened(group_id), error)
                return
            last = batch
            await self._slicer.next()

    async def _remove_old(self, shard: GroupShard, by_group: Iterator[Iterable[Removal]]) -> Counter[str]:
        """Store these removals, skipping entries that have changed, and count them by group. Failures are logged."""
        batch: list[Removal] = []
        removed: Counter[str] = Counter()
        async for removals in self._slicer.each(by_group):
            for removal in removals:
                batch.append(removal)
                if len(batch) == REMOVALS_PER_BATCH:
                    removed.update(await self._remove_unchanged(shard, batch))
                    batch = []
            if not self._shards.is_current(shard):
                return removed

        removed.update(await self._remove_unchanged(shard, batch))
        return removed

    async def _remove_unchanged(self, shard: GroupShard, removals: Sequence[Removal]) -> list[str]:
        """Return the group of each removal that was stored."""
        unchanged = [removal for removal in removals if shard.is_as_it_was(removal)]
        try:
            await self._remove(shard, unchanged)
        except KafkaError as error:
            unchanged = []
            if self._shards.is_current(shard):
                logger.warning("deleted or expired offsets couldn't be removed: %s", error)
        await self._slicer.next()
        return [removal.group_id for removal in unchanged]

    async def _remove(self, shard: GroupShard, removals: Sequence[Removal]) -> None:
        async for batch in self._slicer.each(batches(removals, REMOVALS_PER_BATCH)):
            to = self._waiting(shard)
            shard.remove(batch, to)
            self._shards.run_effects(shard)
            error = await to.wait()
            if error is not None:
                raise error

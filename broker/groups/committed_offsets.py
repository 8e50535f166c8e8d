"""The committed offsets of a node's groups. A change is written to the log first, then applied in memory."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from walrusmq.broker.groups.group import TOO_LARGE, Group
from walrusmq.broker.groups.members import (
    CONSUMER_PROTOCOL_TYPE,
    GroupsMemory,
    GroupState,
    bytes_of_group,
    check_group_id,
)
from walrusmq.broker.groups.offsets import (
    CommittedOffset,
    OffsetRecord,
    Offsets,
    OffsetsByTopic,
    TopicPartition,
    committed_of,
    expired,
    group_record,
    offset_record,
    offset_removal,
)
from walrusmq.broker.groups.offsets_log import OffsetsLog
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.protocol.errors import GroupMaxSizeReached, InvalidCommitOffsetSize, KafkaError
from walrusmq.protocol.messages.group_records import OffsetCommitKey, OffsetCommitValue
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.runtime.tasks import Tasks
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.segments.commit import Acknowledged, settles
from walrusmq.segments.partition import Partition

logger = logging.getLogger("walrusmq.groups")

#: How many removals are stored together. They take a few milliseconds, even if each goes to a different partition.
REMOVALS_PER_BATCH = 200


class Removal(NamedTuple):
    """Something to remove, unless it has changed since it was chosen."""

    group_id: str
    key: TopicPartition | None
    """The offset's key, or None for the group itself."""
    present: CommittedOffset | None = None
    """The value in memory for that key, or None if it is gone."""


class CommittedOffsets:
    """Used on the event loop. Long work runs in the background, in slices.

    ``make`` returns a new group for an id and an owner: a client may commit offsets without being a member of any.
    ``forget`` is called for each group that has been removed.
    """

    def __init__(
        self,
        log: OffsetsLog,
        image: ClusterImage,
        memory: GroupsMemory,
        slicer: TimeSlicer,
        groups: Mapping[str, Group],
        make: Callable[[str, str], Group],
        forget: Callable[[Group], None],
    ) -> None:
        self._log = log
        self._image = image
        self._memory = memory
        self._slicer = slicer
        self._groups = groups
        self._make = make
        self._forget = forget
        self._offsets = Offsets(memory)
        self._tasks = Tasks(logger)
        self._commits_in_flight: Counter[str] = Counter()
        """Each group's unacknowledged commits. A removal would be appended after them."""
        self._may_be_stale = False
        """Whether there may be offsets of topics that have been deleted."""
        self._is_sweeping = False
        self._must_sweep_again = False

    async def stop(self) -> None:
        """Cancel the background work."""
        await self._tasks.end()

    def of(self, group_id: str) -> OffsetsByTopic:
        """What a group has committed; empty if there is no such group.

        Raises CoordinatorLoadInProgress, NotCoordinator.
        """
        self._log.check_loaded(group_id)
        held = self._offsets.of(group_id)
        if not self._may_be_stale:
            return held
        present = {
            topic: {index: each for index, each in partitions.items() if not self._is_stale(topic, each)}
            for topic, partitions in held.items()
        }
        return {topic: partitions for topic, partitions in present.items() if partitions}

    def commit(self, group_id: str, committed: Mapping[TopicPartition, CommittedOffset], done: Acknowledged) -> None:
        """Store a validated commit. ``done`` is called with the acknowledgement or the error.

        A group that doesn't exist is created. All offsets have the same owner. Raises InvalidGroupId, the errors of
        `of`, and InvalidCommitOffsetSize if the owner has no room left.
        """
        self._log.check_loaded(group_id)
        partition = self._log.partition_of(group_id)
        owner = next(iter(committed.values())).owner
        growth_bytes = max(self._offsets.growth_bytes(group_id, committed), 0)
        if group_id not in self._groups:
            check_group_id(group_id)
            growth_bytes += bytes_of_group(group_id)
        if growth_bytes:
            self._check_room(owner, growth_bytes)
        self._memory.take(owner, growth_bytes)
        self._commits_in_flight[group_id] += 1

        def settled(error: KafkaError | None) -> None:
            self._memory.give_back(owner, growth_bytes)
            self._commits_in_flight[group_id] -= 1
            if not self._commits_in_flight[group_id]:
                del self._commits_in_flight[group_id]
            if error is not None or partition.is_gone:
                return
            if group_id not in self._groups:
                self._make(group_id, owner)
            for key, value in committed.items():
                if not self._is_stale(key[0], value):
                    self._offsets.set(group_id, key, value)

        def answered(error: KafkaError | None) -> None:
            done(InvalidCommitOffsetSize(str(error)) if error is not None and error.code in TOO_LARGE else error)

        records = [offset_record(group_id, key, value) for key, value in committed.items()]
        self._log.append(partition, records, settled, answered)

    async def remove(self, group_id: str, keys: Iterable[TopicPartition]) -> None:
        """Remove offsets of a group. Raises the errors of `of`, and storage errors."""
        self._log.check_loaded(group_id)
        held = self._offsets.of(group_id)
        present = [(topic, index) for topic, index in keys if index in held.get(topic, {})]
        for start in range(0, len(present), REMOVALS_PER_BATCH):
            chosen = present[start : start + REMOVALS_PER_BATCH]
            await self._store(group_id, [offset_removal(group_id, key) for key in chosen])

    async def remove_group(self, group_id: str) -> None:
        """Remove a group with its offsets, if it still has no members then. Raises as `remove`."""
        held = self._offsets.of(group_id)
        await self.remove(group_id, [(topic, index) for topic, partitions in held.items() for index in partitions])
        await self._store(group_id, [group_record(group_id, None)])

    async def expire(self, retention_ms: int, now_ms: Callable[[], int]) -> None:
        """Remove the offsets that have expired, and groups without members that have none left (KIP-211)."""
        # hold ids, not groups: freeing many groups at once would block the loop
        group_ids = list(self._groups)

        async def offsets() -> AsyncIterator[Removal]:
            async for group_id in self._slicer.each(group_ids):
                group = self._groups.get(group_id)
                if group is not None:
                    for removal in self._expired(group, retention_ms, now_ms()):
                        yield removal

        async def whole_groups() -> AsyncIterator[Removal]:
            async for group_id in self._slicer.each(group_ids):
                yield Removal(group_id, None)

        await self._remove_all(offsets())
        await self._remove_all(whole_groups())

    def sweep(self) -> None:
        """Hide the offsets of deleted topics now, and remove them in the background."""
        self._may_be_stale = self._must_sweep_again = True
        if not self._is_sweeping:
            self._is_sweeping = True
            self._tasks.run(self._sweep(), "removing the offsets of deleted topics")

    def take_stored(self, key: OffsetCommitKey, value: OffsetCommitValue | None) -> None:
        """Apply a record while the log is loading. Call ``sweep`` afterwards."""
        if value is None:
            self._offsets.remove(key.group, (key.topic, key.partition))
        else:
            self._offsets.set(key.group, (key.topic, key.partition), committed_of(value))
            self._may_be_stale = True

    def __contains__(self, group_id: str) -> bool:
        return group_id in self._offsets

    @property
    def group_ids(self) -> Iterator[str]:
        """The groups that have committed something."""
        return iter(self._offsets)

    def forget(self, group_id: str) -> None:
        """Forget a group that another node now coordinates."""
        self._offsets.drop(group_id)

    def forget_all(self) -> None:
        """Forget everything, because the log was deleted."""
        forgotten, self._offsets = self._offsets, Offsets(self._memory)
        self._tasks.run(self._drop(forgotten), "forgetting offsets")

    async def _drop(self, forgotten: Offsets) -> None:
        async for group_id in self._slicer.each(list(forgotten)):
            forgotten.drop(group_id)

    def _check_room(self, owner: str, growth_bytes: int) -> None:
        try:
            self._memory.check(owner, growth_bytes)
        except GroupMaxSizeReached as error:
            raise InvalidCommitOffsetSize(str(error)) from error

    def _is_stale(self, topic: str, committed: CommittedOffset) -> bool:
        """Whether an offset belongs to a deleted topic, even if a new topic has the same name."""
        present = self._image.topics_by_name.get(topic)
        return present is None or committed.topic_id not in (present.id, ZERO_UUID)

    def _expired(self, group: Group, retention_ms: int, now_ms: int) -> Iterator[Removal]:
        group_id, is_empty = group.group_id, group.state is GroupState.EMPTY
        subscribed: set[str] | None = set()
        if group.protocol_type is not None and not is_empty:
            # subscriptions are unknown for other protocols, and during a rebalance
            is_known = group.protocol_type == CONSUMER_PROTOCOL_TYPE and group.state is GroupState.STABLE
            subscribed = group.subscribed_topics() if is_known else None
        if subscribed is None:
            return
        empty_since_ms = group.empty_since_ms if is_empty and group.protocol_type is not None else None
        for topic, partitions in list(self._offsets.of(group_id).items()):
            if topic not in subscribed:
                over = expired(partitions, empty_since_ms=empty_since_ms, retention_ms=retention_ms, now_ms=now_ms)
                yield from [Removal(group_id, (topic, index), partitions[index]) for index in over]

    async def _sweep(self) -> None:
        async def stale() -> AsyncIterator[Removal]:
            async for group_id in self._slicer.each(list(self._offsets)):
                for removal in self._take_out_stale(group_id):
                    yield removal

        try:
            while self._must_sweep_again:
                self._must_sweep_again = False
                await self._remove_all(stale())
            self._may_be_stale = bool(self._log.loading)
        finally:
            self._is_sweeping = False

    def _take_out_stale(self, group_id: str) -> Iterator[Removal]:
        """Forget a group's stale offsets. Their records are still to be removed."""
        if self._log.loaded(group_id) is None:
            return  # a record that is still to be read may replace them
        for topic, partitions in list(self._offsets.of(group_id).items()):
            stale = [index for index, committed in partitions.items() if self._is_stale(topic, committed)]
            for index in stale:
                self._offsets.remove(group_id, (topic, index))
            yield from [Removal(group_id, (topic, index)) for index in stale]

    async def _remove_all(self, removals: AsyncIterator[Removal]) -> None:
        """Store these removals, skipping entries that have changed. Failures are logged."""
        batch: list[Removal] = []
        async for removal in removals:
            batch.append(removal)
            if len(batch) == REMOVALS_PER_BATCH:
                await self._remove_batch(batch)
                batch = []
        await self._remove_batch(batch)

    async def _remove_batch(self, removals: Sequence[Removal]) -> None:
        by_partition: dict[Partition, list[OffsetRecord]] = defaultdict(list)
        for removal in removals:
            partition = self._log.loaded(removal.group_id)
            if partition is not None and self._is_as_it_was(removal):
                group_id, key, _ = removal
                record = group_record(group_id, None) if key is None else offset_removal(group_id, key)
                by_partition[partition].append(record)
        outcomes = [self._append(partition, records) for partition, records in by_partition.items()]
        for outcome in outcomes:
            error = await outcome
            if error is not None:
                logger.warning("deleted or expired offsets couldn't be removed: %s", error)

    def _is_as_it_was(self, removal: Removal) -> bool:
        group_id, key, present = removal
        if self._commits_in_flight[group_id]:
            return False
        if key is None:
            group = self._groups.get(group_id)
            return group is not None and group.is_empty and group_id not in self._offsets
        topic, index = key
        return self._offsets.of(group_id).get(topic, {}).get(index) is present

    async def _store(self, group_id: str, records: Sequence[OffsetRecord]) -> None:
        error = await self._append(self._log.partition_of(group_id), records)
        if error is not None:
            raise error

    def _append(self, partition: Partition, records: Sequence[OffsetRecord]) -> asyncio.Future[KafkaError | None]:
        outcome: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()

        def settled(error: KafkaError | None) -> None:
            if error is None:
                for record in records:
                    self._removed(record)

        self._log.append(partition, records, settled, settles(outcome))
        return outcome

    def _removed(self, record: OffsetRecord) -> None:
        key = record.key
        if isinstance(key, OffsetCommitKey):
            self._offsets.remove(key.group, (key.topic, key.partition))
            return
        group = self._groups.get(key.group)
        if group is not None and group.state is GroupState.EMPTY and key.group not in self._offsets:
            self._forget(group)

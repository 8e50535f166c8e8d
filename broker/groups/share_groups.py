"""Passes requests to the share groups that this node coordinates, and cleans up after deleted topics.

A *state* is a group's stored progress in one partition.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial

from walrusmq.broker.coordination.shards import Shards
from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.rounds import Request
from walrusmq.broker.groups.shard import GroupShard
from walrusmq.broker.groups.share.share_group import RemovedStates, ShareGroup
from walrusmq.broker.groups.share.share_state import Claim, ShareState, Update
from walrusmq.protocol.errors import GroupIdNotFound, KafkaError, NotCoordinator
from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.runtime.work.tasks import Tasks

logger = logging.getLogger("walrusmq.groups")


type Changed = Callable[[ShareState | KafkaError], None]
type TellLeaders = Callable[[str, Mapping[PartitionId, ShareState]], Awaitable[None]]
"""Tells the partitions' leaders that these states of a group were reset or deleted."""

_DROPPED = NotCoordinator("this node no longer coordinates the group")


class ShareGroups:
    """Runs share groups' requests, and returns a result only once it is stored.

    All methods that take a group's id raise CoordinatorLoadInProgress, NotCoordinator.
    """

    def __init__(self, shards: Shards[GroupShard], slicer: TimeSlicer, tell_leaders: TellLeaders) -> None:
        self._shards = shards
        self._slicer = slicer
        self._tell_leaders = tell_leaders
        self._tasks = Tasks(logger)
        self._to_sweep: dict[GroupShard, None] = {}
        self._is_sweeping = False

    async def stop(self) -> None:
        """Cancel the background work."""
        await self._tasks.end()

    def group(self, group_id: str) -> ShareGroup:
        """Look up a share group. Raises GroupIdNotFound."""
        group = self._shards.of(group_id).groups.get(group_id)
        if not isinstance(group, ShareGroup):
            raise GroupIdNotFound(f"Group {group_id} {'not found' if group is None else 'is not a share group'}.")
        return group

    async def run[T](self, group: ShareGroup, steps: Steps[T]) -> T:
        """Run a request of a group that was just looked up, and return its result once that is stored."""
        shard = self._shards.of(group.group_id)
        reply = self._submit(shard, group, steps)
        shard.collect_effects(group)
        self._shards.run_effects(shard)
        outcome: T | KafkaError = await reply.wait()
        if isinstance(outcome, KafkaError):
            raise NotCoordinator(str(outcome)) if outcome is _DROPPED else outcome
        return outcome

    def change(self, group_id: str, changes: Iterable[tuple[PartitionId, Claim | Update, Changed]]) -> None:
        """Store changes from partition leaders, in one batch if they fit. A callback may run before this returns."""
        try:
            shard = self._shards.of(group_id)
            group = self.group(group_id)
        except KafkaError as error:
            for _, _, changed in changes:
                changed(error)
            return
        for partition, change, changed in changes:
            self._submit(shard, group, group.apply(partition, change)).when_done(changed)
        shard.collect_effects(group)
        self._shards.run_effects(shard)

    async def reset(self, group_id: str, start_offsets: Mapping[PartitionId, int], owner: str) -> None:
        """See `ShareGroup.reset`. A group that doesn't exist is created, and charged to ``owner``."""
        group = self._shards.of(group_id).share_group_to_join(group_id, owner)
        await self._tell_leaders(group_id, await self.run(group, group.reset(start_offsets)))

    async def remove_topic(self, group_id: str, topic_id: bytes) -> bool:
        """Remove a group's states in a topic, and say whether it had any. Raises GroupIdNotFound, NonEmptyGroup."""
        return await self._remove(group_id, partial(ShareGroup.remove_topic, topic_id=topic_id))

    async def delete(self, group_id: str) -> None:
        """Remove a group with its states. Raises GroupIdNotFound, NonEmptyGroup."""
        await self._remove(group_id, ShareGroup.delete)

    def sweep(self, shards: Iterable[GroupShard]) -> None:
        """Remove the states of deleted topics in the background."""
        self._to_sweep |= {shard: None for shard in shards if shard.groups}
        if self._to_sweep and not self._is_sweeping:
            self._is_sweeping = True
            self._tasks.run(self._sweep(), "removing the share states of deleted topics")

    def _submit(self, shard: GroupShard, group: ShareGroup, steps: Steps[object]) -> Deferred:
        reply = self._shards.waiting(shard, _DROPPED)
        group.submit(Request(steps, reply), self._shards.now_ms())
        return reply

    async def _remove(self, group_id: str, remove_some: Callable[[ShareGroup], Steps[RemovedStates]]) -> bool:
        had_any = is_complete = False
        while not is_complete:
            group = self.group(group_id)
            states, is_complete = await self.run(group, remove_some(group))
            await self._tell_leaders(group_id, states)
            await self._slicer.next()
            had_any |= bool(states)
        return had_any

    async def _sweep(self) -> None:
        try:
            while self._to_sweep:
                shard, _ = self._to_sweep.popitem()
                async for group_id in self._slicer.each(list(shard.groups)):
                    if isinstance(group := shard.groups.get(group_id), ShareGroup):
                        await self._sweep_group(shard, group)
        finally:
            self._is_sweeping = False

    async def _sweep_group(self, shard: GroupShard, group: ShareGroup) -> None:
        try:
            for topic_id in [known_id for known_id in group.states.by_topic if known_id not in shard.image.topics]:
                await self.remove_topic(group.group_id, topic_id)
        except KafkaError as error:
            if self._shards.is_current(shard) and shard.groups.get(group.group_id) is group:
                logger.warning("the share states of a deleted topic couldn't be removed: %s", error)

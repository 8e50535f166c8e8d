"""The group coordinator: it stores group state, sends the responses, and runs the timers."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import uuid
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from walrusmq.broker.groups.committed_offsets import CommittedOffsets
from walrusmq.broker.groups.group import Group
from walrusmq.broker.groups.group_messages import Reply, Store
from walrusmq.broker.groups.members import GroupLimits, GroupsMemory, GroupState, bytes_of_group, check_group_id
from walrusmq.broker.groups.offsets import group_record
from walrusmq.broker.groups.offsets_log import OffsetsLog
from walrusmq.broker.metadata.commands import CreateTopic, DeleteTopic, EndSession, RegisterNode, RolloverSegment
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.settings import Settings
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    GroupIdNotFound,
    InvalidGroupId,
    KafkaError,
    NonEmptyGroup,
    NotCoordinator,
)
from walrusmq.protocol.messages.group_records import GroupMetadataValue, OffsetCommitKey, OffsetCommitValue
from walrusmq.protocol.messages.join_group import JoinGroupRequest
from walrusmq.runtime.clock import Clock
from walrusmq.runtime.tasks import Tasks
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.runtime.waits import Alarms, Deadlines, Deferred
from walrusmq.segments.partition import Partition
from walrusmq.segments.segment import OpenSegment

logger = logging.getLogger("walrusmq.groups")

#: The delay before retrying a partition that couldn't be read.
LOAD_AGAIN_S = 0.2
#: The delay doubles up to this limit.
LONGEST_LOAD_PAUSE_S = 5.0
#: How long a commit waits for its group to load. librdkafka retries only twice, then fails the application's call.
LOAD_WAIT_S = 1.0
MS_PER_MINUTE = 60_000


class GroupCoordinator:
    """One per node: every group whose partition of ``__consumer_offsets`` the node leads. Used on the event loop."""

    def __init__(
        self,
        *,
        image: ClusterImage,
        proposer: Proposer,
        led: LedPartitions,
        deadlines: Deadlines,
        slicer: TimeSlicer,
        settings: Settings,
        clock: Clock,
    ) -> None:
        self._image = image
        self._slicer = slicer
        self._settings = settings
        self._clock = clock
        self._log = OffsetsLog(image, proposer, led, deadlines, slicer, settings, clock)
        self._limits = GroupLimits(
            min_session_ms=settings.group_min_session_timeout_ms,
            max_session_ms=settings.group_max_session_timeout_ms,
            initial_delay_ms=settings.group_initial_rebalance_delay_ms,
            max_size=settings.group_max_size,
            max_record_bytes=settings.message_max_bytes,
            memory=GroupsMemory(settings.max_groups_bytes),
        )
        self._groups: dict[str, Group] = {}
        self.committed = CommittedOffsets(
            self._log, image, self._limits.memory, slicer, self._groups, self._make, self._forget
        )
        self._topic_id = b""
        """The id of the ``__consumer_offsets`` topic that the loaded state came from."""
        self._tasks = Tasks(logger)
        self._alarms = Alarms(self.now_ms, self._on_alarm, slicer)
        self._led: dict[int, OpenSegment] = {}
        """The partitions whose groups are here or are being loaded, and their open segments."""
        self._loads: dict[int, object] = {}
        """Identifies each partition's latest load. An earlier one stops, and doesn't make the groups available."""
        self._one_by_one = asyncio.Lock()
        """Serializes loading and unloading, so that a partition that leaves and returns is unloaded first."""
        self._waiting: dict[Deferred, Any] = {}
        self._ahead_ms = 0
        self._one_loaded = asyncio.Event()
        self.rebalances = 0
        """The number of rebalances completed since startup."""

    def start(self) -> None:
        """Start loading the stored groups in the background."""
        self._ahead_ms = self._clock.now_ms() - int(self._clock.monotonic() * 1000)
        self._image.subscribe(self._follow)
        topic = self._log.topic
        if topic is not None:
            self._topic_id = topic.id
            self._led = self._log.led_segments
            self._begin_load([each for each in self._log.partitions if each.log_start_offset < each.high_watermark])
        self._tasks.every(
            lambda: self._settings.offsets_retention_check_interval_ms / 1000, self.expire_offsets, "expiring offsets"
        )

    async def stop(self) -> None:
        """Answer all waiting requests, and stop."""
        self._image.unsubscribe(self._follow)
        self._alarms.stop()
        for deferred, response in list(self._waiting.items()):
            deferred.resolve(response)
        self._waiting.clear()
        await self._tasks.end()
        await self.committed.stop()

    @property
    def is_loading(self) -> bool:
        """Whether any stored groups are still loading."""
        return bool(self._log.loading)

    @property
    def group_count(self) -> int:
        """How many groups are here."""
        return len(self._groups)

    def now_ms(self) -> int:
        """The clock for groups. It starts at the wall clock time, and is monotonic from then on."""
        return int(self._clock.monotonic() * 1000) + self._ahead_ms

    def group(self, group_id: str) -> Group | None:
        """Look up a group. The empty id is allowed, because old clients keep offsets under it.

        Raises CoordinatorLoadInProgress, NotCoordinator.
        """
        self._log.check_loaded(group_id)
        return self._groups.get(group_id)

    async def wait_for_load(self, group_id: str) -> None:
        """Wait briefly if the group is still loading, as it is right after it has moved here."""
        if not self.is_loading:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOAD_WAIT_S):
                while self._log.index_of(group_id) in self._log.loading:
                    await self._one_loaded.wait()

    def group_of_members(self, group_id: str) -> Group | None:
        """Look up a group by an id that is valid for members. Raises InvalidGroupId, and the errors of `group`."""
        if not group_id:
            raise InvalidGroupId("a group's id can't be empty")
        return self.group(group_id)

    def group_to_join(self, request: JoinGroupRequest, client_host: str) -> Group | None:
        """Look up a group, creating it for a new member. None if an existing member's group is gone.

        Raises InvalidGroupId, InvalidSessionTimeout, GroupMaxSizeReached, and the errors of `group_of_members`.
        """
        if request.group_id:
            self._limits.check_session_timeout(request.session_timeout_ms)
        group = self.group_of_members(request.group_id)
        if group is not None or request.member_id:
            return group
        check_group_id(request.group_id)
        self._limits.memory.check(client_host, bytes_of_group(request.group_id))
        return self._make(request.group_id, client_host)

    def groups(self) -> Iterable[Group]:
        """All groups that are loaded. Raises CoordinatorLoadInProgress while some aren't."""
        if self.is_loading:
            raise CoordinatorLoadInProgress("groups are still loading")
        return list(self._groups.values())

    def new_member_id(self, name: str) -> str:
        """An id for a member that has none yet: readable, as in Kafka, and never reused."""
        return f"{name}-{uuid.uuid4()}"

    def waiting(self, answer_at_stop: Any) -> Deferred:
        """Create a Deferred to pass to a group as ``to``. At shutdown, it resolves to ``answer_at_stop``."""
        deferred = Deferred()
        self._waiting[deferred] = answer_at_stop
        return deferred

    def act(self, group: Group) -> None:
        """Carry out a group's effects: respond, store, and set its timer."""
        for effect in group.take_effects():
            match effect:
                case Reply(to, response):
                    assert isinstance(to, Deferred), "a group responds through its handler's callback"
                    self._waiting.pop(to, None)
                    to.resolve(response)
                case Store(generation, value):
                    if group.state is not GroupState.STABLE:  # a returning static member needs no rebalance
                        self.rebalances += 1
                    self._store(group, generation, value)
        if group.next_deadline_ms is not None:
            self._alarms.arm(group.group_id, group.next_deadline_ms)

    async def delete(self, group_id: str) -> None:
        """Forget a group and its offsets, even if members may be about to join.

        Raises GroupIdNotFound, NonEmptyGroup, and the errors of `group`.
        """
        group = self.group(group_id)
        if group is None:
            raise GroupIdNotFound(f"there is no group {group_id}")
        if group.state is not GroupState.EMPTY:
            raise NonEmptyGroup(f"group {group_id} has members")
        await self.committed.remove_group(group_id)

    async def expire_offsets(self) -> None:
        """Remove the offsets that have expired, and groups without members that have none left (KIP-211)."""
        retention_ms = self._settings.offsets_retention_minutes * MS_PER_MINUTE
        await self.committed.expire(retention_ms, self._clock.now_ms)

    async def leader_for(self, group_id: str) -> int:
        """The node that coordinates a group. Creates the topic if needed. Raises CoordinatorNotAvailable."""
        if self._log.topic is None:
            await self._log.make()
        return self._log.leader_of(group_id)

    def catch_up(self) -> None:
        """Catch up after a snapshot replaced the image. Topics may have been created or deleted."""
        topic = self._log.topic
        if self._topic_id and (topic is None or topic.id != self._topic_id):
            self._forget_all()
        self._topic_id = topic.id if topic is not None else b""
        self._follow_leadership(lambda old, new: old == new)  # commits with an unknown outcome may have been sealed
        self.committed.sweep()

    def _make(self, group_id: str, owner: str) -> Group:
        group = self._groups[group_id] = Group(group_id, self._limits, self.now_ms(), owner)
        return group

    def _forget(self, group: Group) -> None:
        """Forget a group, and answer its waiting requests."""
        del self._groups[group.group_id]
        self._retire(group)

    def _retire(self, group: Group) -> None:
        self._alarms.forget(group.group_id)
        group.retire()
        self.act(group)

    def _store(self, group: Group, generation: int, value: GroupMetadataValue) -> None:
        def stored(error: KafkaError | None) -> None:
            if self._groups.get(group.group_id) is group:
                group.stored(generation, error, self.now_ms())
                self.act(group)

        partition = self._log.loaded(group.group_id)
        if partition is None:  # another coordinator may have stored a later state
            stored(NotCoordinator(f"group {group.group_id} has moved"))
            return
        self._log.append(partition, [group_record(group.group_id, value)], lambda _: None, stored)

    def _on_alarm(self, group_id: str, now_ms: int) -> None:
        group = self._groups.get(group_id)
        if group is not None:
            group.tick(now_ms)
            self.act(group)

    def _follow(self, _: int, command: Any, result: Any) -> None:
        if isinstance(command, CreateTopic) and command.name == OFFSETS_TOPIC:
            self._topic_id = command.topic_id
            self._led = self._log.led_segments
        elif isinstance(command, DeleteTopic):
            if command.topic_id == self._topic_id:
                self._forget_all()
            else:
                self.committed.sweep()
        elif isinstance(command, RegisterNode | EndSession) or (
            isinstance(command, RolloverSegment) and command.topic_id == self._topic_id
        ):
            self._follow_leadership(_keeps_commits)

    def _follow_leadership(self, continues: Callable[[OpenSegment, OpenSegment], bool]) -> None:
        """Take over the groups of partitions that this node now leads, and forget those that others lead.

        A partition that it still leads is loaded again, unless its open segment ``continues`` the previous one.
        """
        before, self._led = self._led, self._log.led_segments
        kept = {index for index in before.keys() & self._led.keys() if continues(before[index], self._led[index])}
        for index in before.keys() - kept:
            self._log.loading.discard(index)
            self._loads.pop(index, None)
            self._tasks.run(self._forget_partition(index), f"forgetting the groups of {OFFSETS_TOPIC}-{index}")
        gained = [partition for index in self._led.keys() - kept if (partition := self._log.led(index)) is not None]
        if gained:
            self._begin_load(gained)

    def _begin_load(self, partitions: Sequence[Partition]) -> None:
        load = object()
        for partition in partitions:
            self._log.loading.add(partition.index)
            self._loads[partition.index] = load
        self._tasks.run(self._load_all(partitions, load), f"loading {OFFSETS_TOPIC}")

    async def _forget_partition(self, index: int) -> None:
        async with self._one_by_one:
            async for group_id in self._slicer.each({*self._groups, *self.committed.group_ids}):
                if self._log.index_of(group_id) == index:
                    self.committed.forget(group_id)
                    group = self._groups.get(group_id)
                    if group is not None:
                        self._forget(group)

    def _forget_all(self) -> None:
        """Forget everything, because ``__consumer_offsets`` was deleted."""
        self._topic_id = b""
        self._led = {}
        self._log.loading.clear()
        self._loads.clear()
        groups = list(self._groups.values())
        self._groups.clear()
        self._tasks.run(self._retire_all(groups), "forgetting groups")
        self.committed.forget_all()

    async def _retire_all(self, groups: list[Group]) -> None:
        async for _ in self._slicer.each(range(len(groups))):
            self._retire(groups.pop())  # freed one by one: all at once would take long

    async def _load_all(self, partitions: Sequence[Partition], load: object) -> None:
        """Load one partition at a time, so that the first groups are available early."""
        for partition in partitions:
            try:
                await self._load(partition, load)
            except KafkaError as error:  # a segment may be on its way from the previous coordinator
                logger.info("%s can't be read yet: %s", partition, error)
                self._tasks.run(self._load_later(partition, load), f"loading {partition} again")
        self.committed.sweep()

    async def _load_later(self, partition: Partition, load: object) -> None:
        """Try again until it can be read."""
        pause_s = LOAD_AGAIN_S
        while True:
            await asyncio.sleep(pause_s)
            try:
                await self._load(partition, load)
            except KafkaError as error:
                logger.error("%s can't be read, its groups are unavailable (%s): retrying", partition, error)
                pause_s = min(2 * pause_s, LONGEST_LOAD_PAUSE_S)
            else:
                self.committed.sweep()
                return

    async def _load(self, partition: Partition, load: object) -> None:
        """Load a partition's groups and offsets. Raises KafkaError if it can't be read now."""
        async with self._one_by_one:
            if self._loads.get(partition.index) is load:
                await self._read_groups_and_offsets(partition, load)

    async def _read_groups_and_offsets(self, partition: Partition, load: object) -> None:
        groups: dict[str, GroupMetadataValue | None] = {}
        async for key, value in self._log.read(partition):
            if self._loads.get(partition.index) is not load:
                return
            if isinstance(key, OffsetCommitKey):
                assert value is None or isinstance(value, OffsetCommitValue)
                self.committed.take_stored(key, value)
                groups.setdefault(key.group, None)
            else:
                assert value is None or isinstance(value, GroupMetadataValue)
                groups[key.group] = value
        async for group_id, group in self._slicer.each(groups.items()):
            if self._loads.get(partition.index) is not load:
                return
            if group_id in self._groups:  # by a commit that was in flight when the load began
                self._forget(self._groups[group_id])
            if group is not None:
                self._groups[group_id] = Group.restored(group_id, group, self._limits, self.now_ms())
                self.act(self._groups[group_id])
            elif group_id in self.committed:
                self._make(group_id, "")
        if self._loads.get(partition.index) is load and not partition.is_gone:
            self._log.loading.discard(partition.index)
        self._one_loaded.set()
        self._one_loaded.clear()


def _keeps_commits(old: OpenSegment, new: OpenSegment) -> bool:
    """Whether the groups in memory are still right. A failover may keep commits that were never acknowledged."""
    return old.leader_epoch == new.leader_epoch or not old.is_shared

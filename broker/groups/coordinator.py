"""The group coordinator, through which the handlers find a request's group and have its decisions carried out.

Groups live in *shards*, one for each partition of ``__consumer_offsets``. A group does no I/O. It queues *effects*,
such as writes and replies, so a handler must pass the group to `GroupCoordinator.run_effects` after calling it.
"""

import logging
import uuid
from collections.abc import Iterable
from typing import Any

from walrusmq.broker.coordination.shards import Shards
from walrusmq.broker.coordination.state_log import StateLog, StateTopic
from walrusmq.broker.groups.assigned.consumer_rules import ConsumerRules
from walrusmq.broker.groups.assigned.subscriptions import MaySee
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.committed_offsets import CommittedOffsets
from walrusmq.broker.groups.consumer import classic_requests
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.group import Group
from walrusmq.broker.groups.members import GroupLimits, GroupsMemory, bytes_of_group, check_group_id
from walrusmq.broker.groups.offsets import GROUP_RECORDS, IDLE_MS, CommittedOffset, TopicPartition
from walrusmq.broker.groups.rebalances import Rebalances
from walrusmq.broker.groups.shard import GroupShard
from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.broker.groups.share_groups import ShareGroups, TellLeaders
from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    HideTopic,
    RestoreTopic,
    SetConfigs,
)
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.restore_points import former_name
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.settings.share_settings import TAKES_DEAD_LETTERS
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    ErrorCode,
    GroupIdNotFound,
    InconsistentGroupProtocol,
    InvalidGroupId,
    KafkaError,
    NonEmptyGroup,
    NotCoordinator,
    RebalanceInProgress,
)
from walrusmq.protocol.messages.join_group import JoinGroupRequest
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.waits import Deadlines, Deferred
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log_config import FOREVER
from walrusmq.segments.sync.commit import Acknowledged

logger = logging.getLogger("walrusmq.groups")

MS_PER_MINUTE = 60_000
#: How often the deadlines of members with overdue heartbeats are stored (see ``silent_members.py``).
SILENCE_CHECK_S = 1.0

LAGS_PER_ANSWER = 8
"""About how many iterations of the event loop it takes to read a heartbeat, store its change, and answer it."""


class GroupCoordinator:
    """Coordinates the groups whose partition of ``__consumer_offsets`` this node leads. Used on the event loop."""

    def __init__(
        self, parts: NodeParts, led: LedPartitions, deadlines: Deadlines, tell_leaders: TellLeaders, may_see: MaySee
    ) -> None:
        self._image = parts.image
        self._settings = settings = parts.settings
        self._clock = parts.clock
        self._slicer = parts.slicer

        self.history = Rebalances(self.now_ms)
        self._limits = GroupLimits(memory=GroupsMemory(settings.max_groups_bytes), report=self.history.record)
        self.read_limits()

        self.rules = ConsumerRules(
            parts.image,
            settings,
            may_see,
            delay_s=lambda: LAGS_PER_ANSWER * parts.awake.usual_lag_s + parts.disk.usual_sync_s,
        )

        topic = StateTopic(
            name=OFFSETS_TOPIC,
            records=GROUP_RECORDS,
            partitions=settings.offsets_topic_num_partitions,
            segment_bytes=settings.offsets_topic_segment_bytes,
            logger=logger,
        )
        self.shards = Shards(StateLog(topic, parts, led), self._new_shard, parts, deadlines, self._loaded)
        self.committed: CommittedOffsets = CommittedOffsets(self.shards, parts.slicer)
        self.shares: ShareGroups = ShareGroups(self.shards, parts.slicer, tell_leaders)

        self._tasks = Tasks(logger)
        self.rebalances = 0
        """The number of rebalances completed since startup."""

    def start(self) -> None:
        """Start loading the stored groups in the background."""
        self._image.subscribe(self._follow)
        self.shards.start()
        self._tasks.every(
            lambda: self._settings.offsets_retention_check_interval_ms / 1000, self.expire_offsets, "expiring offsets"
        )
        self._tasks.every(lambda: SILENCE_CHECK_S, self.store_silent_members, "storing the silent members")

    async def stop(self) -> None:
        """Answer all waiting requests, and stop."""
        self._image.unsubscribe(self._follow)
        await self.shards.stop()
        await self._tasks.end()
        await self.committed.stop()
        await self.shares.stop()
        self.history.lines.flush()

    @property
    def is_loading(self) -> bool:
        """Whether any stored groups are still loading."""
        return self.shards.is_loading

    @property
    def group_count(self) -> int:
        """How many groups are here."""
        return sum(len(shard.groups) for shard in self.shards.loaded)

    def now_ms(self) -> int:
        """The clock for groups. It starts at the wall clock time, and is monotonic from then on."""
        return self.shards.now_ms()

    def shard(self, group_id: str) -> GroupShard:
        """The shard that stores a group. Raises CoordinatorLoadInProgress, NotCoordinator."""
        return self.shards.of(group_id)

    def group(self, group_id: str) -> Group | None:
        """Look up a group of any type. The empty id is allowed, because old clients keep offsets under it.

        Raises as `shard` does.
        """
        return self.shards.of(group_id).groups.get(group_id)

    async def wait_for_load(self, group_id: str) -> None:
        """Wait briefly if the group is still loading, as it is right after it has moved here."""
        await self.shards.wait_for_load(group_id)

    def group_of_members(self, group_id: str) -> Group | None:
        """Like `group`, but raises InvalidGroupId for the empty id, which no group with members can have."""
        if not group_id:
            raise InvalidGroupId("a group's id can't be empty")
        return self.group(group_id)

    def consumer_group(self, group_id: str) -> ConsumerGroup:
        """Look up a group with the consumer protocol. Raises GroupIdNotFound, and the errors of `group`."""
        group = self.group(group_id)
        if not isinstance(group, ConsumerGroup):
            raise GroupIdNotFound(f"Group {group_id} {'not found' if group is None else 'is not a consumer group'}.")
        return group

    def group_to_join(self, request: JoinGroupRequest, client_host: str) -> Group | None:
        """Look up the group for a JoinGroup, creating it for a new member. None if a rejoining member's group is gone.

        Raises InvalidGroupId, InvalidSessionTimeout, GroupMaxSizeReached, InconsistentGroupProtocol, and the errors of
        `group_of_members`.
        """
        if request.group_id:
            self._limits.check_session_timeout(request.session_timeout_ms)

        group = self.group_of_members(request.group_id)
        if isinstance(group, ShareGroup):
            raise InconsistentGroupProtocol(f"{request.group_id} is a share group")
        if isinstance(group, ConsumerGroup) and group.is_empty:
            shard = self.shard(request.group_id)
            return None if request.member_id else shard.make_classic(group, client_host, self.now_ms())
        if isinstance(group, ConsumerGroup) and not self.rules.may_mix:
            raise InconsistentGroupProtocol("group.consumer.migration.policy keeps classic members out of this group")
        if group is not None or request.member_id:
            return group

        check_group_id(request.group_id)
        self._limits.memory.check(client_host, bytes_of_group(request.group_id))
        return self.shard(request.group_id).make(request.group_id, client_host, self.now_ms())

    def was_removed_by_reset(self, group_id: str, member_id: str) -> bool:
        """Whether a live reset has lately removed this member. False if the group isn't loaded here."""
        shard = self.shards.find(group_id)
        if shard is None or not member_id or not shard.fences.names(group_id, member_id, self.now_ms()):
            return False
        return group_id in shard.groups and member_id not in shard.groups[group_id].members

    def groups(self) -> list[Group]:
        """All groups that are loaded. Raises CoordinatorLoadInProgress while some aren't."""
        if self.is_loading:
            raise CoordinatorLoadInProgress("groups are still loading")
        groups: list[Group] = []
        for shard in self.shards.loaded:
            groups += shard.groups.values()
        return groups

    def new_member_id(self, name: str) -> str:
        """An id for a member that has none yet: readable, as in Kafka, and never reused."""
        return f"{name}-{uuid.uuid4()}"

    def waiting(self, group_id: str, answer_if_dropped: Any) -> Deferred:
        """Create a Deferred to pass, as ``to``, to a group that was just looked up. See `Shards.waiting`."""
        shard = self.shards.find(group_id)
        assert shard is not None
        return self.shards.waiting(shard, answer_if_dropped)

    def run_effects(self, group: Group) -> None:
        """Carry out a group's effects: respond, store, and set its timer."""
        shard = self.shards.find(group.group_id)
        if shard is not None:
            if shard.groups.get(group.group_id) is group:
                shard.collect_effects(group)
            self.shards.run_effects(shard)

    async def remove_members(self, group_id: str, identities: list[tuple[str, str | None]]) -> list[int]:
        """Remove members of either protocol, each by its member id, its instance id or both.

        Returns an error code for each. Raises errors that apply to the whole group.
        """
        group = self.group_of_members(group_id)
        if isinstance(group, ClassicGroup):
            codes = group.leave(identities, self.now_ms())
            self.run_effects(group)
            return codes

        if not isinstance(group, ConsumerGroup):
            return [ErrorCode.UNKNOWN_MEMBER_ID] * len(identities)
        to = self.waiting(group_id, NotCoordinator("this node no longer coordinates the group"))
        classic_requests.leave(group, identities, to, self.now_ms())
        self.run_effects(group)

        outcome: list[int] | KafkaError = await to.wait()
        if isinstance(outcome, KafkaError):
            raise outcome
        return outcome

    def check_commit(
        self,
        group: Group,
        member_id: str,
        instance_id: str | None,
        generation: int,
        offsets: Iterable[tuple[TopicPartition, CommittedOffset]],
        *,
        is_transactional: bool = False,
    ) -> None:
        """Raise a KafkaError unless the member may commit these offsets.

        A transaction may commit while the leader assigns partitions, but never for another member's partition.
        """
        try:
            if isinstance(group, ConsumerGroup):
                partitions = [(offset.topic_id, index) for (_, index), offset in offsets]
                group.check_commit(member_id, instance_id, generation, self.now_ms(), partitions)
                if is_transactional:
                    group.check_owner(member_id, partitions)
            else:
                group.check_commit(member_id, instance_id, generation, self.now_ms())
        except RebalanceInProgress:
            if not is_transactional:
                raise
        finally:
            self.run_effects(group)

    def append_marker(self, partition: Partition, marker: Marker, done: Acknowledged) -> None:
        """End a transaction in a partition of ``__consumer_offsets``. Its offsets apply before ``done`` is called."""
        self.committed.end_transaction(partition.index, marker, done)

    async def delete(self, group_id: str) -> None:
        """Forget a group and its offsets, even if members may be about to join.

        Raises GroupIdNotFound, NonEmptyGroup, and the errors of `group`.
        """
        group = self.group(group_id)
        if group is None:
            raise GroupIdNotFound(f"there is no group {group_id}")
        if isinstance(group, ShareGroup):
            await self.shares.delete(group_id)
        elif group.has_members:
            raise NonEmptyGroup(f"group {group_id} has members")
        else:
            await self.committed.remove_group(group_id)

    async def expire_offsets(self) -> None:
        """Remove the offsets that have expired, and groups without members that have none left (KIP-211)."""
        minutes = self._settings.offsets_retention_minutes
        if minutes is None and self._settings.has_kafkas_expiry:
            minutes = IDLE_MS // MS_PER_MINUTE

        self.shards.log_clock_jump()
        await self.committed.expire(FOREVER if minutes is None else minutes * MS_PER_MINUTE, self._clock.now_ms)
        if minutes is None:
            await self.committed.make_room(self._limits.memory, self._clock.now_ms())

    async def store_silent_members(self) -> None:
        """Store the deadlines of members with overdue heartbeats, for the next coordinator."""
        for shard in self.shards.loaded:
            await self._slicer.run(shard.silent.check(self.now_ms()))
            self.shards.run_effects(shard)

    async def leader_for(self, group_id: str) -> int:
        """The node that coordinates a group. Creates the topic if needed. Raises CoordinatorNotAvailable."""
        return await self.shards.log.leader_for(group_id)

    def _new_shard(self, index: int) -> GroupShard:
        return GroupShard(index, self.rules, self._limits, self._count_rebalance, self.now_ms())

    def _loaded(self, shard: GroupShard) -> None:
        self._sweep([shard])

    def _sweep(self, shards: list[GroupShard]) -> None:
        self.committed.sweep(shards)
        self.shares.sweep(shards)

    def _count_rebalance(self) -> None:
        self.rebalances += 1

    def read_limits(self) -> None:
        """Give the groups the present values of their settings."""
        settings = self._settings
        self._limits.min_session_ms = settings.group_min_session_timeout_ms
        self._limits.max_session_ms = settings.group_max_session_timeout_ms
        self._limits.initial_delay_ms = settings.group_initial_rebalance_delay_ms
        self._limits.max_size = settings.group_max_size
        self._limits.max_record_bytes = settings.message_max_bytes

    def _follow(self, change: MetadataChange) -> None:
        command = change.command
        if change.affects_everything or isinstance(command, SetConfigs):
            self.read_limits()
            self.rules.read_settings()

        if isinstance(command, CreateTopic | CreatePartitions | DeleteTopic | HideTopic | RestoreTopic):
            self.rules.topics.add(former_name(change.result_as(TopicImage).name))
        elif isinstance(command, SetConfigs) and any(config.name == TAKES_DEAD_LETTERS for config in command.configs):
            self.rules.topics.add(command.name)
        elif change.affects_everything or isinstance(command, ChangeAcls):  # patterns may find other topics now
            self.rules.topics.add_unknown()

        self.shards.follow(change)
        if isinstance(command, CreateTopic):
            for shard in self.shards.loaded:
                for group in map(shard.groups.get, shard.silent.with_members):
                    if isinstance(group, ShareGroup):
                        group.topic_created(command.name, command.topic_id)

        if change.affects_everything or isinstance(command, DeleteTopic | HideTopic | RestoreTopic):
            self._sweep(self.shards.loaded)

"""A group with the protocol of KIP-848, in which each partition has one owner. It has no I/O and no clock.

Its requests are in ``consumer_requests`` and ``classic_requests``. ``assigned/rounds.py`` runs them.
"""

from collections.abc import Callable, Iterable
from enum import Enum
from typing import Protocol

from walrusmq.broker.coordination.effects import Reply
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.assigned.assigned_group import AssignedGroup
from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember, MemberProgress
from walrusmq.broker.groups.assigned.consumer_records import epoch_record, member_records
from walrusmq.broker.groups.assigned.consumer_rules import ConsumerRules
from walrusmq.broker.groups.assigned.reconciliation import Owned, check_commit_epoch, reconcile_member, wrong_epoch
from walrusmq.broker.groups.assigned.targets import FIRST_EPOCH, Plan
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.classic.generations import TOO_LARGE
from walrusmq.broker.groups.consumer import migration
from walrusmq.broker.groups.members import CONSUMER_PROTOCOL_TYPE, GroupLimits
from walrusmq.broker.groups.offsets import group_record
from walrusmq.protocol.errors import (
    KafkaError,
    RebalanceInProgress,
    StaleMemberEpoch,
)
from walrusmq.protocol.messages.group_records import GroupMetadataValue
from walrusmq.runtime.timing.time_slicer import Steps

#: How long a live client may wait before it connects again: librdkafka's ``reconnect.backoff.max.ms``. The Java client
#: reconnects sooner.
RECONNECT_MS = 10_000


class Connection(Protocol):
    """The client connection on which a heartbeat arrived."""

    @property
    def is_closing(self) -> bool: ...


class ConsumerGroupState(Enum):
    """A group's state. The values are Kafka's names."""

    EMPTY = "Empty"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"
    STABLE = "Stable"


class ConsumerGroup(AssignedGroup):
    """One group. It may have members with the classic protocol, and may come from a classic group or become one."""

    group_type = "consumer"
    protocol_type = CONSUMER_PROTOCOL_TYPE

    def __init__(
        self,
        group_id: str,
        limits: GroupLimits,
        rules: ConsumerRules,
        owner: str,
        give_way: Callable[[AssignedGroup, ClassicGroup | None], None],
        rebalanced: Callable[[], None],
        predecessor: ClassicGroup | None = None,
    ) -> None:
        """Create an empty group, as `AssignedGroup` does.

        ``predecessor`` is the classic group that had this id. The first request must call `upgrade` to convert its
        members. If that request fails, the predecessor is restored.
        """
        super().__init__(group_id, limits, rules, owner, give_way, rebalanced)
        self.connections: dict[str, Connection | None] = {}
        """The connection of each member's last heartbeat. There is no entry before its first heartbeat to this node."""
        self._predecessor = predecessor
        self._successor: GroupMetadataValue | None = None
        """The classic group that is being stored to replace this group during a downgrade."""
        self._may_downgrade = rules.may_downgrade

    @property
    def state(self) -> ConsumerGroupState:
        """How far the members are on the way to their targets."""
        plan = self.planner.plan
        if not self.members:
            return ConsumerGroupState.EMPTY
        if plan.epoch > plan.target.epoch:
            return ConsumerGroupState.ASSIGNING
        is_stable = self.members.settled[plan.epoch] == len(self.members)
        return ConsumerGroupState.STABLE if is_stable else ConsumerGroupState.RECONCILING

    def retire(self) -> None:
        """End the group: fail the waiting requests, and give back its memory."""
        super().retire()
        self._retire_predecessor(self._gone_error())

    def check_commit(
        self,
        member_id: str,
        instance_id: str | None,
        generation: int,
        now_ms: int,
        partitions: Iterable[PartitionId] = (),
    ) -> None:
        """Raise a KafkaError unless the member may commit offsets for all these partitions."""
        if self._predecessor is not None:
            self._predecessor.check_commit(member_id, instance_id, generation, now_ms)
        elif generation >= 0 or self.members:
            check_commit_epoch(self.members.require_member(member_id, None), generation, partitions)

    def check_owner(self, member_id: str, partitions: Iterable[PartitionId]) -> None:
        """Raise StaleMemberEpoch if another member has one of these partitions, and so may process the same records."""
        if (member := self.members.get(member_id)) is not None:
            for partition in partitions:
                if (
                    partition in self.members.held
                    and partition not in member.assigned
                    and partition not in member.revoking
                ):
                    raise StaleMemberEpoch(f"another member has partition {partition[1]}")

    def check_fetch(self, member_id: str | None, epoch: int) -> None:
        """Raise a KafkaError if an OffsetFetch request names a member, but not with its current epoch."""
        if member_id is not None or epoch >= 0:
            member = self.members.require_member(member_id or "", None)
            if epoch != member.epoch:
                raise wrong_epoch(member, epoch)

    def subscribed_topics(self) -> set[str] | None:
        """The topics that its members subscribe to. None until it is known what their patterns match."""
        matches = [self.planner.resolver.matches(pattern) for pattern in self.members.patterns]
        if self._predecessor is not None or None in matches:
            return None
        names = {member.subscription.names for member in self.members.values()}
        return set().union(*names, *filter(None, matches))

    def topics_in_use(self) -> set[str] | None:
        """The topics whose offsets must not expire at present. None means all topics."""
        return self.subscribed_topics()

    def upgrade(self) -> Steps[None]:
        """Take over the members of the classic group that had this id, if any. Raises GroupIdNotFound."""
        if self._predecessor is not None and self._predecessor.members:
            yield from migration.upgrade(self._predecessor, self.members, self.rules.image)
            yield from self._start_from_members(max(self._predecessor.generation, FIRST_EPOCH), 0)

    def reconcile(self, member: ConsumerMember, known_epoch: int, owned: Owned) -> Steps[ConsumerMember]:
        """Move a member towards its target, and extend its session. Returns the updated member."""
        yield from self.catch_up()
        moved = yield from reconcile_member(member, known_epoch, owned, self.planner.plan.target, self.members.held)
        if moved is not member:
            self.members.put(moved)
            self.release(moved)
        if moved.progress is MemberProgress.REVOKING:
            self.set_rebalance_deadline(moved)
        self.touch(moved, self.now_ms)
        return moved

    def changes(self) -> Steps[list[StateRecord]]:
        """The records that store this round's changes."""
        members = self.members
        is_classic = members.classic_count == len(members)
        if is_classic and self._stored is None:
            return []

        fits = is_classic and 0 < len(members) <= self._limits.max_size
        # Downgrade only if all members have the same epoch, which becomes the classic group's generation. A member with
        # another epoch would be told that it has lost its partitions.
        if fits and members.before and self._may_downgrade and len({member.epoch for member in members.values()}) == 1:
            return (yield from self._downgrade())

        yield from self._shorten_replaced_sessions()
        records = yield from super().changes()
        return records if self._predecessor is None else [*self._predecessor.tombstones(), *records]

    def commit_changes(self, now_ms: int | None) -> None:
        """Confirm this round's changes, now that they are stored. ``now_ms`` is None if nothing had to be written."""
        if self._successor is not None:
            self._report_causes()
            self._give_way(self, ClassicGroup.from_stored(self.group_id, self._successor, self._limits, now_ms or 0))
            return
        if self._predecessor is not None and now_ms is not None:
            self._retire_predecessor(RebalanceInProgress(f"group {self.group_id} has become a consumer group"))
        super().commit_changes(now_ms)

    def roll_back(self, error: KafkaError, now_ms: int) -> None:
        """Roll back this round's changes, because their write has failed."""
        if self._successor is not None and error.code in TOO_LARGE:
            self._may_downgrade = False
        self._successor = None
        super().roll_back(error, now_ms)

    def _epoch_record(self, plan: Plan | None) -> StateRecord:
        return epoch_record(self.group_id, plan, None if self.members else self.empty_since_ms)

    def _member_records(
        self, member_id: str, old: ConsumerMember | None, new: ConsumerMember | None
    ) -> Steps[list[StateRecord]]:
        return member_records(self.group_id, member_id, old, new)

    def _end_round(self, changed: list[str], now_ms: int | None) -> None:
        super()._end_round(changed, now_ms)
        for member_id in changed:
            if member_id not in self.members:
                self.connections.pop(member_id, None)

    def _shorten_replaced_sessions(self) -> Steps[None]:
        """Shorten the session of each member that seems replaced, leaving it just enough time to reconnect.

        librdkafka sends its request to leave at most once, so that request is lost while the coordinator moves or is
        down. A member seems replaced if it has no connection, and a newcomer has its client id and host. A static
        member means to come back, and a classic member has chosen its own timeout, so both keep their sessions.
        """
        members = self.members
        joined = {member_id for member_id, old in members.before.items() if old is None and member_id in members}
        programs = {(members[member_id].client_id, members[member_id].client_host) for member_id in joined}
        if not (programs and self.rules.takes_shortcuts):
            return

        deadline_ms = self.now_ms + RECONNECT_MS + self.rules.timing(self.group_id).heartbeat_interval_ms
        for member in members.values():
            connection = self.connections.get(member.member_id)
            if (
                (connection is None or connection.is_closing)
                and (member.client_id, member.client_host) in programs
                and member.member_id not in joined
                and member.instance_id is None
                and member.classic is None
            ):
                self.shorten_session(member.member_id, deadline_ms)
            yield

    def _downgrade(self) -> Steps[list[StateRecord]]:
        self._successor = yield from migration.downgrade(self.members, self.rules.image, self.now_ms)
        records = []
        for member_id, old in {**self.members, **self.members.before}.items():
            records += yield from member_records(self.group_id, member_id, old, None)
        return [*records, epoch_record(self.group_id, None), group_record(self.group_id, self._successor)]

    def _restore_predecessor(self) -> None:
        predecessor = self._predecessor
        self._predecessor = None
        self._give_way(self, predecessor)

    def _retire_predecessor(self, error: KafkaError) -> None:
        predecessor = self._predecessor
        self._predecessor = None
        if predecessor is not None:
            predecessor.retire(error)
            self._rounds.effects += [effect for effect in predecessor.pop_effects() if isinstance(effect, Reply)]

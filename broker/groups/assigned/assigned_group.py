"""The base class of consumer groups (KIP-848) and share groups (KIP-932), whose partitions the broker assigns.

It keeps the members, their deadlines, and the *target*: the assignment that the members are moving towards. The changes
of a request round (``rounds.py``) apply in memory at once, and are undone if they can't be stored. There is no I/O and
no clock here.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import replace

from walrusmq.broker.coordination.effects import Pause, Reply, Work, Write
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.assigned.consumer_members import (
    JOIN_EPOCH,
    STATIC_LEAVE_EPOCH,
    ConsumerMember,
    ConsumerRoster,
    MemberProgress,
)
from walrusmq.broker.groups.assigned.consumer_records import StoredGroup
from walrusmq.broker.groups.assigned.consumer_rules import GroupRules
from walrusmq.broker.groups.assigned.reconciliation import left_temporarily
from walrusmq.broker.groups.assigned.rounds import Request, Rounds
from walrusmq.broker.groups.assigned.targets import FIRST_EPOCH, UNKNOWN_TOPICS, Plan, Planner
from walrusmq.broker.groups.causes import Cause, Change
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.members import GroupLimits, MemberSession, bytes_of_group
from walrusmq.protocol.errors import (
    GroupMaxSizeReached,
    KafkaError,
    NotCoordinator,
    UnreleasedInstanceId,
)
from walrusmq.runtime.timing.time_slicer import Steps

#: The heartbeat interval after a change. In a stable group, the interval keeps doubling up to the configured value.
#: It must stay well above 100 ms. That long after getting a partition without an offset, librdkafka asks where to
#: start. If a rebalance interrupts that request, it later applies ``auto.offset.reset``, even to a revoked partition.
QUICK_INTERVAL_MS = 150
#: In a larger group than this, the quick interval grows with the square of the size: more members change at once, and
#: more are affected. At 47 members, it reaches Kafka's 5 s.
SMALL_GROUP_MEMBERS = 8
#: librdkafka uses the interval as the heartbeat's timeout. So it is at least this many times the node's present delay.
DELAYS_PER_INTERVAL = 4
#: A round spends this many steps on a new target, well under 100 ms. Any further computation runs in the background,
#: while the group uses its old target.
STEPS_PER_ROUND = 30_000
#: A round takes no more requests once the changed members use this much memory. Encoding their records takes a few
#: milliseconds.
BYTES_PER_ROUND = 300_000
#: The delay before retrying a member's removal that couldn't be stored.
RETRY_MS = 1000
#: What a consumer group needs beyond an empty classic group, with a margin over what Python 3.14 takes.
CONSUMER_GROUP_BYTES = 2000


class AssignedGroup(ABC):
    """One group. A request is a generator that is passed to `submit`, and only requests may change the members."""

    def __init__(
        self,
        group_id: str,
        limits: GroupLimits,
        rules: GroupRules,
        owner: str,
        give_way: Callable[[AssignedGroup, ClassicGroup | None], None],
        rebalanced: Callable[[], None],
    ) -> None:
        """Create an empty group.

        ``owner`` is the client address that is charged for its memory. The group calls ``give_way`` to have its shard
        remove it, or replace it with a classic group. It calls ``rebalanced`` after each completed rebalance.
        """
        self.group_id = group_id
        self.rules = rules
        self.members = ConsumerRoster(limits.memory)
        self.planner = Planner(self.members, rules.topics, rules.assignors)
        self.now_ms = 0
        self.empty_since_ms: int | None = None
        self.next_deadline_ms: int | None = None

        self._limits = limits
        self._owner = owner
        self._give_way = give_way
        self._rebalanced = rebalanced

        self._rounds = Rounds()
        self._stored: Plan | None = None
        """The plan when the last round ended. None until the group is stored."""
        self._storing = self.planner.plan
        self._update: Steps[None] | None = None
        self._steps_left = STEPS_PER_ROUND

        self._sessions: dict[str, int] = {}
        """Each member's session deadline, which its heartbeats extend."""
        self._duties: dict[str, int] = {}
        """The rebalance deadlines of the members that must revoke partitions, or send JoinGroup or SyncGroup."""
        self._causes: list[Change] = []
        """The causes of this round's changes. They are reported once those are stored."""
        self._is_expiring = False
        self._stable_epoch = self._counted_epoch = 0
        self._stable_since_ms = 0

        self._charged_bytes = 0
        self._charge()

    def restore(self, stored: StoredGroup, now_ms: int) -> Steps[None]:
        """Fill a newly created group with its stored state. The members' sessions start afresh."""
        self.now_ms = now_ms
        epoch = FIRST_EPOCH
        topics_hash = 0
        if stored.metadata is not None:
            epoch = stored.metadata.epoch
            topics_hash = stored.metadata.metadata_hash
            self.empty_since_ms = stored.metadata.empty_since_ms if stored.metadata.empty_since_ms >= 0 else None

        for member_id in stored.identities:
            member = yield from stored.member(member_id)
            self.members.restore(member)
            epoch = max(epoch, member.epoch)

        yield from self._start_from_members(epoch, topics_hash)
        self._stored = self.planner.plan
        self._counted_epoch = epoch

    @property
    def generation(self) -> int:
        """The group's epoch."""
        return self.planner.plan.epoch

    @property
    def has_members(self) -> bool:
        """Whether it has members, or may have some when the current round ends."""
        return bool(self.members) or self._rounds.is_busy

    @property
    def is_empty(self) -> bool:
        """Whether the group has no members, and none is about to join."""
        return not self.has_members

    def pop_effects(self) -> list[Reply | Write | Work]:
        """Return the effects since the last call, in order."""
        effects = self._rounds.effects
        self._rounds.effects = []
        return effects

    def submit(self, request: Request, now_ms: int) -> None:
        """Queue a request for the group's next round."""
        self.now_ms = now_ms
        self._rounds.add(request, self)

    def postpone(self, pause: Pause) -> None:
        """Extend the members' sessions, and their time to take part in a rebalance."""
        for member_id, deadline_ms, timeout_ms, _ in self.sessions():
            self._sessions[member_id] = pause.extend(deadline_ms, timeout_ms)
        for member_id, deadline_ms in self._duties.items():
            if (member := self.members.get(member_id)) is not None:
                self._duties[member_id] = pause.extend(deadline_ms, member.rebalance_timeout_ms)

    def tick(self, now_ms: int) -> None:
        """Remove the members whose deadlines have passed."""
        if self.next_deadline_ms is None or now_ms < self.next_deadline_ms:
            return
        self.next_deadline_ms = None
        if not self._is_expiring:
            self._is_expiring = True
            self.submit(Request(self._expire()), now_ms)

    def admit(self, joining: ConsumerMember) -> ConsumerMember:
        """Add a member. If it rejoins, or replaces a static member with its instance id, it keeps the old partitions.

        Raises UnreleasedInstanceId, GroupMaxSizeReached.
        """
        same_id = self.members.get(joining.member_id)
        old = self.members.static(joining.instance_id) or same_id
        if old is None or old.seat != joining.seat:
            if old is None and len(self.members) >= self.rules.max_size:
                raise GroupMaxSizeReached(f"group {self.group_id} has {len(self.members)} members, which is the limit")
            self._limits.memory.check(joining.client_host, joining.size_bytes)
            self.members.put(joining)
            self._raise_epoch(Cause.JOINED, joining)
            return joining

        # The classic protocol has no temporary leave for static members, so there the newest instance always wins.
        if old is not same_id and old.classic is None and joining.classic is None and old.epoch != STATIC_LEAVE_EPOCH:
            raise UnreleasedInstanceId(f"member {old.member_id} still has the instance id {old.instance_id}")

        position = (
            old
            if old is same_id and old.epoch != STATIC_LEAVE_EPOCH
            else replace(left_temporarily(old), epoch=JOIN_EPOCH)
        )
        member = replace(
            joining,
            epoch=position.epoch,
            previous_epoch=position.previous_epoch,
            progress=position.progress,
            assigned=position.assigned,
            revoking=position.revoking,
        )
        self.change(old, member)
        return member

    def change(self, old: ConsumerMember, new: ConsumerMember) -> None:
        """Replace a member with its updated version, or with its new static instance. Raises GroupMaxSizeReached."""
        wants_other_target = (old.subscription, old.assignor) != (new.subscription, new.assignor)
        more_bytes = new.size_bytes - (old.size_bytes if old.client_host == new.client_host else 0)
        if more_bytes > 0 or wants_other_target:
            self._limits.memory.check(new.client_host, max(more_bytes, 0))
        if new.member_id != old.member_id:
            if new.member_id in self.members:
                self.remove(new.member_id)
            self.members.remove(old.member_id)
        self.members.put(new)
        if wants_other_target:
            self._raise_epoch(Cause.NEW_SUBSCRIPTION, new)

    def remove(self, member_id: str, cause: Cause | None = Cause.LEFT) -> None:
        """Remove a member. The others get its partitions. Without a ``cause``, this isn't reported."""
        member = self.members[member_id]
        self.members.remove(member_id)
        self._raise_epoch(cause, member)

    def _raise_epoch(self, cause: Cause | None, member: ConsumerMember) -> None:
        self.planner.raise_epoch()
        if cause is not None:
            self._causes.append(Change(self.group_id, cause, member, len(self.members)))

    def _report_causes(self) -> None:
        causes = self._causes
        self._causes = []
        for change in causes:
            self._limits.report(change)

    def catch_up(self) -> Steps[None]:
        """Bring the target up to date, if that is quick. If not, the work continues between the rounds."""
        if self._update is not None or not self.planner.is_outdated:
            return
        update = self._update = self._updating()
        for _ in update:
            yield
            self._steps_left -= 1
            if self._steps_left <= 0:
                self._rounds.effects.append(Work(self._continue(update)))
                return

    def touch(self, member: ConsumerMember, now_ms: int) -> None:
        """Extend a member's session."""
        timing = member.classic or self.rules.timing(self.group_id)
        self._sessions[member.member_id] = self._arm(now_ms + timing.session_timeout_ms)

    def sessions(self) -> Iterator[MemberSession]:
        """The running sessions."""
        timeout_ms, interval_ms = self.rules.timing(self.group_id)
        for member in list(self.members.values()):
            if (deadline_ms := self._sessions.get(member.member_id)) is None:
                continue
            if member.classic is None:
                yield MemberSession(member.member_id, deadline_ms, timeout_ms, 2 * interval_ms)
            else:
                yield MemberSession.of_classic(member.member_id, deadline_ms, member.classic.session_timeout_ms)

    def shorten_session(self, member_id: str, deadline_ms: int) -> None:
        """Make a member's session expire by ``deadline_ms``, unless it sends a heartbeat first."""
        self._sessions[member_id] = self._arm(min(self._sessions[member_id], deadline_ms))

    def set_rebalance_deadline(self, member: ConsumerMember) -> None:
        """Start a member's rebalance timeout, unless it is running.

        The member is removed unless `release` is called before the timeout expires.
        """
        self._arm(self._duties.setdefault(member.member_id, self.now_ms + member.rebalance_timeout_ms))

    def release(self, member: ConsumerMember) -> None:
        """Cancel a member's rebalance deadline, because the member has done its part."""
        self._duties.pop(member.member_id, None)

    def heartbeat_interval_ms(self) -> int:
        """The time until a member's next heartbeat. It equals the time since the last rebalance, within bounds."""
        if self.generation != self._stable_epoch or not self._is_stable:
            self._stable_epoch = self.generation
            self._stable_since_ms = self.now_ms

        stable_ms = self.now_ms - self._stable_since_ms
        for_size_ms = QUICK_INTERVAL_MS * max(1, len(self.members) / SMALL_GROUP_MEMBERS) ** 2
        for_load_ms = DELAYS_PER_INTERVAL * self.rules.delay_s() * 1000

        configured_ms = self.rules.timing(self.group_id).heartbeat_interval_ms
        if not self.rules.takes_shortcuts:
            return configured_ms
        return min(round(max(stable_ms, for_size_ms, for_load_ms)), configured_ms)

    @property
    def has_room(self) -> bool:
        """Whether this round's batch can take the changes of another request."""
        return self._stored is not None and self.members.changed_bytes < BYTES_PER_ROUND

    def retire(self) -> None:
        """End the group: fail the waiting requests, and give back its memory."""
        self._rounds.end(self._gone_error())
        self.members.clear()
        self._limits.memory.give_back(self._owner, self._charged_bytes)
        self._update = self.next_deadline_ms = None

    def changes(self) -> Steps[list[StateRecord]]:
        """The records that store this round's changes."""
        yield from self.catch_up()
        members = self.members
        plan = self.planner.plan
        stored = self._stored
        self._storing = plan
        if not members and members.before:
            self.empty_since_ms = self.now_ms

        has_new_topics = (
            stored is not None
            and stored.epoch == stored.target.epoch
            and stored.topics_hash not in (plan.topics_hash, UNKNOWN_TOPICS)
        )
        if has_new_topics and members and not self._causes:
            self._causes.append(Change(self.group_id, Cause.NEW_TOPICS, None, len(members)))

        records = []
        if stored is None or (plan.epoch, plan.topics_hash) != (stored.epoch, stored.topics_hash):
            records.append(self._epoch_record(plan))
        for member_id, old in members.before.items():
            records += yield from self._member_records(member_id, old, members.get(member_id))
        return records

    def commit_changes(self, now_ms: int | None) -> None:
        """Confirm this round's changes, now that they are stored. ``now_ms`` is None if nothing had to be written."""
        if self._stored is None and now_ms is None:
            self._restore_predecessor()
            return
        changed = list(self.members.before)
        self._stored = self._storing
        self.members.keep_changes()
        self._report_causes()
        self._end_round(changed, now_ms)
        if self._counted_epoch != self.generation and self.members and self._is_stable:
            self._counted_epoch = self.generation
            self._rebalanced()

    def roll_back(self, error: KafkaError, now_ms: int) -> None:
        """Roll back this round's changes, because their write has failed."""
        if self._stored is None:
            self._restore_predecessor()
            return

        changed = list(self.members.before)
        self.members.undo_changes()
        self._causes = []
        self.planner.restore(self._stored)
        self._update = None
        self._end_round(changed, now_ms)

        for member in filter(None, map(self.members.get, changed)):
            if member.progress is MemberProgress.REVOKING:
                self.set_rebalance_deadline(member)
            elif member.classic is None:
                self.release(member)
            for deadlines in (self._sessions, self._duties):
                if member.member_id in deadlines:
                    deadlines[member.member_id] = self._arm(max(deadlines[member.member_id], now_ms + RETRY_MS))

    def tombstones(self) -> list[StateRecord]:
        """The records that delete the group, but not its offsets."""
        return [self._epoch_record(None)]

    @abstractmethod
    def _epoch_record(self, plan: Plan | None) -> StateRecord:
        """The record of the group's epoch. Without a plan, it deletes the group."""

    @abstractmethod
    def _member_records(
        self, member_id: str, old: ConsumerMember | None, new: ConsumerMember | None
    ) -> Steps[list[StateRecord]]:
        """The records that change a stored member from ``old`` to ``new``. None means that the member is absent."""

    @property
    def _is_stable(self) -> bool:
        """Whether all members have reached their targets, apart from static members that have left temporarily."""
        settled = self.members.settled
        return settled[self.generation] + settled[STATIC_LEAVE_EPOCH] == len(self.members)

    def _start_from_members(self, epoch: int, topics_hash: int) -> Steps[None]:
        for member in self.members.values():
            self.touch(member, self.now_ms)
            if member.progress is MemberProgress.REVOKING:
                self.set_rebalance_deadline(member)
            yield
        yield from self.planner.start_from_members(epoch, topics_hash)
        self._charge()

    def _end_round(self, changed: list[str], now_ms: int | None) -> None:
        self.now_ms = now_ms or self.now_ms
        self._steps_left = STEPS_PER_ROUND
        for member_id in changed:
            if member_id not in self.members:
                self._sessions.pop(member_id, None)
                self._duties.pop(member_id, None)

    def _expire(self) -> Steps[None]:
        self._is_expiring = False
        for member_id in list(self.members):
            deadline_ms = self._sessions[member_id]
            deadline_ms = min(deadline_ms, self._duties.get(member_id, deadline_ms))
            if deadline_ms <= self.now_ms and self.has_room:
                is_silent = self._sessions[member_id] <= self.now_ms
                self.remove(member_id, Cause.SESSION_EXPIRED if is_silent else Cause.MISSED_REBALANCE)
            else:
                self._arm(deadline_ms)
            yield

    def _arm(self, deadline_ms: int) -> int:
        if self.next_deadline_ms is None or deadline_ms < self.next_deadline_ms:
            self.next_deadline_ms = deadline_ms
        return deadline_ms

    def _updating(self) -> Steps[None]:
        yield from self.planner.update()
        self._update = None
        self._charge()

    def _continue(self, update: Steps[None]) -> Steps[None]:
        while self._update is update and next(update, False) is None:
            yield

    def _charge(self) -> None:
        """Charge the group's creator for the memory that belongs to no member."""
        size_bytes = bytes_of_group(self.group_id) + CONSUMER_GROUP_BYTES + self.planner.size_bytes
        self._limits.memory.reserve(self._owner, size_bytes)
        self._limits.memory.give_back(self._owner, self._charged_bytes)
        self._charged_bytes = size_bytes

    def _restore_predecessor(self) -> None:
        """Remove this group from its shard, because its first round stored nothing."""
        self._give_way(self, None)

    def _gone_error(self) -> KafkaError:
        return NotCoordinator(f"group {self.group_id} is gone, or has changed its type")

"""How a classic group gets from one generation to the next: its rebalances, sessions and deadlines. No I/O."""

from collections.abc import Iterator, Mapping

from walrusmq.broker.coordination.effects import Pause
from walrusmq.broker.groups.causes import Cause, Change
from walrusmq.broker.groups.classic.group_messages import (
    Effect,
    PendingResponses,
)
from walrusmq.broker.groups.members import (
    ClassicMember,
    GroupLimits,
    GroupState,
    MemberSession,
    PendingMembers,
    Roster,
    bytes_of_group,
)
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    ErrorCode,
    GroupMaxSizeReached,
    KafkaError,
    RebalanceInProgress,
    UnknownMemberId,
)

TOO_LARGE = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
_WITH_ASSIGNMENTS = (GroupState.COMPLETING_REBALANCE, GroupState.STABLE)


class Generations:
    """The base class of `ClassicGroup`. It has the group's state, and runs its rebalances and timeouts.

    Every deadline is a time in ms on the clock that the caller's ``now_ms`` comes from.
    """

    def __init__(self, group_id: str, limits: GroupLimits, now_ms: int, owner: str = "") -> None:
        """``owner`` is the address of the client that created the group. It is empty for a loaded group."""
        self.group_id = group_id
        self.state = GroupState.EMPTY
        self.protocol_type: str | None = None
        self.generation = 0
        self.protocol: str | None = None
        self.leader: str | None = None
        self.members = Roster(limits.memory)
        self.empty_since_ms: int | None = now_ms
        """When the group became empty, or None if unknown. Meaningless while it has members."""
        self.next_deadline_ms: int | None = None
        """The earliest time at which ``tick`` has work to do."""

        self._limits = limits
        self._owner = owner
        limits.memory.reserve(owner, bytes_of_group(group_id))

        self._answers = PendingResponses()
        self._pending = PendingMembers(limits.memory)
        self._missing_syncs: set[str] = set()
        self._assignments: dict[str, bytes] | None = None

        self._join_deadline_ms: int | None = None
        self._sync_deadline_ms: int | None = None
        self._is_initial = False
        self._initial_delay_left_ms = 0
        self._joined_during_delay = False
        self._has_lost_members = False
        """Whether members have left since this generation began."""

    @property
    def has_members(self) -> bool:
        """Whether the group is in any state but Empty."""
        return self.state is not GroupState.EMPTY

    @property
    def is_empty(self) -> bool:
        """Whether the group has no members, and none is about to join."""
        return not self.members and not self._pending

    @property
    def pending_member_ids(self) -> list[str]:
        """The ids that were handed out, and that nobody has joined with yet."""
        return list(self._pending)

    def pop_effects(self) -> list[Effect]:
        """Return the effects since the last call, in order."""
        return self._answers.pop_effects()

    def postpone(self, pause: Pause) -> None:
        """Extend the members' sessions, and their time to take part in a rebalance."""
        self._pending.postpone(pause)
        for member in self.members.values():
            member.deadline_ms = pause.extend(member.deadline_ms, member.session_timeout_ms)
        timeout_ms = self.members.rebalance_timeout_ms()
        if self._sync_deadline_ms is not None:
            self._sync_deadline_ms = pause.extend(self._sync_deadline_ms, timeout_ms)
        if self._join_deadline_ms is not None and not self._is_initial:  # the initial delay removes nobody
            self._join_deadline_ms = pause.extend(self._join_deadline_ms, timeout_ms)

    def tick(self, now_ms: int) -> None:
        """Handle expired deadlines."""
        if self.next_deadline_ms is None or now_ms < self.next_deadline_ms or self.state is GroupState.DEAD:
            return

        self._end_sessions(now_ms)
        if self._sync_deadline_ms is not None and now_ms >= self._sync_deadline_ms:
            self._sync_timed_out(now_ms)
        if self._join_deadline_ms is not None and now_ms >= self._join_deadline_ms:
            self._join_timed_out(now_ms)

        deadlines = [
            *self._pending.deadlines_ms(),
            *(member.deadline_ms for member in self.members.values() if self._has_session(member)),
        ]
        deadlines += [due for due in (self._join_deadline_ms, self._sync_deadline_ms) if due is not None]
        self.next_deadline_ms = min(deadlines, default=None)

    def sessions(self) -> Iterator[MemberSession]:
        """The running sessions of the members that have completed a join."""
        for member in list(self.members.values()):
            if not member.is_new and self._has_session(member):
                yield MemberSession.of_classic(member.member_id, member.deadline_ms, member.session_timeout_ms)

    def shorten_session(self, member_id: str, deadline_ms: int) -> None:
        """Make a member's session expire by ``deadline_ms``, unless it sends a heartbeat first."""
        member = self.members[member_id]
        self._set_deadline(member, min(member.deadline_ms, deadline_ms))

    def rebalance(self, now_ms: int) -> None:
        """Make all members rejoin, as if one had changed its subscription."""
        self._check_alive()
        if self.state in _WITH_ASSIGNMENTS:
            self._prepare_rebalance(now_ms)

    def remove_all(self, now_ms: int) -> None:
        """Remove all members, and those that are about to join. The group is then empty.

        Those that wait for a response keep their ids, and send JoinGroup again: see ``removed_members.py``.
        """
        self._check_alive()
        for member_id in list(self._answers.joins):
            self._answers.fail_join(member_id, CoordinatorLoadInProgress(f"group {self.group_id} is being reset"))
        self._fail_all_syncs(RebalanceInProgress(f"group {self.group_id} is being reset"), now_ms)
        self._pending.clear()
        for member_id in list(self.members):
            self._remove(member_id, UnknownMemberId("the group has been reset"), None)
        self._is_initial = False
        self._continue_rebalance(now_ms)

    def _start_or_continue_rebalance(self, now_ms: int) -> None:
        if self.state is GroupState.PREPARING_REBALANCE:
            self._complete_join_if_all_joined(now_ms)
        else:
            self._prepare_rebalance(now_ms)

    def _continue_rebalance(self, now_ms: int) -> None:
        """Start a rebalance after members have left, or continue one that was waiting for them."""
        if self.state in _WITH_ASSIGNMENTS and self._has_lost_members:
            self._prepare_rebalance(now_ms)
        elif self.state is GroupState.PREPARING_REBALANCE:
            self._complete_join_if_all_joined(now_ms)

    def _prepare_rebalance(self, now_ms: int) -> None:
        self._fail_all_syncs(RebalanceInProgress(f"group {self.group_id} is rebalancing"), now_ms)
        if self.state is GroupState.COMPLETING_REBALANCE:
            self.members.assign({})
        self._assignments = None
        self._missing_syncs.clear()
        self._sync_deadline_ms = None

        was_empty = self.state is GroupState.EMPTY
        self.state = GroupState.PREPARING_REBALANCE
        timeout_ms = self.members.rebalance_timeout_ms()
        if was_empty and self._limits.initial_delay_ms > 0:
            delay_ms = self._limits.initial_delay_ms
            self._is_initial = True
            self._joined_during_delay = False
            self._initial_delay_left_ms = max(timeout_ms - delay_ms, 0)
            self._set_join_deadline(now_ms + delay_ms)
        elif was_empty:
            self._complete_join(now_ms)
        else:
            self._set_join_deadline(now_ms + timeout_ms)
            self._complete_join_if_all_joined(now_ms)

    def _complete_join_if_all_joined(self, now_ms: int) -> None:
        if not self._is_initial and not self._pending and len(self._answers.joins) == len(self.members):
            self._complete_join(now_ms)

    def _join_timed_out(self, now_ms: int) -> None:
        if self._is_initial and self._joined_during_delay and self._initial_delay_left_ms > 0:
            delay_ms = min(self._limits.initial_delay_ms, self._initial_delay_left_ms)
            self._initial_delay_left_ms -= delay_ms
            self._joined_during_delay = False
            self._set_join_deadline(now_ms + delay_ms)
        else:
            self._complete_join(now_ms)

    def _complete_join(self, now_ms: int) -> None:
        """Begin the next generation with the members that have rejoined, and static members that may come back."""
        self._is_initial = False
        late = [
            member
            for member in self.members.values()
            if member.member_id not in self._answers.joins and member.instance_id is None
        ]
        for member in late:
            self._remove(member.member_id, UnknownMemberId("the member didn't rejoin in time"), Cause.MISSED_REBALANCE)
        self._remove_largest({}, self.members.record_bytes({}) - self._limits.max_record_bytes)

        if self.members and not self._answers.joins:
            # only static members are left, and none has joined: wait until they do or their sessions end
            self._set_join_deadline(now_ms + self.members.rebalance_timeout_ms())
            return

        if self.members and self.leader not in self._answers.joins:
            self.leader = next(iter(self._answers.joins))
        self._begin_generation(now_ms)

    def _begin_generation(self, now_ms: int) -> None:
        self._join_deadline_ms = None
        self._has_lost_members = False
        self.generation += 1

        if not self.members:
            self.protocol = None
            self.state = GroupState.EMPTY
            self.empty_since_ms = now_ms
            self._answers.store(self, now_ms, None)
            return

        self.protocol = self.members.chosen_protocol(self.leader)
        self.state = GroupState.COMPLETING_REBALANCE
        self._missing_syncs = set(self.members)
        self._sync_deadline_ms = now_ms + self.members.rebalance_timeout_ms()
        self._arm(self._sync_deadline_ms)

        for member in self.members.values():
            to = self._answers.joins.pop(member.member_id, None)
            member.is_new = False
            self._touch(member, now_ms)
            if to is not None:
                self._answers.reply_join(self, to, member, member.member_id == self.leader)

    def _end_sync(self, error: KafkaError | None, now_ms: int) -> None:
        assignments = self._assignments
        self._assignments = None
        assert assignments is not None
        assert self.state is GroupState.COMPLETING_REBALANCE

        if error is not None:
            if error.code in TOO_LARGE:
                excess_bytes = self.members.record_bytes(assignments) - self._limits.max_record_bytes
                self._remove_largest(assignments, max(excess_bytes, 1))
            else:
                self._fail_all_syncs(error, now_ms)
                self._report(Cause.NOT_STORED, None)
            self._prepare_rebalance(now_ms)
            return

        self.state = GroupState.STABLE
        self.members.assign(assignments)
        for member in self.members.values():
            to = self._answers.syncs.pop(member.member_id, None)
            if to is not None:
                self._touch(member, now_ms)
                self._answers.reply_sync(self, to, member)

    def _sync_timed_out(self, now_ms: int) -> None:
        self._sync_deadline_ms = None
        for member_id in list(self._missing_syncs):
            self._remove(member_id, UnknownMemberId("the member didn't sync in time"), Cause.MISSED_REBALANCE)
        self._continue_rebalance(now_ms)

    def _check_alive(self) -> None:
        if self.state is GroupState.DEAD:
            raise CoordinatorNotAvailable(f"group {self.group_id} is gone")

    def _add(self, member: ClassicMember) -> None:
        if self.leader is None:
            self.leader = member.member_id
        self.members.add(member)

    def _report(self, cause: Cause, member: ClassicMember | None) -> None:
        self._limits.report(Change(self.group_id, cause, member, len(self.members)))

    def _remove(self, member_id: str, error: KafkaError, cause: Cause | None) -> None:
        """Remove a member, and fail its waiting requests with this error."""
        self._answers.dismiss(member_id, error)
        member = self.members[member_id]
        self.members.remove(member_id)
        if cause is not None:
            self._report(cause, member)
        self._missing_syncs.discard(member_id)
        self._has_lost_members = True
        if self.leader == member_id:
            self.leader = next(iter(self.members), None)

    def _remove_largest(self, assignments: Mapping[str, bytes], excess_bytes: int) -> None:
        """Remove the largest members to save ``excess_bytes``, so that the group isn't too large to store."""
        if excess_bytes <= 0:
            return

        for member_id in self.members.largest(assignments, excess_bytes):
            self._remove(
                member_id, GroupMaxSizeReached(f"group {self.group_id} is too large to be stored"), Cause.TOO_LARGE
            )

    def _end_sessions(self, now_ms: int) -> None:
        self._pending.end(now_ms)
        ended = [m for m in self.members.values() if self._has_session(m) and now_ms >= m.deadline_ms]
        for member in ended:
            self._remove(member.member_id, UnknownMemberId("the member's session has expired"), Cause.SESSION_EXPIRED)
        self._continue_rebalance(now_ms)

    def _has_session(self, member: ClassicMember) -> bool:
        """Whether the member's session can end. It can't while the member waits for our answer."""
        return member.is_new or not self._answers.are_awaited_by(member.member_id)

    def _touch(self, member: ClassicMember, now_ms: int) -> None:
        self._set_deadline(member, now_ms + member.session_timeout_ms)

    def _set_deadline(self, member: ClassicMember, deadline_ms: int) -> None:
        member.deadline_ms = deadline_ms
        self._arm(deadline_ms)

    def _set_join_deadline(self, deadline_ms: int) -> None:
        self._join_deadline_ms = deadline_ms
        self._arm(deadline_ms)

    def _arm(self, deadline_ms: int) -> None:
        if self.next_deadline_ms is None or deadline_ms < self.next_deadline_ms:
            self.next_deadline_ms = deadline_ms

    def _fail_all_syncs(self, error: KafkaError, now_ms: int) -> None:
        """Fail all waiting SyncGroup requests, and resume those members' suspended sessions."""
        for member_id in list(self._answers.syncs):
            self._answers.fail_sync(member_id, error)
            self._touch(self.members[member_id], now_ms)

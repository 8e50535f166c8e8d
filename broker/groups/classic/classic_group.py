"""The state machine of a classic-protocol group: its members and generations.

It has no I/O: messages and the time go in, answers and state to store come out of ``pop_effects``. The rules are those
of Kafka's coordinator, with static members (KIP-345), member ids that are issued before the join (KIP-394) and checks
of protocol type and name (KIP-559).
"""

from dataclasses import dataclass

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.causes import Cause
from walrusmq.broker.groups.classic.generations import Generations
from walrusmq.broker.groups.classic.group_messages import (
    joining_member,
    stored_member,
)
from walrusmq.broker.groups.members import (
    CONSUMER_PROTOCOL_TYPE,
    NEW_MEMBER_TIMEOUT_MS,
    ClassicMember,
    GroupLimits,
    GroupState,
    bytes_of_group,
    check_names,
    topics_of,
)
from walrusmq.broker.groups.offsets import group_record
from walrusmq.protocol.errors import (
    FencedInstanceId,
    GroupMaxSizeReached,
    IllegalGeneration,
    InconsistentGroupProtocol,
    InvalidRequest,
    KafkaError,
    MemberIdRequired,
    NotCoordinator,
    RebalanceInProgress,
    UnknownMemberId,
)
from walrusmq.protocol.messages.group_records import GroupMetadataValue
from walrusmq.protocol.messages.join_group import JoinGroupRequest
from walrusmq.protocol.messages.sync_group import SyncGroupRequest


@dataclass(slots=True)
class _Takeover:
    """The replacement of a static member by its new instance, while it is being stored. It is undone if that fails."""

    generation: int
    member_id: str
    leader_before: str | None
    old: ClassicMember
    can_skip_assignment: bool


def _topics(member: ClassicMember) -> set[str]:
    return set(topics_of(member.protocols[0][1]) or ())


class ClassicGroup(Generations):
    """One group. It checks each request, and starts or continues the rebalance that follows from it."""

    group_type = "classic"

    def __init__(self, group_id: str, limits: GroupLimits, now_ms: int, owner: str = "") -> None:
        super().__init__(group_id, limits, now_ms, owner)
        self._takeovers: list[_Takeover] = []

    @classmethod
    def from_stored(cls, group_id: str, value: GroupMetadataValue, limits: GroupLimits, now_ms: int) -> ClassicGroup:
        """Restore a stored group. Its members' sessions restart."""
        group = cls(group_id, limits, now_ms)
        group.generation = value.generation
        group.protocol_type = value.protocol_type or None
        has_timestamp = value.current_state_timestamp >= 0
        group.empty_since_ms = value.current_state_timestamp if has_timestamp else None

        for stored in value.members:
            member = stored_member(stored, value.protocol)
            group._add(member)
            group._set_deadline(member, now_ms + member.session_timeout_ms)

        if group.members:
            group.state = GroupState.STABLE
            group.protocol = value.protocol
            group.leader = value.leader or group.leader
            if len(group.members) > limits.max_size or not value.leader:  # a former consumer group has no leader
                group._prepare_rebalance(now_ms)
        return group

    @property
    def is_storing(self) -> bool:
        """Whether requests are waiting for the group's state to be written."""
        return self._assignments is not None or bool(self._takeovers)

    def join(
        self,
        request: JoinGroupRequest,
        member_id_if_new: str,
        needs_member_id: bool,
        client_id: str,
        client_host: str,
        to: object,
        now_ms: int,
        can_skip_assignment: bool = False,
    ) -> None:
        """Let a member join or rejoin. The response is queued as a `Reply` to ``to``, even if it is an error.

        ``needs_member_id`` is true for JoinGroup v4+, and ``can_skip_assignment`` for v9+ (KIP-814).
        """
        try:
            self._check_join(request, now_ms)
            joining = joining_member(request, client_id, client_host)
            check_names(joining)
            self.members.check_room(joining, request.member_id)

            if request.member_id:
                joining.member_id = request.member_id
                self._join_as_known(joining, to, now_ms)
            elif request.group_instance_id is not None:
                joining.member_id = member_id_if_new
                self._join_as_static(joining, to, now_ms, can_skip_assignment)
            elif needs_member_id:
                self._hand_out_id(member_id_if_new, joining, to, now_ms)
            else:
                joining.member_id = member_id_if_new
                self._join_as_new(joining, to, now_ms)
        except GroupMaxSizeReached as error:
            self._answers.refuse_join(to, "", error)
        except KafkaError as error:
            self._answers.refuse_join(to, request.member_id, error)

    def sync(self, request: SyncGroupRequest, to: object, now_ms: int) -> None:
        """Handle SyncGroup: store the leader's assignments, and give each member its part. The answer is a Reply."""
        try:
            self._check_sync(request)
        except KafkaError as error:
            self._answers.refuse_sync(to, error)
            return

        member_id = request.member_id
        self._missing_syncs.discard(member_id)
        if self.state is GroupState.STABLE:
            self._touch(self.members[member_id], now_ms)
            self._answers.reply_sync(self, to, self.members[member_id])
            return

        self._answers.await_sync(member_id, to)
        if member_id == self.leader and self._assignments is None:
            given = {assignment.member_id: assignment.assignment for assignment in request.assignments}
            self._assignments = {member: given.get(member, b"") for member in self.members}
            self._answers.store(self, now_ms, self._assignments)

    def heartbeat(self, member_id: str, instance_id: str | None, generation: int, now_ms: int) -> None:
        """Extend a member's session. Raises RebalanceInProgress, or another error that the member must act on."""
        member = self._member_in_generation(member_id, instance_id, generation)
        self._touch(member, now_ms)
        if self.state is GroupState.PREPARING_REBALANCE:
            raise RebalanceInProgress(f"group {self.group_id} is rebalancing")

    def leave(self, identities: list[tuple[str, str | None]], now_ms: int) -> list[int]:
        """Remove members, each by its member id, its instance id or both; returns an error code for each."""
        self._check_alive()
        codes = []
        for member_id, instance_id in identities:
            try:
                self._leave_one(member_id, instance_id)
                codes.append(0)
            except KafkaError as error:
                codes.append(int(error.code))
        if 0 in codes:
            self._continue_rebalance(now_ms)
        return codes

    def check_commit(self, member_id: str, instance_id: str | None, generation: int, now_ms: int) -> None:
        """Check that a member may commit offsets, and extend its session. Raises a KafkaError if it may not."""
        self._check_alive()
        if generation < 0 and self.state is GroupState.EMPTY:
            return
        if generation < 0 and not member_id and instance_id is None:
            raise UnknownMemberId(f"group {self.group_id} has members: only they can commit")
        member = self._member_in_generation(member_id, instance_id, generation)
        if self.state is GroupState.COMPLETING_REBALANCE:
            raise RebalanceInProgress(f"group {self.group_id} is waiting for its leader's assignments")
        self._touch(member, now_ms)

    def stored(self, generation: int, error: KafkaError | None, now_ms: int) -> None:
        """Handle the outcome of a generation's oldest pending Store, and resume the work that waited for it."""
        if self._assignments is not None and generation == self.generation:
            self._end_sync(error, now_ms)
            return
        for takeover in self._takeovers:
            if takeover.generation == generation:
                self._takeovers.remove(takeover)
                self._end_takeover(takeover, error, now_ms)
                return

    def retire(self, error: KafkaError | None = None) -> None:
        """End the group: it was deleted, or its node no longer coordinates it. Fail the waiting requests."""
        error = error or NotCoordinator(f"group {self.group_id} is gone")
        for member_id in self.members:
            self._answers.fail(member_id, error)
        self.members.clear()
        self._pending.clear()
        self._limits.memory.give_back(self._owner, bytes_of_group(self.group_id))
        self._missing_syncs.clear()
        self._takeovers.clear()
        self._assignments = self.next_deadline_ms = self._join_deadline_ms = self._sync_deadline_ms = None
        self.leader = None
        self.state = GroupState.DEAD

    def subscribed_topics(self) -> set[str] | None:
        """The topics that the members of a consumer group subscribe to; None if they can't be read."""
        if self.protocol_type != CONSUMER_PROTOCOL_TYPE:
            return None
        return self.members.subscribed_topics(self.protocol)

    def topics_in_use(self) -> set[str] | None:
        """The topics whose offsets mustn't expire.

        None means all: the group is rebalancing, or its members aren't consumers.
        """
        if self.protocol_type is None or not self.has_members:
            return set()
        return self.subscribed_topics() if self.state is GroupState.STABLE else None

    def tombstones(self) -> list[StateRecord]:
        """The record that deletes the group."""
        return [group_record(self.group_id, None)]

    def _check_join(self, request: JoinGroupRequest, now_ms: int) -> None:
        self._check_alive()
        if not self._has_room(request.member_id):
            member = self.members.get(request.member_id)
            if member is not None:
                self._remove(member.member_id, GroupMaxSizeReached(f"group {self.group_id} is full"), Cause.TOO_LARGE)
                self._continue_rebalance(now_ms)
            raise GroupMaxSizeReached(f"group {self.group_id} has {self._limits.max_size} members, which is the limit")
        if max((len(protocol.metadata) for protocol in request.protocols), default=0) > self._limits.max_record_bytes:
            raise GroupMaxSizeReached(f"a member's metadata is limited to {self._limits.max_record_bytes} bytes")
        if not self._supports_protocols(request):
            raise InconsistentGroupProtocol(f"the member has no protocol that all members of {self.group_id} support")

    def _has_room(self, member_id: str) -> bool:
        if self.state is GroupState.EMPTY:
            return True
        if self.state is GroupState.PREPARING_REBALANCE:
            return member_id in self._answers.joins or len(self._answers.joins) < self._limits.max_size
        return member_id in self.members or len(self.members) < self._limits.max_size

    def _supports_protocols(self, request: JoinGroupRequest) -> bool:
        if not self.members:
            return bool(request.protocol_type and request.protocols)
        if request.protocol_type != self.protocol_type:
            return False
        return self.members.have_any_of(protocol.name for protocol in request.protocols)

    def _hand_out_id(self, member_id: str, joining: ClassicMember, to: object, now_ms: int) -> None:
        deadline_ms = now_ms + joining.session_timeout_ms
        self._pending.add(member_id, deadline_ms, joining.client_host, joining.session_timeout_ms)
        self._arm(deadline_ms)
        self._answers.refuse_join(to, member_id, MemberIdRequired("join again with this member id"))

    def _join_as_known(self, joining: ClassicMember, to: object, now_ms: int) -> None:
        member_id = joining.member_id
        if member_id in self._pending and joining.instance_id is None:
            self._join_as_new(joining, to, now_ms)
            return

        member = self._member(member_id, joining.instance_id)
        is_unchanged = member.protocols == joining.protocols
        if is_unchanged and (
            self.state is GroupState.COMPLETING_REBALANCE
            or (self.state is GroupState.STABLE and member_id != self.leader)
        ):
            # the last answer got lost, or the member only asks for the group's state
            self._touch(member, now_ms)
            self._answers.reply_join(self, to, member, member.member_id == self.leader)
            return

        if not is_unchanged and _topics(member) != _topics(joining):
            self._report(Cause.NEW_SUBSCRIPTION, member)
        elif self.state is not GroupState.PREPARING_REBALANCE:
            self._report(Cause.ASKED, member)

        self.members.update(member, joining)
        self._answers.await_join(member_id, to)
        self._start_or_continue_rebalance(now_ms)

    def _join_as_new(self, joining: ClassicMember, to: object, now_ms: int) -> None:
        self._pending.remove(joining.member_id)
        if self._is_initial:
            self._joined_during_delay = True
        if not self.members:
            self.protocol_type = joining.protocol_type
        self._add(joining)
        self._report(Cause.JOINED, joining)
        self._set_deadline(joining, now_ms + NEW_MEMBER_TIMEOUT_MS)
        self._answers.await_join(joining.member_id, to)
        self._start_or_continue_rebalance(now_ms)

    def _join_as_static(self, joining: ClassicMember, to: object, now_ms: int, can_skip_assignment: bool) -> None:
        assert joining.instance_id is not None
        old_id = self.members.id_of(joining.instance_id)
        if old_id is None:
            self._join_as_new(joining, to, now_ms)
            return

        leader_before = self.leader
        old = self._replace_static(old_id, joining)
        self._touch(joining, now_ms)
        self._answers.await_join(joining.member_id, to)

        if self.state is GroupState.STABLE and self.members.chosen_protocol(self.leader) == self.protocol:
            self._takeovers.append(
                _Takeover(self.generation, joining.member_id, leader_before, old, can_skip_assignment)
            )
            self._answers.store(self, now_ms, None)
            return

        self._report(Cause.JOINED, joining)
        self._start_or_continue_rebalance(now_ms)

    def _replace_static(self, old_id: str, new: ClassicMember) -> ClassicMember:
        """Replace a static member with its new instance. Fence the old one and return it."""
        assert new.instance_id is not None
        self._answers.fail(old_id, FencedInstanceId(f"a newer member has the instance id {new.instance_id}"))

        old = self.members[old_id]
        was_leader = self.leader == old_id
        new.assignment = old.assignment
        new.is_new = False
        self.members.replace(old_id, new)

        if was_leader:
            self.leader = new.member_id
        if old_id in self._missing_syncs:
            self._missing_syncs.remove(old_id)
            self._missing_syncs.add(new.member_id)
        return old

    def _end_takeover(self, takeover: _Takeover, error: KafkaError | None, now_ms: int) -> None:
        member = self.members.get(takeover.member_id)
        if member is None or self.state is not GroupState.STABLE or self.generation != takeover.generation:
            return  # a rebalance has begun meanwhile, and the member waits for its end like all the others

        if error is not None:
            self._answers.fail_join(takeover.member_id, error)
            self._replace_static(takeover.member_id, takeover.old)
            self._touch(takeover.old, now_ms)
            return

        to = self._answers.joins.pop(takeover.member_id, None)
        if to is None:
            return
        self._touch(member, now_ms)
        if takeover.can_skip_assignment:
            is_leader = member.member_id == self.leader
            self._answers.reply_join(self, to, member, is_leader, skip_assignment=is_leader)
        else:
            # If the member is the leader, naming its old id as the leader keeps it from computing a new assignment.
            self._answers.reply_join(self, to, member, False, leader=takeover.leader_before)

    def _member(self, member_id: str, instance_id: str | None) -> ClassicMember:
        self._check_alive()
        # A live reset makes members drop their ids while they are still listed. Being fenced would end them.
        if instance_id is not None and member_id:
            current = self.members.id_of(instance_id)
            if current is None:
                raise UnknownMemberId(f"group {self.group_id} has no member with instance id {instance_id}")
            if current != member_id:
                raise FencedInstanceId(f"a newer member of {self.group_id} has the instance id {instance_id}")
        member = self.members.get(member_id)
        if member is None:
            raise UnknownMemberId(f"group {self.group_id} has no member {member_id}")
        return member

    def _member_in_generation(self, member_id: str, instance_id: str | None, generation: int) -> ClassicMember:
        member = self._member(member_id, instance_id)
        if generation != self.generation:
            raise IllegalGeneration(f"generation {generation} isn't the current one, {self.generation}")
        return member

    def _check_sync(self, request: SyncGroupRequest) -> None:
        if len(request.assignments) > self._limits.max_size:
            raise InvalidRequest(f"a group has at most {self._limits.max_size} members to assign to")
        self._member_in_generation(request.member_id, request.group_instance_id, request.generation_id)

        if request.protocol_type is not None and request.protocol_type != self.protocol_type:
            raise InconsistentGroupProtocol(f"the group's protocol type is {self.protocol_type}")
        if request.protocol_name is not None and request.protocol_name != self.protocol:
            raise InconsistentGroupProtocol(f"the group's protocol is {self.protocol}")
        if self.state is GroupState.PREPARING_REBALANCE:
            raise RebalanceInProgress(f"group {self.group_id} is rebalancing")

        if request.member_id == self.leader and self.state is GroupState.COMPLETING_REBALANCE:
            given_bytes = sum(len(given.assignment) for given in request.assignments)
            self.members.check_assignments(self.leader, given_bytes)

    def _leave_one(self, member_id: str, instance_id: str | None) -> None:
        if not member_id:
            found = self.members.id_of(instance_id)
            if found is None:
                raise UnknownMemberId(f"group {self.group_id} has no member with instance id {instance_id}")
            member_id = found
        elif self._pending.remove(member_id):
            return
        else:
            self._member(member_id, instance_id)
        self._remove(member_id, UnknownMemberId("the member has left"), Cause.LEFT)

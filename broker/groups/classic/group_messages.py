"""A classic group's outputs: responses to its members, and state to store."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from walrusmq.broker.coordination.effects import Reply
from walrusmq.broker.groups.members import ClassicMember, GroupState, Protocols, Roster
from walrusmq.protocol.errors import KafkaError, RebalanceInProgress
from walrusmq.protocol.messages.describe_groups import DescribedGroup, DescribedGroupMember
from walrusmq.protocol.messages.group_records import GroupMetadataValue, MemberMetadata
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember
from walrusmq.protocol.messages.sync_group import SyncGroupResponse


class GroupView(Protocol):
    """The fields of a group that its messages are built from."""

    group_id: str
    state: GroupState
    protocol_type: str | None
    generation: int
    protocol: str | None
    leader: str | None
    members: Roster


@dataclass(slots=True)
class Store:
    """An effect that asks for the group's state to be written. Report the outcome to ``ClassicGroup.stored``."""

    generation: int
    value: GroupMetadataValue


type Effect = Reply | Store
"""An action that a classic group asks its shard to take."""

#: The rebalance timeout in old versions, which have none. The session timeout is used instead.
NO_TIMEOUT = -1


def joining_member(request: JoinGroupRequest, client_id: str, client_host: str) -> ClassicMember:
    """The member that a request describes, without its id."""
    has_rebalance_timeout = request.rebalance_timeout_ms >= 0
    protocols: Protocols = [(protocol.name, bytes(protocol.metadata)) for protocol in request.protocols]
    return ClassicMember(
        member_id="",
        instance_id=request.group_instance_id,
        client_id=client_id,
        client_host=client_host,
        rebalance_timeout_ms=request.rebalance_timeout_ms if has_rebalance_timeout else request.session_timeout_ms,
        session_timeout_ms=request.session_timeout_ms,
        protocols=protocols,
        deadline_ms=0,
        protocol_type=request.protocol_type,
    )


def stored_member(stored: MemberMetadata, protocol: str | None) -> ClassicMember:
    """Restore a member from the last stored generation, which used ``protocol``."""
    has_rebalance_timeout = stored.rebalance_timeout != NO_TIMEOUT
    return ClassicMember(
        member_id=stored.member_id,
        instance_id=stored.group_instance_id,
        client_id=stored.client_id,
        client_host=stored.client_host,
        rebalance_timeout_ms=stored.rebalance_timeout if has_rebalance_timeout else stored.session_timeout,
        session_timeout_ms=stored.session_timeout,
        protocols=[(protocol or "", stored.subscription)],
        deadline_ms=0,
        is_new=False,
        assignment=stored.assignment,
    )


def stored_value(group: GroupView, now_ms: int, assignments: Mapping[str, bytes] | None) -> GroupMetadataValue:
    """The group as it is stored, with these assignments in place of those that its members have."""
    return GroupMetadataValue(
        protocol_type=group.protocol_type or "",
        generation=group.generation,
        protocol=group.protocol,
        leader=group.leader,
        current_state_timestamp=now_ms,
        members=[
            MemberMetadata(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                rebalance_timeout=member.rebalance_timeout_ms,
                session_timeout=member.session_timeout_ms,
                subscription=member.metadata(group.protocol),
                assignment=member.assignment if assignments is None else assignments.get(member.member_id, b""),
            )
            for member in group.members.values()
        ],
    )


def describe_group(group: GroupView) -> DescribedGroup:
    """The group as DescribeGroups shows it: with the members' metadata once it is stable."""
    is_stable = group.state is GroupState.STABLE
    return DescribedGroup(
        group_id=group.group_id,
        group_state=group.state.value,
        protocol_type=group.protocol_type or "",
        protocol_data=(group.protocol or "") if is_stable else "",
        members=[
            DescribedGroupMember(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                member_metadata=member.metadata(group.protocol) if is_stable else b"",
                member_assignment=member.assignment,
            )
            for member in group.members.values()
        ],
    )


def build_join_response(
    group: GroupView, member: ClassicMember, with_members: bool, leader: str, skip_assignment: bool
) -> JoinGroupResponse:
    """The JoinGroup response for the current generation. The leader gets it ``with_members``."""
    members = []
    if with_members:
        members = [
            JoinGroupResponseMember(
                member_id=other.member_id, group_instance_id=other.instance_id, metadata=other.metadata(group.protocol)
            )
            for other in group.members.values()
        ]

    return JoinGroupResponse(
        generation_id=group.generation,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol,
        leader=leader,
        skip_assignment=skip_assignment,
        member_id=member.member_id,
        members=members,
    )


def refused_join(member_id: str, error: KafkaError) -> JoinGroupResponse:
    """A JoinGroup error response. Its protocol is null, which only versions 7 and later can encode."""
    return JoinGroupResponse(error_code=error.code, protocol_name=None, leader="", member_id=member_id, members=[])


class PendingResponses:
    """A group's pending responses. ``joins`` and ``syncs`` map each waiting member to its reply target."""

    __slots__ = ("effects", "joins", "syncs")

    def __init__(self) -> None:
        self.effects: list[Effect] = []
        """The pending effects, in order."""
        self.joins: dict[str, object] = {}
        self.syncs: dict[str, object] = {}

    def pop_effects(self) -> list[Effect]:
        """Return the effects since the last call."""
        effects = self.effects
        self.effects = []
        return effects

    def are_awaited_by(self, member_id: str) -> bool:
        """Whether the member is waiting for a response."""
        return member_id in self.joins or member_id in self.syncs

    def reply(self, to: object, response: Any) -> None:
        """Queue a response."""
        self.effects.append(Reply(to, response))

    def reply_join(
        self,
        group: GroupView,
        to: object,
        member: ClassicMember,
        with_members: bool,
        *,
        leader: str | None = None,
        skip_assignment: bool = False,
    ) -> None:
        """Send a member the current generation. The leader gets it ``with_members``."""
        self.reply(to, build_join_response(group, member, with_members, leader or group.leader or "", skip_assignment))

    def reply_sync(self, group: GroupView, to: object, member: ClassicMember) -> None:
        """Give a member its assignment."""
        response = SyncGroupResponse(
            protocol_type=group.protocol_type, protocol_name=group.protocol, assignment=member.assignment
        )
        self.reply(to, response)

    def store(self, group: GroupView, now_ms: int, assignments: Mapping[str, bytes] | None) -> None:
        """Queue the group's state for storage."""
        self.effects.append(Store(group.generation, stored_value(group, now_ms, assignments)))

    def refuse_join(self, to: object, member_id: str, error: KafkaError) -> None:
        self.reply(to, refused_join(member_id, error))

    def refuse_sync(self, to: object, error: KafkaError) -> None:
        self.reply(to, SyncGroupResponse(error_code=error.code))

    def await_join(self, member_id: str, to: object) -> None:
        """Hold a JoinGroup until the next generation, and fail the member's previous one."""
        self.fail_join(member_id, RebalanceInProgress("another JoinGroup of the member replaces this one"))
        self.joins[member_id] = to

    def await_sync(self, member_id: str, to: object) -> None:
        """Hold a SyncGroup until the assignments arrive, and fail the member's previous one."""
        self.fail_sync(member_id, RebalanceInProgress("another SyncGroup of the member replaces this one"))
        self.syncs[member_id] = to

    def dismiss(self, member_id: str, error: KafkaError) -> None:
        """Fail a removed member's waiting requests. It gets no id to rejoin with."""
        to = self.joins.pop(member_id, None)
        if to is not None:
            self.refuse_join(to, "", error)
        self.fail_sync(member_id, error)

    def fail(self, member_id: str, error: KafkaError) -> None:
        """Fail the member's waiting requests."""
        self.fail_join(member_id, error)
        self.fail_sync(member_id, error)

    def fail_join(self, member_id: str, error: KafkaError) -> None:
        to = self.joins.pop(member_id, None)
        if to is not None:
            self.refuse_join(to, member_id, error)

    def fail_sync(self, member_id: str, error: KafkaError) -> None:
        to = self.syncs.pop(member_id, None)
        if to is not None:
            self.refuse_sync(to, error)

"""Handles the requests of consumer group members that still speak the classic protocol (KIP-848).

The broker computes the assignment, so the group has no leader. JoinGroup reports a member's partitions, and the
following SyncGroup returns its assignment. Heartbeat only tells a member when to rejoin. A member's epoch serves as its
generation.
"""

from collections.abc import Sequence

from walrusmq.broker.groups.assigned.consumer_members import ConsumerMember, MemberProgress, check_texts
from walrusmq.broker.groups.assigned.rounds import Request
from walrusmq.broker.groups.classic.group_messages import joining_member, refused_join
from walrusmq.broker.groups.consumer import migration
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.members import CONSUMER_PROTOCOL_TYPE, ClassicMember, check_names
from walrusmq.protocol.errors import (
    ErrorCode,
    IllegalGeneration,
    InconsistentGroupProtocol,
    KafkaError,
    MemberIdRequired,
    RebalanceInProgress,
    UnknownMemberId,
)
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from walrusmq.runtime.timing.time_slicer import Steps


def join(
    group: ConsumerGroup,
    request: JoinGroupRequest,
    member_id_if_new: str,
    needs_member_id: bool,
    client_id: str,
    client_host: str,
    to: object,
    now_ms: int,
) -> None:
    """Let a member join or rejoin. The arguments are those of `ClassicGroup.join`."""
    joining = joining_member(request, client_id, client_host)
    joining.member_id = request.member_id or member_id_if_new
    steps = _join(group, joining, is_new=not request.member_id, needs_member_id=needs_member_id)
    group.submit(Request(steps, to, lambda error: refused_join(request.member_id, error)), now_ms)


def _join(
    group: ConsumerGroup, joining: ClassicMember, *, is_new: bool, needs_member_id: bool
) -> Steps[JoinGroupResponse]:
    members = group.members
    check_names(joining)
    is_shared = any(members.protocols[name] == members.classic_count for name, _ in joining.protocols)
    if joining.protocol_type != CONSUMER_PROTOCOL_TYPE or not is_shared:
        raise InconsistentGroupProtocol(f"the member has no protocol that all members of {group.group_id} support")
    if joining.instance_id is None and is_new and needs_member_id:
        return refused_join(joining.member_id, MemberIdRequired("join again with this member id"))
    if joining.instance_id is not None and not is_new:
        members.require_member(joining.member_id, joining.instance_id)

    converted, owned = yield from migration.from_classic(joining, group.rules.image)
    check_texts(converted)
    if converted.member_id not in members and (free := owned - members.held):
        # The member doesn't know that it was removed, so nobody else may get its partitions before it revokes them.
        converted = converted.at(group.planner.plan.target.epoch, MemberProgress.WAITING, free)

    member = group.admit(converted)
    member = yield from group.reconcile(member, member.epoch, owned)
    group.release(member)
    group.set_rebalance_deadline(member)  # it must send SyncGroup in time

    return JoinGroupResponse(
        generation_id=member.epoch,
        protocol_type=CONSUMER_PROTOCOL_TYPE,
        protocol_name=joining.protocols[0][0],
        leader="",
        member_id=member.member_id,
    )


def sync(group: ConsumerGroup, request: SyncGroupRequest, to: object, now_ms: int) -> None:
    """Give a member its assignment."""
    group.submit(Request(_sync(group, request), to, lambda error: SyncGroupResponse(error_code=error.code)), now_ms)


def _sync(group: ConsumerGroup, request: SyncGroupRequest) -> Steps[SyncGroupResponse]:
    member = _sender(group, request)
    assert member.classic is not None
    protocol = member.classic.protocols[0][0]
    if request.protocol_type not in (None, CONSUMER_PROTOCOL_TYPE) or request.protocol_name not in (None, protocol):
        raise InconsistentGroupProtocol(f"the member's protocol is {protocol}")

    if member.progress is not MemberProgress.REVOKING:
        if member.epoch < group.planner.plan.target.epoch:
            raise RebalanceInProgress(f"group {group.group_id} has a new assignment")
        group.release(member)
    group.touch(member, group.now_ms)

    assignment = yield from migration.classic_assignment(member, group.rules.image)
    return SyncGroupResponse(protocol_type=CONSUMER_PROTOCOL_TYPE, protocol_name=protocol, assignment=assignment)


def heartbeat(group: ConsumerGroup, request: HeartbeatRequest, to: object, now_ms: int) -> None:
    """Extend a member's session, and tell it to join again if it can move towards its target."""
    member = group.members.named(request.member_id, request.group_instance_id)
    if member is not None and member.classic is not None and member.epoch == request.generation_id:
        group.touch(member, now_ms)  # extend the session now: the request may have to queue
    steps = _heartbeat(group, request)
    group.submit(Request(steps, to, lambda error: HeartbeatResponse(error_code=error.code)), now_ms)


def _heartbeat(group: ConsumerGroup, request: HeartbeatRequest) -> Steps[HeartbeatResponse]:
    member = _sender(group, request)
    yield from group.catch_up()
    target = group.planner.plan.target
    is_free = member.progress is MemberProgress.WAITING and group.members.held.isdisjoint(
        target.of(member).difference(member.assigned)
    )
    if member.epoch < target.epoch or member.progress is MemberProgress.REVOKING or is_free:
        group.set_rebalance_deadline(member)
        return HeartbeatResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS)
    return HeartbeatResponse()


def leave(group: ConsumerGroup, identities: Sequence[tuple[str, str | None]], to: object, now_ms: int) -> None:
    """Remove members of either protocol, each by its member id, its instance id or both.

    The reply is an error code for each, or a KafkaError for all.
    """
    group.submit(Request(_leave(group, identities), to), now_ms)


def _leave(group: ConsumerGroup, identities: Sequence[tuple[str, str | None]]) -> Steps[list[int]]:
    codes = []
    for member_id, instance_id in identities:
        try:
            member = None if member_id else group.members.static(instance_id)
            group.remove((member or group.members.require_member(member_id, instance_id)).member_id)
            codes.append(0)
        except KafkaError as error:
            codes.append(int(error.code))
        yield
    return codes


def _sender(group: ConsumerGroup, request: SyncGroupRequest | HeartbeatRequest) -> ConsumerMember:
    member = group.members.require_member(request.member_id, request.group_instance_id)
    if member.classic is None:
        raise UnknownMemberId(f"member {member.member_id} doesn't use the classic protocol")
    if member.epoch != request.generation_id:
        raise IllegalGeneration(f"generation {request.generation_id} isn't the member's, {member.epoch}")
    return member

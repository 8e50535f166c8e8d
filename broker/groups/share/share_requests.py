"""Handles a share group's requests: ShareGroupHeartbeat and ShareGroupDescribe (KIP-932)."""

from dataclasses import replace

from walrusmq.broker.groups.assigned.consumer_members import JOIN_EPOCH, LEAVE_EPOCH, ConsumerMember, check_texts
from walrusmq.broker.groups.assigned.consumer_records import by_topic
from walrusmq.broker.groups.assigned.rounds import Request
from walrusmq.broker.groups.assigned.subscriptions import Subscription
from walrusmq.broker.groups.consumer.consumer_requests import Client, with_names
from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.protocol.errors import FencedMemberEpoch, InvalidRequest, KafkaError
from walrusmq.protocol.messages import share_group_describe as described
from walrusmq.protocol.messages.share_group_heartbeat import (
    Assignment,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)
from walrusmq.runtime.timing.time_slicer import Steps

#: The length of a UUID. As in Kafka, a member with a longer id couldn't fetch.
MAX_MEMBER_ID_LENGTH = 36


def check_heartbeat(request: ShareGroupHeartbeatRequest) -> None:
    """Raise InvalidRequest for a heartbeat that is invalid regardless of its group's state."""
    for name, text in {"MemberId": request.member_id, "GroupId": request.group_id, "RackId": request.rack_id}.items():
        if text is not None and not text.strip():
            raise InvalidRequest(f"{name} can't be empty.")
    if len(request.member_id) > MAX_MEMBER_ID_LENGTH:
        raise InvalidRequest(f"MemberId can have at most {MAX_MEMBER_ID_LENGTH} characters.")
    if request.member_epoch == JOIN_EPOCH and not request.subscribed_topic_names:
        raise InvalidRequest("A member that joins must give SubscribedTopicNames.")
    if request.member_epoch < LEAVE_EPOCH:
        raise InvalidRequest(f"MemberEpoch can't be {request.member_epoch}.")


def refused_heartbeat(error: KafkaError) -> ShareGroupHeartbeatResponse:
    """The response for an error."""
    return ShareGroupHeartbeatResponse(error_code=error.code, error_message=str(error))


def heartbeat(group: ShareGroup, request: ShareGroupHeartbeatRequest, client: Client, to: object, now_ms: int) -> None:
    """Let a member join, stay or leave. The request has passed `check_heartbeat`.

    The response comes as a `Reply` that carries ``to``, the caller's handle for the request.
    """
    member = group.members.get(request.member_id)
    if member is not None and request.member_epoch in (member.epoch, member.previous_epoch):
        group.touch(member, now_ms)  # extend the session now: the request may have to queue
    steps = _leave(group, request) if request.member_epoch == LEAVE_EPOCH else _join_or_stay(group, request, client)
    group.submit(Request(steps, to, refused_heartbeat), now_ms)


def _leave(group: ShareGroup, request: ShareGroupHeartbeatRequest) -> Steps[ShareGroupHeartbeatResponse]:
    yield  # `submit` takes a generator, even for a single step
    group.remove(group.members.require_member(request.member_id, None).member_id)
    return ShareGroupHeartbeatResponse(member_id=request.member_id, member_epoch=LEAVE_EPOCH)


def _join_or_stay(
    group: ShareGroup, request: ShareGroupHeartbeatRequest, client: Client
) -> Steps[ShareGroupHeartbeatResponse]:
    if request.member_epoch == JOIN_EPOCH:
        blank = ConsumerMember(request.member_id, client_id=client.client_id, client_host=client.host)
        before = group.admit(_update_member(blank, request))
    else:
        old = group.members.require_member(request.member_id, None)
        if request.member_epoch not in (old.epoch, old.previous_epoch):
            raise FencedMemberEpoch(f"the member's epoch is {old.epoch}, not {request.member_epoch}: join again")
        before = _update_member(old, request)
        if before is not old:
            group.change(old, before)

    member = yield from group.reconcile(before, request.member_epoch)
    response = ShareGroupHeartbeatResponse(
        member_id=member.member_id, member_epoch=member.epoch, heartbeat_interval_ms=group.heartbeat_interval_ms()
    )

    has_changed = member is not before and member.assigned.keys() != before.assigned.keys()
    # a member repeats its subscription after an error, when it may have missed a response
    if has_changed or request.member_epoch != before.epoch or request.subscribed_topic_names is not None:
        topics = (yield from by_topic(member.assigned)).items()
        partitions = [TopicPartitions(topic_id=topic_id, partitions=indexes) for topic_id, indexes in topics]
        response.assignment = Assignment(topic_partitions=partitions)
    return response


def _update_member(member: ConsumerMember, request: ShareGroupHeartbeatRequest) -> ConsumerMember:
    """Return the member updated from a heartbeat, or the same object if nothing changes. Raises InvalidRequest."""
    names = request.subscribed_topic_names
    rack_id = request.rack_id or member.rack_id
    subscription = member.subscription if names is None else Subscription(frozenset(names))
    if (subscription, rack_id) == (member.subscription, member.rack_id):
        return member
    member = replace(member, subscription=subscription, rack_id=rack_id)
    check_texts(member)
    return member


def remove_members(group: ShareGroup, member_ids: list[str]) -> Steps[list[str]]:
    """Remove members as if their sessions had expired, and return the ids that existed. Run it through `submit`."""
    present = [member_id for member_id in dict.fromkeys(member_ids) if member_id in group.members]
    for member_id in present:
        group.remove(member_id)
        yield
    return present


def refused_description(group_id: str, error: KafkaError) -> described.DescribedGroup:
    """A group's part of the response for an error."""
    return described.DescribedGroup(group_id=group_id, error_code=error.code, error_message=str(error))


def describe(group: ShareGroup) -> Steps[described.DescribedGroup]:
    """Build the group's part of a ShareGroupDescribe response. Run it through `submit`."""
    yield from group.catch_up()
    plan = group.planner.plan
    description = described.DescribedGroup(
        group_id=group.group_id,
        group_state=group.state.value,
        group_epoch=plan.epoch,
        assignment_epoch=plan.target.epoch,
        assignor_name=group.planner.assignor,
    )

    for member in group.members.values():
        topics = yield from with_names(member.assigned, group, described.TopicPartitions)
        entry = described.Member(
            member_id=member.member_id,
            rack_id=member.rack_id,
            member_epoch=member.epoch,
            client_id=member.client_id,
            client_host=member.client_host,
            subscribed_topic_names=sorted(member.subscription.names),
            assignment=described.Assignment(topic_partitions=topics),
        )
        description.members.append(entry)
        yield
    return description

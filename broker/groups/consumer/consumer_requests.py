"""Handles a consumer group's requests: ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848)."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from itertools import chain
from typing import NamedTuple

from walrusmq.broker.groups.assigned.assigned_group import AssignedGroup
from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import (
    JOIN_EPOCH,
    LEAVE_EPOCH,
    STATIC_LEAVE_EPOCH,
    ConsumerMember,
    check_texts,
)
from walrusmq.broker.groups.assigned.consumer_records import by_topic
from walrusmq.broker.groups.assigned.reconciliation import Owned, check_heartbeat_epoch, left_temporarily
from walrusmq.broker.groups.assigned.rounds import Request
from walrusmq.broker.groups.assigned.subscriptions import Subscription, Viewer
from walrusmq.broker.groups.consumer.consumer_group import Connection, ConsumerGroup
from walrusmq.broker.re2.patterns import InvalidPattern, compile_pattern
from walrusmq.protocol.errors import (
    InvalidRegularExpression,
    InvalidRequest,
    KafkaError,
    UnknownMemberId,
    UnsupportedAssignor,
)
from walrusmq.protocol.messages import consumer_group_describe as described
from walrusmq.protocol.messages.consumer_group_heartbeat import (
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from walrusmq.runtime.timing.time_slicer import Steps

#: In a heartbeat: the rebalance timeout hasn't changed.
UNCHANGED = -1
CLASSIC_MEMBER = 0
CONSUMER_MEMBER = 1


class Client(NamedTuple):
    """Who has sent a heartbeat."""

    client_id: str
    host: str
    viewer: Viewer | None
    """The identity that ACLs are checked against. None if the client may see all topics."""
    connection: Connection | None = None


def check_heartbeat(request: ConsumerGroupHeartbeatRequest, assignors: Collection[str]) -> None:
    """Raise InvalidRequest or UnsupportedAssignor for a heartbeat that is invalid regardless of its group's state."""
    texts = {
        "MemberId": request.member_id,
        "GroupId": request.group_id,
        "InstanceId": request.instance_id,
        "RackId": request.rack_id,
    }
    for name, text in texts.items():
        if text is not None and not text.strip():
            raise InvalidRequest(f"{name} can't be empty.")

    if request.member_epoch == JOIN_EPOCH:
        if request.rebalance_timeout_ms == UNCHANGED:
            raise InvalidRequest("A member that joins must give RebalanceTimeoutMs.")
        if request.topic_partitions != []:
            raise InvalidRequest("A member that joins must give an empty list as TopicPartitions.")
        if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
            raise InvalidRequest("A member that joins must give SubscribedTopicNames or SubscribedTopicRegex.")
    elif request.member_epoch == STATIC_LEAVE_EPOCH and request.instance_id is None:
        raise InvalidRequest(f"Only a member with an InstanceId can leave with epoch {STATIC_LEAVE_EPOCH}.")
    elif request.member_epoch < STATIC_LEAVE_EPOCH:
        raise InvalidRequest(f"MemberEpoch can't be {request.member_epoch}.")

    if request.server_assignor is not None and request.server_assignor not in assignors:
        raise UnsupportedAssignor(f"There is no such assignor. The broker has: {', '.join(assignors)}.")


def refused_heartbeat(error: KafkaError) -> ConsumerGroupHeartbeatResponse:
    """The response for an error."""
    return ConsumerGroupHeartbeatResponse(error_code=error.code, error_message=str(error))


def heartbeat(
    group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest, client: Client, to: object, now_ms: int
) -> None:
    """Let a member join, stay or leave. The request has passed `check_heartbeat`. The answer comes as a Reply."""
    member = group.members.named(request.member_id, request.instance_id)
    if member is not None and member.epoch > 0 and request.member_epoch in (member.epoch, member.previous_epoch):
        group.touch(member, now_ms)  # extend the session now: the request may have to queue
    steps = _leave(group, request) if request.member_epoch < 0 else _stay(group, request, client)
    group.submit(Request(steps, to, refused_heartbeat), now_ms)


def _leave(group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest) -> Steps[ConsumerGroupHeartbeatResponse]:
    yield
    member = _sender(group, request)
    if request.member_epoch == LEAVE_EPOCH:
        group.remove(member.member_id)
    else:
        group.members.put(left_temporarily(member))
        group.release(member)
    return ConsumerGroupHeartbeatResponse(member_id=member.member_id, member_epoch=request.member_epoch)


def _stay(
    group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest, client: Client
) -> Steps[ConsumerGroupHeartbeatResponse]:
    owned = yield from _read_owned_partitions(request)
    if request.member_epoch == JOIN_EPOCH:
        blank = ConsumerMember(
            request.member_id, request.instance_id, client_id=client.client_id, client_host=client.host
        )
        joining = yield from _update_member(blank, request, client.viewer)
        yield from group.upgrade()
        before = group.admit(joining)
    else:
        old = _sender(group, request)
        has_reconnected = group.connections.get(old.member_id) is not client.connection
        check_heartbeat_epoch(old, request.member_epoch, owned, has_reconnected=has_reconnected)
        before = yield from _update_member(old, request, client.viewer)
        if before is not old:
            group.change(old, before)

    member = yield from group.reconcile(before, request.member_epoch, owned)
    group.connections[member.member_id] = client.connection

    response = ConsumerGroupHeartbeatResponse(
        member_id=member.member_id, member_epoch=member.epoch, heartbeat_interval_ms=group.heartbeat_interval_ms()
    )
    has_changed = member is not before and member.assigned.keys() != before.assigned.keys()
    if has_changed or request.member_epoch != before.epoch or _is_full(request):
        topics = (yield from by_topic(member.assigned)).items()
        partitions = [TopicPartitions(topic_id=topic_id, partitions=indexes) for topic_id, indexes in topics]
        response.assignment = Assignment(topic_partitions=partitions)
    return response


def _sender(group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest) -> ConsumerMember:
    member = group.members.require_member(request.member_id, request.instance_id)
    if member.classic is not None:
        raise UnknownMemberId(f"member {member.member_id} uses the classic protocol")
    return member


def _is_full(request: ConsumerGroupHeartbeatRequest) -> bool:
    """Whether the heartbeat has all fields. A member sends them after an error, when it may have missed a response."""
    has_subscription = request.subscribed_topic_names is not None or request.subscribed_topic_regex is not None
    return has_subscription and request.rebalance_timeout_ms != UNCHANGED and request.topic_partitions is not None


def _read_owned_partitions(request: ConsumerGroupHeartbeatRequest) -> Steps[Owned]:
    if request.topic_partitions is None:
        return None
    owned = set()
    for topic in request.topic_partitions:
        for index in topic.partitions:
            owned.add((topic.topic_id, index))
            yield
    return owned


def _update_member(
    member: ConsumerMember, request: ConsumerGroupHeartbeatRequest, viewer: Viewer | None
) -> Steps[ConsumerMember]:
    """Return the member updated from a heartbeat, or the same object if nothing changes. Raises a KafkaError."""
    names, pattern, _ = member.subscription
    if request.subscribed_topic_names is not None:
        names = frozenset(request.subscribed_topic_names)
    if request.subscribed_topic_regex not in (None, pattern):
        pattern = request.subscribed_topic_regex or ""
        try:
            yield from compile_pattern(pattern)
        except InvalidPattern as error:
            raise InvalidRegularExpression(f"SubscribedTopicRegex isn't a valid RE2 pattern: {error}") from error

    subscription = Subscription(names, pattern, viewer if pattern else None)
    rack_id = request.rack_id or member.rack_id
    assignor = request.server_assignor or member.assignor
    timeout_ms = request.rebalance_timeout_ms
    timeout_ms = member.rebalance_timeout_ms if timeout_ms == UNCHANGED else timeout_ms

    present = member.subscription, member.rack_id, member.assignor, member.rebalance_timeout_ms
    if (subscription, rack_id, assignor, timeout_ms) == present:
        return member

    member = replace(
        member, subscription=subscription, rack_id=rack_id, assignor=assignor, rebalance_timeout_ms=timeout_ms
    )
    check_texts(member)
    return member


def refused_description(group_id: str, error: KafkaError) -> described.DescribedGroup:
    """A group's part of the response for an error."""
    return described.DescribedGroup(group_id=group_id, error_code=error.code, error_message=str(error))


def describe(group: ConsumerGroup, to: object, now_ms: int) -> None:
    """Reply with the group's part of a ConsumerGroupDescribe response."""
    group.submit(Request(_describe(group), to, lambda error: refused_description(group.group_id, error)), now_ms)


def _describe(group: ConsumerGroup) -> Steps[described.DescribedGroup]:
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
        entry = described.Member(
            member_id=member.member_id,
            instance_id=member.instance_id,
            rack_id=member.rack_id,
            member_epoch=member.epoch,
            client_id=member.client_id,
            client_host=member.client_host,
            subscribed_topic_names=sorted(member.subscription.names),
            subscribed_topic_regex=member.subscription.pattern,
            assignment=(yield from _with_names(chain(member.assigned, member.revoking), group)),
            target_assignment=(yield from _with_names(plan.target.of(member), group)),
            member_type=CONSUMER_MEMBER if member.classic is None else CLASSIC_MEMBER,
        )
        description.members.append(entry)
        yield
    return description


def _with_names(partitions: Iterable[PartitionId], group: ConsumerGroup) -> Steps[described.Assignment]:
    return described.Assignment(topic_partitions=(yield from with_names(partitions, group, described.TopicPartitions)))


def with_names[T](partitions: Iterable[PartitionId], group: AssignedGroup, entry: Callable[..., T]) -> Steps[list[T]]:
    """Group partitions by topic for a description, with one ``entry`` per topic. Deleted topics are left out."""
    entries = []
    for topic_id, indexes in (yield from by_topic(partitions)).items():
        if (topic := group.rules.image.topics.get(topic_id)) is not None:
            entries.append(entry(topic_id=topic_id, topic_name=topic.name, partitions=indexes))
        yield
    return entries


def rebalance(group: AssignedGroup, now_ms: int) -> None:
    """Raise the group's epoch, as if a member had changed its subscription."""

    def steps() -> Steps[None]:
        yield
        group.planner.raise_epoch()

    group.submit(Request(steps()), now_ms)

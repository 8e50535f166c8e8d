"""What a consumer group checks, tells, describes and reports, with each field of a request and across a restart."""

import pytest
from support.coordinators.consumer_world import GROUP, HOST, REBALANCE_MS, SESSION_MS, Consumer, World, settle
from support.metadata.image_commands import topic_id

from walrusmq.broker.groups.assigned.subscriptions import Viewer
from walrusmq.broker.groups.consumer import consumer_requests
from walrusmq.broker.groups.consumer.consumer_group import RECONNECT_MS
from walrusmq.broker.groups.members import GroupLimits
from walrusmq.protocol.errors import ErrorCode, KafkaError, NotCoordinator
from walrusmq.protocol.messages import consumer_group_describe as described
from walrusmq.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)

TOPIC, ONE = ["topic-1"], topic_id(1)
JOINING = {"member_epoch": 0, "rebalance_timeout_ms": 1, "topic_partitions": [], "subscribed_topic_names": []}
MUST_GIVE = "A member that joins must give"


def error_of(check, *arguments):
    try:
        check(*arguments)
    except KafkaError as error:
        return error
    return None


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({}, None),
        ({"member_id": " "}, "MemberId can't be empty."),
        ({"group_id": ""}, "GroupId can't be empty."),
        ({"instance_id": ""}, "InstanceId can't be empty."),
        ({"rack_id": ""}, "RackId can't be empty."),
        (JOINING, None),
        (JOINING | {"rebalance_timeout_ms": -1}, f"{MUST_GIVE} RebalanceTimeoutMs."),
        (JOINING | {"topic_partitions": None}, f"{MUST_GIVE} an empty list as TopicPartitions."),
        (JOINING | {"topic_partitions": [TopicPartitions()]}, f"{MUST_GIVE} an empty list as TopicPartitions."),
        (JOINING | {"subscribed_topic_names": None}, f"{MUST_GIVE} SubscribedTopicNames or SubscribedTopicRegex."),
        (JOINING | {"subscribed_topic_names": None, "subscribed_topic_regex": ""}, None),
        ({"member_epoch": -1}, None),
        ({"member_epoch": -2}, "Only a member with an InstanceId can leave with epoch -2."),
        ({"member_epoch": -2, "instance_id": "i"}, None),
        ({"member_epoch": -3, "instance_id": "i"}, "MemberEpoch can't be -3."),
        ({"server_assignor": "b"}, None),
        ({"server_assignor": "c"}, "There is no such assignor. The broker has: a, b."),
    ],
)
def test_heartbeats_that_are_invalid_in_any_group(fields, why):
    request = ConsumerGroupHeartbeatRequest(**{"group_id": "g", "member_id": "m", "member_epoch": 1} | fields)
    error = error_of(consumer_requests.check_heartbeat, request, "ab")
    assert (error and consumer_requests.refused_heartbeat(error).error_message) == why


FULL = {"subscribed_topic_names": TOPIC, "rebalance_timeout_ms": REBALANCE_MS}


@pytest.mark.parametrize(
    ("fields", "is_told"),
    [
        ({}, False),
        (FULL, True),
        (FULL | {"subscribed_topic_names": None, "subscribed_topic_regex": ""}, True),
        (FULL | {"subscribed_topic_names": None}, False),
        (FULL | {"rebalance_timeout_ms": -1}, False),
        (FULL | {"topic_partitions": None}, False),
    ],
)
def test_an_unchanged_assignment_is_repeated_only_for_a_full_heartbeat(fields, is_told):
    world = World(1)
    member = Consumer(world, TOPIC)
    member.beat()
    owned = [TopicPartitions(topic_id=ONE, partitions=[0])]

    response = member.beat(**{"topic_partitions": owned} | fields)

    assert (response.member_id, response.member_epoch) == (member.member_id, 2)
    assert (response.assignment and response.assignment.topic_partitions) == (owned if is_told else None)


def describe(world):
    replies = []
    consumer_requests.describe(world.group, replies.append, world.now_ms)
    world.act()
    world.finish()
    return replies[0]


def assignment(**topics):
    return described.Assignment(
        topic_partitions=[
            described.TopicPartitions(
                topic_id=topic_id(int(name[1])), topic_name=f"topic-{name[1]}", partitions=indexes
            )
            for name, indexes in topics.items()
        ]
    )


def test_a_description_has_all_that_a_member_has_said_even_after_a_restart():
    world = World(1, 1, 1)
    world.rules.topics.may_see = lambda viewer, name: viewer == ("User:ann", "h") and name != "topic-3"
    member = Consumer(world, ["topic-1", "a"], ".*[23]", Viewer("User:ann", "h"), instance_id="pod", rack_id="east")
    member.beat()
    member.beat(rack_id="west", server_assignor="range", rebalance_timeout_ms=7)
    member.beat()
    world.restart()

    found = describe(world)

    for each in (found.members[0].assignment, found.members[0].target_assignment):
        each.topic_partitions.sort(key=lambda topic: topic.topic_id)
    expected = described.Member(
        member_id="m1",
        instance_id="pod",
        rack_id="west",
        member_epoch=3,
        client_id="c",
        client_host=HOST,
        subscribed_topic_names=["a", "topic-1"],
        subscribed_topic_regex=".*[23]",
        assignment=assignment(t1=[0], t2=[0]),
        target_assignment=assignment(t1=[0], t2=[0]),
        member_type=1,
    )
    assert found == described.DescribedGroup(
        group_id=GROUP,
        group_state="Stable",
        group_epoch=3,
        assignment_epoch=3,
        assignor_name="range",
        members=[expected],
    )
    assert world.group.members["m1"].rebalance_timeout_ms == 7
    assert member.beat(subscribed_topic_regex="(").error_code == ErrorCode.INVALID_REGULAR_EXPRESSION


class Revoking:
    """The static member `first` has both partitions in epoch 2, and must give one up for `second`, which is in 3."""

    def __init__(self):
        self.causes = []
        self.world = world = World(2, limits=GroupLimits(report=self.report))
        self.first, self.second = Consumer(world, TOPIC, instance_id="pod"), Consumer(world, TOPIC)
        self.second.client_id = "other"
        for member in (self.first, self.second, self.first):
            member.beat(gives_up=False)
        (self.kept,), (self.due,) = self.first.told, self.first.owned - self.first.told

    def report(self, change):
        self.causes.append(f"{change.member and change.member.member_id} {change.cause.name} {change.members}")

    def wait(self, ms):
        self.world.wait(ms)
        self.world.finish()
        return list(self.world.group.members)


def test_a_partition_that_is_being_revoked_is_still_its_owners():
    case = Revoking()
    group, found = case.world.group, describe(case.world)
    shown = [(each.assignment, each.target_assignment) for each in found.members]
    by_id = dict(zip((each.member_id for each in found.members), shown, strict=True))
    assert found.group_state == "Reconciling"
    assert by_id["m1"] == (assignment(t1=[0, 1]), assignment(t1=[case.kept[1]]))
    assert by_id["m2"] == (assignment(), assignment(t1=[case.due[1]]))

    def refusal(check, *arguments):
        return (error := error_of(check, *arguments)) and type(error).__name__

    stale, unknown, free = "StaleMemberEpoch", "UnknownMemberId", (ONE, 9)
    owners = [("m1", [case.kept, case.due]), ("m2", [free, case.due]), ("m2", [free]), ("gone", [case.due])]
    assert [refusal(group.check_owner, *each) for each in owners] == [None, stale, None, None]

    commits = [("m2", 3, [case.due]), ("m2", 2, [case.due]), ("m2", 4, []), ("", -1, [])]
    refusals = [refusal(group.check_commit, name, None, epoch, 0, some) for name, epoch, some in commits]
    assert refusals == [None, stale, stale, unknown]

    fetches = [(None, -1), ("m2", 3), ("m2", -1), ("m2", 2), (None, 0)]
    assert [refusal(group.check_fetch, *each) for each in fetches] == [None, None, stale, stale, unknown]
    assert refusal(group.members.require_member, "", "pod") == unknown


@pytest.mark.parametrize(
    ("ending", "stays_ms", "cause"),
    [
        ("nothing", REBALANCE_MS, "MISSED_REBALANCE"),
        ("restart", REBALANCE_MS, "MISSED_REBALANCE"),
        ("gives up", SESSION_MS, "SESSION_EXPIRED"),
        ("leaves for a while", SESSION_MS, "SESSION_EXPIRED"),
    ],
)
def test_each_rebalance_is_reported_with_its_cause(ending, stays_ms, cause):
    case = Revoking()
    if ending == "restart":
        case.world.restart()
    if ending == "gives up":
        case.first.beat()
    if ending == "leaves for a while":
        left = case.first.beat(member_epoch=-2, instance_id="pod")
        assert left == ConsumerGroupHeartbeatResponse(member_id="m1", member_epoch=-2)

    assert "m1" in case.wait(stays_ms - 1)
    case.second.beat()
    assert case.wait(1) == ["m2"]

    case.second.beat()
    case.second.beat(subscribed_topic_names=["topic-1", "topic-2"])
    case.world.create(2, 1)
    case.second.beat()
    case.second.beat(member_epoch=-1)
    assert case.causes == [
        *("m1 JOINED 1", "m2 JOINED 2", f"m1 {cause} 1"),
        *("m2 NEW_SUBSCRIPTION 1", "None NEW_TOPICS 1", "m2 LEFT 0"),
    ]


def test_a_rebalance_is_counted_once_when_it_is_complete_and_not_again_after_a_restart():
    case = Revoking()
    world = case.world
    assert world.rebalances == 1
    settle(world, 3)
    world.restart()
    settle(world, 3)
    assert world.rebalances == 2

    consumer_requests.rebalance(world.group, world.now_ms)
    settle(world, 3)
    assert (world.rebalances, world.group.generation) == (3, 4)


@pytest.mark.parametrize("difference", [None, "late", "connected", "client", "host", "static"])
def test_a_member_that_seems_replaced_gets_only_the_time_to_reconnect(difference):
    world = World(2)
    old = Consumer(world, TOPIC, **{"instance_id": "pod"} if difference == "static" else {})
    old.beat()
    if difference != "connected":
        old.disconnect()
    if difference == "late":
        world.wait(SESSION_MS - 10)

    new = Consumer(world, TOPIC)
    new.client_id, new.host = "other" if difference == "client" else "c", "/other" if difference == "host" else HOST
    new.beat()

    stays_ms = {None: RECONNECT_MS + 5000, "late": 10}.get(difference, SESSION_MS)
    for wait_ms, is_member in [(stays_ms - 1, True), (1, False)]:
        new.beat()
        world.wait(wait_ms)
        world.finish()
        assert (old.member_id in world.group.members) == is_member


def test_a_group_that_ends_answers_the_requests_that_wait():
    world = World(1)
    members = [Consumer(world, TOPIC) for _ in range(2)]
    for member in members:
        member.step()

    group = world.group
    group.retire()
    for reply in group.pop_effects():
        reply.to(reply.response)

    assert [member.response.error_code for member in members] == [NotCoordinator.code] * 2

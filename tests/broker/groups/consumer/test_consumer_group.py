"""A consumer group's rules, one at a time: epochs, static members, deadlines, limits, refused writes, migration."""

import pytest
from support.coordinators.consumer_world import (
    GROUP,
    HOST,
    REBALANCE_MS,
    SESSION_MS,
    ClassicConsumer,
    Consumer,
    World,
    settle,
)

from walrusmq.broker.coordination.effects import Pause
from walrusmq.broker.groups.assigned import assigned_group
from walrusmq.broker.groups.assigned.subscriptions import Viewer
from walrusmq.broker.groups.causes import Cause
from walrusmq.broker.groups.consumer.consumer_requests import Client
from walrusmq.broker.groups.members import GroupLimits, GroupsMemory
from walrusmq.broker.re2.patterns import Pattern
from walrusmq.protocol.errors import ErrorCode, MessageTooLarge, NotCoordinator, StaleMemberEpoch, UnknownMemberId
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest

TOPIC = ["topic-1"]
FULL = NotCoordinator("the disk is full")


def pair(**second):
    world = World(4)
    clients = Consumer(world, TOPIC), Consumer(world, TOPIC, **second)
    settle(world)
    return world, *clients


@pytest.mark.parametrize(("names", "pattern"), [(TOPIC, ""), ([], "top.*")])
def test_the_first_heartbeat_assigns(names, pattern):
    member = Consumer(World(4), names, pattern)
    assert (member.beat().member_epoch, len(member.owned)) == (2, 4)


def test_no_reply_comes_before_its_write_and_a_plain_heartbeat_writes_nothing():
    world = World(4)
    member = Consumer(world, TOPIC)
    member.step()
    world.work()
    assert (member.response, len(world.writes)) == (None, 1)
    world.store()
    stored = len(world.log)
    assert (member.beat().assignment, len(world.log)) == (None, stored)


def test_the_interval_is_short_after_a_change_and_doubles_to_the_configured_one():
    world = World(4)
    member, intervals = Consumer(world, TOPIC), []
    for _ in range(9):
        intervals.append(member.beat().heartbeat_interval_ms)
        world.wait(intervals[-1])
    assert intervals == [150, 150, 300, 600, 1200, 2400, 4800, 5000, 5000]
    assert Consumer(world, TOPIC).beat().heartbeat_interval_ms == 150
    assert world.rebalances == 1


def test_no_member_is_asked_back_while_librdkafka_looks_up_where_to_start():
    """It does that 100 ms after it gets a partition. After a rebalance then, it reads another member's records."""
    world = World(4)
    intervals = [Consumer(world, TOPIC).beat().heartbeat_interval_ms for _ in range(10)]
    assert min(intervals) >= 150


def test_the_interval_is_longer_in_a_large_group():
    world = World(4)
    intervals = [Consumer(world, TOPIC).beat().heartbeat_interval_ms for _ in range(50)]
    assert (intervals[7], intervals[23], intervals[46]) == (150, 1350, 5000)


def test_the_interval_is_longer_on_a_busy_node():
    world = World(4)
    world.rules.delay_s = lambda: 0.3
    assert Consumer(world, TOPIC).beat().heartbeat_interval_ms == 1200


@pytest.mark.parametrize(
    ("connection", "code"), [(None, ErrorCode.FENCED_MEMBER_EPOCH), (object(), ErrorCode.NONE)], ids=["same", "new"]
)
def test_a_member_that_reconnects_after_a_timed_out_heartbeat_keeps_its_partitions(connection, code):
    world = World(1)
    joined = Consumer(world, TOPIC).beat()
    Consumer(world, ["another topic"]).beat()
    request = ConsumerGroupHeartbeatRequest(
        group_id=GROUP, member_id=joined.member_id, member_epoch=joined.member_epoch, topic_partitions=None
    )

    responses = []
    for used in (None, connection):
        world.heartbeat(request, responses.append, Client("c", HOST, None, used))
        world.finish()

    missed, repeated = responses
    assert missed.member_epoch > joined.member_epoch
    assert repeated.error_code == code
    assert repeated.assignment == (None if code else joined.assignment)


def test_a_groups_configs_set_its_times():
    world = World(4, group_consumer_min_session_timeout_ms=1, group_consumer_min_heartbeat_interval_ms=1)
    world.image.group_configs[GROUP] = {"consumer.session.timeout.ms": "90", "consumer.heartbeat.interval.ms": "30"}
    assert Consumer(world, TOPIC).beat().heartbeat_interval_ms == 30
    world.wait(90)
    world.finish()
    assert not world.group.members


def test_a_long_assignment_holds_no_heartbeat(monkeypatch):
    monkeypatch.setattr(assigned_group, "STEPS_PER_ROUND", 10)
    world = World(100)
    member = Consumer(world, TOPIC)
    member.step()
    world.work()
    world.store()
    assert (member.epoch, member.owned, world.group.state.value) == (1, set(), "Assigning")
    world.finish()
    assert (member.beat().member_epoch, len(member.owned)) == (2, 100)


def test_a_member_that_keeps_what_it_must_give_up_is_removed_after_its_rebalance_timeout():
    world = World(4)
    slow, other = Consumer(world, TOPIC), Consumer(world, TOPIC)
    for _ in range(3):
        assert slow.beat(gives_up=False).error_code == 0
        other.beat()
        assert not other.owned
        world.wait(REBALANCE_MS // 2)
    assert slow.beat(gives_up=False).error_code == ErrorCode.UNKNOWN_MEMBER_ID
    other.beat()
    assert len(other.owned) == 4


def test_a_member_that_has_not_taken_up_its_partitions_yet_must_still_give_them_up():
    world = World(4)
    first, second = Consumer(world, TOPIC), Consumer(world, TOPIC)
    first.beat()
    second.beat()
    first.beat(gives_up=False, topic_partitions=[])
    second.beat()
    assert (len(first.owned), len(second.owned)) == (4, 0)
    settle(world)
    assert (len(first.owned), len(second.owned)) == (2, 2)


def test_an_older_epoch_commits_only_for_partitions_that_were_held_since_then():
    world, first, second = pair()
    (kept, _), (other, _), epoch = first.owned, second.owned, first.epoch
    second.leave()
    settle(world)
    world.restart()
    world.group.check_commit(first.member_id, None, epoch, 0, [kept])
    world.group.check_commit(first.member_id, None, first.epoch, 0, [kept, other])
    for wrong, partitions in ((epoch, [kept, other]), (first.epoch + 1, [kept])):
        with pytest.raises(StaleMemberEpoch):
            world.group.check_commit(first.member_id, None, wrong, 0, partitions)
    with pytest.raises(UnknownMemberId):
        world.group.check_commit("", None, -1, 0, [kept])


def test_a_static_members_seat_is_free_only_after_it_has_left():
    world, other, static = pair(instance_id="i")
    successor, epoch = Consumer(world, TOPIC, instance_id="i"), other.epoch
    assert successor.beat().error_code == ErrorCode.UNRELEASED_INSTANCE_ID
    static.leave(-2)
    successor.beat()
    assert (successor.owned, other.beat().member_epoch) == (static.owned, epoch)
    assert static.beat(instance_id="i").error_code == ErrorCode.FENCED_INSTANCE_ID


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"subscribed_topic_regex": "(?=a)"}, ErrorCode.INVALID_REGULAR_EXPRESSION),
        ({"server_assignor": "nope"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ({"member_id": "m" * 2000}, ErrorCode.INVALID_REQUEST),
        ({"rack_id": "r" * 2000}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": list(map(str, range(20_001)))}, ErrorCode.INVALID_REQUEST),
        ({"rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": 3}, ErrorCode.GROUP_ID_NOT_FOUND),
    ],
)
def test_a_refused_first_member_leaves_nothing_behind(fields, code):
    world = World(4)
    assert Consumer(world, TOPIC).beat(**fields).error_code == code
    assert (world.group, world.log, world.limits.memory.used) == (None, [], 0)


@pytest.mark.parametrize(
    "limit", [{"group_consumer_max_size": 3}, {"limits": GroupLimits(memory=GroupsMemory(30_000))}]
)
def test_members_beyond_a_limit_are_refused_and_the_others_stay(limit):
    world = World(4, **limit)
    members = [Consumer(world, TOPIC) for _ in range(20)]
    assert [member.beat().error_code for member in members][-1] == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert 3 <= len(world.group.members) < 10
    assert members[0].beat().error_code == 0
    assert world.limits.memory.held_by(HOST) < 20_000


@pytest.mark.parametrize("kind", [Consumer, ClassicConsumer])
@pytest.mark.parametrize(("refusal", "code"), [(FULL, 16), (MessageTooLarge(), ErrorCode.GROUP_MAX_SIZE_REACHED)])
def test_a_refused_write_does_not_disturb_a_running_group(kind, refusal, code):
    world = World(4)
    old = kind(world, TOPIC)
    settle(world)
    before, new = (world.group.group_type, old.epoch, set(old.owned)), Consumer(world, TOPIC)
    new.step()
    world.finish(refusal)
    assert new.response.error_code == code
    for _ in range(3):
        old.step()
        world.finish(refusal)
    assert (world.group.group_type, old.epoch, old.owned) == before
    assert world.group.state.value == "Stable"


def test_the_time_when_a_group_became_empty_is_stored():
    world, *_ = pair()
    world.wait(SESSION_MS)
    world.finish()
    emptied_ms = world.now_ms
    world.wait(1000)
    world.restart()
    assert (world.group.state.value, world.group.empty_since_ms, world.group.topics_in_use()) == (
        "Empty",
        emptied_ms,
        set(),
    )


def test_a_pattern_is_tested_only_against_new_topics(monkeypatch):
    world = World(1, 1, 1)
    member = Consumer(world, [], "topic-[24]")
    member.beat()
    tested, matching = [], Pattern.matching
    monkeypatch.setattr(Pattern, "matching", lambda *both: tested.extend(both[1]) or matching(*both))
    world.create(4, 1)
    member.beat()
    assert (tested, len(member.owned), world.group.subscribed_topics()) == (["topic-4"], 2, {"topic-2", "topic-4"})


def test_a_pattern_finds_only_the_topics_that_its_member_may_see_even_after_a_restart():
    world, visible = World(2, 2), {"topic-1"}
    world.rules.topics.may_see = lambda viewer, name: viewer.principal == "User:alice" and name in visible
    member = Consumer(world, [], ".*", Viewer("User:alice", "h"))
    member.beat()
    world.restart()
    assert (member.beat().member_epoch, len(member.owned)) == (2, 2)
    visible.add("topic-2")
    world.rules.topics.add_unknown()
    member.beat()
    assert len(member.owned) == 4


@pytest.mark.parametrize(
    ("policy", "mixed", "afterwards"),
    [("bidirectional", "consumer", "classic"), ("UPGRADE", "consumer", "consumer"), ("disabled", "classic", "classic")],
)
def test_the_policy_decides_whether_a_running_group_changes_its_type(policy, mixed, afterwards):
    world = World(4, group_consumer_migration_policy=policy)
    old = ClassicConsumer(world, TOPIC, is_cooperative=True)
    settle(world)
    new = Consumer(world, TOPIC)
    settle(world)
    assert (world.group.group_type, len(new.owned)) == (mixed, 2 if mixed == "consumer" else 0)
    new.leave()
    world.finish()
    world.restart()
    settle(world)
    assert (world.group.group_type, len(old.owned)) == (afterwards, 4)


@pytest.mark.parametrize("others", [0, 1])
def test_a_static_member_that_has_crashed_takes_its_seat_at_once_with_the_classic_protocol(others):
    world = World(4)
    crashed = Consumer(world, TOPIC, instance_id="pod")
    for _ in range(others):
        Consumer(world, TOPIC)
    settle(world)
    world.clients.remove(crashed)
    again = ClassicConsumer(world, TOPIC, instance_id="pod")
    settle(world)
    assert again.owned == crashed.owned != set()
    assert crashed.member_id not in world.group.members


def test_classic_members_with_different_epochs_keep_their_partitions_when_the_group_turns_classic():
    world = World(6)
    quick, slow = (ClassicConsumer(world, TOPIC, is_cooperative=True) for _ in range(2))
    leaving = Consumer(world, TOPIC)
    settle(world, 30)
    world.clients.remove(slow)
    leaving.beat(subscribed_topic_names=[])
    settle(world)
    assert quick.epoch > slow.epoch
    leaving.leave()
    world.finish()
    world.clients.append(slow)
    had = set(slow.owned)
    for _ in range(12):
        settle(world, 1)
        assert slow.error_code != ErrorCode.ILLEGAL_GENERATION
        assert slow.owned & had
    assert world.group.group_type == "classic"
    assert len(quick.owned | slow.owned) == 6


def test_a_pause_of_the_node_extends_the_time_to_give_up_partitions():
    world = World(4)
    slow = Consumer(world, TOPIC)
    settle(world)
    Consumer(world, TOPIC).beat()
    slow.beat()

    world.now_ms += 100_000
    world.shard.postpone(GROUP, Pause(100_000, world.now_ms))
    for waits_ms, stays in ((0, True), (REBALANCE_MS - 1, True), (1, False)):
        world.wait(waits_ms)
        world.finish()
        assert (slow.member_id in world.group.members) == stays


def test_only_changes_that_are_stored_are_reported_each_with_its_cause():
    changes = []
    world = World(4, limits=GroupLimits(report=changes.append))
    first = Consumer(world, [*TOPIC, "topic-2"])
    settle(world)

    refused = Consumer(world, TOPIC)
    refused.step()
    world.finish(FULL)
    world.create(2, 1)
    first.beat()
    first.beat(subscribed_topic_names=TOPIC)
    world.wait(SESSION_MS)
    world.finish()

    causes = [Cause.JOINED, Cause.NEW_TOPICS, Cause.NEW_SUBSCRIPTION]
    assert [(change.cause, change.members) for change in changes[:3]] == [(cause, 1) for cause in causes]
    assert [(change.cause, change.member.member_id) for change in changes[3:]] == [
        (Cause.SESSION_EXPIRED, first.member_id)
    ]


def test_a_removal_that_cannot_be_stored_is_tried_again_a_second_later():
    world, *_ = pair()
    world.wait(SESSION_MS)
    world.finish(FULL)

    for waits_ms, members in ((assigned_group.RETRY_MS - 1, 2), (1, 0)):
        world.wait(waits_ms)
        world.finish()
        assert len(world.group.members) == members


def test_a_full_node_takes_a_members_change_only_if_it_needs_neither_memory_nor_a_new_target():
    memory = GroupsMemory(1 << 20)
    world = World(4, limits=GroupLimits(memory=memory))
    client = Consumer(world, TOPIC, rack_id="aa")
    settle(world)
    memory.reserve(HOST, 1 << 20)

    changes = [{"rack_id": "bb"}, {"rack_id": "ccc"}, {"subscribed_topic_names": ["topic-2"]}]
    codes = [client.beat(**change).error_code for change in changes]
    assert codes == [ErrorCode.NONE, ErrorCode.GROUP_MAX_SIZE_REACHED, ErrorCode.GROUP_MAX_SIZE_REACHED]

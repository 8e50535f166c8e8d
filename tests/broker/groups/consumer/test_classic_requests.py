"""The answers that a consumer group gives to members with the classic protocol, and the conversion of their data."""

import struct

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
from support.metadata.image_commands import topic_id

from walrusmq.broker.groups.consumer import classic_requests
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
)
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse

TOPIC = ["topic-1"]


def encoded(message, version=1):
    return struct.pack(">h", version) + codec(type(message), min(version, 3)).encode(message)


def subscription(version=1, owned=(), **fields):
    claims = [TopicPartition(topic=topic, partitions=indexes) for topic, indexes in owned]
    return encoded(ConsumerProtocolSubscription(topics=TOPIC, owned_partitions=claims, **fields), version)


def joining(metadata=None, names=("p", "q"), **fields):
    protocols = [JoinGroupRequestProtocol(name=name, metadata=metadata or subscription()) for name in names]
    usual = {"session_timeout_ms": SESSION_MS, "rebalance_timeout_ms": REBALANCE_MS, "protocol_type": "consumer"}
    return JoinGroupRequest(group_id=GROUP, protocols=protocols, **usual | fields)


def ask(world, request, *, needs_member_id=False):
    replies = []
    if isinstance(request, JoinGroupRequest):
        classic_requests.join(world.group, request, "new", needs_member_id, "app", HOST, replies.append, world.now_ms)
        world.act()
    else:
        world.classic(request, replies.append)
    world.finish()
    return replies[0]


@pytest.fixture
def world():
    """Its group has a static member of each protocol, with two partitions each."""
    world = World(4)
    world.modern = Consumer(world, TOPIC, instance_id="modern")
    world.modern.beat()
    world.old = ClassicConsumer(world, TOPIC, instance_id="old")
    settle(world)
    return world


@pytest.mark.parametrize(
    ("request_", "needs_member_id", "code"),
    [
        (joining(protocol_type="connect"), False, "INCONSISTENT_GROUP_PROTOCOL"),
        (joining(names=["q"]), False, "INCONSISTENT_GROUP_PROTOCOL"),
        (joining(b"\0"), False, "INCONSISTENT_GROUP_PROTOCOL"),
        (joining(b"\xff\xff" + subscription()[2:]), False, "INCONSISTENT_GROUP_PROTOCOL"),
        (joining(subscription()[:-1]), False, "INCONSISTENT_GROUP_PROTOCOL"),
        (joining(), True, "MEMBER_ID_REQUIRED"),
        (joining(member_id="x", group_instance_id="old"), False, "FENCED_INSTANCE_ID"),
        (joining(member_id="x", group_instance_id="other"), False, "UNKNOWN_MEMBER_ID"),
        (joining(), False, "NONE"),
        (joining(names=["q", "p"]), False, "NONE"),
        (joining(member_id="x"), True, "NONE"),
        (joining(group_instance_id="other"), True, "NONE"),
    ],
)
def test_who_may_join(world, request_, needs_member_id, code):
    response = ask(world, request_, needs_member_id=needs_member_id)

    assert (ErrorCode(response.error_code).name, len(world.group.members)) == (code, 2 + (code == "NONE"))
    assert response.member_id == (request_.member_id or "new" * (code in ("NONE", "MEMBER_ID_REQUIRED")))
    if code == "NONE":
        assert response == JoinGroupResponse(
            generation_id=world.old.epoch + 1,
            protocol_type="consumer",
            protocol_name=request_.protocols[0].name,
            leader="",
            member_id=response.member_id,
        )


@pytest.mark.parametrize(
    ("fields", "heartbeat_code", "sync_code"),
    [
        ({}, "NONE", "NONE"),
        ({"group_instance_id": "old"}, "NONE", "NONE"),
        ({"group_instance_id": "modern"}, "FENCED_INSTANCE_ID", "FENCED_INSTANCE_ID"),
        ({"member_id": "m1"}, "UNKNOWN_MEMBER_ID", "UNKNOWN_MEMBER_ID"),
        ({"member_id": "x"}, "UNKNOWN_MEMBER_ID", "UNKNOWN_MEMBER_ID"),
        ({"generation_id": 99}, "ILLEGAL_GENERATION", "ILLEGAL_GENERATION"),
        ({"protocol_type": "consumer", "protocol_name": "p"}, None, "NONE"),
        ({"protocol_type": "connect"}, None, "INCONSISTENT_GROUP_PROTOCOL"),
        ({"protocol_name": "q"}, None, "INCONSISTENT_GROUP_PROTOCOL"),
    ],
)
def test_who_may_beat_and_sync_and_so_stay_a_member(world, fields, heartbeat_code, sync_code):
    fields = {"group_id": GROUP, "member_id": world.old.member_id, "generation_id": world.old.epoch} | fields

    for kind, code in [(HeartbeatRequest, heartbeat_code), (SyncGroupRequest, sync_code)]:
        if code is not None:
            world.wait(SESSION_MS // 4)
            world.modern.beat()
            assert ErrorCode(ask(world, kind(**fields)).error_code).name == code

    world.wait(SESSION_MS * 3 // 4 - 1)
    world.finish()
    assert (world.old.member_id in world.group.members) == (sync_code == "NONE")


@pytest.mark.parametrize(
    ("instance_id", "code"),
    [(None, "NONE"), ("modern", "NONE"), ("old", "FENCED_INSTANCE_ID"), ("other", "UNKNOWN_MEMBER_ID")],
)
def test_a_heartbeat_of_the_new_protocol_that_is_refused_for_its_instance_id_extends_nothing(world, instance_id, code):
    member_id = world.modern.member_id

    world.wait(SESSION_MS // 2)
    assert ErrorCode(world.modern.beat(instance_id=instance_id).error_code).name == code

    world.wait(SESSION_MS * 3 // 4)
    world.finish()
    assert (member_id in world.group.members) == (code == "NONE")


@pytest.mark.parametrize(("version", "answered"), [(0, 0), (3, 3), (4, 3)])
def test_an_assignment_has_the_version_of_the_subscription_and_a_new_target_calls_for_a_rejoin(version, answered):
    world = World(2)
    Consumer(world, []).beat(subscribed_topic_names=["other"])
    metadata = subscription(version, rack_id="east") if version else subscription(0)
    sender = {"group_id": GROUP, "member_id": "new", "generation_id": ask(world, joining(metadata)).generation_id}

    assigned = ConsumerProtocolAssignment(assigned_partitions=[TopicPartition(topic="topic-1", partitions=[0, 1])])
    assert ask(world, SyncGroupRequest(**sender)) == SyncGroupResponse(
        protocol_type="consumer", protocol_name="p", assignment=encoded(assigned, answered)
    )
    member = world.group.members["new"]
    assert (member.rack_id, member.client_id, member.client_host) == ("east" if version else None, "app", HOST)

    Consumer(world, TOPIC).beat()
    codes = [ask(world, kind(**sender)).error_code for kind in (SyncGroupRequest, HeartbeatRequest)]
    assert codes == [ErrorCode.REBALANCE_IN_PROGRESS] * 2

    for wait_ms, is_member in [(REBALANCE_MS - 1, True), (1, False)]:
        world.wait(wait_ms)
        world.finish()
        assert ("new" in world.group.members) == is_member


def test_a_member_that_waits_for_partitions_is_called_to_rejoin_only_once_they_are_free():
    world = World(2)
    owner = Consumer(world, TOPIC)
    owner.beat()
    sender = {"group_id": GROUP, "member_id": "new", "generation_id": ask(world, joining()).generation_id}
    ask(world, SyncGroupRequest(**sender))

    codes = [owner.beat() and ask(world, HeartbeatRequest(**sender)).error_code for _ in range(2)]
    assert codes == [ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS]


@pytest.mark.parametrize("syncs", [True, False])
def test_a_member_must_sync_within_its_rebalance_timeout(syncs):
    world = World(2)
    Consumer(world, []).beat(subscribed_topic_names=["other"])
    generation = ask(world, joining()).generation_id
    if syncs:
        ask(world, SyncGroupRequest(group_id=GROUP, member_id="new", generation_id=generation))

    world.wait(REBALANCE_MS)
    world.finish()
    assert ("new" in world.group.members) == syncs


def test_a_removed_member_that_returns_keeps_others_from_the_free_partitions_that_it_claims(world):
    free = world.old.owned
    world.clients.remove(world.old)
    classic_requests.leave(world.group, [("", "old")], lambda _: None, world.now_ms)
    world.act()
    world.finish()

    ask(world, joining(subscription(owned=[("missing", [0]), ("topic-1", [-1, 4, 0, 1, 2, 3])]), member_id="back"))

    assert world.group.members.held == {(topic_id(1), index) for index in range(4)}
    member = world.group.members["back"]
    assert {*member.assigned, *member.revoking} == free


def test_members_of_both_protocols_are_removed_by_either_id(world):
    replies = []
    identities = [("x", None), ("", "other"), ("x", "old"), ("", "modern"), (world.old.member_id, None), ("", "old")]

    classic_requests.leave(world.group, identities, replies.append, world.now_ms)
    world.act()
    world.finish()

    unknown, fenced = ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID
    assert (replies, len(world.group.members)) == ([[unknown, unknown, fenced, 0, 0, unknown]], 0)

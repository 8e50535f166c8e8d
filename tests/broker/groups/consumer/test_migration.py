"""What a running group's members keep when it changes its protocol."""

from types import SimpleNamespace

import pytest
from support.metadata.image_commands import Applied, create, register, topic_id

from walrusmq.broker.groups.assigned.consumer_members import Classic, ConsumerMember, ConsumerRoster, MemberProgress
from walrusmq.broker.groups.assigned.subscriptions import Subscription
from walrusmq.broker.groups.consumer.migration import downgrade, upgrade
from walrusmq.broker.groups.members import GroupsMemory
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import GroupIdNotFound
from walrusmq.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
)
from walrusmq.protocol.messages.group_records import GroupMetadataValue, MemberMetadata
from walrusmq.runtime.timing.time_slicer import run_to_end

IMAGE = Applied(register(), create(1, 5)).image
T = topic_id(1)


def packed(message, version=3):
    return version.to_bytes(2) + codec(type(message), min(version, 3)).encode(message)


def named(indexes):
    return [TopicPartition(topic="topic-1", partitions=list(indexes))]


def subscription(*owned, version=3, rack_id=""):
    partitions = [*named(owned), TopicPartition(topic="deleted", partitions=[4])]
    return packed(
        ConsumerProtocolSubscription(topics=["topic-1"], owned_partitions=partitions, rack_id=rack_id), version
    )


def assignment(*indexes, version=3, **fields):
    return packed(ConsumerProtocolAssignment(assigned_partitions=named(indexes), **fields), version)


def classic(member_id, data, assigned=b""):
    texts = {"member_id": member_id, "instance_id": f"pod-{member_id}", "client_id": "app", "client_host": "/host"}
    timeouts = {"session_timeout_ms": 10, "rebalance_timeout_ms": 20}
    return SimpleNamespace(**texts, **timeouts, protocols=[("range", data)], assignment=assigned)


def upgraded(*members, protocol_type="consumer"):
    by_id = {member.member_id: member for member in members}
    group = SimpleNamespace(group_id="g", generation=7, protocol_type=protocol_type, members=by_id)
    roster = ConsumerRoster(GroupsMemory())
    run_to_end(upgrade(group, roster, IMAGE))
    return roster


def test_each_partition_keeps_one_owner_and_one_that_is_only_claimed_must_be_revoked():
    data = subscription(0, 2, 3, version=9, rack_id="east")
    roster = upgraded(
        classic("a", data, assignment(0, 1, -1, 5)),
        classic("b", subscription(3), assignment(1, 2)),
        classic("c", subscription()),
    )

    assert roster["a"] == ConsumerMember(
        *("a", "pod-a", "east", "app", "/host", 20, Subscription(frozenset({"topic-1"}))),
        classic=Classic(10, [("range", data)]),
        epoch=7,
        previous_epoch=7,
        progress=MemberProgress.REVOKING,
        assigned={(T, 0): 7, (T, 1): 7},
        revoking={(T, 3): 7},
    )
    others = [(roster[name].progress, roster[name].assigned, roster[name].rack_id) for name in "bc"]
    assert others == [(MemberProgress.STABLE, {(T, 2): 7}, None), (MemberProgress.STABLE, {}, None)]


@pytest.mark.parametrize(
    ("member", "protocol_type", "why"),
    [
        (classic("a", subscription()), "connect", "its members aren't consumers"),
        (classic("a", b"\0"), "consumer", "it has no version"),
        (classic("a", b"\xff\xff" + subscription()[2:]), "consumer", "it has no version"),
        (classic("a", b"\0\0"), "consumer", "isn't in the consumer protocol: (?!it has no version)"),
        (classic("a", subscription(), assignment(0, user_data=b"x")), "consumer", "sends data of its own"),
    ],
)
def test_a_group_whose_members_cannot_be_understood_stays_classic(member, protocol_type, why):
    with pytest.raises(GroupIdNotFound, match=f"^classic group g can't take members .*{why}"):
        upgraded(member, protocol_type=protocol_type)

    assert not upgraded(protocol_type=protocol_type)


def test_a_downgrade_takes_the_protocol_that_all_have_and_answers_each_in_its_own_version():
    first, second = classic("a", subscription(version=1), assignment(0)), classic("b", subscription(), assignment(1))
    first.protocols.insert(0, ("sticky", subscription(0, version=1)))
    roster = upgraded(first, second)
    roster.put(roster["b"].at(7, MemberProgress.STABLE, [(T, 1), (topic_id(9), 0)]))

    members = [
        MemberMetadata(
            member_id=name,
            group_instance_id=f"pod-{name}",
            client_id="app",
            client_host="/host",
            rebalance_timeout=20,
            session_timeout=10,
            subscription=subscription(version=version),
            assignment=assignment(index, version=version),
        )
        for index, (name, version) in enumerate({"a": 1, "b": 3}.items())
    ]
    assert run_to_end(downgrade(roster, IMAGE, 1000)) == GroupMetadataValue(
        protocol_type="consumer",
        generation=7,
        protocol="range",
        leader=None,
        current_state_timestamp=1000,
        members=members,
    )

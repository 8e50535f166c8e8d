"""The choice of a group protocol, the protocol of KIP-848, and subscriptions by pattern."""

import asyncio
import re

import pytest
from support.clients.own import fill
from support.external.foreign_broker import foreign_broker
from support.waiting import until

from walrusmq.client import Admin, ConnectError, Consumer, Producer
from walrusmq.client.consumer import subscription
from walrusmq.client.consumer.group.classic_protocol import DEFAULT_ASSIGNORS, Membership
from walrusmq.client.consumer.group.consumer_protocol import Reconciliation
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.api_versions import FinalizedFeatureKey
from walrusmq.protocol.messages.consumer_group_describe import ConsumerGroupDescribeResponse, DescribedGroup
from walrusmq.protocol.messages.consumer_group_heartbeat import (
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from walrusmq.protocol.messages.join_group import JoinGroupResponse
from walrusmq.testing import Broker

ID = b"t" * 16


@pytest.mark.parametrize(
    ("how", "protocol", "assignor"),
    [
        ({}, "consumer", "uniform"),
        ({"heartbeat_interval_ms": 100}, "consumer", "uniform"),
        ({"assignors": ["cooperative-sticky"]}, "classic", "cooperative-sticky"),
        ({"session_timeout_ms": 10_000}, "classic", "cooperative-sticky"),
        ({"group_instance_id": "a"}, "classic", "cooperative-sticky"),
        ({"group_protocol": "classic"}, "classic", "cooperative-sticky"),
        ({"group_protocol": "consumer", "assignors": ["range"], "group_instance_id": "a"}, "consumer", "range"),
    ],
)
async def test_the_arguments_choose_the_protocol(
    bootstrap: str, topic: str, how: dict[str, object], protocol: str, assignor: str
) -> None:
    async with Consumer(bootstrap, topic, group=topic, **how) as consumer, Admin(bootstrap) as admin:
        group = await admin.describe_group(topic)
        assert (group.protocol, group.assignor) == (protocol, assignor)
        assert set(group.members[0].partitions) == consumer.assignment() == {(topic, 0)}


@pytest.mark.parametrize(
    "how",
    [
        {"group_protocol": "new"},
        {"group_protocol": "consumer", "assignors": ["sticky"]},
        {"group_protocol": "consumer", "session_timeout_ms": 10_000},
        {"pattern": "("},
    ],
)
def test_arguments_that_cannot_work_are_refused(how: dict[str, object]) -> None:
    with pytest.raises(ValueError, match=next(iter(how))):
        Consumer("localhost:9092", "t", group="g", **how)


@pytest.mark.parametrize("refusal", [None, ErrorCode.UNSUPPORTED_VERSION, ErrorCode.GROUP_ID_NOT_FOUND])
async def test_the_classic_protocol_is_used_if_the_broker_lacks_or_refuses_the_new_one(refusal: int | None) -> None:
    with foreign_broker() as broker:
        broker.answer("JoinGroup", JoinGroupResponse(error_code=ErrorCode.INVALID_GROUP_ID))
        if refusal is None:
            with pytest.raises(ConnectError, match=r"Kafka 4\.0"):
                await Consumer(broker.address, "t", group="g", group_protocol="consumer").start()
        else:
            broker.answer("ConsumerGroupHeartbeat", ConsumerGroupHeartbeatResponse(error_code=refusal))
            versions = broker.answers["ApiVersions"](None)
            versions.finalized_features = [FinalizedFeatureKey(name="group.version", max_version_level=1)]
            broker.answer("ApiVersions", versions)
        with pytest.raises(Exception, match="joining in group g: INVALID_GROUP_ID"):
            await Consumer(broker.address, "t", group="g").start()
        assert len(broker.requests("ConsumerGroupHeartbeat")) == (refusal is not None)


def test_a_partition_is_reported_from_its_assignment_until_its_release() -> None:
    member = Membership("g", DEFAULT_ASSIGNORS, instance_id=None, session_timeout_ms=1, rebalance_timeout_ms=1)
    reconciliation = Reconciliation(member, None, 1)

    def assign(*numbers: int) -> None:
        assignment = Assignment(topic_partitions=[TopicPartitions(topic_id=ID, partitions=list(numbers))])
        assert reconciliation.handle_response(ConsumerGroupHeartbeatResponse(member_epoch=2, assignment=assignment))

    def reported() -> set[int]:
        return {number for each in reconciliation.request().topic_partitions for number in each.partitions}

    assign(0, 1)
    assert (reported(), reconciliation.claim({})) == ({0, 1}, set())
    member.owned = reconciliation.claim({ID: "t"})
    assign(1)
    assert (reported(), reconciliation.surplus()) == ({0, 1}, {("t", 0)})
    member.owned -= reconciliation.surplus()
    reconciliation.release()
    assert reported() == {1}


async def test_members_of_both_protocols_share_a_group(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=4)
    classic, new = (
        Consumer(bootstrap, topic, group=topic, group_protocol=name, heartbeat_interval_ms=30)
        for name in ("classic", "consumer")
    )
    async with classic:
        async with new:
            await until(lambda: len(classic.assignment()) == len(new.assignment()) == 2)
            assert not classic.assignment() & new.assignment()
        await until(lambda: len(classic.assignment()) == 4)


async def test_reading_to_the_end_waits_for_partitions_that_another_member_still_has(
    bootstrap: str, topic: str
) -> None:
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=2)
        for partition in range(2):
            await producer.send(topic, b"", partition=partition)
    first = Consumer(bootstrap, topic, group=topic, heartbeat_interval_ms=300)
    async with first, Consumer(bootstrap, topic, group=topic) as second:
        assert len([record async for record in second.read(until="end")]) == 1


@pytest.mark.parametrize("protocol", [None, "classic", "consumer"])
async def test_a_pattern_follows_topics_as_they_come_and_go(
    bootstrap: str, topic: str, protocol: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subscription, "MAX_LISTING_S", 0.05)
    how = {"group": topic, "group_protocol": protocol, "heartbeat_interval_ms": 30} if protocol else {}
    pattern = re.compile(rf"{topic}\.\d")
    async with (
        Admin(bootstrap) as admin,
        Producer(bootstrap) as producer,
        Consumer(bootstrap, pattern=pattern, auto_offset_reset="latest", **how) as consumer,
    ):
        assert not consumer.assignment()
        await producer.send(f"{topic}.10", b"only a part of its name matches")
        for name in (f"{topic}.1", f"{topic}.2"):
            await producer.send(name, b"the first record of a new topic")
            assert (await consumer.getone()).topic == name
        await consumer.getmany()
        monkeypatch.setattr(subscription, "GONE_S", 0.1)
        await admin.delete_topic(f"{topic}.1")
        await until(lambda: consumer.assignment() == {(f"{topic}.2", 0)})


async def test_a_pattern_adds_to_the_named_topics_and_leaves_out_internal_ones(bootstrap: str, topic: str) -> None:
    async with Consumer(bootstrap, f"{topic}.old", group=topic), Producer(bootstrap) as producer:
        await producer.send(f"{topic}.old", b"before the subscription")
    async with Consumer(bootstrap, topic, pattern=f"__.*|{topic}.old", auto_offset_reset="latest") as consumer:
        assert consumer.assignment() == {(topic, 0), (f"{topic}.old", 0)}
        assert [record async for record in consumer.read(until="end")] == []


async def test_two_members_read_each_record_of_a_topic_that_is_created_again_once(bootstrap: str, topic: str) -> None:
    read: list[int] = []

    async def follow(consumer: Consumer) -> None:
        async for record in consumer:
            read.append(record.partition)

    members = [Consumer(bootstrap, topic, group=topic, heartbeat_interval_ms=20) for _ in range(2)]
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=4)
        async with members[0], members[1], asyncio.TaskGroup() as tasks:
            readers = [tasks.create_task(follow(each)) for each in members]
            await until(lambda: [len(each.assignment()) for each in members] == [2, 2])
            await admin.delete_topic(topic)
            await until(lambda: not any(each._group._reconciliation.held for each in members))
            await admin.create_topic(topic, partitions=2)
            for partition in range(2):
                await producer.send(topic, b"", partition=partition)
            await until(lambda: len(read) >= 2 and [len(each.assignment()) for each in members] == [1, 1])
            for reader in readers:
                reader.cancel()
    assert sorted(read) == [0, 1]


async def test_a_read_waits_for_a_coordinator_that_assigns_a_recreated_topic_late(walrus: Broker, monkeypatch) -> None:
    """Kafka computes at most one assignment a second, so it may report the deletion when the topic is already back."""
    bootstrap = walrus.bootstrap_servers
    handle_response = Reconciliation.handle_response
    withheld = []

    def handle_late(reconciliation, response):
        withheld.append(response.assignment)
        response.assignment = Assignment() if len(withheld) < 30 else next(filter(None, reversed(withheld)))
        return handle_response(reconciliation, response)

    await fill(bootstrap, "t", 0)
    async with Consumer(bootstrap, "t", group="g", heartbeat_interval_ms=20) as consumer, Admin(bootstrap) as admin:
        await until(lambda: not consumer._reader.is_rebalancing)
        async with consumer._group._heartbeat_lock:
            await admin.delete_topic("t")
            await fill(bootstrap, "t", 2)
            monkeypatch.setattr(Reconciliation, "handle_response", handle_late)

        await until(lambda: len(withheld) >= 10)
        assert [record.value async for record in consumer.read(until="end")] == [b"0", b"1"]


async def test_the_successor_of_a_crashed_member_waits_for_its_partition(walrus: Broker) -> None:
    walrus.send("t", b"unread")
    async with Admin(walrus.bootstrap_servers) as admin:
        crashed = ConsumerGroupHeartbeatRequest(
            group_id="g",
            member_id="crashed",
            rebalance_timeout_ms=1000,
            subscribed_topic_names=["t"],
            topic_partitions=[],
        )
        assert (await admin.ask(crashed, coordinator="g")).assignment.topic_partitions
        consumer = Consumer(walrus.bootstrap_servers, "t", group="g", heartbeat_interval_ms=20)
        starting = asyncio.create_task(consumer.start())
        await until(lambda: consumer._member.generation > 0)
        assert not (await asyncio.wait([starting], timeout=0.2))[0]
        walrus.expire_session(next(each for each in walrus.groups["g"].members if each.id == "crashed"))
        await starting
    async with consumer:
        assert [record.value async for record in consumer.read(until="end")] == [b"unread"]


@pytest.mark.parametrize(
    ("answers", "is_logged"),
    [
        (["NONE"], False),
        (["UNKNOWN_MEMBER_ID"], False),
        (["GROUP_ID_NOT_FOUND"], False),
        (["FENCED_INSTANCE_ID"], False),
        (["FENCED_MEMBER_EPOCH"], False),
        (["GROUP_AUTHORIZATION_FAILED"], True),
        (["NOT_COORDINATOR", "COORDINATOR_LOAD_IN_PROGRESS", "NONE"], False),
        (["hang up", "NONE"], False),
        (["hang up", "hang up"], True),
    ],
)
async def test_a_member_that_leaves_follows_its_coordinator_and_logs_only_a_real_failure(answers, is_logged, caplog):
    lookups = []
    times_s = []

    def heartbeat(request):
        if request.member_epoch >= 0:
            joined = {"member_id": request.member_id, "member_epoch": 1, "assignment": Assignment()}
            return ConsumerGroupHeartbeatResponse(**joined, heartbeat_interval_ms=600_000)

        answer = [*answers, "NONE"][len(lookups)]
        lookups.append(len(broker.requests("FindCoordinator")))
        times_s.append(broker.asked[-1].at_s)
        return None if answer == "hang up" else ConsumerGroupHeartbeatResponse(error_code=ErrorCode[answer])

    with foreign_broker() as broker:
        broker.answers["ConsumerGroupHeartbeat"] = heartbeat
        hidden = DescribedGroup(error_code=ErrorCode.GROUP_AUTHORIZATION_FAILED)
        broker.answer("ConsumerGroupDescribe", ConsumerGroupDescribeResponse(groups=[hidden]))
        async with Consumer(broker.address, "t", group="g", group_protocol="consumer"):
            pass

    assert len(set(lookups)) == len(lookups) == len(answers)
    assert times_s[-1] - times_s[0] >= 0.02 * (len(answers) - 2)
    assert ("couldn't leave group g" in caplog.text) == is_logged

import asyncio
from collections import Counter

import pytest
from aiokafka import AIOKafkaConsumer
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from support.clients.own import fill
from support.waiting import PATIENCE_S, PROCESS_PATIENCE_S, until

from walrusmq.client import Admin, BrokerError, Consumer, Producer, TopicPartition
from walrusmq.client.consumer.group import membership
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity


def quick(bootstrap: str, topic: str, **how: object) -> Consumer:
    """A member that notices rebalances quickly. The group is named after the topic."""
    return Consumer(bootstrap, topic, group=topic, heartbeat_interval_ms=50, **how)


@pytest.mark.slow
@pytest.mark.parametrize("assignor", ["cooperative-sticky", "sticky", "range", "roundrobin"])
async def test_members_come_and_go_and_each_record_is_handled(bootstrap: str, topic: str, assignor: str) -> None:
    await fill(bootstrap, topic, 600, partitions=6)
    handled: Counter[bytes | None] = Counter()

    async def member(share: int) -> None:
        async with quick(bootstrap, topic, assignors=[assignor]) as consumer:
            async for record in consumer:
                await asyncio.sleep(0.001)
                handled[record.value] += 1
                share -= 1
                if not share or len(handled) == 600:
                    consumer.stop_processing()

    async with asyncio.TaskGroup() as members:
        for share in (100, 100, 1000):
            members.create_task(member(share))
        await until(lambda: len(handled) == 600)
        async with Producer(bootstrap) as producer:  # wakes the members that still wait for a record
            for partition in range(6):
                await producer.send(topic, b"0", partition=partition)
    del handled[b"0"]
    assert set(handled.values()) == {1}
    async with Admin(bootstrap) as admin:
        assert sum((await admin.group_offsets(topic)).values()) in range(600, 607)


@pytest.mark.medium
async def test_a_record_is_redelivered_if_its_handler_raises(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 10, partitions=1)

    async def fail_at_4() -> None:
        async with quick(bootstrap, topic) as consumer:
            async for record in consumer:
                assert record.offset < 4

    with pytest.raises(AssertionError):
        await fail_at_4()
    async with quick(bootstrap, topic) as consumer:
        async for record in consumer:
            assert record.offset == 4
            consumer.stop_processing()
    async with quick(bootstrap, topic) as consumer:
        assert (await consumer.getone()).offset == 5


@pytest.mark.parametrize("slow_s", [0.5, pytest.param(20, marks=pytest.mark.soak)])
async def test_a_slow_handler_keeps_its_record_while_another_member_joins(
    bootstrap: str, topic: str, slow_s: float
) -> None:
    """The listener waits for a lock that the handler holds."""
    await fill(bootstrap, topic, 40, partitions=2)
    lock = asyncio.Lock()
    handled: Counter[bytes | None] = Counter()
    has_begun, second_has_joined = asyncio.Event(), asyncio.Event()

    async def take_lock(_: object) -> None:
        async with lock:
            pass

    async def first() -> None:
        async with quick(bootstrap, topic, on_revoked=take_lock, session_timeout_ms=6000) as consumer:
            async for record in consumer:
                async with lock:
                    if not has_begun.is_set():
                        await asyncio.sleep(slow_s / 2)
                        has_begun.set()
                        await asyncio.sleep(slow_s / 2)
                    handled[record.value] += 1
                await asyncio.sleep(0.001)
                if second_has_joined.is_set() and len(handled) == 40:
                    return

    async def second() -> None:
        await has_begun.wait()
        async with quick(bootstrap, topic, on_assigned=lambda _: second_has_joined.set()) as consumer:
            async for record in consumer:
                handled[record.value] += 1

    members = [asyncio.create_task(first()), asyncio.create_task(second())]
    await until(lambda: second_has_joined.is_set() and len(handled) == 40, PATIENCE_S + slow_s)
    for member in members:
        member.cancel()
    outcomes = await asyncio.gather(*members, return_exceptions=True)
    assert not [each for each in outcomes if isinstance(each, Exception)]
    assert set(handled.values()) == {1}


async def test_restarting_a_static_member_causes_no_rebalance(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 0, partitions=4)
    changes: list[str] = []

    def static(name: str) -> Consumer:
        note = changes.append
        return quick(
            bootstrap,
            topic,
            group_instance_id=name,
            on_assigned=lambda got: note(f"{name} +{len(got)}"),
            on_revoked=lambda gone: note(f"{name} -{len(gone)}"),
        )

    async with static("stays"):
        async with static("restarts") as consumer:
            await until(lambda: "restarts +2" in changes)
            had = consumer.assignment()
        async with static("restarts") as consumer:
            assert consumer.assignment() == had
    assert changes == ["stays +4", "stays -2", *["restarts +2", "restarts -2"] * 2, "stays -2"]


async def test_an_evicted_member_calls_on_lost_and_rejoins(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 10, partitions=1)
    told: list[str] = []
    async with (
        quick(
            bootstrap,
            topic,
            on_assigned=lambda _: told.append("assigned"),
            on_lost=lambda _: told.append("lost"),
            on_revoked=lambda _: told.append("revoked"),
        ) as consumer,
        Admin(bootstrap) as admin,
    ):
        (member,) = (await admin.describe_group(topic)).members
        assert member.partitions == (TopicPartition(topic, 0),)
        request = LeaveGroupRequest(group_id=topic, members=[MemberIdentity(member_id=member.member_id)])
        await admin.ask(request, coordinator=topic)
        await until(lambda: len(told) == 3)
        assert (await consumer.getone()).offset == 0
    assert told == ["assigned", "lost", "assigned", "revoked"]


@pytest.mark.parametrize("assignor", ["cooperative-sticky", "range"])
async def test_an_evicted_member_stops_committing(bootstrap: str, topic: str, assignor: str) -> None:
    await fill(bootstrap, topic, 10, partitions=1)
    lost: list[frozenset[TopicPartition]] = []
    is_reset = asyncio.Event()

    async def stay_out(partitions: frozenset[TopicPartition]) -> None:
        lost.append(partitions)
        await is_reset.wait()

    how = {"heartbeat_interval_ms": 200, "auto_commit_interval_ms": 0, "assignors": [assignor]}
    async with (
        Admin(bootstrap) as admin,
        Consumer(bootstrap, topic, group=topic, on_lost=stay_out, **how) as consumer,
    ):
        (member,) = (await admin.describe_group(topic)).members
        request = LeaveGroupRequest(group_id=topic, members=[MemberIdentity(member_id=member.member_id)])
        await admin.ask(request, coordinator=topic)
        await admin.reset_group(topic, {TopicPartition(topic, 0): 7})
        is_reset.set()
        async for record in consumer:
            if lost:
                assert record.offset == 7
                break


async def test_committing_a_partition_of_another_member_is_refused(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 0, partitions=1)
    async with quick(bootstrap, topic) as consumer:
        with pytest.raises(BrokerError, match="another member reads it now"):
            await consumer.commit({TopicPartition(topic, 5): 1})


async def test_a_group_can_be_shared_with_aiokafka(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 60, partitions=6)
    handled: Counter[bytes | None] = Counter()
    others = AIOKafkaConsumer(
        topic,
        bootstrap_servers=bootstrap,
        group_id=topic,
        partition_assignment_strategy=[RangePartitionAssignor],
        heartbeat_interval_ms=100,
        auto_offset_reset="earliest",
    )
    async with quick(bootstrap, topic, assignors=["range"]) as ours, others:
        async with asyncio.timeout(PROCESS_PATIENCE_S):
            while len(others.assignment()) != 3 or len(ours.assignment()) != 3:
                for records in (await others.getmany(timeout_ms=50)).values():
                    handled.update(record.value for record in records)
            while len(handled) < 60:
                for records in (await others.getmany(timeout_ms=50)).values():
                    handled.update(record.value for record in records)
                handled.update([record.value async for record in ours.read(until="end")])
    assert len(handled) == 60


async def test_a_listener_can_pause_newly_assigned_partitions(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 10, partitions=1)
    consumer = quick(bootstrap, topic, on_assigned=lambda partitions: consumer.pause(*partitions))
    async with consumer:
        assert consumer.paused() == {TopicPartition(topic, 0)}


@pytest.mark.traceback
async def test_an_exception_in_a_listener_reaches_the_caller(bootstrap: str, topic: str) -> None:
    with pytest.raises(ZeroDivisionError):
        await quick(bootstrap, topic, on_assigned=lambda _: 1 / 0).start()


async def test_the_sticky_assignor_moves_no_more_than_it_must(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 0, partitions=6)
    one, two, three = (quick(bootstrap, topic, assignors=["sticky"]) for _ in range(3))
    async with one, two:
        await until(lambda: len(one.assignment()) == len(two.assignment()) == 3)
        had = one.assignment(), two.assignment()
        async with three:
            await until(lambda: len(one.assignment()) == len(two.assignment()) == 2)
            assert one.assignment() < had[0]
            assert two.assignment() < had[1]


async def test_an_offset_in_an_open_transaction_is_waited_for_without_a_rebalance(
    bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await fill(bootstrap, topic, 2, partitions=2)
    pending = {TopicPartition(topic, 0): BrokerError(ErrorCode.UNSTABLE_OFFSET_COMMIT, "an offset")}
    monkeypatch.setattr(membership, "fetch_some_committed", lambda *_: asyncio.sleep(0, ({}, pending.copy())))
    async with quick(bootstrap, topic) as consumer:
        generation = consumer._member.generation
        assert (await consumer.getone()).partition == 1
        pending.clear()
        assert (await consumer.getone()).partition == 0
        assert consumer._member.generation == generation

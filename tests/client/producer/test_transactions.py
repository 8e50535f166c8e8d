"""Transactions in both protocols. With ``-m soak``, Apache Kafka must give the same results."""

import asyncio
import contextlib
import random
from collections.abc import Callable

import pytest
from support.clients.lost_commits import commits_lost
from support.clients.own import fill, read_values
from support.waiting import PROCESS_PATIENCE_S, until

from walrusmq import blocking
from walrusmq.client import (
    Admin,
    BrokerError,
    ClientError,
    Consumer,
    Fenced,
    OutcomeUnknown,
    Producer,
    TopicPartition,
    TransactionAborted,
    TransactionTimedOut,
    Unreadable,
)
from walrusmq.client.producer import transaction_requests


@pytest.fixture(params=["first", "second"])
def protocol(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    if request.param == "first":
        monkeypatch.setattr(transaction_requests, "SECOND_LEVEL", 99)
    return request.param


class Mistake(Exception):
    """A failure in the user's own code."""


async def send_in_a_transaction(
    producer: Producer, topic: str, *sent: bytes, then: Callable[[], object] = lambda: None
) -> None:
    async with producer.transaction():
        for value in sent:
            await producer.send(topic, value)
        if asyncio.iscoroutine(result := then()):
            await result


def fail() -> None:
    raise Mistake


def member(bootstrap: str, topic: str, **how: object) -> Consumer:
    return Consumer(bootstrap, topic, group=topic, enable_auto_commit=False, heartbeat_interval_ms=30, **how)


async def copy_one(consumer: Consumer, producer: Producer, topic: str, then: Callable[[], object] = int) -> None:
    record = await consumer.getone()
    async with producer.transaction(consumer):
        await producer.send(f"{topic}-out", record.value)
        if asyncio.iscoroutine(result := then()):
            await result


async def test_only_committed_records_are_read(bootstrap: str, topic: str, protocol: str) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        assert producer._transactions.requests.names_partitions == (protocol == "first")
        await send_in_a_transaction(producer, topic, b"a", b"b")
        with pytest.raises(Mistake):
            await send_in_a_transaction(producer, topic, b"aborted", then=fail)
        await send_in_a_transaction(producer, topic)
        await send_in_a_transaction(producer, topic, b"c")
        async with producer.transaction():
            await producer.send(topic, b"open")
            assert await read_values(bootstrap, topic, 3) == [b"a", b"b", b"c"]
            everything = await read_values(bootstrap, topic, isolation_level="read_uncommitted")
            assert everything == [b"a", b"b", b"aborted", b"c", b"open"]


async def test_lag_counts_neither_markers_nor_aborted_records(bootstrap: str, topic: str) -> None:
    where = TopicPartition(topic, 0)
    async with Producer(bootstrap, transactional_id=topic) as producer:
        await send_in_a_transaction(producer, topic, b"a", b"b")
        await send_in_a_transaction(producer, topic, b"c")
        with pytest.raises(Mistake):
            await send_in_a_transaction(producer, topic, *[b"aborted"] * 5, then=fail)
    async with Consumer(bootstrap, topic) as consumer, Admin(bootstrap) as admin:
        while await consumer.end_offsets([where]) != {where: 11}:
            pass
        assert await consumer.lag() == {where: 3}
        spans = {where: (0, 11)}
        assert await admin.count_records(spans, isolation_level="read_uncommitted") == {where: 8}
        assert [(await admin.find_last(spans, count))[where] for count in (1, 2, 3, 4)] == [3, 1, 0, 0]
        assert [(await consumer.getone()).value for _ in range(3)] == [b"a", b"b", b"c"]
        assert await consumer.lag() == {where: 0}


async def test_a_newer_producer_fences_the_older(bootstrap: str, topic: str, protocol: str) -> None:
    for then in (int, lambda: older.send(topic, b"late")):
        async with Producer(bootstrap, transactional_id=topic) as older, contextlib.AsyncExitStack() as stack:

            async def take_over(then: Callable[[], object] = then) -> None:
                newer = await stack.enter_async_context(Producer(bootstrap, transactional_id=topic))
                await send_in_a_transaction(newer, topic, b"newer")
                if asyncio.iscoroutine(result := then()):
                    await result

            with pytest.raises(Fenced, match=topic):
                await send_in_a_transaction(older, topic, b"older", then=take_over)
            with pytest.raises(Fenced):
                await older.begin_transaction()
    assert await read_values(bootstrap, topic, 2) == [b"newer", b"newer"]


@pytest.mark.parametrize("sends_late", [False, True])
async def test_a_producer_goes_on_after_a_timeout(bootstrap: str, topic: str, protocol: str, sends_late: bool) -> None:
    has_dawdled = asyncio.Event()

    async def dawdle() -> None:
        has_dawdled.set()
        async with Producer(bootstrap) as plain:
            await plain.send(topic, b"held back")
        await read_values(bootstrap, topic, 1)
        if sends_late:
            await producer.send(topic, b"late")

    await fill(bootstrap, topic, 0)
    async with Producer(bootstrap, transactional_id=topic, transaction_timeout_ms=400) as producer:
        while not has_dawdled.is_set():  # on a busy machine, the time can run out before the first record is stored
            with pytest.raises(TransactionTimedOut, match="transaction_timeout_ms"):
                await send_in_a_transaction(producer, topic, b"slow", then=dawdle)
        while True:
            with contextlib.suppress(TransactionTimedOut):
                await send_in_a_transaction(producer, topic, b"quick")
                break
    assert await read_values(bootstrap, topic, 2) == [b"held back", b"quick"]


async def test_one_refused_record_aborts_the_transaction(bootstrap: str, topic: str, protocol: str) -> None:
    async def ignore_a_failure() -> None:
        with contextlib.suppress(BrokerError):
            await producer.send(topic, random.Random(0).randbytes(2 << 20))

    async with Producer(bootstrap, transactional_id=topic) as producer:
        with pytest.raises(BrokerError, match="MESSAGE_TOO_LARGE"):
            await send_in_a_transaction(producer, topic, b"stored", then=ignore_a_failure)
        await send_in_a_transaction(producer, topic, b"next")
    assert await read_values(bootstrap, topic, 1) == [b"next"]


async def test_an_abort_drops_unsent_records_quietly(
    bootstrap: str, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with Producer(bootstrap, transactional_id=topic, linger_ms=60_000) as producer:
        await producer.begin_transaction()
        delivery = await producer.enqueue(topic, b"unsent")
        await producer.abort_transaction()
        assert isinstance(delivery.exception(), TransactionAborted)
        await producer.begin_transaction()
        await producer.enqueue(topic, b"sent")
        await producer.commit_transaction()
    assert await read_values(bootstrap, topic, 1, isolation_level="read_uncommitted") == [b"sent"]
    assert "delivered" not in caplog.text


async def test_closing_aborts_an_open_transaction(bootstrap: str, topic: str) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        await producer.begin_transaction()
        await producer.send(topic, b"open")
    async with Producer(bootstrap) as producer:
        await producer.send(topic, b"after")
    assert await read_values(bootstrap, topic, 1) == [b"after"]


async def test_wrong_use_is_refused(bootstrap: str, topic: str) -> None:
    for how in ({"transactional_id": ""}, {"transactional_id": "a", "acks": 1}):
        with pytest.raises(ValueError, match="transaction"):
            Producer(bootstrap, **how)
    with pytest.raises(ValueError, match="isolation_level"):
        Consumer(bootstrap, isolation_level="committed")
    with pytest.raises(BrokerError, match=r"transaction\.max\.timeout\.ms|INVALID_TRANSACTION_TIMEOUT"):
        await Producer(bootstrap, transactional_id=topic, transaction_timeout_ms=10**9).start()
    async with Producer(bootstrap) as plain, Producer(bootstrap, transactional_id=topic) as producer:
        with pytest.raises(ValueError, match="transactional_id"):
            await plain.begin_transaction()
        for _ in range(2):
            with pytest.raises(ClientError, match="no transaction is open"):
                await producer.enqueue(topic, b"outside")
            async with producer.transaction():
                await producer.enqueue(topic, b"inside")
                with pytest.raises(ClientError, match="one transaction at a time"):
                    await producer.begin_transaction()
        async with Consumer(bootstrap, topic, group=topic) as consumer:
            with pytest.raises(ValueError, match="enable_auto_commit=False"):
                await producer.begin_transaction(consumer)
        async with member(bootstrap, topic) as consumer:
            consumer.seek(TopicPartition(topic, 0), 0)
            with pytest.raises(ValueError, match="process"):
                await consumer.process(lambda _: producer.begin_transaction(consumer))
    assert await read_values(bootstrap, topic, 2) == [b"inside", b"inside"]


@pytest.mark.medium
async def test_an_abort_takes_the_consumer_back_to_its_last_commit(bootstrap: str, topic: str, protocol: str) -> None:
    await fill(bootstrap, topic, 3)
    where = TopicPartition(topic, 0)
    async with member(bootstrap, topic) as consumer, Producer(bootstrap, transactional_id=topic) as producer:
        for offset in range(3):
            with pytest.raises(Mistake):
                await copy_one(consumer, producer, topic, lambda: (consumer.seek(where, 3), fail()))
            assert consumer.position(where) == offset
            await copy_one(consumer, producer, topic)
            assert await consumer.committed(where) == offset + 1
    assert await read_values(bootstrap, f"{topic}-out", 3) == [b"0", b"1", b"2"]


@pytest.mark.parametrize("are_executed", [False, True])
async def test_a_lost_commit_is_repeated(bootstrap: str, topic: str, protocol: str, are_executed: bool) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        with commits_lost(are_executed=are_executed, when=lambda: not lost) as lost:
            await send_in_a_transaction(producer, topic, b"once")
        await send_in_a_transaction(producer, topic, b"next")
    assert (len(lost), await read_values(bootstrap, topic, 2)) == (1, [b"once", b"next"])


@pytest.mark.parametrize("are_executed", [False, True])
async def test_after_an_unknown_outcome_the_consumer_goes_on_in_the_right_place(
    bootstrap: str, topic: str, protocol: str, are_executed: bool
) -> None:
    """The producer is fenced between two attempts to commit, so it can never find out."""
    await fill(bootstrap, topic, 2)
    async with member(bootstrap, topic) as consumer, Producer(bootstrap, transactional_id=topic) as older:
        newer = Producer(bootstrap, transactional_id=topic)
        with commits_lost(are_executed=are_executed) as lost:
            copying = asyncio.create_task(copy_one(consumer, older, topic))
            await until(lambda: lost)
            await newer.start()
        with pytest.raises(OutcomeUnknown, match="fenced"):
            await copying
        async with newer:
            for _ in range(1 if are_executed else 2):
                await copy_one(consumer, newer, topic)
    assert await read_values(bootstrap, f"{topic}-out", 2) == [b"0", b"1"]


async def leave_in_doubt(producer: Producer, topic: str, *, is_executed: bool) -> None:
    await producer.begin_transaction()
    await producer.send(topic, b"in doubt")
    with commits_lost(are_executed=is_executed), pytest.MonkeyPatch.context() as patch:
        patch.setattr(producer._accumulator, "timeout_s", 0.1)
        for _ in range(2):
            with pytest.raises(OutcomeUnknown, match="may or may not"):
                await producer.commit_transaction()


@pytest.mark.parametrize("is_executed", [False, True])
async def test_no_transaction_begins_until_a_commit_in_doubt_is_repeated(
    bootstrap: str, topic: str, protocol: str, is_executed: bool
) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        await leave_in_doubt(producer, topic, is_executed=is_executed)
        for _ in range(2):
            with pytest.raises(OutcomeUnknown, match="no transaction can begin"):
                await send_in_a_transaction(producer, topic, b"refused")
        await producer.commit_transaction()
        await send_in_a_transaction(producer, topic, b"next")
    assert await read_values(bootstrap, topic, 2) == [b"in doubt", b"next"]


@pytest.mark.parametrize("is_executed", [False, True])
async def test_a_commit_in_doubt_is_aborted_unless_that_is_too_late(
    bootstrap: str, topic: str, protocol: str, is_executed: bool
) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        await leave_in_doubt(producer, topic, is_executed=is_executed)
        with pytest.raises(ClientError, match="it has committed") if is_executed else contextlib.nullcontext():
            await producer.abort_transaction()
        await send_in_a_transaction(producer, topic, b"next")
    assert await read_values(bootstrap, topic, 1 + is_executed) == [b"in doubt"] * is_executed + [b"next"]


async def test_closing_does_not_commit_what_is_in_doubt(bootstrap: str, topic: str, protocol: str) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        await leave_in_doubt(producer, topic, is_executed=False)
    async with Producer(bootstrap) as producer:
        await producer.send(topic, b"after")
    assert await read_values(bootstrap, topic, 1) == [b"after"]


async def test_a_cancelled_commit_that_went_unanswered_must_be_repeated_too(bootstrap: str, topic: str) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        with commits_lost(are_executed=False) as lost:
            writing = asyncio.create_task(send_in_a_transaction(producer, topic, b"in doubt"))
            await until(lambda: lost)
            writing.cancel()
        assert await read_values(bootstrap, topic, 1) == [b"in doubt"]
        with pytest.raises(OutcomeUnknown, match="no transaction can begin"):
            await producer.begin_transaction()
        await producer.commit_transaction()
        await producer.begin_transaction()


async def gather(consumer: Consumer, count: int) -> list[int]:
    found: list[int] = []
    while len(found) < count:
        try:
            found.append((await consumer.getone()).value)
        except Unreadable as error:
            consumer.seek(TopicPartition(error.topic, error.partition), error.offset + 1)
    return found


def unless_two(value: bytes) -> int:
    if value == b"2":
        raise Mistake
    return int(value)


async def test_an_abort_returns_the_records_before_a_seek_and_not_the_skipped_ones(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 8)
    async with (
        member(bootstrap, topic, value_deserializer=unless_two) as consumer,
        Producer(bootstrap, transactional_id=topic) as producer,
    ):
        assert await gather(consumer, 3) == [0, 1, 3]
        consumer.seek(TopicPartition(topic, 0), 6)
        for _ in range(2):
            await producer.begin_transaction(consumer)
            await producer.abort_transaction()
            assert [each.value async for each in consumer.read(until="end")] == [0, 1, 3, 6, 7]


@pytest.mark.parametrize("way", ["transaction", "process"])
@pytest.mark.medium
async def test_a_seek_past_an_unreadable_record_skips_no_record_that_was_taken_back(
    bootstrap: str, topic: str, way: str
) -> None:
    await fill(bootstrap, topic, 4)
    async with (
        member(bootstrap, topic, value_deserializer=unless_two) as consumer,
        Producer(bootstrap, transactional_id=topic) as producer,
    ):

        async def read() -> None:
            if way == "process":
                await consumer.process(lambda _: asyncio.Event().wait(), concurrency=3, order="none")
            async with producer.transaction(consumer):
                async for _ in consumer:
                    pass

        with pytest.raises(Unreadable, match="at offset 2"):
            await read()
        consumer.seek(TopicPartition(topic, 0), 3)
        assert [each.value async for each in consumer.read(until="end")] == [0, 1, 3]


async def test_a_listeners_commit_covers_no_record_of_a_coming_transaction(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 4, partitions=2)
    consumer = member(bootstrap, topic, on_revoked=lambda _: consumer.commit())
    async with consumer, Producer(bootstrap, transactional_id=topic) as producer:
        await copy_one(consumer, producer, topic)
        assert len([each async for each in consumer.read(until="end")]) == 3
    async with member(bootstrap, topic) as consumer:
        assert len([each async for each in consumer.read(until="end")]) == 3


@pytest.mark.medium
async def test_cancellations_at_any_moment_lose_and_repeat_nothing(
    bootstrap: str, topic: str, protocol: str, chance: random.Random
) -> None:
    await fill(bootstrap, topic, count := 15)
    loop, where, cancelled = asyncio.get_running_loop(), TopicPartition(topic, 0), 0
    async with member(bootstrap, topic) as consumer, Producer(bootstrap, transactional_id=topic) as producer:
        await copy_one(consumer, producer, topic)
        patience_s = 0.002
        while consumer.position(where) != count:
            copying = asyncio.create_task(copy_one(consumer, producer, topic))
            loop.call_later(chance.uniform(0, patience_s), copying.cancel)
            await asyncio.wait([copying])
            cancelled += copying.cancelled()
            patience_s *= 1.2 if copying.cancelled() or copying.result() else 0.5
    assert cancelled
    assert await read_values(bootstrap, f"{topic}-out", count) == [b"%d" % number for number in range(count)]


@pytest.mark.slow
@pytest.mark.parametrize("group_protocol", ["classic", "consumer"])
async def test_members_come_and_go_and_each_record_is_copied_once(
    bootstrap: str, topic: str, group_protocol: str
) -> None:
    await fill(bootstrap, topic, count := 240, partitions=4)
    copied: list[bytes] = []

    async def copy(name: int, share: int) -> None:
        while (seen := len(copied)) < 20 * name:  # on busy cores, all of them take longer than one wait may
            await until(lambda seen=seen: len(copied) > seen)

        async with (
            member(bootstrap, topic, group_protocol=group_protocol) as consumer,
            Producer(bootstrap, transactional_id=f"{topic}-{name}") as producer,
        ):
            while share > 0 and len(copied) < count:
                async with producer.transaction(consumer):
                    found = [await consumer.getmany(timeout_ms=20, max_records=2) for _ in range(2)]
                    read = [record.value for batch in found for records in batch.values() for record in records]
                    for value in read:
                        await producer.enqueue(f"{topic}-out", value)
                copied.extend(read)
                share -= len(read)

    await asyncio.gather(copy(0, 60), copy(1, count), copy(2, 30))
    assert sorted(map(int, await read_values(bootstrap, f"{topic}-out", count))) == list(range(count))


async def test_a_transaction_cannot_commit_records_of_a_partition_that_has_moved(bootstrap: str, topic: str) -> None:
    """They were read before it began, so the group saw no reason to wait."""
    await fill(bootstrap, topic, 2, partitions=2)
    async with member(bootstrap, topic) as consumer, Producer(bootstrap, transactional_id=topic) as producer:
        read = [record async for record in consumer.read(until="end")]
        async with member(bootstrap, topic):
            await until(lambda: len(consumer.assignment()) == 1)
            await producer.begin_transaction(consumer)
            for record in read:
                await producer.enqueue(f"{topic}-out", record.value)
            with pytest.raises(TransactionAborted, match="has lost"):
                await producer.commit_transaction()
            await copy_one(consumer, producer, topic)
    assert len(await read_values(bootstrap, f"{topic}-out", 1)) == 1


async def test_an_admin_sees_and_aborts_a_transaction(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin, Producer(bootstrap, transactional_id=topic) as producer:
        assert not await admin.abort_transaction(topic)
        await producer.begin_transaction()
        await producer.send(topic, b"open")
        assert (await admin.list_transactions())[topic] == "Ongoing"
        found = await admin.describe_transaction(topic)
        assert (found.timeout_ms, found.partitions, found.started_ms > 0) == (60_000, ((topic, 0),), True)
        assert await admin.find_offsets(topic, isolation_level="read_committed") == {(topic, 0): 0}
        assert await admin.abort_transaction(topic)
        with pytest.raises(Fenced):
            await producer.commit_transaction()
        with pytest.raises(BrokerError, match="TRANSACTIONAL_ID_NOT_FOUND"):
            await admin.abort_transaction(f"{topic}-unknown")


@pytest.mark.parametrize("failure", [Mistake, KeyboardInterrupt])
def test_blocking_clients_copy_exactly_once(bootstrap: str, topic: str, failure: type[BaseException]) -> None:
    asyncio.run(fill(bootstrap, topic, 3))
    failing = {b"1"}
    with (
        blocking.Consumer(bootstrap, topic, group=topic, enable_auto_commit=False) as consumer,
        blocking.Producer(bootstrap, transactional_id=topic) as producer,
    ):
        for record in consumer.read(until="end"):
            with contextlib.suppress(failure), producer.transaction(consumer):
                producer.send(f"{topic}-out", record.value)
                if record.value in failing:
                    failing.clear()
                    raise failure
        assert consumer.committed(TopicPartition(topic, 0)) == 3
    assert asyncio.run(read_values(bootstrap, f"{topic}-out", 3)) == [b"0", b"1", b"2"]


def test_a_consumer_goes_back_if_its_transaction_finds_the_producer_closed(bootstrap: str, topic: str) -> None:
    asyncio.run(fill(bootstrap, topic, 2))
    with blocking.Consumer(bootstrap, topic, group=topic, enable_auto_commit=False) as consumer:
        with blocking.Producer(bootstrap, transactional_id=topic) as producer:
            consumer.getone()
        with pytest.raises(ClientError, match="isn't open"):
            producer.begin_transaction(consumer)
        assert consumer.getone().offset == 0


async def test_what_a_block_reads_after_its_producer_was_closed_comes_again(bootstrap: str, topic: str) -> None:
    await fill(bootstrap, topic, 2)
    async with member(bootstrap, topic) as consumer, Producer(bootstrap, transactional_id=topic) as producer:

        async def close_and_read() -> None:
            await producer.close()
            await consumer.getone()

        with pytest.raises(ClientError, match="closed"):
            await copy_one(consumer, producer, topic, close_and_read)
        assert (await consumer.getone()).offset == 0


@pytest.mark.parametrize("group_protocol", ["classic", "consumer"])
async def test_a_restarted_program_does_not_wait_for_the_transaction_that_it_left_open(
    bootstrap: str, topic: str, group_protocol: str
) -> None:
    """Only its producer can abort that transaction, and the producer starts after the consumer."""
    await fill(bootstrap, topic, 1)
    crashed = Producer(bootstrap, transactional_id=topic, transaction_timeout_ms=600_000)
    async with crashed, asyncio.timeout(PROCESS_PATIENCE_S):
        await crashed.begin_transaction()
        await crashed.send_offsets_to_transaction({TopicPartition(topic, 0): 1}, topic)
        consumer = Consumer(bootstrap, topic, group=topic, group_protocol=group_protocol)
        async with consumer, Producer(bootstrap, transactional_id=topic):
            assert (await consumer.getone()).value == b"0"

"""The share consumer and the admin client's calls for share groups. These tests also pass with Apache Kafka."""

import asyncio
import pickle
import signal
import threading
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest
from support.waiting import PATIENCE_S, eventually, until

from walrusmq import Admin, Consumer, Producer, Record, ShareConsumer, ShareRecord, TopicPartition, blocking
from walrusmq.client import BrokerError, Closed, Unreadable
from walrusmq.protocol.error_codes import ErrorCode


async def comes_true(question: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not await question():  # noqa: ASYNC110
            await asyncio.sleep(0.02)


class Queue:
    """A topic, and a share group of the same name."""

    def __init__(self, bootstrap: str, name: str, admin: Admin) -> None:
        self.bootstrap, self.name, self.admin = bootstrap, name, admin

    async def send(self, *values: object, partition: int = 0) -> None:
        """All in one batch, which the broker has to split between the workers."""
        async with Producer(self.bootstrap) as producer:
            for value in values:
                producer.send_nowait(self.name, str(value), partition=partition)

    def worker(self, **settings: Any) -> ShareConsumer[Any, Any]:
        return ShareConsumer(self.bootstrap, self.name, group=self.name, **{"auto_offset_reset": "earliest"} | settings)

    async def has_backlog(self, expected: int) -> None:
        async def is_so() -> bool:
            return [each.backlog for each in (await self.admin.share_group_offsets(self.name)).values()] == [expected]

        await comes_true(is_so)


@pytest.fixture
async def queue(bootstrap: str, topic: str) -> AsyncIterator[Queue]:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=1)
        yield Queue(bootstrap, topic, admin)


async def take(consumer: ShareConsumer[Any, Any], count: int) -> list[ShareRecord[Any, Any]]:
    records: list[ShareRecord[Any, Any]] = []
    while len(records) < count:
        for each in (await consumer.getmany(timeout_ms=1000, max_records=count - len(records))).values():
            records += each
    return records


def seen(records: list[ShareRecord[Any, Any]]) -> list[tuple[int, int]]:
    return sorted((each.offset, each.delivery_count) for each in records)


async def test_only_a_released_record_comes_again(queue: Queue) -> None:
    await queue.send("a", "b", "c")
    async with queue.worker() as consumer:
        first, second, third = await take(consumer, 3)
        consumer.accept(first)
        consumer.release(second)
        consumer.renew(third)
        await consumer.commit()
        assert (first.is_held, third.is_held) == (False, True)
        consumer.reject(third)
        again = await consumer.getone()
        assert (again.value, again.delivery_count) == (b"b", 2)
        consumer.accept(again)
    await queue.has_backlog(0)


async def test_a_new_group_with_latest_gets_what_is_sent_after_its_start_and_nothing_older(queue: Queue) -> None:
    await queue.send("old")
    async with queue.worker(auto_offset_reset="latest") as consumer:
        await queue.send("new")
        assert (await consumer.getone()).value == b"new"


async def test_a_worker_takes_no_more_than_it_asks_for_and_closing_releases_it(queue: Queue) -> None:
    await queue.send(*range(10))
    async with queue.worker() as other:
        async with queue.worker() as slow:
            async for record in slow:
                assert record.offset == 0
                break
            assert seen(await take(other, 9)) == [(offset, 1) for offset in range(1, 10)]
        assert seen([await other.getone()]) == [(0, 2)]


async def test_records_that_arrive_for_a_cancelled_caller_go_to_others(queue: Queue) -> None:
    await queue.send("a")
    async with queue.worker() as impatient:
        waiting = asyncio.create_task(impatient.getone())
        await asyncio.sleep(0)
        waiting.cancel()
        async with queue.worker() as other, asyncio.timeout(20):  # the lock lasts longer
            assert (await other.getone()).value == b"a"


async def test_all_partitions_are_read(queue: Queue) -> None:
    await queue.admin.add_partitions(queue.name, 3)
    for partition in range(3):
        await queue.send(*range(5), partition=partition)
    async with queue.worker() as consumer:
        records: list[ShareRecord[Any, Any]] = []
        async for batch in consumer.batches(4):
            assert len(batch) <= 4
            records += batch
            if len(records) == 15:
                break
        assert consumer.assignment() == {TopicPartition(queue.name, number) for number in range(3)}
        assert seen(records) == [(offset, 1) for offset in range(5) for _ in range(3)]


async def test_markers_of_transactions_do_not_stay_in_the_backlog(queue: Queue) -> None:
    async with Producer(queue.bootstrap, transactional_id=queue.name) as producer:
        for value in "ab":
            async with producer.transaction():
                await producer.send(queue.name, value)
    await queue.send("c")
    async with queue.worker() as consumer:
        records = await take(consumer, 3)
        for record in records:
            consumer.accept(record)
        await consumer.commit()
        assert [each.value for each in records] == [b"a", b"b", b"c"]
        reading = asyncio.create_task(consumer.getone())  # the last marker may come after "c"
        await queue.has_backlog(0)
        assert reading.cancel()


async def test_a_record_that_cannot_be_deserialized_is_released_and_raised(queue: Queue) -> None:
    await queue.send(1, "two", 3)
    async with queue.worker(value_deserializer=int) as consumer:
        assert [each.value for each in await anext(consumer.batches())] == [1, 3]
        with pytest.raises(Unreadable, match="at offset 1: the deserializer raised"):
            await consumer.getone()
        async with queue.worker() as other:
            assert seen([await other.getone()]) == [(1, 2)]


async def test_wrong_answers_are_refused_at_once(queue: Queue) -> None:
    await queue.send("a", "b")
    async with queue.worker() as consumer, queue.worker() as other:
        record, left = await take(consumer, 2)
        copy = pickle.loads(pickle.dumps(record))
        assert (copy, copy.delivery_count, copy.is_held) == (record, 1, False)
        for who, what in ((consumer, copy), (consumer, Record(*record)), (consumer, [record]), (other, record)):
            with pytest.raises(ValueError, match="just as this consumer has returned it"):
                who.accept(what)
        consumer.accept(record)
        with pytest.raises(ValueError, match="already has its answer: accept"):
            consumer.release(record)
    with pytest.raises(Closed, match="has released its records"):
        consumer.accept(left)


@pytest.mark.parametrize(
    ("topics", "settings", "message"),
    [
        ((), {"group": "g"}, "at least one topic"),
        (("t",), {"group": " "}, "group must be a name"),
        (("t",), {"group": "g", "auto_offset_reset": "beginning"}, "auto_offset_reset must be"),
    ],
)
def test_wrong_arguments_are_refused(topics: tuple[str, ...], settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        ShareConsumer("localhost:9092", *topics, **settings)


async def test_the_name_of_a_consumer_group_is_refused(queue: Queue) -> None:
    async with Consumer(queue.bootstrap, queue.name, group=queue.name):
        with pytest.raises(BrokerError, match="a group of another kind has this name"):
            await queue.worker(auto_offset_reset=None).start()


async def test_a_consumer_is_told_that_its_name_may_be_a_share_groups(queue: Queue) -> None:
    async with queue.worker():
        with pytest.raises(BrokerError, match="a group of another kind"):
            await Consumer(queue.bootstrap, queue.name, group=queue.name, group_protocol="classic").start()


async def test_process_accepts_releases_and_leaves_a_handlers_own_answer(
    queue: Queue, caplog: pytest.LogCaptureFixture
) -> None:
    await queue.send("fine", "flaky", "invalid", "poison")
    deliveries: Counter[bytes] = Counter()

    async def handle(record: ShareRecord[Any, Any]) -> None:
        deliveries[record.value or b""] += 1
        if record.value == b"invalid":
            consumer.reject(record)
        if record.value == b"poison" or (record.value == b"flaky" and record.delivery_count == 1):
            raise RuntimeError("no luck")

    async with queue.worker() as consumer:
        await consumer.process(handle, concurrency=3, retry_delay_ms=0, idle_timeout_ms=500)
    assert deliveries == {b"fine": 1, b"flaky": 2, b"invalid": 1, b"poison": 5}
    assert "at offset 3 failed in delivery 5: 'RuntimeError: no luck'" in caplog.text
    await queue.has_backlog(0)


async def test_process_holds_only_what_it_works_on_and_releases_that_when_cancelled(queue: Queue) -> None:
    await queue.send(*range(10))
    begun: list[int] = []

    async def hang(record: ShareRecord[Any, Any]) -> None:
        begun.append(record.offset)
        await asyncio.Event().wait()

    async with queue.worker() as consumer, queue.worker() as other:
        processing = asyncio.create_task(consumer.process(hang, concurrency=3))
        await until(lambda: len(begun) == 3)
        assert seen(await take(other, 7)) == [(offset, 1) for offset in range(3, 10)]
        processing.cancel()
        async with asyncio.timeout(20):
            again = await take(other, 3)
        count = 1 if again[0]._lock.limit.can_put_back else 2
        assert seen(again) == [(offset, count) for offset in range(3)]


async def test_a_handler_may_close_its_consumer(queue: Queue) -> None:
    await queue.send("a")

    async def finish(record: ShareRecord[Any, Any]) -> None:
        consumer.accept(record)
        await consumer.close()

    async with queue.worker() as consumer:
        with pytest.raises(Closed):
            await consumer.process(finish)
    await queue.has_backlog(0)


async def test_an_admin_describes_resets_and_deletes_a_share_group(queue: Queue) -> None:
    admin, name, where = queue.admin, queue.name, TopicPartition(queue.name, 0)
    await queue.send("a", "b", "c")
    await admin.reset_share_group(name, {where: 1})
    assert (await admin.share_group_offsets(name))[where][:2] == (1, 2)
    async with queue.worker(auto_offset_reset=None, client_id="ada") as consumer:
        assert (await consumer.getone()).value == b"b"
        group = await admin.describe_group(name)
        assert (group.protocol, group.state) == ("share", "Stable")
        assert [(each.client_id, each.partitions) for each in group.members] == [("ada", (where,))]
        for change in (admin.reset_share_group(name, "earliest", name), admin.delete_share_group_offsets(name, name)):
            with pytest.raises(BrokerError) as refusal:
                await change
            assert refusal.value.code is ErrorCode.NON_EMPTY_GROUP
    with pytest.raises(BrokerError, match=f"in {name}-7: UNKNOWN_TOPIC_OR_PARTITION"):
        await admin.reset_share_group(name, {TopicPartition(name, 7): 0})
    await admin.delete_share_group_offsets(name, name)
    assert await admin.share_group_offsets(name) == {}
    await admin.delete_group(name)
    assert name not in await admin.list_groups()


async def test_an_admin_changes_the_configs_of_a_group(queue: Queue) -> None:
    async def has(value: str, is_default: bool) -> bool:
        config = (await queue.admin.describe_group_configs(queue.name))["share.delivery.count.limit"]
        return (config.value, config.is_default) == (value, is_default)

    await queue.admin.alter_group_configs(queue.name, {"share.delivery.count.limit": "3"})
    await comes_true(lambda: has("3", False))
    await queue.admin.alter_group_configs(queue.name, {"share.delivery.count.limit": None})
    await comes_true(lambda: has("5", True))


def test_a_blocking_worker_finishes_its_jobs_after_ctrl_c(bootstrap: str, topic: str) -> None:
    done = []

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    def handle(record: ShareRecord) -> None:
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        eventually(lambda: any(task.cancelling() for task in asyncio.all_tasks(consumer._thread.loop)))
        done.append(record.is_held)

    with blocking.Producer(bootstrap) as producer:
        for value in "abc":
            producer.send(topic, value, partition=0)
    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with blocking.ShareConsumer(bootstrap, topic, group=topic, auto_offset_reset="earliest") as consumer:
            consumer.accept(next(iter(consumer)))
            with pytest.raises(KeyboardInterrupt):
                consumer.process(handle)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert done == [True]
    with blocking.ShareConsumer(bootstrap, topic, group=topic) as consumer:
        assert [each.value for each in next(consumer.batches())] == [b"c"]

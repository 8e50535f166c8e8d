"""Threads or tasks that share one iterator get each record once, and no commit passes a record that one still has."""

import asyncio
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.waiting import PATIENCE_S, eventually, until

from walrusmq import Consumer, ShareConsumer, blocking

COUNT = 600
PARTITIONS = 2
WORKERS = 3
LOOPS = {
    "records": lambda consumer: consumer,
    "batches": lambda consumer: consumer.batches(7),
    "timed batches": lambda consumer: consumer.batches(7, max_wait_ms=0),
    "read": lambda consumer: consumer.read(until="end"),
}
CASES = [*(("Consumer", loop) for loop in LOOPS), ("ShareConsumer", "records"), ("ShareConsumer", "batches")]


def fill(bootstrap, topic, count=COUNT, partitions=PARTITIONS):
    with blocking.Admin(bootstrap) as admin, blocking.Producer(bootstrap, linger_ms=60_000) as producer:
        admin.create_topic(topic, partitions=partitions)
        for number in range(count):
            producer.enqueue(topic, b"%d" % number, partition=number % partitions)


def records_in(item):
    return item if isinstance(item, list) else [item]


def committed(bootstrap, group):
    with blocking.Admin(bootstrap) as admin:
        return sum(admin.group_offsets(group).values())


def note(consumer, item, seen):
    for record in records_in(item):
        seen.append(int(record.value))
        if hasattr(consumer, "accept"):
            consumer.accept(record)


@pytest.fixture
def count(request, kind):
    """A share consumer can't read ahead on Kafka, so each job costs a request there."""
    is_kafka = request.node.callspec.params["bootstrap"] == "kafka"
    return COUNT // 10 if is_kafka and kind == "ShareConsumer" else COUNT


@pytest.mark.parametrize("deserializer", [None, int])
@pytest.mark.parametrize(("kind", "loop"), CASES)
def test_threads_that_share_an_iterator_get_each_record_once(bootstrap, topic, count, kind, loop, deserializer):
    def work():
        for number, item in enumerate(items):
            if not number:
                all_have_one.wait(PATIENCE_S)
            note(consumer, item, seen)

    fill(bootstrap, topic, count)
    seen = []
    all_have_one = threading.Barrier(WORKERS)
    options = {"group": topic, "auto_offset_reset": "earliest", "value_deserializer": deserializer}
    with ThreadPoolExecutor() as pool, getattr(blocking, kind)(bootstrap, topic, **options) as consumer:
        items = iter(LOOPS[loop](consumer))
        workers = [pool.submit(work) for _ in range(WORKERS)]
        eventually(lambda: len(seen) >= count or any(each.done() and each.exception() for each in workers))
        if loop != "read":
            consumer.stop_processing()
        assert [each.result(PATIENCE_S) for each in workers] == [None] * WORKERS

    assert sorted(seen) == list(range(count))
    assert kind == "ShareConsumer" or committed(bootstrap, topic) == count


@pytest.mark.parametrize(("kind", "loop"), CASES)
async def test_tasks_that_share_an_iterator_get_each_record_once(bootstrap, topic, count, kind, loop):
    async def work():
        async for item in items:
            await asyncio.sleep(0)
            note(consumer, item, seen)

    fill(bootstrap, topic, count)
    seen = []
    make = Consumer if kind == "Consumer" else ShareConsumer
    async with make(bootstrap, topic, group=topic, auto_offset_reset="earliest") as consumer:
        items = aiter(LOOPS[loop](consumer))
        async with asyncio.TaskGroup() as workers:
            for _ in range(WORKERS):
                workers.create_task(work())
            await until(lambda: len(seen) >= count)
            if loop != "read":
                consumer.stop_processing()

    assert sorted(seen) == list(range(count))
    assert kind == "ShareConsumer" or committed(bootstrap, topic) == count


@pytest.mark.parametrize("loop", ["records", "read"])
def test_a_thread_that_reads_on_doesnt_finish_the_record_of_another(bootstrap, topic, loop):
    fill(bootstrap, topic, 10, partitions=1)
    with blocking.Consumer(bootstrap, topic, group=topic) as consumer, ThreadPoolExecutor(1) as other:
        records = iter(LOOPS[loop](consumer))
        assert [record.offset for record in itertools.islice(records, 3)] == [0, 1, 2]
        assert other.submit(lambda: [next(records).offset for _ in range(3)]).result() == [3, 4, 5]
        other.submit(consumer.commit).result()
        assert committed(bootstrap, topic) == 2


@pytest.mark.parametrize("loop", ["records", "read"])
async def test_a_task_that_reads_on_doesnt_finish_the_record_of_another(bootstrap, topic, loop):
    async def hold_the_third():
        async for record in records:
            if record.offset == 2:
                is_holding.set()
                await asyncio.Event().wait()

    fill(bootstrap, topic, 10, partitions=1)
    is_holding = asyncio.Event()
    async with Consumer(bootstrap, topic, group=topic) as consumer:
        records = aiter(LOOPS[loop](consumer))
        holder = asyncio.create_task(hold_the_third())
        await is_holding.wait()

        assert [(await anext(records)).offset for _ in range(3)] == [3, 4, 5]
        await consumer.commit()
        assert committed(bootstrap, topic) == 2
        holder.cancel()


def test_the_record_of_a_thread_that_has_left_a_shared_loop_comes_again(bootstrap, topic):
    def leave_at_once():
        for _ in records:
            break

    fill(bootstrap, topic, 5, partitions=1)
    with blocking.Consumer(bootstrap, topic, group=topic) as consumer:
        records = iter(consumer)
        assert next(records).offset == 0
        consumer.commit()

        worker = threading.Thread(target=leave_at_once)
        worker.start()
        worker.join()
        assert next(records).offset == 1


async def test_a_new_thread_or_task_for_each_step_of_one_loop_goes_on(bootstrap, topic):
    async def step():
        return await anext(records)

    def step_in_a_thread():
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(next, records).result()

    fill(bootstrap, topic, 5, partitions=1)
    async with Consumer(bootstrap, topic, group=topic) as consumer:
        records = aiter(consumer)
        assert [(await asyncio.create_task(step())).offset for _ in range(5)] == list(range(5))

    with blocking.Consumer(bootstrap, topic, group=f"{topic}-threads") as consumer:
        records = iter(consumer)
        assert [step_in_a_thread().offset for _ in range(5)] == list(range(5))


def test_threads_that_share_a_read_stop_at_the_same_end(bootstrap, topic):
    fill(bootstrap, topic, 5, partitions=1)
    with blocking.Consumer(bootstrap, topic) as consumer, ThreadPoolExecutor(1) as other:
        records = consumer.read(until="end")
        assert next(records).offset == 0
        with blocking.Producer(bootstrap) as producer:
            producer.send(topic, b"later")
        assert [record.offset for record in other.submit(list, records).result()] == [1, 2, 3, 4]

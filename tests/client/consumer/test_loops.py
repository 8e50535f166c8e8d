"""Leaving a loop never counts its current record as handled. In a group, the next read gets that record again."""

import asyncio
import contextlib
import threading

import pytest

from walrusmq import Consumer, TopicPartition, blocking

LOOPS = {
    "records": lambda consumer: consumer,
    "read": lambda consumer: consumer.read(until="end"),
    "batches": lambda consumer: consumer.batches(1),
    "timed batches": lambda consumer: consumer.batches(1, max_wait_ms=0),
}
REPEAT = "again, since that record was left unfinished"


@pytest.fixture
def where(bootstrap, topic):
    """A partition with one batch of five records."""
    with blocking.Producer(bootstrap, linger_ms=60_000) as producer:
        for number in range(5):
            producer.enqueue(topic, b"%d" % number, partition=0)
    return TopicPartition(topic, 0)


def committed(bootstrap, group):
    with blocking.Admin(bootstrap) as admin:
        return sum(admin.group_offsets(group).values())


def offset_of(item):
    return (item[0] if isinstance(item, list) else item).offset


async def leave_at(offset, items, how="break"):
    """Returns the offsets that the loop has got."""
    seen = []
    with contextlib.suppress(OSError):
        async for item in items:
            seen.append(offset_of(item))
            if seen[-1] == offset and how == "error":
                raise OSError("the database is down")
            if seen[-1] == offset:
                break
    return seen


def leave_blocking_at(offset, items):
    seen = []
    for item in items:
        seen.append(offset_of(item))
        if seen[-1] == offset:
            break
    return seen


@pytest.mark.parametrize("loop", LOOPS)
@pytest.mark.parametrize("how", ["break", "error"])
async def test_a_new_loop_and_a_new_member_begin_at_the_unfinished_record(bootstrap, where, caplog, loop, how):
    async with Consumer(bootstrap, where.topic, group=where.topic, value_deserializer=int) as consumer:
        seen = [await leave_at(offset, LOOPS[loop](consumer), how) for offset in (1, 1, 1, 3)]

    assert seen == [[0, 1], [1], [1], [1, 2, 3]]
    assert committed(bootstrap, where.topic) == 3
    assert caplog.text.count(REPEAT) == 1
    assert "from offset 3 again: if that was handled, call commit() before you leave the loop" in caplog.text


@pytest.mark.parametrize("loop", LOOPS)
def test_a_blocking_loop_begins_at_the_unfinished_record(bootstrap, where, caplog, loop):
    with contextlib.closing(blocking.Consumer(bootstrap, where.topic, group=where.topic)) as consumer:
        consumer.start()
        assert [leave_blocking_at(offset, LOOPS[loop](consumer)) for offset in (1, 2)] == [[0, 1], [1, 2]]
        assert consumer.getone().offset == 2

    assert committed(bootstrap, where.topic) == 2
    assert "from offset 2 again: if that was handled" in caplog.text


@pytest.mark.parametrize("loop", sorted(LOOPS.keys() - {"records"}))
async def test_a_second_loop_over_the_same_iterator_is_a_new_one_too(bootstrap, where, loop):
    async with Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        items = LOOPS[loop](consumer)
        assert [await leave_at(offset, items, "error") for offset in (1, 2)] == [[0, 1], [1, 2]]

    with blocking.Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        items = LOOPS[loop](consumer)
        assert [offset_of(next(items)) for _ in range(2)] == [2, 3]
        assert leave_blocking_at(4, items) == [3, 4]


async def first_by_process(consumer):
    seen = []

    async def handle(record):
        seen.append(record.offset)

    await consumer.process(handle, until="end")
    return seen[0]


NEXT_READS = {
    "getone": lambda consumer: consumer.getone(),
    "getone in a task": lambda consumer: asyncio.create_task(consumer.getone()),
    "a loop": lambda consumer: anext(aiter(consumer)),
}


@pytest.mark.parametrize("read", [*NEXT_READS, "process"])
@pytest.mark.parametrize("is_in_task", [False, True])
async def test_any_read_after_a_loop_gets_the_unfinished_record(bootstrap, where, read, is_in_task):
    async with Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        leaving = leave_at(1, consumer)
        await (asyncio.create_task(leaving) if is_in_task else leaving)

        if read == "process":
            assert await first_by_process(consumer) == 1
        else:
            assert (await NEXT_READS[read](consumer)).offset == 1


def test_the_commit_of_another_thread_leaves_out_the_record_of_a_loop_that_was_left(bootstrap, where):
    with blocking.Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        thread = threading.Thread(target=leave_blocking_at, args=(1, consumer))
        thread.start()
        thread.join()
        consumer.commit()
    assert committed(bootstrap, where.topic) == 1


@pytest.mark.parametrize("loop", LOOPS)
@pytest.mark.parametrize("offsets", [False, True])
async def test_a_commit_before_or_after_the_break_finishes_the_record(bootstrap, where, caplog, loop, offsets):
    async with Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        async for _ in LOOPS[loop](consumer):
            await consumer.commit({where: 1} if offsets else None)
            break

        assert await leave_at(2, LOOPS[loop](consumer), "error") == [1, 2]
        await consumer.commit({where: 3} if offsets else None)
        assert (await consumer.getone()).offset == 3
        await consumer.commit()

    assert (committed(bootstrap, where.topic), caplog.messages) == (4, [])


@pytest.mark.parametrize("loop", sorted(LOOPS.keys() - {"read"}))
async def test_stop_processing_ends_a_loop_with_its_record_finished(bootstrap, where, caplog, loop):
    async with Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        async for _ in LOOPS[loop](consumer):
            consumer.stop_processing()

    assert (committed(bootstrap, where.topic), caplog.messages) == (1, [])


async def test_a_read_inside_a_running_loop_goes_on(bootstrap, where):
    async with Consumer(bootstrap, where.topic, group=where.topic) as consumer:
        pairs = []
        async for first in consumer:
            pairs.append((first.offset, (await consumer.getone()).offset))
            if len(pairs) == 2:
                consumer.stop_processing()

    assert pairs == [(0, 1), (2, 3)]


@pytest.mark.parametrize("loop", LOOPS)
async def test_without_a_group_a_new_loop_goes_on(bootstrap, where, loop):
    async with Consumer(bootstrap, where.topic) as consumer:
        assert [await leave_at(offset, LOOPS[loop](consumer)) for offset in (1, 2)] == [[0, 1], [2]]

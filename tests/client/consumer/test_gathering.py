import asyncio
import random
from contextlib import suppress

import pytest
from support.clients.own import fill
from support.waiting import until

from walrusmq import blocking
from walrusmq.client import Admin, Closed, Consumer, Producer, TopicPartition, Unreadable

FOREVER_MS = 3_600_000


async def committed(bootstrap, group):
    async with Admin(bootstrap) as admin:
        return sum((await admin.group_offsets(group)).values())


async def gathering(consumer, count, max_records):
    """A task that waits for a batch, of which ``count`` records have arrived."""
    task = asyncio.ensure_future(anext(consumer.batches(max_records, max_wait_ms=FOREVER_MS)))
    await until(lambda: sum(len(each.unpacked) for each in consumer._reader.fetcher.readable) == count)
    return task


async def test_a_batch_gathers_live_records_of_all_partitions(bootstrap, topic):
    await fill(bootstrap, topic, 0, 3)

    async with Consumer(bootstrap, topic) as consumer, Producer(bootstrap) as producer:
        waiting = await gathering(consumer, 0, 9)
        for number in range(9):
            await producer.send(topic, str(number), partition=number % 3)
        assert sorted(int(record.value) for record in await waiting) == list(range(9))


@pytest.mark.parametrize("seed", range(4))
async def test_batches_keep_their_limits_and_have_each_record_once_in_order(bootstrap, topic, seed):
    chance = random.Random(seed)
    sizes = [chance.choice((0, 5, 50, 3000)) for _ in range(1500)]
    await fill(bootstrap, topic, 1500, 3, lambda number: {"key": b"k", "headers": {"h": bytes(sizes[number])}})
    max_records, max_bytes = [(7, 1 << 20), (None, 2000), (700, 1 << 20), (40, 30_000)][seed]
    numbers = []

    async with Consumer(bootstrap, topic, key_deserializer=str if seed % 2 else None) as consumer:
        async for batch in consumer.batches(max_records, max_wait_ms=seed, max_bytes=max_bytes):
            assert 0 < len(batch) <= (max_records or 1500)
            assert len(batch) == 1 or sum(2 + len(each.value + each.header("h")) for each in batch) <= max_bytes
            numbers += [int(record.value) for record in batch]
            if len(numbers) >= 1500:
                break

    assert sorted(numbers, key=lambda number: number % 3) == sorted(range(1500), key=lambda number: number % 3)


@pytest.mark.parametrize(("max_bytes", "count"), [(1, 1), (11, 2), (12, 3)])
async def test_a_batch_that_has_its_bytes_doesnt_wait(bootstrap, topic, max_bytes, count):
    await fill(bootstrap, topic, 3, 3, lambda number: {"key": "k", "headers": {"h": "v"}})

    async with Consumer(bootstrap, topic) as consumer:
        assert len(await anext(consumer.batches(max_wait_ms=FOREVER_MS, max_bytes=max_bytes))) == count


@pytest.mark.parametrize("is_blocking", [False, True])
@pytest.mark.parametrize(("ending", "expected"), [("break", 12), ("error", 6), ("caught error", 6)])
async def test_a_batch_counts_as_handled_only_as_a_whole(bootstrap, topic, ending, expected, is_blocking):
    await fill(bootstrap, topic, 16, 4)
    caught = [OSError] if ending == "caught error" else []

    def is_last(number):
        if number and ending != "break":
            raise OSError
        return number

    def insert():
        with blocking.Consumer(bootstrap, topic, group=topic) as consumer, suppress(*caught):
            for number, _ in enumerate(consumer.batches(6, max_wait_ms=FOREVER_MS)):
                if is_last(number):
                    break

    async def insert_with_asyncio():
        numbers = iter(range(2))
        async with Consumer(bootstrap, topic, group=topic) as consumer:
            with suppress(*caught):
                async for _ in consumer.batches(6, max_wait_ms=FOREVER_MS):
                    if is_last(next(numbers)):
                        break

    with suppress(OSError):
        await (asyncio.to_thread(insert) if is_blocking else insert_with_asyncio())
    assert await committed(bootstrap, topic) == expected


async def test_the_batch_of_a_task_that_fails_comes_again(bootstrap, topic):
    await fill(bootstrap, topic, 6, 3)

    async def insert():
        async for batch in consumer.batches(6, max_wait_ms=FOREVER_MS):
            raise OSError(sorted(batch))

    async with Consumer(bootstrap, topic) as consumer:
        (error,) = await asyncio.gather(insert(), return_exceptions=True)
        assert sorted(await anext(consumer.batches(6, max_wait_ms=FOREVER_MS))) == error.args[0]


async def test_no_commit_covers_a_batch_that_is_still_gathering(bootstrap, topic):
    await fill(bootstrap, topic, 6, 3)

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        waiting = await gathering(consumer, 6, 7)
        await consumer.commit()

    with pytest.raises(Closed):
        await waiting
    assert await committed(bootstrap, topic) == 0


async def test_a_batch_lacks_what_was_paused_or_skipped_while_it_gathered(bootstrap, topic):
    await fill(bootstrap, topic, 6, 3)

    async with Consumer(bootstrap, topic) as consumer, Producer(bootstrap) as producer:
        waiting = await gathering(consumer, 6, 7)
        consumer.pause(TopicPartition(topic, 0))
        consumer.seek(TopicPartition(topic, 1), 1)
        for number in range(6, 10):
            await producer.send(topic, str(number), partition=2)

        assert sorted(int(record.value) for record in await waiting) == [2, 4, 5, 6, 7, 8, 9]


@pytest.mark.parametrize("bad", range(4))
async def test_an_unreadable_record_ends_its_batch_and_costs_no_other(bootstrap, topic, bad):
    await fill(bootstrap, topic, 4, 2)
    good = {b"%d" % number: number for number in range(4) if number != bad}
    values, errors = [], []

    async with Consumer(bootstrap, topic, value_deserializer=good.__getitem__) as consumer:
        while len(values) < 3 or not errors:
            try:
                values += [record.value for record in await anext(consumer.batches(4, max_wait_ms=20))]
            except Unreadable as error:
                errors.append((error.offset, error.partition))
                consumer.seek(TopicPartition(topic, error.partition), error.offset + 1)

    assert (sorted(values), errors) == (list(good.values()), [divmod(bad, 2)])


async def test_a_batch_that_never_reached_the_program_comes_again(bootstrap, topic):
    await fill(bootstrap, topic, 4, 2)
    calls = []

    def interrupted(value):
        calls.append(value)
        if len(calls) == 4:
            raise asyncio.CancelledError

    async with Consumer(bootstrap, topic, value_deserializer=interrupted) as consumer:
        with pytest.raises(asyncio.CancelledError):
            await anext(consumer.batches(4, max_wait_ms=FOREVER_MS))

        for _ in range(2):
            assert len(await anext(consumer.batches(4, max_wait_ms=FOREVER_MS))) == 4
            consumer._give_back(asyncio.current_task())  # as after Ctrl-C in a blocking consumer


@pytest.mark.parametrize(
    "limits", [{"max_wait_ms": -1}, {"max_wait_ms": float("nan")}, {"max_wait_ms": 1, "max_bytes": 0}, {"max_bytes": 1}]
)
def test_wrong_limits_are_refused_at_once(limits):
    with pytest.raises(ValueError, match=list(limits)[-1]):
        Consumer().batches(**limits)

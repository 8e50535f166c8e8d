import asyncio
import random
from contextlib import suppress

import pytest
from support.clients.offline import OfflineConsumer, SlowSchemas, block, elapsed_s, in_client_time
from support.clients.own import fill
from support.waiting import until

from walrusmq import blocking
from walrusmq.client import Admin, ClientError, Closed, Consumer, Producer, TopicPartition, Unreadable
from walrusmq.client.consumer import positions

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
@pytest.mark.parametrize("ending", ["break", "error", "caught error"])
async def test_a_batch_counts_as_handled_only_as_a_whole(bootstrap, topic, ending, is_blocking):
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
    assert await committed(bootstrap, topic) == 6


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


def holding(*backlogs, **options):
    """A consumer with a partition for each text, and a record for each of its letters."""
    consumer = OfflineConsumer(len(backlogs), **options)
    for partition, letters in enumerate(backlogs):
        for letter in letters:
            consumer.receive(letter, partition)
    return consumer


async def timed(batches, count=1):
    """The letters of the next batches, and when each batch came."""
    found = []
    for _ in range(count):
        letters = "".join(record.value.decode() for record in await anext(batches))
        found.append((letters, elapsed_s()))
    return found


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({"max_wait_ms": 0}, [("a", 5), ("b", 6.1), ("c", 6.2), ("d", 7.2)]),
        ({"max_wait_ms": 2100}, [("acb", 7.1), ("d", 9.3)]),
        ({"max_wait_ms": 2100, "max_records": 2}, [("ab", 6.1), ("cd", 7.2)]),
        ({"max_wait_ms": 2100, "max_bytes": 3}, [("acb", 6.2), ("d", 9.3)]),
        ({"max_wait_ms": 9000, "max_bytes": 4}, [("acbd", 7.2)]),
    ],
)
@in_client_time
async def test_a_batch_ends_at_its_first_limit_and_its_time_counts_from_its_first_record(limits, expected):
    consumer = holding("", "")
    for at_s, letter, partition in (5, "a", 0), (6.1, "b", 1), (6.2, "c", 0), (7.2, "d", 1):
        asyncio.get_running_loop().call_later(at_s, consumer.receive, letter, partition)

    assert await timed(consumer.batches(**limits), len(expected)) == expected


@pytest.mark.parametrize(
    ("backlogs", "limits", "expected"),
    [
        (["abcde"], {"max_records": 2}, [("ab", 0), ("cd", 0), ("e", 1)]),
        (["abcd", "wxyz"], {"max_records": 2}, [("ab", 0), ("wx", 0), ("cd", 0), ("yz", 0)]),
        ([["a", "large", "b"]], {"max_bytes": 3}, [("a", 0), ("large", 0), ("b", 1)]),
        ([["a"], ["large"], ["b"]], {"max_bytes": 3}, [("a", 0), ("large", 0), ("b", 1)]),
        ([["", "large"]], {"max_bytes": 3}, [("", 0), ("large", 0)]),
    ],
)
@in_client_time
async def test_only_the_rest_of_a_backlog_waits_and_its_partitions_take_turns(backlogs, limits, expected):
    consumer = OfflineConsumer(len(backlogs))
    for partition, values in enumerate(backlogs):
        consumer.receive(values, partition)

    assert await timed(consumer.batches(max_wait_ms=1000, **limits), len(expected)) == expected


@in_client_time
async def test_keys_values_and_headers_count_as_bytes():
    consumer = OfflineConsumer()
    consumer.receive("abc", key=b"keys", headers=(("one", None), ("two", b"2")))
    assert await timed(consumer.batches(max_wait_ms=0, max_bytes=35)) == [("ab", 0)]


@in_client_time
async def test_while_memory_is_short_a_partition_keeps_its_turn_until_it_is_paused(monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.fetcher.MAX_BUFFERED_BYTES", 1)
    consumer = holding("abcdef", "wxyz")
    batches = consumer.batches(2, max_wait_ms=0)
    assert await timed(batches, 2) == [("ab", 0), ("cd", 0)]

    consumer.pause(TopicPartition("t", 0))
    assert await timed(batches) == [("wx", 0)]


@in_client_time
async def test_gathered_records_make_room_for_further_fetches(monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.fetcher.MAX_BUFFERED_BYTES", 100)
    consumer = holding("abcdef")
    assert consumer.fetcher.is_full

    await timed(consumer.batches(max_wait_ms=1000))
    assert not consumer.fetcher.is_full


@pytest.mark.parametrize(
    ("change", "expected"),
    [("pause", ("xy", 7)), ("seek", ("xy", 7)), ("seek and fetch", ("cxy", 2)), ("read", ("bxy", 2))],
)
@pytest.mark.parametrize("limit", ["max_records", "max_bytes"])
@in_client_time
async def test_records_that_leave_a_gathering_batch_count_against_none_of_its_limits(change, expected, limit):
    consumer = holding("ab", "")
    waiting = asyncio.create_task(timed(consumer.batches(max_wait_ms=5000, **{limit: 3})))
    await asyncio.sleep(1)

    if change == "pause":
        consumer.pause(TopicPartition("t", 0))
    elif change == "read":
        await consumer.getone()
    else:
        consumer.seek(TopicPartition("t", 0), 2)
    if change == "seek and fetch":
        consumer.receive("c")

    await asyncio.sleep(1)
    consumer.receive("xy", 1)
    assert await waiting == [expected]
    assert change != "read" or consumer.handled() == [0, 0]


@pytest.mark.parametrize("max_records", [None, 10])
@in_client_time
async def test_unpacking_a_long_backlog_lets_the_loop_run_and_cuts_no_batch_short(monkeypatch, max_records):
    monkeypatch.setattr(positions, "MAX_TINY_BYTES", 0)  # these batches stand for large ones
    unpack = positions.unpack
    monkeypatch.setattr(positions, "unpack", lambda *arguments: block(0.004) or unpack(*arguments))
    ticks_s = []
    asyncio.get_running_loop().call_later(0.001, lambda: ticks_s.append(elapsed_s()))

    assert await timed(holding("abcdefghij").batches(max_records, max_wait_ms=0)) == [("abcdefghij", 0.04)]
    assert ticks_s == [0.024]


@in_client_time
async def test_the_loop_runs_before_each_batch_and_the_last_one_is_handled_by_then():
    consumer = holding("ab")
    batches = consumer.batches(1, max_wait_ms=0)
    await anext(batches)

    commits = []
    asyncio.get_running_loop().call_soon(lambda: commits.append(consumer.handled()))
    await anext(batches)
    assert commits == [[1]]


@in_client_time
async def test_a_consumer_that_has_failed_hands_out_no_batch():
    consumer = holding("a")
    asyncio.get_running_loop().call_soon(consumer.fetcher.end, ClientError("no more fetches"))

    with pytest.raises(ClientError, match="no more fetches"):
        await anext(consumer.batches(1, max_wait_ms=0))


@in_client_time
async def test_a_partitions_error_is_raised_after_its_records():
    consumer = holding("ab")
    consumer.positions[0].error = ClientError("refused")
    batches = consumer.batches(max_wait_ms=0)

    assert await timed(batches) == [("ab", 0)]
    with pytest.raises(ClientError, match="refused"):
        await anext(batches)


@in_client_time
async def test_slow_deserializers_cut_a_batch_short_and_its_rest_comes_next_without_a_wait():
    consumer = holding("a", "b", "c", "d", value_deserializer=lambda value: block(0.3) or value)
    batches = consumer.batches(max_wait_ms=5000)
    assert await timed(batches) == [("ab", 5.6)]

    consumer.receive("e")
    consumer.receive("f", 2)
    assert await timed(batches, 2) == [("cf", 6.2), ("de", 6.8)]


@in_client_time
async def test_a_batch_ends_before_a_record_whose_schema_has_to_be_loaded():
    consumer = holding("aab", "a", value_deserializer=SlowSchemas())
    assert await timed(consumer.batches(max_wait_ms=5000), 3) == [("aa", 6), ("a", 6), ("b", 7)]


@in_client_time
async def test_a_batch_counts_against_the_poll_interval_only_once_the_program_has_it(caplog):
    consumer = holding("a", "b", "c")
    stuck_at_s = []
    consumer._reader.stalls.report_to(lambda why: stuck_at_s.append(elapsed_s()), 2000)
    watch = asyncio.create_task(consumer._reader.stalls.run())

    await anext(consumer.batches(max_wait_ms=9500))
    consumer.seek(TopicPartition("t", 1), 1)
    await asyncio.sleep(61)
    watch.cancel()

    assert stuck_at_s[0] == 12
    assert sorted(line.partition(" has been held up at offset 0 ")[0] for line in caplog.messages) == ["t-0", "t-2"]


@pytest.mark.parametrize(("ending", "handled"), [("goes on", [0, 1, 0]), ("returns", [1, 1, 1]), ("fails", [0, 1, 0])])
@in_client_time
async def test_another_tasks_batch_is_handled_only_once_that_task_has_returned(ending, handled):
    async def insert():
        await anext(consumer.batches(max_wait_ms=0))
        await asyncio.sleep(9 if ending == "goes on" else 0)
        assert ending != "fails"

    consumer = holding("a", "b", "c")
    task = asyncio.create_task(insert())
    await asyncio.wait([task], timeout=1)
    consumer.seek(TopicPartition("t", 1), 1)
    consumer.receive("d", 1)

    assert await timed(consumer.batches(max_wait_ms=0)) == [("d", elapsed_s())]
    assert consumer.handled() == handled
    assert consumer.position(TopicPartition("t", 2)) == (ending != "fails")


@in_client_time
async def test_a_task_that_fails_rewinds_no_partition_that_has_moved_since_its_batch():
    async def insert():
        await anext(consumer.batches(max_wait_ms=0))
        await asyncio.sleep(9)

    async def read():
        await consumer.getone()
        await asyncio.sleep(9)

    consumer = holding("a")
    failing = asyncio.create_task(insert())
    await asyncio.sleep(1)
    consumer.seek(TopicPartition("t", 0), 1)
    consumer.receive("bc")
    await asyncio.wait([asyncio.create_task(read())], timeout=1)

    failing.cancel()
    await asyncio.wait([failing])
    assert (await consumer.getone()).value == b"c"


@in_client_time
async def test_an_interrupted_read_gives_back_only_its_own_callers_records():
    consumer = holding("a")
    consumer._reader.begin_read()
    consumer._give_back(asyncio.current_task())
    await consumer.getone()

    for caller, offset in (object(), 1), (asyncio.current_task(), 0):
        consumer._give_back(caller)
        assert consumer.position(TopicPartition("t", 0)) == offset


def test_a_blocking_consumer_keeps_a_batchs_limit_in_bytes(bootstrap, topic):
    asyncio.run(fill(bootstrap, topic, 3))

    with blocking.Consumer(bootstrap, topic) as consumer:
        assert len(next(consumer.batches(3, max_wait_ms=FOREVER_MS, max_bytes=2))) == 2


@in_client_time
async def test_a_batch_leaves_another_tasks_record_in_progress_until_that_task_ends():
    async def read():
        await consumer.getone()
        await asyncio.sleep(9)

    consumer = holding("abc")
    other = asyncio.create_task(read())
    batches = consumer.batches(1, max_wait_ms=0)

    for wait_s, handled in (1, [0]), (9, [2]):
        await asyncio.wait([other], timeout=wait_s)
        await anext(batches)
        assert consumer.handled() == handled


@in_client_time
async def test_a_batch_is_in_progress_only_from_the_end_of_its_deserializers():
    consumer = holding("a", value_deserializer=lambda value: block(5))
    await anext(consumer.batches(max_wait_ms=0))

    (holdup,) = consumer._reader.progress.holdups()
    assert holdup.since == asyncio.get_running_loop().time()


@in_client_time
async def test_each_batch_has_a_wait_of_its_own():
    consumer = holding("a")
    batches = consumer.batches(max_wait_ms=1000)
    await anext(batches)

    consumer.receive([None])
    (tombstone,) = await anext(batches)
    assert (tombstone.value, elapsed_s()) == (None, 2)


@in_client_time
async def test_records_behind_an_unreadable_one_dont_wait_again_in_the_next_loop_but_new_ones_do():
    consumer = holding("1x2xx3", value_deserializer=int)
    seen = []
    while len(seen) < 3:
        try:
            seen += [record.value for record in await anext(consumer.batches(max_wait_ms=5000))]
        except Unreadable as error:
            consumer.seek(TopicPartition("t", 0), error.offset + 1)
            consumer.receive("1x2xx3"[error.offset + 1 :])  # a seek drops what was fetched
    assert (seen, elapsed_s()) == ([1, 2, 3], 5)

    consumer.receive("4")
    await anext(consumer.batches(max_wait_ms=5000))
    assert elapsed_s() == 10

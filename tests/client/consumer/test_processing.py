import asyncio
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from contextvars import ContextVar

import pytest
from support.clients.own import fill, read_records
from support.waiting import PATIENCE_S, eventually, until

from walrusmq import blocking
from walrusmq.client import Admin, Closed, Consumer, Producer, Record, TopicPartition
from walrusmq.client.consumer.dispatcher import Dispatcher
from walrusmq.client.errors import WrongHandler


async def fill_keyed(bootstrap: str, topic: str, records: int, keys: int) -> None:
    await fill(bootstrap, topic, records, 2, lambda number: {"key": b"%d" % (number % keys), "partition": None})


async def test_records_are_handled_concurrently_but_in_order_per_key(bootstrap: str, topic: str) -> None:
    await fill_keyed(bootstrap, topic, 300, keys=10)
    seen = defaultdict(list)
    busy: set[bytes | None] = set()
    most = 0

    async def handle(record: Record) -> None:
        nonlocal most
        assert record.key not in busy
        busy.add(record.key)
        most = max(most, len(busy))
        await asyncio.sleep(0.001)
        busy.remove(record.key)
        seen[record.key].append(int(record.value or b""))

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        await consumer.process(handle, concurrency=8, until="end")
    assert most > 4
    assert all(numbers == sorted(numbers) for numbers in seen.values())
    assert sorted(number for numbers in seen.values() for number in numbers) == list(range(300))


async def test_a_poison_record_becomes_a_dead_letter_and_the_others_pass(bootstrap, topic, caplog):
    await fill_keyed(bootstrap, topic, 20, keys=20)
    calls, failed = [], []

    async def handle(record: Record) -> None:
        calls.append(record.value)
        if record.value == b"7":
            failed.append(record)
            raise ValueError("no sevens \ud800" * 100_000)

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        await consumer.process(handle, concurrency=4, retries=3, dead_letter=f"{topic}.dead", until="end")
    assert (calls.count(b"7"), len(calls)) == (4, 23)
    async with Consumer(bootstrap, f"{topic}.dead") as consumer:
        (letter,) = [record async for record in consumer.read(until="end")]
    assert (letter.key, letter.value) == (b"7", b"7")
    assert letter.header("dead-letter-topic") == topic.encode()
    assert letter.header("dead-letter-partition") == b"%d" % failed[0].partition
    assert letter.header("dead-letter-offset") == b"%d" % failed[0].offset
    assert letter.header("dead-letter-error").startswith(rb"ValueError: no sevens \ud800")
    assert "Traceback" in caplog.text
    assert len(caplog.text.encode()) < 20_000
    async with Admin(bootstrap) as admin:
        assert sum((await admin.group_offsets(topic)).values()) == 20


async def test_a_record_that_failed_is_not_skipped_by_later_successes(bootstrap: str, topic: str) -> None:
    await fill_keyed(bootstrap, topic, 40, keys=40)
    handled = set()
    failing = True

    async def handle(record: Record) -> None:
        if record.value == b"5" and failing:
            await until(lambda: len(handled) > 20)
            await consumer.commit()
            raise ValueError("not now")
        handled.add(record.value)

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        with pytest.raises(ValueError, match="not now"):
            await consumer.process(handle, concurrency=8, until="end")
    assert len(handled) > 20
    assert b"5" not in handled
    async with Consumer(bootstrap, topic, group=topic) as consumer:
        with pytest.raises(ValueError, match="not now"):
            await consumer.process(handle, until="end")
        failing = False
        await consumer.process(handle, until="end")
    assert len(handled) == 40


async def test_a_handler_of_the_wrong_kind_makes_no_dead_letters(bootstrap: str, topic: str) -> None:
    await fill_keyed(bootstrap, topic, 3, keys=3)

    async def handle(record: Record) -> None:
        pass

    def work() -> None:
        with blocking.Consumer(bootstrap, topic, group=topic) as consumer, pytest.raises(WrongHandler):
            consumer.process(handle, dead_letter=f"{topic}-dead", until="end")

    await asyncio.to_thread(work)


def plain(record):
    pass


async def with_yield(record):
    yield


async def with_two_arguments(record, other):
    pass


@pytest.mark.parametrize("handle", [plain, with_yield, with_two_arguments, None])
async def test_a_handler_that_cannot_be_awaited_fails_at_once(bootstrap, topic, handle, caplog):
    await fill(bootstrap, topic, 3, 1)

    async with Consumer(bootstrap, topic) as consumer:
        with pytest.raises(WrongHandler):
            await consumer.process(handle, retries=3, dead_letter=f"{topic}-dead", until="end")
        assert consumer.position(TopicPartition(topic, 0)) == 0
    assert "retrying" not in caplog.text


async def test_awaiting_a_cancelled_task_is_a_failure_of_the_record(bootstrap, topic):
    await fill(bootstrap, topic, 1, 1)
    calls = []

    async def handle(record):
        calls.append(record.offset)
        task = asyncio.create_task(asyncio.Event().wait())
        task.cancel()
        await task

    async with Consumer(bootstrap, topic) as consumer:
        with pytest.raises(RuntimeError, match="offset 0 has awaited something that was cancelled"):
            await consumer.process(handle, retries=1)
    assert calls == [0, 0]


async def test_a_handlers_seek_forward_skips_no_earlier_record(bootstrap, topic):
    await fill(bootstrap, topic, 10, 1)
    has_sought = asyncio.Event()
    handled = []

    async def handle(record):
        if record.offset == 1:
            consumer.seek(TopicPartition(topic, 0), 8)
            has_sought.set()
        elif has_sought.is_set():
            handled.append(record.offset)
        else:
            await has_sought.wait()
            raise ValueError("not yet")

    async with Consumer(bootstrap, topic) as consumer:
        await consumer.process(handle, concurrency=2, order="none", retries=1, until="end")
    assert sorted(handled) == [0, 8, 9]


async def test_a_stop_fills_the_gaps_below_finished_records_and_begins_nothing_else(bootstrap, topic):
    await fill(bootstrap, topic, 20, 1, lambda number: {"key": b"quick" if number == 5 else b"slow"})
    handled = []

    async def handle(record):
        if record.offset == 0:
            await until(lambda: handled)
            consumer.stop_processing()
        handled.append(record.offset)

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        await consumer.process(handle, concurrency=4)

    assert handled == [5, 0, 1, 2, 3, 4]
    async with Admin(bootstrap) as admin:
        assert await admin.group_offsets(topic) == {(topic, 0): 6}


async def test_a_handler_that_outlasts_the_stop_is_named_and_its_record_comes_again(bootstrap, topic, caplog):
    await fill(bootstrap, topic, 2, 1)

    async def hang(record):
        consumer.stop_processing()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    async with Consumer(bootstrap, topic) as consumer:
        await consumer.process(hang, stop_timeout_ms=10)
        assert (await consumer.getone()).offset == 0
    assert f"stops without the handler of {topic}-0 at offset 0" in caplog.text


async def test_backlogs_that_fill_the_memory_starve_no_partition(bootstrap, topic, monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.fetcher.READ_AHEAD_BYTES", 1)
    monkeypatch.setattr("walrusmq.client.consumer.dispatcher.MAX_WAITING_BYTES", 1)
    await fill(bootstrap, topic, 1000, 2, lambda number: {"partition": 0})
    handled = []

    async def handle(record):
        if record.partition == 1:
            handled.append(record.offset)
            return

        for count in range(1, 4):
            await producer.send(topic, b"quiet", partition=1)
            await until(lambda count=count: len(handled) == count)
        assert consumer.position(TopicPartition(topic, 0)) == 2
        consumer.stop_processing()

    async with Producer(bootstrap) as producer, Consumer(bootstrap, topic) as consumer:
        await consumer.process(handle, concurrency=2)
    assert handled == [0, 1, 2]


@pytest.mark.parametrize("way", ["stop_processing", "close", "an error"])
def test_threads_that_were_waited_for_count_as_handled(bootstrap, topic, way, caplog, monkeypatch):
    monkeypatch.setattr("walrusmq.client.process_calls.SILENCE_S", 0)
    asyncio.run(fill(bootstrap, topic, 10, 1))

    def handle(record):
        if record.offset == 2 and way == "an error":
            raise ValueError("a bad address")
        if record.offset == 2:
            stopping.set()
        eventually(lambda: "waits for the handler" in caplog.text)

    def stop():
        if way != "an error" and stopping.wait(60):
            getattr(consumer, way)()

    stopping = threading.Event()
    error = {"close": Closed, "an error": ValueError}.get(way)
    with blocking.Consumer(bootstrap, topic, group=topic) as consumer, ThreadPoolExecutor() as threads:
        stopped = threads.submit(stop)
        with pytest.raises(error) if error else nullcontext():
            consumer.process(handle, concurrency=3, order="none")
        stopped.result()

    with blocking.Admin(bootstrap) as admin:
        assert admin.group_offsets(topic) == {(topic, 0): 2 if way == "an error" else 3}


async def test_two_calls_on_one_consumer_rest_while_there_are_no_records(bootstrap, topic, monkeypatch):
    await fill_keyed(bootstrap, topic, 4, keys=4)
    handled = []
    turns = []
    take_turn = Dispatcher._take_turn
    monkeypatch.setattr(Dispatcher, "_take_turn", lambda self: turns.append(self) or take_turn(self))

    async def handle(record):
        handled.append(record)

    async with Consumer(bootstrap, topic) as consumer:
        calls = asyncio.gather(consumer.process(handle), consumer.process(handle))
        await until(lambda: len(handled) == 4)
        turns.clear()
        for _ in range(2000):
            await asyncio.sleep(0)

        consumer.stop_processing()
        await calls
    assert len(turns) < 200


async def test_each_worker_keeps_a_context_of_its_own(bootstrap, topic):
    await fill(bootstrap, topic, 200, 1, lambda number: {"key": str(number // 20)})
    connection = ContextVar("connection")
    connection.set(None)
    opened, handled = [], []

    async def handle(record):
        if connection.get() is None:
            connection.set(asyncio.Lock())
            opened.append(connection.get())

        assert not connection.get().locked()
        async with connection.get():
            await asyncio.sleep(0.001)
        handled.append(record)

    async def trickle():
        for count in range(200, 210):
            await until(lambda count=count: len(handled) == count)
            await producer.send(topic, b"late")
        consumer.stop_processing()

    async with Consumer(bootstrap, topic) as consumer, Producer(bootstrap) as producer:
        await asyncio.gather(consumer.process(handle, concurrency=4), trickle())
    assert len(opened) == 4


@pytest.mark.parametrize(("retention_ms", "renewed"), [(36_000_000, 2), (-1, 0), (None, 1)])
async def test_a_dead_letter_keeps_its_timestamp_unless_that_shortens_its_life(
    walrus, monkeypatch, retention_ms, renewed
):
    address = walrus.bootstrap_servers
    now_ms = int(time.time() * 1000)
    timestamps = [now_ms - minutes * 60_000 for minutes in (150, 65, 55)]
    await fill(address, "t", 3, 1, lambda number: {"timestamp_ms": timestamps[number]})
    if retention_ms is None:
        monkeypatch.setattr("walrusmq.client.consumer.dead_letters.TOPIC", 99)  # which the broker refuses
    else:
        walrus.create_topic("dead", retention_ms=retention_ms)

    async with Consumer(address, "t") as consumer:
        await consumer.process(lambda record: 1 / 0, dead_letter="dead", until="end")

    letters = await read_records(address, "dead")
    assert [min(letter.timestamp, now_ms) for letter in letters] == [now_ms] * renewed + timestamps[renewed:]
    assert [int(letter.header("dead-letter-timestamp") or letter.timestamp) for letter in letters] == timestamps


async def test_a_partition_reads_no_further_while_as_many_records_fail_as_it_has_workers(bootstrap, topic):
    await fill(bootstrap, topic, 20, 1)
    calls = []

    async def handle(record):
        calls.append(record.offset)
        if len(calls) == 6:
            consumer.stop_processing()
        raise ValueError

    async with Consumer(bootstrap, topic) as consumer:
        await consumer.process(handle, concurrency=3, order="none", retries=9)
    assert set(calls) == {0, 1, 2}


async def test_a_retry_that_was_due_before_a_seek_never_comes(bootstrap, topic):
    await fill(bootstrap, topic, 2, 1)
    calls = []

    async def handle(record):
        calls.append(record.offset)
        if len(calls) < 4:
            raise ValueError

    async def skip_first():
        await until(lambda: calls)
        consumer.seek(TopicPartition(topic, 0), 1)
        calls[:] = [0]

    async with Consumer(bootstrap, topic) as consumer:
        await asyncio.gather(consumer.process(handle, retries=9, until="end"), skip_first())
    assert calls == [0, 1, 1, 1]


async def test_a_worker_that_stops_after_one_record_gets_past_its_poison(bootstrap, topic):
    await fill(bootstrap, topic, 2, 1)

    async def handle(record):
        consumer.stop_processing()
        raise ValueError

    async with Consumer(bootstrap, topic) as consumer:
        await consumer.process(handle, dead_letter=f"{topic}-dead")
        assert (await consumer.getone()).offset == 1


@pytest.mark.parametrize("place", ["handler", "task group", "deserializer"])
async def test_a_named_error_uses_up_no_retry(bootstrap, topic, place):
    await fill(bootstrap, topic, 1, 1)
    named = ConnectionResetError()
    errors = [KeyError(), ExceptionGroup("tasks", [KeyError(), named]) if place == "task group" else named]

    def call(value):
        if errors:
            raise errors.pop()

    async def handle(record):
        call(record)

    async with Consumer(bootstrap, topic, value_deserializer=call if place == "deserializer" else None) as consumer:
        await consumer.process(handle, retries=1, outage_errors=[TimeoutError, ConnectionError], until="end")
    assert not errors


@pytest.mark.parametrize("wrong", [None, "OSError", OSError(), [OSError, int], KeyboardInterrupt])
async def test_only_classes_of_exceptions_can_be_named(wrong):
    with pytest.raises(TypeError, match="outage_errors takes classes of exceptions"):
        await Consumer().process(print, outage_errors=wrong)


async def test_a_pool_that_refuses_work_at_exit_is_no_records_fault(bootstrap, topic, monkeypatch):
    await fill(bootstrap, topic, 2, 1)

    async def handle(record):
        with monkeypatch.context() as patch:
            patch.setattr("concurrent.futures.thread._shutdown", True)
            await asyncio.to_thread(print)

    async with Consumer(bootstrap, topic) as consumer:
        with pytest.raises(RuntimeError, match="interpreter shutdown"):
            await consumer.process(handle, dead_letter=f"{topic}-dead", until="end")
        assert (await consumer.getone()).offset == 0


def test_threads_may_start_one_client_together(bootstrap, topic):
    consumer = blocking.Consumer(bootstrap, topic, group=topic, on_assigned=lambda _: consumer.start())
    together = threading.Barrier(4)

    def start(_):
        together.wait()
        consumer.start()
        return consumer.committed(TopicPartition(topic, 0))

    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(start, range(4))) == [None] * 4
    consumer.close()


def test_a_second_start_waits_for_the_first_unless_it_comes_from_a_listener(bootstrap, topic):
    asyncio.run(fill(bootstrap, topic, 0))
    second = threading.Thread(target=lambda: consumer.start())
    has_waited = []
    starts = []

    def on_assigned(partitions):
        consumer.start()
        second.start()
        second.join(0.05)
        has_waited.append(second.is_alive())

    async def start_slowly():
        starts.append(await Consumer.start(consumer._client))
        await until(lambda: has_waited)

    consumer = blocking.Consumer(bootstrap, topic, group=topic, on_assigned=on_assigned)
    consumer._client.start = start_slowly
    with consumer:
        second.join(PATIENCE_S)
        assert (has_waited, second.is_alive(), len(starts)) == ([True], False, 1)


def test_a_blocking_consumer_waits_out_a_named_error(bootstrap, topic):
    asyncio.run(fill(bootstrap, topic, 1))
    divisors = [1, 0]

    with blocking.Consumer(bootstrap, topic) as consumer:
        consumer.process(lambda record: 1 / divisors.pop(), outage_errors=ZeroDivisionError, until="end")
    assert not divisors


def test_a_blocking_process_leaves_no_thread_behind_even_if_its_error_is_kept(bootstrap, topic):
    asyncio.run(fill(bootstrap, topic, 1))

    def handle(record):
        raise LookupError(threading.current_thread())

    with blocking.Consumer(bootstrap, topic) as consumer, pytest.raises(LookupError) as caught:
        consumer.process(handle)
    eventually(lambda: not caught.value.args[0].is_alive())

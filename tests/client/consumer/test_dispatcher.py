"""When ``process`` begins its attempts, and what follows a failed one, in virtual time."""

import asyncio
import math
from collections import Counter
from contextlib import nullcontext, suppress
from contextvars import ContextVar

import pytest
from support.clients.offline import OfflineConsumer, SlowSchemas, block, busy_loop, elapsed_s, in_client_time

from walrusmq.client import ClientError, TopicPartition
from walrusmq.client.consumer.dead_letters import DeadLetters
from walrusmq.client.consumer.positions import GROUP, USER

FIRST = TopicPartition("t", 0)


@pytest.fixture
def dead(monkeypatch):
    """When each dead letter was sent."""
    times_s = []

    async def send(self, record, error):
        times_s.append(elapsed_s())

    monkeypatch.setattr("walrusmq.client.consumer.dead_letters.Producer", lambda **_: nullcontext())
    monkeypatch.setattr(DeadLetters, "send", send)
    return times_s


def with_backlog(count, **options):
    consumer = OfflineConsumer(**options)
    consumer.receive("x" * count)
    return consumer


def later(delay_s, *call):
    asyncio.get_running_loop().call_later(delay_s, *call)


async def process_for(duration_s, consumer, handle, **options):
    later(duration_s, consumer.stop_processing)
    await consumer.process(handle, **options)


async def fail(record):
    raise ValueError("poison")


async def end(way, consumer, processing):
    match way:
        case "stop":
            consumer.stop_processing()
        case "blocking close":
            await consumer._calls.finish()
        case "close":
            async with consumer._closing:
                consumer._calls.cut_short()
                await asyncio.sleep(5)
                consumer.stop_processing()
        case "interrupt":
            processing.cancel()

    with suppress(asyncio.CancelledError):
        await processing


@pytest.mark.parametrize("way", ["stop", "blocking close", "close", "interrupt"])
@pytest.mark.parametrize("end_s", [0.5, 1.09, 1.11])
@in_client_time
async def test_a_failure_during_or_just_before_the_programs_end_gives_up_no_record(dead, caplog, way, end_s):
    async def handle(record):
        await asyncio.sleep(1)
        raise ConnectionError

    consumer = with_backlog(1)
    consumer._calls.has_threads = True
    processing = asyncio.create_task(consumer.process(handle, dead_letter="dead"))
    await asyncio.sleep(end_s)
    await end(way, consumer, processing)

    is_given_up = way == "stop" or end_s > 1.1
    assert (dead, consumer.handled()) == (([1.1], [1]) if is_given_up else ([], [0]))
    assert ("was sent to dead" if is_given_up else "failed during a stop") in caplog.text
    if way == "interrupt" and end_s < 1:
        assert elapsed_s() == 1


@pytest.mark.parametrize("way", ["stop", "blocking close", "close", "interrupt"])
@in_client_time
async def test_only_a_stop_fills_a_gap_and_a_failure_there_gives_up_no_record(dead, way):
    calls = []

    async def handle(record):
        calls.append(record.offset)
        await asyncio.sleep(1)
        assert record.offset != 1

    consumer = with_backlog(2)
    consumer.receive("x", key=b"other")
    consumer._calls.has_threads = True
    processing = asyncio.create_task(consumer.process(handle, concurrency=2, dead_letter="dead"))
    await asyncio.sleep(0.5)
    consumer.stop_processing()
    await end(way, consumer, processing)

    assert calls == ([0, 2, 1] if way == "stop" else [0, 2])
    assert (dead, consumer.handled()) == ([], [1])


@in_client_time
async def test_only_the_first_dead_letters_after_a_calm_wait_for_a_stop(dead):
    consumer = OfflineConsumer()
    for at_s in 0, 0.0625, 0.5, 1.25, 2, 3:
        later(at_s, consumer.receive, "x")

    await process_for(5, consumer, fail, concurrency=2, order="none", dead_letter="dead")
    assert dead == [0.1, 0.1, 0.5, 1.25, 2, 3.1]


@in_client_time
async def test_a_dead_letter_doesnt_wait_for_a_frozen_clock(dead, monkeypatch):
    with monkeypatch.context() as frozen:
        frozen.setattr("time.monotonic", asyncio.get_running_loop().time)
        await process_for(1, with_backlog(1), fail, dead_letter="dead")

    assert dead == [0]


@pytest.mark.parametrize(("retries", "expected_s"), [(0, [0]), (1, [0, 0.1]), (3, [0, 0.1, 0.3, 0.7])])
@in_client_time
async def test_without_dead_letters_the_error_is_raised_right_after_the_last_retry(retries, expected_s, caplog):
    calls_s = []
    with pytest.raises(ValueError, match="poison"):
        await with_backlog(1).process(lambda record: fail(calls_s.append(elapsed_s())), retries=retries)

    assert (calls_s, elapsed_s()) == (expected_s, expected_s[-1])
    assert caplog.text.count("failed, retrying") == retries


@in_client_time
async def test_a_record_that_a_seek_has_left_behind_is_not_given_up(dead, caplog):
    consumer = with_backlog(1)
    later(0.05, consumer.seek, FIRST, 0)
    await process_for(1, consumer, fail, dead_letter="dead")

    assert (dead, consumer.handled()) == ([], [0])
    assert "failed after a seek or a rebalance" in caplog.text


@pytest.mark.parametrize("error", [None, ValueError()])
@in_client_time
async def test_a_handler_that_swallows_its_cancellation_has_not_handled_its_record(dead, error):
    async def handle(record):
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(9)
        if error:
            raise error

    consumer = with_backlog(1)
    await process_for(1, consumer, handle, dead_letter="dead", stop_timeout_ms=0)
    assert (dead, consumer.handled()) == ([], [0])


@in_client_time
async def test_a_record_whose_dead_letter_is_refused_comes_again(dead, monkeypatch):
    async def refuse(*_):
        raise ClientError("refused")

    monkeypatch.setattr(DeadLetters, "send", refuse)
    consumer = with_backlog(1)
    with pytest.raises(ClientError, match="refused"):
        await consumer.process(fail, dead_letter="dead")

    assert consumer.handled() == [0]


@in_client_time
async def test_a_long_stop_names_its_handler_and_its_timeout(caplog):
    await process_for(1, with_backlog(1), lambda record: asyncio.sleep(9), stop_timeout_ms=20_000)

    (line,) = caplog.messages
    assert line.startswith("process() is stopping, and waits for the handler of t-0 at offset 0")
    assert line.endswith("stop_timeout_ms below 20000")


def caused_by(cause):
    error = ValueError("down")
    error.__cause__ = cause
    return error


def in_a_cycle():
    error = caused_by(ValueError())
    error.__cause__.__cause__ = error
    return error


def during(context):
    """As after ``raise ... from None``, or a plain ``raise`` in an ``except`` clause."""
    error = ValueError("down")
    error.__context__ = context
    return error


@pytest.mark.parametrize(
    ("error", "is_outage"),
    [
        (ConnectionResetError("down"), True),
        (ExceptionGroup("down", [KeyError(), ExceptionGroup("inner", [ConnectionError()])]), True),
        (OSError(), False),
        (ExceptionGroup("tasks", [KeyError()]), False),
        (caused_by(KeyError()), False),
        (caused_by(caused_by(ConnectionError())), True),
        (in_a_cycle(), False),
        (during(ConnectionError()), False),
    ],
)
@in_client_time
async def test_only_a_named_error_is_waited_out(dead, caplog, error, is_outage):
    async def handle(record):
        if elapsed_s() < 1:
            raise error

    consumer = with_backlog(1)
    await process_for(2, consumer, handle, dead_letter="dead", outage_errors=ConnectionError)

    assert (bool(dead), consumer.handled()) == (not is_outage, [1])
    assert (f"failed with '{type(error).__name__}: down" in caplog.text) == is_outage


@in_client_time
async def test_an_unreadable_record_is_no_outage(dead):
    consumer = with_backlog(1, value_deserializer=int)
    await process_for(1, consumer, asyncio.sleep, dead_letter="dead", outage_errors=ConnectionError)
    assert dead == [0.1]


@in_client_time
async def test_a_record_is_handled_as_soon_as_its_schema_has_arrived():
    calls = []

    async def handle(record):
        calls.append((record.value, elapsed_s()))

    await process_for(5, with_backlog(1, value_deserializer=SlowSchemas()), handle)
    assert calls == [(b"x", 1)]


@in_client_time
async def test_last_attempts_take_one_place_for_each_worker_and_go_on_after_a_pause(dead):
    consumer = OfflineConsumer(30)
    for partition in range(30):
        consumer.receive("x", partition)
    later(0.05, consumer.pause, *consumer.assignment())
    later(5, consumer.resume, *consumer.assignment())

    await process_for(20, consumer, fail, concurrency=3, retries=1, dead_letter="dead")
    assert list(Counter(dead).values()) == [3] * 10


@pytest.mark.parametrize(("block_s", "begun"), [(0, [1, 2, 4, 8, 5]), (0.5, [1, 19]), (2, [1] * 20)])
@in_client_time
async def test_workers_double_but_start_together_on_a_busy_loop_and_singly_after_a_stall(block_s, begun):
    calls = Counter()

    async def handle(record):
        calls[elapsed_s()] += 1
        await asyncio.sleep(9)

    consumer = with_backlog(30)
    block(block_s)
    async with busy_loop(0.001):
        await process_for(0.2, consumer, handle, concurrency=20, order="none", stop_timeout_ms=0)

    assert list(calls.values()) == begun


@in_client_time
async def test_workers_dont_start_together_if_their_own_handlers_block():
    workers = []

    async def handle(record):
        workers.append(len(asyncio.all_tasks()))
        block(0.3 if record.offset < 2 else 0)
        await asyncio.sleep(9)

    await process_for(5, with_backlog(50), handle, concurrency=50, order="none")
    assert workers[6] < 20


@in_client_time
async def test_a_record_after_a_burst_starts_few_workers():
    tasks = []

    async def handle(record):
        tasks.append(len(asyncio.all_tasks()))
        await asyncio.sleep(1)

    consumer = with_backlog(20)
    later(2, consumer.receive, "x")
    await process_for(5, consumer, handle, concurrency=50, order="none")
    assert tasks[20] <= tasks[0]


@pytest.mark.parametrize("factory", [None, asyncio.eager_task_factory])
@in_client_time
async def test_each_worker_inherits_the_callers_context_and_keeps_its_own(factory):
    owner = ContextVar("owner")
    owner.set("caller")
    seen = []

    async def handle(record):
        seen.append((elapsed_s(), owner.get()))
        owner.set(record.offset)
        await asyncio.sleep(1)

    asyncio.get_running_loop().set_task_factory(factory)
    consumer = with_backlog(3)
    later(2, consumer.receive, "xxxx")
    await process_for(2.5, consumer, handle, concurrency=3, order="none")

    assert seen[:3] == [(0, "caller")] * 3
    assert sorted(seen[3:]) == [(2, 0), (2, 1), (2, 2)]


@in_client_time
async def test_handlers_that_never_wait_still_let_the_loop_run():
    async def handle(record):
        block(0.004)

    consumer = with_backlog(200)
    await process_for(0.3, consumer, handle)
    assert 75 <= consumer.handled()[0] <= 82


@in_client_time
async def test_on_a_busy_loop_a_worker_loses_no_turn_between_two_records():
    calls_s = []

    async def handle(record):
        calls_s.append(elapsed_s())
        await asyncio.sleep(0)

    async with busy_loop(0.125):
        await process_for(9, with_backlog(20), handle)
    assert calls_s[19] - calls_s[9] == 10 * 0.125


@in_client_time
async def test_the_loop_runs_after_a_handler_that_has_waited_and_then_stalled_it():
    steps = []

    async def handle(record):
        steps.append("handler")
        await asyncio.sleep(1)
        block(2)
        later(0, steps.append, "loop")

    await process_for(9, with_backlog(2), handle)
    assert steps == ["handler", "loop"] * 2


@in_client_time
async def test_no_gap_is_filled_once_the_consumer_has_failed():
    calls = []

    async def handle(record):
        calls.append(record.offset)
        await asyncio.sleep(1)
        consumer.fetcher.end(ClientError("no more fetches"))

    consumer = with_backlog(2)
    consumer.receive("x", key=b"other")
    with pytest.raises(ClientError, match="no more fetches"):
        await consumer.process(handle, concurrency=2)

    assert calls == [0, 2]


@pytest.mark.parametrize(
    ("holds", "leaving", "expected"),
    [([GROUP], [FIRST], [0, 2, 1]), ([GROUP], [], [0, 2]), ([GROUP, USER], [FIRST], [0, 2])],
)
@in_client_time
async def test_a_held_partition_fills_its_gaps_only_for_a_revocation(holds, leaving, expected):
    calls = []

    def hold():
        consumer._reader.leaving = leaving
        consumer._reader.fill_until = math.inf
        for who in holds:
            consumer.fetcher.hold(consumer.positions[0], who)

    consumer = with_backlog(2)
    consumer.receive("x", key=b"other")
    later(0.5, hold)
    await process_for(5, consumer, lambda record: asyncio.sleep(1, calls.append(record.offset)), concurrency=2)
    assert calls == expected


@in_client_time
async def test_a_partition_reads_only_so_far_past_a_busy_key():
    consumer = with_backlog(99)
    offsets = []
    later(0.2, lambda: offsets.append(consumer.position(FIRST)))

    await process_for(0.5, consumer, lambda record: asyncio.sleep(1), concurrency=2)
    assert offsets == [1 + 2 * 16]

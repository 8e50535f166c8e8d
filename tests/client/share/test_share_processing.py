"""No job is given up in silence, or for another's fault."""

import asyncio
import signal
import subprocess
import sys
import threading
from collections import Counter
from types import SimpleNamespace

import pytest
from support.clients.kit import send_each
from support.clients.offline import elapsed_s, in_client_time
from support.waiting import PROCESS_PATIENCE_S, eventually, until

from walrusmq import Admin, ShareConsumer, blocking
from walrusmq.client import ClientError, process_calls
from walrusmq.client.failures.policy import Policy
from walrusmq.client.share import processing as share_processing
from walrusmq.client.share import session
from walrusmq.client.share.group_configs import ShareConfigs
from walrusmq.client.share.processing import HUNG_S, Rules, Worker
from walrusmq.client.share.session import ShareSession

QUICK = {"retry_delay_ms": 0, "idle_timeout_ms": 1}
QUICK_HEARTBEATS = pytest.mark.walrus(group_share_heartbeat_interval_ms=100, group_share_min_heartbeat_interval_ms=100)


class Fatal(BaseException):
    """As those of pytest.fail and pytest.skip."""


@pytest.fixture(params=["own fields", "Kafka's fields"])
def has_own_fields(request, monkeypatch):
    """Without them, the broker acts as Kafka does."""
    if request.param == "own fields":
        return True
    fetch_request, ranges = ShareSession.fetch_request, session._ranges

    def plain_request(*arguments):
        request, sent = fetch_request(*arguments)
        request.include_limit = False
        return request, sent

    def plain_ranges(acknowledgements):
        for each in (found := ranges(acknowledgements)):
            each.is_put_back = False
        return found

    monkeypatch.setattr(ShareSession, "fetch_request", plain_request)
    monkeypatch.setattr(session, "_ranges", plain_ranges)
    return False


def worker(walrus, kind=ShareConsumer, **settings):
    return kind(walrus.bootstrap_servers, "jobs", group="g", auto_offset_reset="earliest", **settings)


async def configure(walrus, name, value):
    async with Admin(walrus.bootstrap_servers) as admin:
        await admin.alter_group_configs("g", {name: value})


@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt, GeneratorExit, Fatal])
async def test_what_is_no_exception_ends_process_and_uses_up_no_delivery(walrus, kind):
    send_each(walrus, "jobs", "fatal", "beside it", "later")
    begun = []

    async def handle(job):
        begun.append(job.offset)
        await until(lambda: job.offset == 0 and len(begun) == 2)
        raise kind

    async with worker(walrus) as consumer:
        with pytest.raises(kind):
            await consumer.process(handle, concurrency=2)
    assert (begun, walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == ([0, 1], 3, {})


@pytest.mark.parametrize("way", ["process", "loop"])
def test_exiting_a_blocking_worker_uses_up_no_delivery(walrus, way):
    send_each(walrus, "jobs", *range(3))
    with pytest.raises(SystemExit), worker(walrus, blocking.ShareConsumer) as consumer:
        consumer.process(sys.exit) if way == "process" else sys.exit(consumer.getone())
    assert (walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == (3, {})


async def test_a_job_on_its_last_delivery_runs_alone(walrus, has_own_fields, monkeypatch, caplog):
    monkeypatch.setattr(share_processing, "SILENCE_S", 0)
    await configure(walrus, "share.delivery.count.limit", "3")
    send_each(walrus, "jobs", "slow", "bad", "bad", *range(6))
    running, alone = set(), []

    async def handle(job):
        running.add(job)
        try:
            if job.value == b"slow":
                await until(lambda: "must run alone, and waits for the handler of jobs-0 at offset 0" in caplog.text)
                if has_own_fields:  # if this job killed the worker now, the other would still have its last delivery
                    await until(lambda: walrus.delivery_counts("g", "jobs").get(1) == 2)
            await asyncio.sleep(0.02)
            if job.delivery_count == 3:
                alone.append(len(running) == 1)
            if job.value == b"bad":
                raise ValueError
        finally:
            running.remove(job)

    async with worker(walrus) as consumer:
        await consumer.process(handle, concurrency=4, **QUICK)
    assert (alone, walrus.lag("g")) == ([True, True], 0)
    for offset in (1, 2):
        assert caplog.text.count(f"share group g has given up jobs-0 at offset {offset} in delivery 3") == 1


async def test_a_hung_handler_holds_up_a_last_delivery_only_for_a_while(walrus, has_own_fields, monkeypatch, caplog):
    monkeypatch.setattr(share_processing, "HUNG_S", 0.05)
    await configure(walrus, "share.delivery.count.limit", "2")
    send_each(walrus, "jobs", "hung", "bad", "bad")
    may_end = asyncio.Event()

    async def handle(job):
        if job.value == b"hung":
            await may_end.wait()
        elif job.value == b"bad":
            raise ValueError

    async with worker(walrus) as consumer:
        processing = asyncio.create_task(consumer.process(handle, concurrency=2, retry_delay_ms=0))
        await until(lambda: caplog.text.count("has given up") == 2)
        send_each(walrus, "jobs", "later")
        await until(lambda: walrus.lag("g") == 1)
        consumer.stop_processing()
        asyncio.get_running_loop().call_later(0.1, may_end.set)
        await processing
    assert caplog.text.count("the handler of jobs-0 at offset 0 seems to hang") == 1
    assert walrus.lag("g") == 0, "the stop didn't wait for it"


async def test_a_last_delivery_stays_alone_however_long_it_takes(walrus, has_own_fields, monkeypatch):
    monkeypatch.setattr(share_processing, "HUNG_S", 0)
    await configure(walrus, "share.delivery.count.limit", "2")
    walrus.create_topic("jobs", partitions=2)
    for partition in range(2):
        walrus.send("jobs", "slow", partition=partition)
    steps = []

    async def handle(_):
        steps.append("begin")
        await asyncio.sleep(0.1)
        steps.append("end")

    async with worker(walrus) as consumer:
        for job in [await consumer.getone(), await consumer.getone()]:
            consumer.release(job)
        await consumer.commit()
        await consumer.process(handle, concurrency=2, **QUICK)
    assert steps == ["begin", "end"] * 2


@pytest.mark.parametrize("way", ["release", "reject", "close", "lose"])
async def test_each_way_of_giving_a_job_up_is_logged(walrus, has_own_fields, way, caplog):
    await configure(walrus, "share.delivery.count.limit", "2")
    send_each(walrus, "jobs", "a")
    async with worker(walrus) as consumer:
        consumer.release(await consumer.getone())
        job = await consumer.getone()
        assert "given up" not in caplog.text
        if way == "lose":
            job._lock.session.connection.close()
            await until(lambda: "given up" in caplog.text)
        elif way != "close":
            getattr(consumer, way)(job)
    assert caplog.text.count("given up jobs-0 at offset 0 in delivery 2") == 1
    await until(lambda: walrus.lag("g") == 0)


@pytest.mark.parametrize("limit", [2, 5, 10])
def test_by_default_a_job_waits_for_a_minute_before_its_last_delivery(limit):
    rules = Policy.of(retries=None)
    delays = [rules.delay_s(count, limit) for count in range(1, limit)]
    assert (delays == sorted(delays), delays[-1]) == (True, 60)
    assert Policy.of(retries=None, retry_delay_ms=10).delay_s(4, 5) == 0.08


@pytest.mark.slow
@pytest.mark.parametrize("outage_ms", [1000, pytest.param(None, marks=[pytest.mark.soak, pytest.mark.timeout(300)])])
async def test_an_outage_of_the_handler_loses_no_job_and_leaves_most_untouched(walrus, outage_ms):
    send_each(walrus, "jobs", *range(200))
    loop, done, tried, ends_at = asyncio.get_running_loop(), Counter(), set(), []

    async def handle(job):
        ends_at[:] = ends_at or [loop.time() + (outage_ms or 60_000) / 1000]
        if loop.time() < ends_at[0]:
            tried.add(job.offset)
            raise ConnectionError
        done[job.offset] += 1

    how = {"retry_delay_ms": 1, "outage_ms": outage_ms} if outage_ms else {}
    async with worker(walrus) as consumer:
        await consumer.process(handle, concurrency=8, idle_timeout_ms=1, **how)
    assert done == Counter(range(200))
    assert len(tried) < 100


async def test_a_job_that_waits_for_its_retry_holds_up_no_other(walrus, monkeypatch):
    monkeypatch.setattr(share_processing, "PROBE_S", 0.01)
    send_each(walrus, "jobs", "bad", "good")

    async def handle(job):
        if job.value == b"bad":
            raise ValueError
        consumer.stop_processing()

    async with worker(walrus) as consumer:
        await consumer.process(handle, retry_delay_ms=3_600_000)
    assert walrus.lag("g") == 1


async def test_a_graceful_stop_lets_the_handlers_finish_and_takes_no_more(walrus):
    send_each(walrus, "jobs", *range(5))
    begun, may_end = [], asyncio.Event()

    async def handle(job):
        begun.append(job.offset)
        await may_end.wait()

    async with worker(walrus) as consumer:
        consumer.stop_processing()
        await consumer.process(handle)
        processing = asyncio.create_task(consumer.process(handle, concurrency=2))
        await until(lambda: len(begun) == 2)
        consumer.stop_processing()
        may_end.set()
        await processing
        assert (begun, walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == ([0, 1], 3, {})


@pytest.mark.parametrize("stops", ["before the failure", "after it"])
async def test_a_failure_counts_despite_a_stop_but_only_a_whole_wait_leads_to_the_last_delivery(walrus, stops):
    await configure(walrus, "share.delivery.count.limit", "4")
    send_each(walrus, "jobs", "bad")
    counts = []

    async def handle(job):
        counts.append(job.delivery_count)
        if stops == "before the failure":
            consumer.stop_processing()
        else:
            asyncio.get_running_loop().call_later(0.01, consumer.stop_processing)
        raise ValueError

    async with worker(walrus) as consumer:
        for _ in range(5):
            await consumer.process(handle, retry_delay_ms=3_600_000)
    assert counts == [1, 2, 3, 3, 3]


async def test_a_job_that_arrives_after_the_stop_is_put_back(walrus, monkeypatch):
    send_each(walrus, "jobs", "late")
    begun, acquire = [], ShareSession.acquire

    def stop_and_acquire(*arguments):
        consumer.stop_processing()
        return acquire(*arguments)

    async def handle(job):
        begun.append(job.offset)

    async with worker(walrus) as consumer:
        monkeypatch.setattr(ShareSession, "acquire", stop_and_acquire)
        await consumer.process(handle)
        assert (begun, walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == ([], 1, {})


async def test_a_handler_that_closes_the_consumer_and_exits_ends_process_with_its_exit(walrus):
    send_each(walrus, "jobs", "last")

    async def handle(job):
        await consumer.close()
        raise Fatal

    async with worker(walrus) as consumer:
        with pytest.raises(Fatal):
            await consumer.process(handle)


async def test_a_handler_that_fails_as_it_is_cancelled_costs_its_job_no_delivery(walrus):
    await configure(walrus, "share.delivery.count.limit", 2)
    send_each(walrus, "jobs", "innocent")
    is_last = asyncio.Event()

    async def handle(job):
        try:
            if job.delivery_count == 2:
                is_last.set()
                await asyncio.Event().wait()
        finally:
            raise OSError("the pool is closed")

    async with worker(walrus) as consumer:
        processing = asyncio.create_task(consumer.process(handle, retry_delay_ms=0))
        await is_last.wait()
        processing.cancel()
        await asyncio.wait([processing])
    assert (walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == (1, {0: 1})


async def test_a_limit_that_cannot_be_asked_for_is_logged(caplog):
    class Refusing:
        async def ask(self, _):
            raise ClientError("refused")

    with caplog.at_level("INFO", "walrusmq.client"):
        assert (await ShareConfigs(Refusing(), "g", None, None).limit()).deliveries == 5
    assert "is taken to allow 5 deliveries" in caplog.text


@pytest.mark.parametrize("way", ["stop", "cancel"])
async def test_stopping_waits_neither_forever_nor_in_silence(walrus, way, monkeypatch, caplog):
    monkeypatch.setattr(process_calls, "SILENCE_S", 0)
    monkeypatch.setattr(process_calls, "CANCEL_S", 0.05)
    send_each(walrus, "jobs", "a")

    async def handle(job):
        consumer.stop_processing() if way == "stop" else processing.cancel()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.Event().wait()

    async with worker(walrus) as consumer:
        await asyncio.wait([processing := asyncio.create_task(consumer.process(handle, stop_timeout_ms=50))])
    assert processing.cancelled() if way == "cancel" else processing.result() is None
    assert "the worker is stopping, and waits for the handler of jobs-0 at offset 0" in caplog.text
    assert "the worker stops without the handler of jobs-0 at offset 0" in caplog.text
    assert (walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == (1, {})


@pytest.mark.parametrize("call", ["close", "stop_processing"])
def test_a_signal_handler_stops_a_blocking_worker_gracefully(walrus, call):
    send_each(walrus, "jobs", *range(3))

    def handle(job):
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        eventually(lambda: all(each._is_stopping for each in consumer._client._calls.running))

    before = signal.signal(signal.SIGUSR1, lambda *_: getattr(consumer, call)())
    try:
        with worker(walrus, blocking.ShareConsumer) as consumer:
            consumer.process(handle)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert (walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == (2, {})


async def test_closing_does_not_raise_for_an_answer_of_process(walrus, caplog):
    send_each(walrus, "jobs", "a")

    async def handle(job):
        walrus.expire_locks("g")
        processing.cancel()
        await asyncio.Event().wait()

    async with worker(walrus) as consumer:
        await asyncio.wait([processing := asyncio.create_task(consumer.process(handle))])
    assert "couldn't release jobs-0 at offset 0" in caplog.text


async def test_a_lock_is_renewed_by_the_duration_that_it_was_given_with(walrus):
    send_each(walrus, "jobs", "a")
    await configure(walrus, "share.record.lock.duration.ms", "15000")
    async with worker(walrus) as consumer:
        hold = (await consumer.getone())._lock
        await configure(walrus, "share.record.lock.duration.ms", "60000")
        await consumer.getmany()
        hold.is_kept = True
        hold.session.maintain_locks(hold.locked_at + 6)
        assert (hold.session.lock_s, hold.is_renewing) == (60, True)


@QUICK_HEARTBEATS
async def test_a_worker_whose_topic_is_deleted_says_so_and_becomes_idle(walrus, monkeypatch, caplog):
    monkeypatch.setattr("walrusmq.client.share.fetcher.SILENCE_S", 0.01)
    async with worker(walrus) as consumer, Admin(walrus.bootstrap_servers) as admin:
        await admin.delete_topic("jobs")
        await until(lambda: not consumer._member.assigned)
        await consumer.process(asyncio.sleep, idle_timeout_ms=50)
    assert "has no partition for this consumer: is jobs deleted?" in caplog.text


@QUICK_HEARTBEATS
async def test_a_worker_sets_its_groups_configs_again_after_a_reset(walrus):
    async with worker(walrus) as consumer, Admin(walrus.bootstrap_servers) as admin:
        walrus.reset()
        send_each(walrus, "jobs", "next test")
        assert (await consumer.getone()).value == b"next test"
        assert not (await admin.describe_group_configs("g"))["share.auto.offset.reset"].is_default


def test_a_blocking_worker_that_is_never_closed_still_sends_its_answers(walrus):
    send_each(walrus, "jobs", "a")
    program = f"""
from walrusmq import blocking
from walrusmq.client.share import links
links.LINGER_S = 60
worker = blocking.ShareConsumer({walrus.bootstrap_servers!r}, "jobs", group="g", auto_offset_reset="earliest")
worker.start()
worker.accept(worker.getone())
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=PROCESS_PATIENCE_S)
    assert walrus.lag("g") == 0


@pytest.mark.parametrize("way", ["close", "cancel", "stop"])
async def test_a_last_delivery_that_fails_just_before_the_end_counts_only_after_a_stop(walrus, way, caplog):
    await configure(walrus, "share.delivery.count.limit", "2")
    send_each(walrus, "jobs", "a")

    async def handle(job):
        if job.delivery_count == 2:
            (call,) = consumer._calls.running
            endings = {"close": call.stop_to_close, "cancel": processing.cancel, "stop": consumer.stop_processing}
            asyncio.get_running_loop().call_soon(endings[way])
        raise ConnectionError

    async with worker(walrus) as consumer:
        processing = asyncio.create_task(consumer.process(handle, retry_delay_ms=0))
        await asyncio.wait([processing])

    is_excused = way != "stop"
    if not is_excused:  # the job counts as done once the broker has stored its dead letter
        await until(lambda: not walrus.lag("g"))
    assert (walrus.lag("g"), caplog.text.count("failed as the worker stopped")) == (is_excused, is_excused)
    assert caplog.text.count("failed in delivery") == 2 - is_excused


@pytest.mark.parametrize("event", ["handler ends", "stop", "failure"])
@pytest.mark.parametrize(("event_s", "lines"), [(1, 0), (4, 1), (HUNG_S + 1, 2)])
@in_client_time
async def test_a_last_delivery_waits_for_a_handler_and_logs_only_a_long_wait(event, event_s, lines, caplog):
    wakeup = asyncio.Event()
    fetcher = SimpleNamespace(failure=None, wakeup=wakeup, notify=wakeup.set)
    call = Worker(fetcher, None, Rules.of(2, 0, Policy.of()), idle_s=0, has_threads=False)
    call._running["a handler"] = "a job"
    call._name_running = lambda: "a job"
    waiting = asyncio.create_task(call._make_way())
    await asyncio.wait([waiting], timeout=event_s)

    if event == "handler ends":
        call._running.clear()
    elif event == "stop":
        call.stop()
    else:
        fetcher.failure = ClientError()
    wakeup.set()
    wakeup.clear()

    await waiting
    assert elapsed_s() == min(event_s, HUNG_S)

    await asyncio.sleep(9)
    assert len(caplog.messages) == lines

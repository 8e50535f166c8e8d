"""A commit covers only what was handled, however the program ends. It goes to the right topic, and never back."""

import asyncio
import contextlib
import subprocess
import sys
import time

import pytest
from support.clients.own import delete
from support.timing.cancelling import cancelled_at
from support.waiting import until

from walrusmq.client import Admin, BrokerError, ClientError, Closed, Consumer, Producer, Timeout, TopicPartition
from walrusmq.client.consumer import committer
from walrusmq.protocol.error_codes import ErrorCode


async def fill_one_by_one(bootstrap, topic, records=5, partitions=1, mark=b""):
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=partitions)
        for number in range(records):
            await producer.send(topic, mark + b"%d" % number, partition=number % partitions)


async def committed(bootstrap, group):
    async with Admin(bootstrap) as admin:
        return sum((await admin.group_offsets(group)).values())


def member(bootstrap, topic, **how):
    return Consumer(bootstrap, topic, group=topic, heartbeat_interval_ms=20, auto_commit_interval_ms=0, **how)


async def polling(get, handle):
    while True:
        await handle(await get())


async def looping(records, handle):
    async for record in records:
        await handle(record)


async def first_of_many(consumer):
    return next(iter((await consumer.getmany(timeout_ms=30_000, max_records=1)).values()))[0]


READS = {
    "loop": lambda consumer, handle: looping(consumer, handle),
    "read": lambda consumer, handle: looping(consumer.read(until="end"), handle),
    "batches": lambda consumer, handle: looping(consumer.batches(1), lambda records: handle(records[0])),
    "getone": lambda consumer, handle: polling(consumer.getone, handle),
    "getmany": lambda consumer, handle: polling(lambda: first_of_many(consumer), handle),
    "wait_for": lambda consumer, handle: polling(lambda: asyncio.wait_for(consumer.getone(), 30), handle),
    "create_task": lambda consumer, handle: polling(lambda: asyncio.create_task(consumer.getone()), handle),
    "process": lambda consumer, handle: consumer.process(handle),
}


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("ending", ["cancelled", "timed out", "raises", "closed"])
async def test_the_record_in_progress_is_never_committed(bootstrap, topic, read, ending):
    """The ending is caught inside the block, and ``on_revoked`` commits too."""
    await fill_one_by_one(bootstrap, topic)
    is_stuck, limit = asyncio.Event(), None

    async def handle(record):
        if record.offset == 2:
            is_stuck.set()
            if ending == "timed out":
                limit.reschedule(0)
            await (asyncio.sleep(0, result=1 / 0) if ending == "raises" else asyncio.Future())

    async def work():
        nonlocal limit
        with contextlib.suppress(TimeoutError, ZeroDivisionError):
            async with asyncio.timeout(None) as limit:
                await READS[read](consumer, handle)

    async with member(bootstrap, topic, on_revoked=lambda _: consumer.commit()) as consumer:
        if ending in ("timed out", "raises"):
            await work()
        else:
            worker = asyncio.create_task(work())
            await is_stuck.wait()
            if ending == "closed":
                await consumer.close()
            worker.cancel()
            await asyncio.gather(worker, return_exceptions=True)
    assert await committed(bootstrap, topic) == 2


@pytest.mark.parametrize("read", ["loop", "getone"])
async def test_tasks_that_share_a_consumer_do_not_finish_each_others_records(bootstrap, topic, read):
    await fill_one_by_one(bootstrap, topic)
    seen = []

    async def handle(record):
        seen.append(record.offset)
        await (asyncio.Future() if seen == [0] else consumer.commit())

    async def work():
        with contextlib.suppress(asyncio.CancelledError):
            await READS[read](consumer, handle)

    async with member(bootstrap, topic) as consumer:
        stuck, other = (asyncio.create_task(work()) for _ in range(2))
        await until(lambda: len(seen) == 5)
        await consumer.commit()
        assert await committed(bootstrap, topic) == 0
        stuck.cancel()
        await until(lambda: len(seen) == 10)
        other.cancel()
    assert seen == [0, 1, 2, 3, 4] * 2


async def test_a_cancelled_read_skips_nothing(bootstrap, topic):
    await fill_one_by_one(bootstrap, topic, 20)
    seen = []
    async with member(bootstrap, topic) as consumer:
        for step in range(1000):
            reading = asyncio.create_task(cancelled_at(1 + step % 3, consumer.getone()))
            seen += [
                each.offset for each in await asyncio.gather(reading, return_exceptions=True) if isinstance(each, tuple)
            ]
            if len(seen) == 20:
                break
    assert seen == list(range(20))


@pytest.mark.parametrize("offsets", [None, 4])
async def test_a_commit_goes_back_only_after_a_seek(bootstrap, topic, offsets):
    await fill_one_by_one(bootstrap, topic)
    where = TopicPartition(topic, 0)
    async with member(bootstrap, topic) as consumer:
        await consumer.getone()
        await consumer.commit(offsets and {where: offsets})
        await consumer.getone()
    assert await committed(bootstrap, topic) == (offsets or 1)
    async with member(bootstrap, topic) as consumer:
        await consumer.commit()
        consumer.seek(where, 0)
    assert await committed(bootstrap, topic) == 0


@pytest.mark.parametrize("read", READS)
async def test_a_listener_that_commits_leaves_out_the_record_in_progress(bootstrap, topic, read):
    await fill_one_by_one(bootstrap, topic, 1)
    has_begun = asyncio.Event()

    async def handle(_):
        has_begun.set()
        await asyncio.Future()

    consumer = member(bootstrap, topic, on_assigned=lambda _: consumer.commit())
    async with consumer, Admin(bootstrap) as admin:
        worker = asyncio.create_task(READS[read](consumer, handle))
        await has_begun.wait()
        await admin.add_partitions(topic, 2)
        consumer._reader.fetcher.topics_changed.set()
        await until(lambda: len(consumer.assignment()) == 2 and not consumer._reader.is_rebalancing)
        worker.cancel()
    assert await committed(bootstrap, topic) == 0


async def test_a_handler_may_close_its_consumer(bootstrap, topic):
    await fill_one_by_one(bootstrap, topic)
    async with Consumer(bootstrap, topic, group=topic) as consumer:
        with pytest.raises(Closed):
            await consumer.process(lambda record: consumer.close() if record.offset == 2 else asyncio.sleep(0))
    assert await committed(bootstrap, topic) == 2


@pytest.mark.parametrize("read", ["loop", "read", "getone"])
async def test_a_loop_that_never_awaits_still_commits(bootstrap, topic, read):
    async with Producer(bootstrap, linger_ms=1000) as producer:
        for _ in range(400):
            producer.send_nowait(topic, b"one batch")

    async def handle(record):
        time.sleep(0.02)  # noqa: ASYNC251
        assert record.offset < 399
        if consumer._position(TopicPartition(topic, 0)).min_commit > 0:
            raise EOFError

    with pytest.raises(EOFError):
        async with member(bootstrap, topic) as consumer:
            await READS[read](consumer, handle)


async def test_a_passing_error_in_a_listener_stops_nothing(bootstrap, topic):
    await fill_one_by_one(bootstrap, topic)
    errors = [BrokerError(ErrorCode.UNKNOWN_MEMBER_ID, "a commit"), None, Timeout("a send")]

    def listen(_):
        if error := errors.pop():
            raise error

    async with member(bootstrap, topic, on_assigned=listen, on_revoked=listen) as consumer:
        assert len([record async for record in consumer.read(until="end")]) == 5
    assert not errors


async def test_a_listener_cannot_read_or_close(bootstrap, topic):
    await fill_one_by_one(bootstrap, topic)
    refused = []

    async def listen(_):
        for call in (consumer.getone, consumer.getmany, consumer.close):
            with pytest.raises(ClientError, match="a listener can't read records or close") as error:
                await call()
            refused.append(error)

    consumer = member(bootstrap, topic, on_assigned=listen, on_revoked=listen)
    async with consumer:
        pass
    assert len(refused) == 6


@pytest.mark.parametrize("version", [10, 11], ids=["by id", "by name"])
@pytest.mark.parametrize("explicit", [False, True, "late"])
async def test_offsets_of_a_deleted_topic_never_reach_the_new_one(bootstrap, topic, monkeypatch, version, explicit):
    monkeypatch.setattr(committer, "FIRST_VERSION_WITH_IDS", version)  # no broker has version 11
    await fill_one_by_one(bootstrap, topic)
    async with member(bootstrap, topic) as consumer, Admin(bootstrap) as admin:
        await consumer.getone()
        record = await consumer.getone()
        await delete(admin, topic)
        await fill_one_by_one(bootstrap, topic, mark=b"new")
        if explicit == "late":
            record = [await consumer.getone() for _ in range(3)][-1]
            while (await consumer.getone()).value != b"new0":
                pass
        await consumer.commit({TopicPartition(topic, 0): record.offset + 1} if explicit else None)
    assert await committed(bootstrap, topic) == 0


PROGRAM = """
import atexit, contextlib, signal, sys, threading
from walrusmq import blocking

def close_and_exit(*_):
    consumer.close()
    sys.exit()

def in_a_thread(call):
    thread = threading.Thread(target=call)
    thread.start()
    thread.join()

signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGTERM, close_and_exit)
consumer = blocking.Consumer(sys.argv[1], sys.argv[2], group=sys.argv[2], on_revoked=lambda _: consumer.commit())
{}
"""
ENDINGS = {
    "Ctrl-C is caught in the block": """
with consumer:
    try:
        for record in consumer:
            record.offset == 2 and signal.raise_signal(signal.SIGINT)
    except KeyboardInterrupt:
        pass
""",
    "a signal handler closes": """
consumer.start()
for record in consumer:
    record.offset == 2 and signal.raise_signal(signal.SIGTERM)
""",
    "an exit hook closes": """
consumer.start()
atexit.register(consumer.close)
while consumer.getone().offset < 2:
    pass
""",
    "another thread commits and closes": """
consumer.start()
for record in consumer:
    if record.offset == 2:
        in_a_thread(consumer.commit), in_a_thread(consumer.close)
        break
""",
    "a thread crashes, and another reads on": """
threading.excepthook = lambda _: None
with consumer:
    in_a_thread(lambda: [1 / (2 - record.offset) for record in consumer])
    assert consumer.getone().offset == 2
""",
    "a handler raises StopIteration": """
with consumer, contextlib.suppress(RuntimeError):
    consumer.process(lambda record: record.offset == 2 and next(iter([])))
""",
    "a handler exits": """
with consumer:
    consumer.process(lambda record: record.offset == 2 and sys.exit())
""",
    "break": """
with consumer:
    for record in consumer:
        if record.offset == 2:
            break
""",
    "Ctrl-C strikes while a record is on its way": """
def interrupt(value):
    if value == b"1" and not struck:
        struck.append(value)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        caught.wait()
    return value

struck, caught = [], threading.Event()
with blocking.Consumer(sys.argv[1], sys.argv[2], group=sys.argv[2], value_deserializer=interrupt) as consumer:
    consumer.getone()
    try:
        consumer.getone()
    except KeyboardInterrupt:
        caught.set()
    assert consumer.getone().offset == 1
    consumer.commit()
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("ending", ENDINGS)
async def test_a_blocking_program_commits_only_what_it_has_handled(bootstrap, topic, ending):
    await fill_one_by_one(bootstrap, topic)
    words = [sys.executable, "-c", PROGRAM.format(ENDINGS[ending]), bootstrap, topic]
    done = await asyncio.to_thread(subprocess.run, words, capture_output=True, text=True, timeout=60)
    assert (done.returncode, "Traceback" in done.stderr) == (0, False), done.stderr
    assert await committed(bootstrap, topic) == 2


async def test_a_member_that_is_dropped_while_its_commit_waits_commits_nothing(bootstrap, topic, monkeypatch):
    sent, send = [], committer.Committer._send_to_their_topics

    def send_after_the_drop(self, *given):
        self._member.generation = -1
        return send(self, *given)

    async def note_commit(_, request, commits, *rest):
        sent.append(request)
        return [0] * len(commits)

    await fill_one_by_one(bootstrap, topic, records=1)
    async with Consumer(bootstrap, topic, group=topic, enable_auto_commit=False) as consumer:
        await consumer.getone()
        monkeypatch.setattr(committer.Committer, "_send_to_their_topics", send_after_the_drop)
        monkeypatch.setattr(committer, "send_commit", note_commit)

        with pytest.raises(BrokerError, match="another member reads it now"):
            await consumer.commit()
    assert not sent


async def test_a_commit_that_a_slow_record_holds_up_stays_due(bootstrap, topic, monkeypatch):
    tries, commit = [], committer.Committer._commit_automatically
    monkeypatch.setattr(
        committer.Committer, "_commit_automatically", lambda *given, **how: tries.append(1) or commit(*given, **how)
    )
    await fill_one_by_one(bootstrap, topic, records=1)
    quick = {"heartbeat_interval_ms": 10, "auto_commit_interval_ms": 1000}
    async with Consumer(bootstrap, topic, group=topic, **quick) as consumer:
        await consumer.getone()
        await until(lambda: len(tries) > 20)  # with one try in each interval, this would time out
        assert await committed(bootstrap, topic) == 0

"""The blocking clients move many records for each crossing between threads, and a program can't tell."""

import asyncio
import concurrent.futures
import contextlib
import itertools
import json
import signal
import threading
import time
import tracemalloc
from collections import Counter
from random import Random

import pytest
from support.waiting import PATIENCE_S, eventually

from walrusmq import blocking
from walrusmq.client import BrokerError, ClientError, Closed, TopicPartition, Unreadable
from walrusmq.client.threads.client_thread import ClientThread

COUNT = 3000
WHERE = TopicPartition("t", 0)
READS = ["loop", "getone", "process"]


def fill(walrus, count=COUNT, partitions=1):
    walrus.create_topic("t", partitions=partitions)
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        for partition, number in itertools.product(range(partitions), range(count)):
            producer.enqueue("t", b"%d" % number, partition=partition)


def numbers_in(walrus, topic="t"):
    return [int(record.value) for record in walrus.records(topic)]


def committed(walrus):
    with blocking.Admin(walrus.bootstrap_servers) as admin:
        return admin.group_offsets("g").get(WHERE, 0)


class Enough(BaseException):
    """Ends any kind of read, and leaves its record unfinished."""


def read(consumer, how, handle):
    with contextlib.suppress(Enough):
        if how == "process":
            consumer.process(handle)
        else:
            for record in consumer if how == "loop" else iter(consumer.getone, None):
                handle(record)


@pytest.fixture
def calls(monkeypatch):
    """The calls that have waited for a client's thread."""

    def wait_for(self, call, *rest):
        made.append(call)
        return real(self, call, *rest)

    made = []
    real = ClientThread.wait_for
    monkeypatch.setattr(ClientThread, "wait_for", wait_for)
    return made


@pytest.fixture
def ctrl_c(chance):
    """Run some work, and press Ctrl-C at a random moment of it. Returns whether the work came to its end."""

    def press():
        if not has_ended.wait(chance.uniform(0, 0.003)):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    def interrupt(*_):
        if is_armed:
            raise KeyboardInterrupt

    def run(work):
        nonlocal is_armed
        has_ended.clear()
        presser = threading.Thread(target=press)
        presser.start()
        try:
            is_armed = True
            work()
            is_armed = False
        except KeyboardInterrupt:
            is_armed = False
            return False
        finally:
            has_ended.set()
            presser.join()
        return True

    is_armed = False
    has_ended = threading.Event()
    before = signal.signal(signal.SIGINT, interrupt)
    yield run
    signal.signal(signal.SIGINT, before)


def test_few_records_wait_for_the_clients_thread(walrus, calls):
    fill(walrus)
    with blocking.Consumer(walrus.bootstrap_servers, "t", group="g") as consumer:
        assert [int(record.value) for record in consumer.read(until="end")] == list(range(COUNT))

    assert len(calls) < COUNT / 10
    assert committed(walrus) == COUNT


def test_the_records_of_each_thread_keep_their_order_whether_sent_or_enqueued(walrus):
    def write(name):
        futures = {}
        for number in range(1000):
            if number % 97:
                futures[number] = producer.enqueue("t", b"%d" % number, key=name)
            else:
                producer.send("t", b"%d" % number, key=name)
        return futures

    walrus.create_topic("t", partitions=1)
    names = [b"a", b"b", b"c"]
    with (
        blocking.Producer(walrus.bootstrap_servers, max_buffer_bytes=2000) as producer,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        written = dict(zip(names, pool.map(write, names), strict=True))

    records = walrus.records("t")
    for name, futures in written.items():
        offsets = {int(record.value): record.offset for record in records if record.key == name}
        assert list(offsets) == list(range(1000))
        assert all(future.result(0).offset == offsets[number] for number, future in futures.items())
    assert len(records) == 3000


@pytest.mark.parametrize(
    "wrong",
    [{"value": object()}, {"key": 1}, {"partition": -1}, {"timestamp_ms": "now"}, {"headers": {"\ud800": b""}}],
    ids=lambda wrong: next(iter(wrong)),
)
@pytest.mark.parametrize("serializer", [None, json.dumps])
def test_a_wrong_record_raises_at_its_own_call_and_spoils_no_other(walrus, wrong, serializer):
    value = 1 if serializer else b"1"
    with blocking.Producer(walrus.bootstrap_servers, value_serializer=serializer) as producer:
        for _ in range(3):
            producer.enqueue("t", value)
            with pytest.raises((TypeError, ValueError, IndexError)):
                producer.enqueue("t", **{"value": value} | wrong)
            with pytest.raises(TypeError):
                producer.enqueue(b"t", value)

    assert numbers_in(walrus) == [1, 1, 1]


def test_a_value_may_be_changed_as_soon_as_enqueue_returns(walrus):
    walrus.create_topic("t", partitions=1)
    buffer = bytearray()
    headers = {}
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        for number in range(500):
            buffer[:] = headers["number"] = b"%d" % number
            producer.enqueue("t", buffer, key=buffer, headers=headers)

    expected = [(text, text, [("number", text)]) for text in (b"%d" % number for number in range(500))]
    assert [(record.key, record.value, list(record.headers)) for record in walrus.records("t")] == expected


def test_enqueue_waits_only_once_the_buffer_is_full(walrus):
    def write():
        for number in range(300):
            futures.append(producer.enqueue("t", b"%01000d" % number))

    walrus.create_topic("t", partitions=1)
    futures = []
    with blocking.Producer(walrus.bootstrap_servers, max_buffer_bytes=100_000) as producer:
        producer.send("t", b"-1")
        writer = threading.Thread(target=write)
        with walrus.pause():
            writer.start()
            eventually(lambda: len(futures) >= 90)
            writer.join(0.2)
            assert len(futures) <= 125
        writer.join()

    assert numbers_in(walrus) == list(range(-1, 300))


def test_a_delivery_works_wherever_a_future_does(walrus):
    async def wait_for(future):
        return await asyncio.wrap_future(future)

    walrus.create_topic("t", partitions=1)
    called = []
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        producer.send("t", b"first")
        with walrus.pause():
            futures = [producer.enqueue("t", b"x") for _ in range(50)]
            futures[0].add_done_callback(called.append)
            assert not futures[1].cancel()
            with pytest.raises(TimeoutError):
                futures[2].result(0.01)

        assert asyncio.run(wait_for(futures[3])).offset == 4
        done = concurrent.futures.as_completed(futures, PATIENCE_S)
        assert sorted(future.result().offset for future in done) == list(range(1, 51))
    assert called == futures[:1]


def test_a_record_that_meets_a_close_is_stored_or_refused_at_its_call(walrus):
    def write():
        with contextlib.suppress(Closed):
            for number in itertools.count():
                futures.append(producer.enqueue("t", b"%d" % number))

    walrus.create_topic("t", partitions=1)
    futures = []
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        writer = threading.Thread(target=write)
        writer.start()
        eventually(lambda: len(futures) > 500)
    writer.join()

    assert [future.result(0).offset for future in futures] == numbers_in(walrus) == list(range(len(futures)))


def test_a_transaction_has_exactly_the_records_of_its_block(walrus):
    walrus.create_topic("t", partitions=1)
    with blocking.Producer(walrus.bootstrap_servers, transactional_id="id") as producer:
        for first in range(0, 400, 100):
            with contextlib.suppress(KeyError), producer.transaction():
                for number in range(first, first + 100):
                    producer.enqueue("t", b"%d" % number)
                if first == 100:
                    raise KeyError

            with pytest.raises(ClientError, match="transaction"):
                producer.enqueue("t", b"-1")

    assert numbers_in(walrus) == [*range(100), *range(200, 400)]


def test_a_loop_goes_back_as_soon_as_its_transaction_is_aborted(walrus):
    fill(walrus)
    walrus.create_topic("out", partitions=1)
    aborted = set()
    with (
        blocking.Consumer(walrus.bootstrap_servers, "t", group="g", enable_auto_commit=False) as consumer,
        blocking.Producer(walrus.bootstrap_servers, transactional_id="id") as producer,
    ):
        producer.begin_transaction(consumer)
        for record in consumer:
            producer.enqueue("out", record.value)
            if record.offset % 100 == 49 and record.offset not in aborted:
                aborted.add(record.offset)
                producer.abort_transaction()
                producer.begin_transaction(consumer)
            elif record.offset % 100 == 99:
                producer.commit_transaction()
                if record.offset == 499:
                    break
                producer.begin_transaction(consumer)

    assert numbers_in(walrus, "out") == list(range(500))
    assert committed(walrus) == 500


def test_ctrl_c_loses_no_record_whose_enqueue_has_returned(walrus, ctrl_c):
    def write():
        for number in numbers:
            producer.enqueue("t", b"%d" % number)
            accepted.append(number)

    walrus.create_topic("t", partitions=1)
    numbers = iter(range(20_000))
    accepted = []
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        while not ctrl_c(write):
            pass

    stored = numbers_in(walrus)
    assert stored == sorted({*stored, *accepted})


@pytest.mark.parametrize("call", ["enqueue", "send"])
def test_a_record_whose_call_was_interrupted_doesnt_arrive_after_later_ones(walrus, monkeypatch, call):
    def interrupted(begin, context):
        """Ctrl-C comes when the call has its task, but the client's thread hasn't run that yet."""

        def begin_and_pause():
            begin()
            is_busy.set()
            has_gone_on.wait(0.2)

        monkeypatch.undo()
        thread._send(begin_and_pause, context)
        is_busy.wait()
        raise KeyboardInterrupt

    walrus.create_topic("t", partitions=1)
    is_busy, has_gone_on = threading.Event(), threading.Event()
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        producer.enqueue("t", b"0").result()
        thread = producer._inbox.thread
        monkeypatch.setattr(producer._inbox, "put", lambda *_: False)  # as if it were full
        monkeypatch.setattr(thread, "_send", interrupted)
        with pytest.raises(KeyboardInterrupt):
            getattr(producer, call)("t", b"1")
        producer.enqueue("t", b"2")
        has_gone_on.set()

    assert numbers_in(walrus) in ([0, 1, 2], [0, 2])


@pytest.mark.parametrize("deserializer", [None, int])
def test_ctrl_c_skips_no_record_of_a_loop(walrus, ctrl_c, deserializer):
    def work():
        for record in consumer:
            seen.append(record.offset)
            if record.offset == last:
                break

    last = 19_999
    fill(walrus, last + 1)
    seen = []
    with blocking.Consumer(walrus.bootstrap_servers, "t", group="g", value_deserializer=deserializer) as consumer:
        while not ctrl_c(work):
            pass

    assert [offset for offset, _ in itertools.groupby(seen)] == list(range(last + 1))


@pytest.mark.parametrize("how", READS)
def test_a_commit_never_passes_the_record_in_progress(walrus, how):
    def handle(record):
        if record.offset == 1234:
            eventually(lambda: committed(walrus) >= 1234)
            raise Enough

    fill(walrus)
    with blocking.Consumer(walrus.bootstrap_servers, "t", group="g", auto_commit_interval_ms=10) as consumer:
        read(consumer, how, handle)

    assert committed(walrus) == 1234


@pytest.mark.parametrize("how", READS)
def test_a_commit_never_passes_an_input_whose_result_has_failed(walrus, how):
    def handle(record):
        producer.enqueue("out", b"%02000d" % 0 if record.offset == 1234 else record.value)
        if record.offset == COUNT - 1:
            raise Enough

    fill(walrus)
    walrus.create_topic("out", partitions=1, max_message_bytes=1500)
    with (
        pytest.raises(BrokerError, match="MESSAGE_TOO_LARGE"),
        blocking.Producer(walrus.bootstrap_servers, batch_bytes=1000, compression_type=None) as producer,
        blocking.Consumer(walrus.bootstrap_servers, "t", group="g", auto_commit_interval_ms=1) as consumer,
    ):
        read(consumer, how, handle)

    assert committed(walrus) <= 1234


def test_a_commit_waits_for_a_result_that_the_producers_thread_has_not_seen(walrus):
    def hold_up(_):
        is_held_up.set()
        is_free.wait(PATIENCE_S)

    fill(walrus, 10)
    is_held_up = threading.Event()
    is_free = threading.Event()
    with (
        blocking.Producer(walrus.bootstrap_servers) as producer,
        blocking.Consumer(walrus.bootstrap_servers, "t", group="g", enable_auto_commit=False) as consumer,
    ):
        producer.send("out", b"-1")
        with walrus.pause():
            producer.enqueue("out", b"-1").add_done_callback(hold_up)
        assert is_held_up.wait(PATIENCE_S)

        result = producer.enqueue("out", consumer.getone().value)
        threading.Timer(0.2, is_free.set).start()
        consumer.commit()
        assert result.done()


@pytest.mark.parametrize("how", READS)
def test_a_seek_and_a_pause_hold_from_the_next_record(walrus, how):
    def handle(record):
        assert record.partition not in paused
        seen.append(record.offset)
        if len(seen) == 500:
            consumer.seek(TopicPartition("t", record.partition), 100)
        elif len(seen) == 700:
            consumer.pause(TopicPartition("t", record.partition))
            paused.append(record.partition)
            consumer.resume(other)
        elif len(seen) == 900:
            raise Enough

    fill(walrus, partitions=2)
    other = TopicPartition("t", 1)
    seen = []
    paused = []
    with blocking.Consumer(walrus.bootstrap_servers, "t") as consumer:
        consumer.pause(other)
        read(consumer, how, handle)

    assert seen == [*range(500), *range(100, 300), *range(200)]


@pytest.mark.medium
@pytest.mark.parametrize("how", READS)
def test_no_record_of_a_revoked_partition_is_handed_out_and_none_is_repeated(walrus, how):
    def member():
        def handle(record):
            assert TopicPartition("t", record.partition) in owned
            handled.append((record.partition, record.offset))
            handled_by[threading.get_ident() if how != "process" else id(owned)] += 1
            if len(handled_by) < 2:
                time.sleep(0.0005)

        owned = set()
        listeners = {"on_assigned": owned.update, "on_revoked": owned.difference_update}
        with blocking.Consumer(walrus.bootstrap_servers, "t", group="g", **listeners) as consumer:
            consumers.append(consumer)
            with contextlib.suppress(Closed):
                read(consumer, how, handle)

    count = 20_000
    fill(walrus, count, partitions=2)
    consumers = []
    handled = []
    handled_by = Counter()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        members = [pool.submit(member)]
        try:
            eventually(lambda: handled)
            members.append(pool.submit(member))
            eventually(lambda: len(handled) >= 2 * count or any(each.done() for each in members))
        finally:
            for consumer in consumers:
                consumer.close()

    assert [each.result() for each in members] == [None, None]
    assert len(handled_by) == 2
    assert sorted(handled) == list(itertools.product(range(2), range(count)))


def test_an_unreadable_record_raises_in_its_place(walrus):
    def deserialize(value):
        return 1 / (int(value) - 1234)

    fill(walrus)
    seen = []
    with blocking.Consumer(walrus.bootstrap_servers, "t", group="g", value_deserializer=deserialize) as consumer:
        for _ in range(2):
            with pytest.raises(Unreadable) as raised:
                read(consumer, "loop", lambda record: seen.append(record.offset))
            assert raised.value.offset == 1234

    assert seen == list(range(1234))
    assert committed(walrus) == 1234


def test_quick_handlers_in_many_threads_keep_the_order_of_each_key(walrus, chance):
    walrus.create_topic("t", partitions=2)
    sent = {key: [] for key in (b"%d" % number for number in range(7))}
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        for number in range(COUNT):
            sent[key := chance.choice(list(sent))].append(number)
            producer.enqueue("t", b"%d" % number, key=key)

    def handle(record):
        if record.offset % 100 == 0:
            time.sleep(0.001)
        handled[record.key].append(int(record.value))

    handled = {key: [] for key in sent}
    with blocking.Consumer(walrus.bootstrap_servers, "t", group="g") as consumer:
        consumer.process(handle, concurrency=4, until="end")

    assert handled == sent
    assert walrus.lag("g") == 0


def work_on_jobs(worker, how, handle):
    with contextlib.suppress(Enough):
        if how == "process":
            worker.process(handle)
        else:
            for job in worker:
                handle(job)
                worker.accept(job)


def share_consumer(walrus):
    return blocking.ShareConsumer(walrus.bootstrap_servers, "t", group="g", auto_offset_reset="earliest")


@pytest.mark.parametrize("how", ["loop", "process"])
def test_a_quick_worker_that_stops_leaves_the_other_jobs_untouched(walrus, how):
    def handle(job):
        seen.append((job.offset, job.delivery_count))
        if len(seen) in (700, 1000):
            worker.stop_processing()

    fill(walrus, 1000)
    seen = []
    for expected in (700, 1000):
        with share_consumer(walrus) as worker:
            work_on_jobs(worker, how, handle)
        assert len(seen) == expected

    assert sorted(seen) == [(offset, 1) for offset in range(1000)]
    assert walrus.lag("g") == 0


@pytest.mark.parametrize("how", ["loop", "process"])
def test_a_quick_worker_that_meets_a_slow_job_leaves_the_next_ones_to_others(walrus, how):
    def handle(job):
        if job.offset == 700:
            with share_consumer(walrus) as other:
                for _, taken in zip(range(299), other, strict=False):
                    others.append((taken.offset, taken.delivery_count))
                    other.accept(taken)
            worker.stop_processing()

    fill(walrus, 1000)
    others = []
    with share_consumer(walrus) as worker:
        work_on_jobs(worker, how, handle)

    assert sorted(others) == [(offset, 1) for offset in range(701, 1000)]


def test_a_job_that_fails_among_quick_ones_is_the_only_one_to_come_again(walrus):
    def handle(job):
        seen.append(job.offset)
        if len(seen) == 1001:
            worker.stop_processing()
        if (job.offset, job.delivery_count) == (700, 1):
            raise ValueError

    fill(walrus, 1000)
    seen = []
    with share_consumer(walrus) as worker:
        worker.process(handle, retry_delay_ms=1)

    assert sorted(seen) == sorted([700, *range(1000)])
    assert walrus.lag("g") == 0


def test_a_second_answer_raises_at_its_call(walrus):
    fill(walrus, 1)
    with share_consumer(walrus) as worker:
        job = worker.getone()
        worker.accept(job)
        with pytest.raises(ValueError, match="already has its answer: accept"):
            worker.release(job)

    assert walrus.lag("g") == 0


def test_a_callback_on_a_finished_delivery_doesnt_overtake_earlier_callbacks(walrus):
    def hold(_):
        has_begun.set()
        assert may_go_on.wait(PATIENCE_S)
        called.append("first")

    called, has_begun, may_go_on = [], threading.Event(), threading.Event()
    with blocking.Producer(walrus.bootstrap_servers, linger_ms=60_000) as producer:
        first, second = (producer.enqueue("t", value, partition=0) for value in (b"1", b"2"))
        first.add_done_callback(hold)
        flush = threading.Thread(target=producer.flush)
        flush.start()
        assert has_begun.wait(PATIENCE_S)

        second.add_done_callback(lambda _: called.append("second"))
        may_go_on.set()
        flush.join()
        producer.flush()
        second.add_done_callback(lambda _: called.append("at once"))

        assert called == ["first", "second", "at once"]


def test_a_handlers_flush_that_fails_makes_one_dead_letter_and_the_commits_go_on(walrus):
    def handle(record):
        producer.enqueue("out", Random(1).randbytes(2000) if record.offset == 2 else b"x")
        producer.flush()

    fill(walrus, 5)
    walrus.create_topic("out", max_message_bytes=1000)
    with (
        blocking.Producer(walrus.bootstrap_servers) as producer,
        blocking.Consumer(walrus.bootstrap_servers, "t", group="g") as consumer,
    ):
        consumer.process(handle, until="end", retries=0, dead_letter="dlq")

    assert (committed(walrus), numbers_in(walrus, "dlq")) == (5, [2])


def test_process_unpacks_little_of_a_backlog_in_many_partitions(walrus, monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.reader.ALL_RUNS_BYTES", 1 << 20)
    partitions, backlog_bytes = 32, 16 << 20
    walrus.create_topic("t", partitions=partitions)
    with blocking.Producer(walrus.bootstrap_servers) as producer:
        for _, partition in itertools.product(range(8), range(partitions)):
            for _ in range(8):
                producer.enqueue("t", bytes(8192), partition=partition)
            if partition == partitions - 1:
                producer.flush()  # so that the batches are small

    def handle(record):
        time.sleep(0.01)
        begun.add(record.partition)
        if len(begun) == partitions:
            raise Enough

    begun = set()
    with blocking.Consumer(walrus.bootstrap_servers, "t", auto_offset_reset="earliest") as consumer:
        tracemalloc.start()
        try:
            read(consumer, "process", handle)
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak_bytes < backlog_bytes / 2


def test_process_counts_the_objects_of_tiny_records_against_its_budget(walrus, monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.reader.ALL_RUNS_BYTES", 1 << 20)
    partitions = 32
    fill(walrus, 1000, partitions)

    def handle(record):
        time.sleep(0.01)
        begun.add(record.partition)
        if len(begun) == partitions:
            raise Enough

    begun = set()
    with blocking.Consumer(walrus.bootstrap_servers, "t") as consumer:
        tracemalloc.start()
        try:
            read(consumer, "process", handle)
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak_bytes < 3 << 20

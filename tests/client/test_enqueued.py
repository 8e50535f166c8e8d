"""An input is committed only once the results that its reader has enqueued are stored."""

import asyncio
import contextlib
import contextvars
import functools
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from support.clients.own import read_values
from support.nodes.embedded import running_node
from support.processes.broker_process import free_address
from support.seeds import seeds
from support.waiting import until

from walrusmq import Admin, Consumer, Producer, ShareConsumer, TopicPartition, blocking
from walrusmq.client import BrokerError, ClientError, enqueued

INPUTS = 5
TOO_LARGE = Random(1).randbytes(2000)
LINGER_S = 14
SETTLED_S = 8
"""Long enough for an automatic commit."""


@pytest.fixture
async def address(virtual_time, tmp_path):
    async with running_node(tmp_path / "input", fsync="never", offsets_topic_num_partitions=1) as node:
        async with Admin(node.bootstrap_servers) as admin, Producer(node.bootstrap_servers) as producer:
            await admin.create_topic("out", partitions=3, configs={"max.message.bytes": "1000"})
            await admin.create_topic("in", partitions=1)
            for number in range(INPUTS):
                await producer.send("in", b"%d" % number)
        yield node.bootstrap_servers


@contextlib.asynccontextmanager
async def lingering_producer(address):
    """Its records wait in its buffer for a while. A failure that nobody has checked doesn't end the test."""
    with contextlib.suppress(BrokerError):
        async with Producer(address, linger_ms=LINGER_S * 1000) as producer:
            first = producer.send_nowait("out", b"looks up the topic")
            await producer.flush()
            assert first.done()
            yield producer


async def committed(address, group="g"):
    async with Admin(address) as admin:
        return sum((await admin.group_offsets(group)).values())


def result_of(record, refused=3):
    return TOO_LARGE if record.offset == refused else record.value


async def by_loop(consumer, handle):
    async for record in consumer:
        await handle(record)


async def by_child_tasks(consumer, handle):
    while True:
        await handle(await asyncio.create_task(consumer.getone()))


async def with_child_tasks(consumer, handle):
    async for (record,) in consumer.batches(1):
        await asyncio.create_task(handle(record))


READS = [by_loop, by_child_tasks, with_child_tasks, lambda consumer, handle: consumer.process(handle, concurrency=2)]


@pytest.fixture
def output_node(tmp_path):
    """Runs a second node for the results, on the same address each time."""
    return functools.partial(running_node, tmp_path / "output", listen=free_address(), fsync="never")


@pytest.fixture
async def cut_off_producer(address, output_node):
    """Its node is down."""
    async with output_node() as node:
        producer = Producer(node.bootstrap_servers)
        await producer.start()
    yield producer
    with contextlib.suppress(ClientError):
        await producer.close()


@pytest.mark.parametrize("read", READS)
async def test_a_periodic_commit_waits_for_the_results(address, cut_off_producer, output_node, read):
    async with Consumer(address, "in", group="g") as consumer:
        work = asyncio.create_task(read(consumer, lambda record: cut_off_producer.enqueue("out", record.value)))
        await asyncio.sleep(SETTLED_S)
        assert await committed(address) == 0

        async with output_node():
            await asyncio.sleep(SETTLED_S)
            assert await committed(address) == INPUTS
        work.cancel()


async def test_a_steady_flow_of_results_doesnt_hold_the_commits_up(address):
    async def handle(record):
        await producer.enqueue("in", record.value)
        await asyncio.sleep(0.2)

    async with Producer(address, linger_ms=500) as producer, Consumer(address, "in", group="g") as consumer:
        work = asyncio.create_task(by_loop(consumer, handle))
        await asyncio.sleep(SETTLED_S)
        assert await committed(address) > 20
        work.cancel()


@pytest.mark.parametrize("end", ["close", "commit", "rebalance"])
async def test_the_last_commit_sends_the_results_first(address, virtual_time, end):
    revoked = []
    options = {"group": "g", "assignors": ["range"], "on_revoked": revoked.append}
    async with lingering_producer(address) as producer, Consumer(address, "in", **options) as consumer:
        began_s = virtual_time.elapsed_s
        records = [record async for record in consumer.read(until="end")]
        deliveries = [producer.send_nowait("out", record.value) for record in records]

        if end == "rebalance":
            async with Consumer(address, "in", group="g", assignors=["range"]):
                assert revoked
        else:
            await getattr(consumer, end)()

        assert all(delivery.done() for delivery in deliveries)
        assert (await committed(address), virtual_time.elapsed_s - began_s < 4) == (INPUTS, True)


async def test_a_close_commits_nothing_if_the_results_take_too_long(address, cut_off_producer, caplog):
    async with Consumer(address, "in", group="g", rebalance_timeout_ms=1000) as consumer:
        async for record in consumer.read(until="end"):
            await cut_off_producer.enqueue("out", record.value)

    assert await committed(address) == 0
    assert "can't wait any longer for the records that its reader has enqueued" in caplog.text


@pytest.mark.parametrize("is_producer_inside", [False, True])
async def test_an_unchecked_failure_stops_the_commits_though_the_producer_raises_it(address, is_producer_inside):
    producer = Producer(address)
    consumer = Consumer(address, "in", group="g", on_revoked=lambda _: consumer.commit())
    outer, inner = (consumer, producer) if is_producer_inside else (producer, consumer)

    with pytest.raises(BrokerError, match="TOO_LARGE"):  # noqa: PT012
        async with outer, inner:
            async for record in consumer.read(until="end"):
                await producer.enqueue("out", result_of(record))

    assert await committed(address) == 0


async def test_a_failure_that_stays_unchecked_ends_the_consumer(address, caplog):
    async with lingering_producer(address) as producer:
        async with Consumer(address, "in", group="g", unreachable_timeout_ms=20_000) as consumer:
            with pytest.raises(ClientError, match=r"group g commits nothing.*TOO_LARGE.*check its delivery"):
                await by_loop(consumer, lambda record: producer.enqueue("out", result_of(record)))

        assert await committed(address) == 0
        assert "the consumer has to wait: group g commits nothing" in caplog.text


async def test_commit_raises_until_the_delivery_is_checked(address):
    async with lingering_producer(address) as producer, Consumer(address, "in", group="g") as consumer:
        deliveries = [await producer.enqueue("out", result_of(record)) async for record in consumer.read(until="end")]
        for _ in range(2):
            with pytest.raises(ClientError, match="commits nothing"):
                await consumer.commit()

        await consumer.commit({TopicPartition("in", 0): 3})
        assert await committed(address) == 3

        assert deliveries[3].exception()
        await consumer.commit()
        assert await committed(address) == INPUTS


@pytest.mark.parametrize("read", READS)
async def test_the_commits_go_on_after_a_failure_that_a_callback_has_checked(address, read):
    async def handle(record):
        (await producer.enqueue("out", result_of(record))).add_done_callback(lambda done: done.exception())

    async with Producer(address) as producer, Consumer(address, "in", group="g") as consumer:
        work = asyncio.create_task(read(consumer, handle))
        await asyncio.sleep(SETTLED_S)
        assert await committed(address) == INPUTS
        work.cancel()


@pytest.mark.parametrize("is_in_task", [False, True])
async def test_a_check_whose_error_ends_the_loop_excuses_nothing(address, is_in_task):
    deliveries = []

    async def handle(record):
        deliveries.append(await producer.enqueue("out", result_of(record)))
        if len(deliveries) == INPUTS:
            await asyncio.gather(*deliveries)

    with contextlib.suppress(BrokerError):
        async with Producer(address) as producer, Consumer(address, "in", group="g") as consumer:
            try:
                work = by_loop(consumer, handle)
                await (asyncio.wait([asyncio.create_task(work)]) if is_in_task else work)
            finally:
                await asyncio.sleep(SETTLED_S)

    assert await committed(address) == 0


async def test_a_failed_send_leaves_only_its_own_input_uncommitted(address):
    with pytest.raises(BrokerError, match="TOO_LARGE"):
        async with Producer(address) as producer, Consumer(address, "in", group="g") as consumer:
            await by_loop(consumer, lambda record: producer.send("out", result_of(record)))

    assert await committed(address) == 3


async def test_after_too_many_failures_no_check_resumes_the_commits(address, monkeypatch):
    monkeypatch.setattr(enqueued, "MAX_FAILURES", 0)
    async with lingering_producer(address) as producer, Consumer(address, "in", group="g") as consumer:
        async for record in consumer.read(until="end"):
            (await producer.enqueue("out", result_of(record))).add_done_callback(lambda done: done.exception())

    assert await committed(address) == 0


@pytest.mark.parametrize("seed", seeds(8, 200))
async def test_only_a_readers_own_failures_count_however_batches_are_shared_and_split(address, seed):
    chance = Random(seed)
    stranger = contextvars.copy_context()
    own = []

    with contextlib.suppress(BrokerError):
        async with Producer(address, linger_ms=50) as producer, Consumer(address, "in", group="g") as consumer:
            assert len([record async for record in consumer.read(until="end")]) == INPUTS
            for _ in range(60):
                value = TOO_LARGE if chance.random() < 0.1 else b"small"
                place = chance.choice([{}, {}, {}, {"key": chance.randbytes(1)}, {"partition": chance.randrange(4)}])
                if chance.random() < 0.4:
                    await asyncio.create_task(producer.enqueue("out", value, **place), context=stranger)
                else:
                    own.append(await producer.enqueue("out", value, **place))
                await asyncio.sleep(chance.choice([0] * 9 + [0.1]))

            await until(lambda: all(delivery.done() for delivery in own))
            failed = [delivery for delivery in own if delivery.batch.error is not None]
            chance.shuffle(failed)
            for delivery in failed:
                with pytest.raises(ClientError, match="commits nothing"):
                    await consumer.commit()
                delivery.exception()

            await consumer.commit()
            with contextlib.suppress(BrokerError, IndexError):  # the stranger's failures
                await producer.flush()

    assert await committed(address) == INPUTS


@pytest.mark.parametrize("concurrency", [1, 3])
@pytest.mark.parametrize(("refusals", "letters"), [(1, []), (2, [b"3"])])
async def test_a_retry_or_a_dead_letter_answers_for_the_results_of_a_failed_attempt(
    address, concurrency, refusals, letters
):
    attempts = iter(range(refusals))

    async def handle(record):
        value = TOO_LARGE if record.offset == 3 and next(attempts, None) is not None else record.value
        for delivery in [await producer.enqueue("out", value, partition=number) for number in (0, 1)]:
            await delivery

    async with lingering_producer(address) as producer, Consumer(address, "in", group="g") as consumer:
        await consumer.process(handle, until="end", retries=1, dead_letter="dlq", concurrency=concurrency)

    assert await committed(address) == INPUTS
    assert await read_values(address, "dlq", len(letters)) == letters


async def test_a_failed_attempt_doesnt_answer_for_the_result_of_an_earlier_record(address):
    async def handle(record):
        await producer.enqueue("out", result_of(record, refused=1))
        if record.offset == 2:
            await producer.flush()

    async with lingering_producer(address) as producer, Consumer(address, "in", group="g") as consumer:
        await consumer.process(handle, until="end", retries=0, dead_letter="dlq")

    assert await committed(address) <= 1


async def test_a_job_whose_result_fails_is_tried_again(address):
    attempts = []

    async def handle(job):
        attempts.append(job.offset)
        await producer.enqueue("out", result_of(job) if job.delivery_count == 1 else job.value)

    options = {"group": "workers", "auto_offset_reset": "earliest"}
    async with lingering_producer(address) as producer, ShareConsumer(address, "in", **options) as consumer:
        await consumer.process(handle, retry_delay_ms=1, idle_timeout_ms=2000)
        assert sorted(attempts) == [0, 1, 2, 3, 3, 4]
        assert len(await read_values(address, "out")) == 1 + INPUTS


@pytest.mark.parametrize("read", ["loop", "getone", "process"])
@pytest.mark.parametrize(("refused", "expected"), [(None, INPUTS), (3, 0)])
def test_blocking_clients_follow_the_same_rule(bootstrap, topic, read, refused, expected):
    def handle(record):
        producer.enqueue(f"{topic}-out", result_of(record, refused))

    with blocking.Admin(bootstrap) as admin, contextlib.suppress(BrokerError):
        admin.create_topic(f"{topic}-out", configs={"max.message.bytes": "1000"})
        with blocking.Producer(bootstrap, linger_ms=LINGER_S * 1000) as producer:
            for number in range(INPUTS):
                producer.enqueue(topic, b"%d" % number, partition=0)
            producer.flush()

            with blocking.Consumer(bootstrap, topic, group=topic) as consumer:
                if read == "process":
                    consumer.process(handle, until="end")
                elif read == "loop":
                    for record in consumer.read(until="end"):
                        handle(record)
                else:
                    for _ in range(INPUTS):
                        handle(consumer.getone())
                    consumer.getmany()

    assert asyncio.run(committed(bootstrap, topic)) == expected


async def test_a_task_that_reads_through_a_thread_is_a_reader_too(bootstrap, topic):
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(f"{topic}-out", configs={"max.message.bytes": "1000"})
        await producer.send(topic, b"input")

        with blocking.Consumer(bootstrap, topic, group=topic) as consumer:
            await asyncio.to_thread(consumer.getone)
            delivery = await producer.enqueue(f"{topic}-out", TOO_LARGE)
            with pytest.raises(ClientError, match="commits nothing"):
                await asyncio.to_thread(consumer.commit)
            assert delivery.exception()


async def has_stored(producer, value, topic="out"):
    await producer.enqueue(topic, value)
    try:
        await producer.flush()
    except BrokerError:
        return False
    return True


@pytest.mark.parametrize("read", READS)
async def test_a_reader_that_sends_again_after_a_failed_flush_commits(address, read):
    async def handle(record):
        async with one_at_a_time:
            for value in result_of(record), result_of(record), record.value:
                if await has_stored(producer, value):
                    break

    one_at_a_time = asyncio.Lock()
    async with Producer(address) as producer, Consumer(address, "in", group="g") as consumer:
        work = asyncio.create_task(read(consumer, handle))
        await asyncio.sleep(SETTLED_S)
        assert await committed(address) == INPUTS
        work.cancel()


def test_a_blocking_reader_that_sends_again_after_a_failed_flush_commits(walrus):
    walrus.create_topic("out", max_message_bytes=1000)
    walrus.send("in", b"input")
    address = walrus.bootstrap_servers
    with blocking.Producer(address) as producer, blocking.Consumer(address, "in", group="g") as consumer:
        for record in consumer.read(until="end"):
            producer.enqueue("out", TOO_LARGE)
            with pytest.raises(BrokerError, match="TOO_LARGE"):
                producer.flush()
            producer.enqueue("out", record.value)
            producer.flush()

    assert walrus.lag("g") == 0


async def only_catches(producer, _):
    assert not await has_stored(producer, TOO_LARGE)


async def flushes_nothing(producer, _):
    assert not await has_stored(producer, TOO_LARGE)
    assert not await has_stored(producer, TOO_LARGE)
    await producer.flush()


async def only_sends_an_alert(producer, _):
    assert not await has_stored(producer, TOO_LARGE)
    assert await has_stored(producer, b"it has failed", "alerts")


async def lets_a_stranger_take_the_error(producer, stranger):
    await producer.enqueue("out", TOO_LARGE)
    assert not await asyncio.create_task(has_stored(producer, b"small"), context=stranger)
    assert await asyncio.create_task(has_stored(producer, b"small"), context=stranger)
    assert await has_stored(producer, b"small")


async def lets_a_sibling_take_the_error(producer, _):
    async def insist():
        assert not await has_stored(producer, b"small")
        assert await has_stored(producer, b"small")

    await producer.enqueue("out", TOO_LARGE)
    await asyncio.gather(insist(), producer.flush())


@pytest.mark.parametrize(
    "program",
    [only_catches, flushes_nothing, only_sends_an_alert, lets_a_stranger_take_the_error, lets_a_sibling_take_the_error],
)
async def test_a_failed_flush_makes_nothing_good_unless_its_reader_sends_again(address, program):
    stranger = contextvars.copy_context()
    async with Producer(address) as producer, Consumer(address, "in", group="g") as consumer:
        await consumer.getone()
        await program(producer, stranger)
        with pytest.raises(ClientError, match="commits nothing"):
            await consumer.commit()

    assert await committed(address) == 0


@pytest.mark.parametrize("remedy", ["context", "flush"])
def test_the_results_of_a_pool_count_in_the_readers_context_or_after_a_flush(walrus, remedy):
    walrus.create_topic("out", max_message_bytes=1000)
    walrus.send("in", b"input")
    address = walrus.bootstrap_servers
    with (
        contextlib.suppress(BrokerError),
        blocking.Producer(address) as producer,
        blocking.Consumer(address, "in", group="g") as consumer,
        ThreadPoolExecutor() as pool,
    ):
        for _ in consumer.read(until="end"):
            if remedy == "context":
                pool.submit(contextvars.copy_context().run, producer.enqueue, "out", TOO_LARGE).result()
            else:
                pool.submit(producer.enqueue, "out", TOO_LARGE).result()
                producer.flush()

    assert asyncio.run(committed(address)) == 0

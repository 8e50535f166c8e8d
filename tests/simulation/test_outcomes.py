"""What seeded services achieve with our clients: the healthy records that they give up, the handlers that they begin
after a stop, and their work on a busy event loop.
"""

import asyncio
import logging
import random
from contextlib import asynccontextmanager, contextmanager, suppress

import pytest
from simulation.brokers.timed import in_virtual_time
from simulation.events import US_PER_S
from simulation.test_brokers import process  # noqa: F401
from support.clients.own import fill, read_values
from support.seeds import seeds

from walrusmq.client import Admin, Closed, ConnectError, Consumer, Producer, ShareConsumer, TopicPartition

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]


async def backlog(world, records, partitions=1, key_of=str):
    address = world.node.bootstrap_servers
    await fill(address, "t", records, partitions, lambda number: {"key": key_of(number)})
    await fill(address, "dead", 0)
    return address


@asynccontextmanager
async def beside(*works):
    tasks = [asyncio.create_task(work) for work in works]
    yield
    for task in tasks:
        task.cancel()
    for task in tasks:
        with suppress(asyncio.CancelledError):
            await task


@contextmanager
def logged():
    lines = []

    def keep(record):
        lines.append(record.getMessage())

    logging.getLogger("walrusmq.client").addFilter(keep)
    try:
        yield lines
    finally:
        logging.getLogger("walrusmq.client").removeFilter(keep)


def block(world, seconds):
    world.clients.process.block(int(seconds * US_PER_S))


async def serve_requests(world, turn_s):
    while True:
        block(world, turn_s)
        await asyncio.sleep(0)


class Database:
    """It goes down after 50 rows."""

    def __init__(self, world, outage_s):
        self.world = world
        self.outage_s = outage_s
        self.rows = []
        self.refusals = []

    async def insert(self, record):
        await asyncio.sleep(0.002)
        if len(self.rows) >= 50 and (not self.refusals or self.world.now_s < self.refusals[0] + self.outage_s):
            self.refusals.append(self.world.now_s)
            raise ConnectionRefusedError
        self.rows.append(int(record.value))


@pytest.mark.parametrize("seed", seeds(4, 50))
@in_virtual_time
async def test_an_outage_costs_no_more_dead_letters_with_many_partitions(world, seed):
    chance = random.Random(seed)
    concurrency, retries = chance.choice((2, 8)), chance.choice((2, 3, 4))
    address = await backlog(world, 800, chance.choice((12, 24)))
    database = Database(world, outage_s=3)

    async with Consumer(address, "t") as consumer:
        await consumer.process(
            database.insert, concurrency=concurrency, retries=retries, dead_letter="dead", until="end"
        )

    dead = [int(value) for value in await read_values(address, "dead")]
    retries_s = 0.1 * (2**retries - 1)
    assert 0 < len(dead) <= concurrency * 3 / retries_s
    assert sorted(dead + database.rows) == list(range(800))


@in_virtual_time
async def test_poisoned_partitions_hold_up_no_first_attempt_and_a_paused_one_no_last_attempt(world):
    address = await backlog(world, 240, 12)
    waits_s = []

    async def handle(record):
        if record.topic == "t":
            raise ValueError
        waits_s.append(world.now_s - float(record.value))

    async with (
        Consumer(address, "t", "healthy") as consumer,
        Producer(address) as producer,
        beside(consumer.process(handle, concurrency=4, retries=3, dead_letter="dead")),
    ):
        for _ in range(20):
            await producer.send("healthy", str(world.now_s))
            await asyncio.sleep(0.2)

        consumer.pause(*(TopicPartition("t", number) for number in range(11)))
        await asyncio.sleep(10)

    assert len(waits_s) == 20
    assert max(waits_s) < 0.2
    assert sum(int(value) % 12 == 11 for value in await read_values(address, "dead")) == 20


@pytest.mark.parametrize("seed", seeds(3, 50))
@in_virtual_time
async def test_a_named_outage_is_waited_out_with_few_calls_and_few_lines(world, seed):
    chance = random.Random(seed)
    partitions, concurrency = chance.choice((1, 6)), chance.choice((1, 8))
    address = await backlog(world, 300, partitions, lambda number: str(number % 60))
    database = Database(world, outage_s=100)
    options = {"concurrency": concurrency, "retries": chance.choice((0, 2)), "outage_errors": ConnectionError}

    with logged() as lines:
        async with Consumer(address, "t", group="g", max_poll_interval_ms=2000) as consumer:
            await consumer.process(database.insert, dead_letter=chance.choice(("dead", None)), until="end", **options)

    assert sorted(database.rows, key=lambda row: row % 60) == sorted(range(300), key=lambda row: row % 60)
    assert world.now_s - database.refusals[0] < 106
    assert len(database.refusals) <= partitions * (concurrency + 25)
    assert sum("waits out an outage" in line for line in lines) == 4
    assert sum("carries on after an outage" in line for line in lines) == 1


@pytest.mark.parametrize("way", ["close", "interrupt", "stop"])
@pytest.mark.parametrize("seed", seeds(2, 50))
@in_virtual_time
async def test_a_stop_gives_up_no_healthy_record_and_only_a_gentle_one_fills_gaps(world, seed, way):
    chance = random.Random(seed)
    address = await backlog(world, 400, chance.choice((1, 3)), lambda n: "big" if chance.random() < 0.5 else str(n))
    is_pool_closed = is_stopped = False
    late = []

    async def handle(record):
        if is_stopped:
            late.append(record)
        await asyncio.sleep(chance.uniform(0.1, 0.3))
        if is_pool_closed or record in late:
            raise ConnectionError

    async with Consumer(address, "t", group="g") as consumer:
        consumer._calls.has_threads = True  # as in a blocking consumer, handlers are waited for
        processing = asyncio.create_task(consumer.process(handle, concurrency=8, dead_letter="dead"))
        await asyncio.sleep(chance.uniform(2, 3))

        is_pool_closed = way != "stop"
        await asyncio.sleep(0.09)
        is_stopped = True
        if way == "close":
            await consumer._calls.finish()
        elif way == "interrupt":
            processing.cancel()
        else:
            consumer.stop_processing()

        with suppress(asyncio.CancelledError, Closed):
            await asyncio.wait_for(processing, 1)

    assert await read_values(address, "dead") == []
    assert bool(late) == (way == "stop")


@pytest.mark.parametrize("turn_s", [0.03, 0.16, 0.64])
@pytest.mark.parametrize("kind", [Consumer, ShareConsumer])
@in_virtual_time
async def test_a_busy_loop_starves_no_worker(world, kind, turn_s):
    address = await backlog(world, 2000)
    done = []

    async def handle(record):
        await asyncio.sleep(5.5 * turn_s)
        done.append(record)

    async def plain_task():
        while True:
            await handle(None)

    async with (
        kind(address, "t", group="g", auto_offset_reset="earliest") as consumer,
        beside(serve_requests(world, turn_s), consumer.process(handle, concurrency=32), plain_task()),
    ):
        await asyncio.sleep(30 * turn_s)
        done.clear()
        await asyncio.sleep(100 * turn_s)

    share = 0.9 if kind is Consumer else 0.4  # a queue's jobs are fetched only for free workers
    assert len(done) >= share * 33 * done.count(None) > 0, (len(done), done.count(None))


@in_virtual_time
async def test_a_busy_loop_starves_no_producer(world):
    async with Producer(world.node.bootstrap_servers) as producer:
        await producer.send("t", b"first")
        async with beside(serve_requests(world, 0.16)):
            await asyncio.sleep(1)
            began = world.now_s
            for _ in range(200):
                block(world, 0.001)
                await producer.enqueue("t", b"value", key=b"key")
            assert world.now_s - began < 3, world.now_s - began


@pytest.mark.parametrize("block_s", [0.3, 0.8, 3])
@in_virtual_time
async def test_the_blocks_of_child_tasks_dont_add_up_over_all_workers(world, block_s):
    address = await backlog(world, 100)
    pauses_s = []

    async def work():
        block(world, block_s)

    async def tick():
        while True:
            began = world.now_s
            await asyncio.sleep(0.001)
            pauses_s.append(world.now_s - began)

    async with Consumer(address, "t", group="g") as consumer, beside(tick()):
        await consumer.process(lambda record: asyncio.gather(work()), concurrency=32, until="end")
    assert max(pauses_s) < 8 * block_s, pauses_s


@in_virtual_time
async def test_a_brokers_silence_counts_in_real_time_on_a_blocked_loop(world):
    async with Admin(world.node.bootstrap_servers) as admin:
        connection = await admin._cluster.connection(1)
        world.machines[0].process.freeze(60 * US_PER_S)
        connection.probe(5)

        async with beside(serve_requests(world, 0.4)):
            await asyncio.sleep(5)
            assert connection.lost is None
            await asyncio.sleep(3)
            assert connection.lost.reason == ConnectError.TIMEOUT


@in_virtual_time
async def test_a_broker_that_was_paused_with_its_client_gets_one_more_second_each_time(world):
    async with Admin(world.node.bootstrap_servers) as admin:
        connection = await admin._cluster.connection(1)
        for _ in range(2):
            world.machines[0].process.freeze(int(20.9 * US_PER_S))
            connection.probe(5)
            block(world, 20)
            await asyncio.sleep(3)

        assert connection.lost is None


@in_virtual_time
async def test_a_batch_waits_from_its_first_record_and_holds_up_no_rebalance(world):
    address = await backlog(world, 0, 2)
    first, second = (Consumer(address, "t", group="g", max_poll_interval_ms=2000) for _ in range(2))

    async def read():
        return await anext(first.batches(max_wait_ms=30_000))

    async with first, Producer(address) as producer:
        waiting = asyncio.create_task(read())
        await asyncio.sleep(40)
        began = world.now_s
        for partition in 0, 1:
            await producer.send("t", b"value", partition=partition)

        async with second:
            moved = await second.getone()
            await second.commit()
            assert world.now_s - began < 10
            assert [record.partition for record in await waiting] == [1 - moved.partition]
            assert 30 <= world.now_s - began < 30.1


@pytest.mark.parametrize("way", ["close", "cancel"])
@in_virtual_time
async def test_a_job_whose_last_delivery_fails_just_before_the_end_is_logged_and_comes_again(world, way):
    address = await backlog(world, 1)
    is_failing = asyncio.Event()

    async def handle(job):
        if job.delivery_count == 5:
            is_failing.set()
        raise ConnectionError

    with logged() as lines:
        async with (
            ShareConsumer(address, "t", group="g", auto_offset_reset="earliest") as consumer,
            beside(consumer.process(handle, retry_delay_ms=0)),
        ):
            await is_failing.wait()
            await asyncio.sleep(0.09)
            if way == "close":
                await consumer._calls.finish()

    assert any("failed as the worker stopped" in line for line in lines)
    async with ShareConsumer(address, "t", group="g") as consumer:
        assert await consumer.getmany(timeout_ms=5000)

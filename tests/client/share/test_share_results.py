"""However a job is accepted, that waits until its enqueued results are stored."""

import asyncio
import contextlib
from collections import Counter
from random import Random

import pytest
from support.clients.kit import send_each
from support.clients.own import read_values, send_values
from support.nodes.embedded import running_node
from support.processes.broker_process import free_address

from walrusmq import Admin, Producer, ShareConsumer, blocking
from walrusmq.client import BrokerError, ClientError, NotAcknowledged

JOBS = 6
BAD = 3
TOO_LARGE = Random(1).randbytes(2000)


@pytest.fixture
async def address(virtual_time, tmp_path):
    async with running_node(tmp_path / "jobs", fsync="never", offsets_topic_num_partitions=1) as node:
        async with Admin(node.bootstrap_servers) as admin:
            await admin.create_topic("out", configs={"max.message.bytes": "1000"})
        await send_values(node.bootstrap_servers, "jobs", *(b"%d" % number for number in range(JOBS)))
        yield node.bootstrap_servers


@contextlib.asynccontextmanager
async def clients(address):
    """A failure that nobody has checked doesn't end the test."""
    with contextlib.suppress(BrokerError, NotAcknowledged):
        async with Producer(address, linger_ms=14_000) as producer, ShareConsumer(address, "jobs", group="g") as worker:
            yield producer, worker


async def backlog(address):
    async with Admin(address) as admin:
        return sum(each.backlog for each in (await admin.share_group_offsets("g")).values())


def result_of(job):
    return TOO_LARGE if (job.offset, job.delivery_count) == (BAD, 1) else job.value


async def by_loop(worker, work):
    async for job in worker:
        await work(job)
        worker.accept(job)


async def by_batches(worker, work):
    async for jobs in worker.batches(2):
        for job in jobs:
            await work(job)
        for job in jobs:
            worker.accept(job)


async def by_a_child_that_reads(worker, work):
    while True:
        job = await asyncio.create_task(worker.getone())
        await work(job)
        worker.accept(job)


async def by_a_task_for_each_job(worker, work):
    async def finish(job):
        await asyncio.sleep(0.1)
        await work(job)
        worker.accept(job)

    async with asyncio.TaskGroup() as tasks:
        async for job in worker:
            tasks.create_task(finish(job))


async def by_reading_ahead(worker, work):
    """It works on a job after the next read, and accepts it after one more."""
    fresh, done = [], []
    while True:
        jobs = [job for some in (await worker.getmany(timeout_ms=100, max_records=1)).values() for job in some]
        for job in done:
            worker.accept(job)
        for job in fresh:
            await work(job)
        fresh, done = jobs, fresh


async def by_process(worker, work):
    async def handle(job):
        await work(job)
        worker.accept(job)

    await worker.process(handle, concurrency=3, retry_delay_ms=1)


@pytest.mark.traceback
@pytest.mark.parametrize(
    ("way", "most_repeats"),
    [
        (by_loop, 1),
        (by_batches, 2),
        (by_a_child_that_reads, 1),
        (by_a_task_for_each_job, 1),
        (by_reading_ahead, 3),
        (by_process, 1),
    ],
)
async def test_a_job_whose_result_fails_comes_again_and_few_others_do(address, way, most_repeats):
    async def work(job):
        runs[job.offset] += 1
        await producer.enqueue("out", result_of(job))

    runs = Counter()
    async with clients(address) as (producer, worker):
        working = asyncio.create_task(way(worker, work))
        await asyncio.sleep(8)
        working.cancel()

    assert (runs[BAD], runs.total() <= JOBS + most_repeats) == (2, True)
    assert set(await read_values(address, "out")) == {b"%d" % number for number in range(JOBS)}
    assert await backlog(address) == 0


@pytest.mark.parametrize("is_checked", [False, True])
async def test_commit_names_a_job_whose_result_has_failed_unless_it_was_checked(address, is_checked):
    async with clients(address) as (producer, worker):
        job = await worker.getone()
        delivery = await producer.enqueue("out", TOO_LARGE)
        if is_checked:
            delivery.add_done_callback(lambda done: done.exception())

        worker.accept(job)
        message = r"couldn't accept jobs-0 at offset 0, which may come again: .*TOO_LARGE"
        with contextlib.nullcontext() if is_checked else pytest.raises(NotAcknowledged, match=message):
            await worker.commit()

    assert await backlog(address) == JOBS - is_checked


async def test_a_producer_that_fails_beside_the_worker_repeats_no_job(address):
    async def fail_all_the_time():
        while True:
            await producer.enqueue("out", TOO_LARGE)
            await asyncio.sleep(0.01)

    async def work(job):
        runs.append(job.offset)
        await producer.enqueue("other", job.value)
        await asyncio.sleep(0.05)

    runs = []
    async with clients(address) as (producer, worker):
        tasks = [asyncio.create_task(each) for each in (fail_all_the_time(), by_loop(worker, work))]
        await asyncio.sleep(2)
        for task in tasks:
            task.cancel()

    assert (sorted(runs), await backlog(address)) == (list(range(JOBS)), 0)


@pytest.mark.parametrize("comes_back", [False, True])
async def test_a_job_stays_locked_while_its_result_waits_and_a_close_releases_it(address, tmp_path, comes_back):
    listen = free_address()
    async with running_node(tmp_path / "out", listen=listen, fsync="never") as node:
        producer = Producer(node.bootstrap_servers, delivery_timeout_ms=120_000)
        await producer.start()

    with contextlib.nullcontext() if comes_back else pytest.raises(NotAcknowledged, match="was closed before"):
        async with ShareConsumer(address, "jobs", group="g") as worker:
            job = await worker.getone()
            await producer.enqueue("out", job.value)
            worker.accept(job)

            await asyncio.sleep(70)
            assert await backlog(address) == JOBS
            if comes_back:
                async with running_node(tmp_path / "out", listen=listen, fsync="never"):
                    await worker.commit()

    assert await backlog(address) == JOBS - comes_back
    with contextlib.suppress(ClientError):
        await producer.close()


@pytest.mark.traceback
@pytest.mark.parametrize("way", ["loop", "getone", "getmany", "batches", "process"])
def test_a_blocking_worker_follows_the_same_rule(walrus, way):
    def work(job):
        runs.append(job.offset)
        producer.enqueue("out", result_of(job))
        worker.accept(job)
        if len(runs) == JOBS + 1:
            worker.stop_processing()

    def each_job():
        if way == "batches":
            return (job for jobs in worker.batches(1) for job in jobs)
        if way == "getmany":
            return iter(lambda: worker.getmany(timeout_ms=10_000, max_records=1).popitem()[1][0], None)
        return worker if way == "loop" else iter(worker.getone, None)

    walrus.create_topic("out", max_message_bytes=1000)
    send_each(walrus, "jobs", *range(JOBS))
    runs = []
    with (
        contextlib.suppress(BrokerError, NotAcknowledged),
        blocking.Producer(walrus.bootstrap_servers, linger_ms=14_000) as producer,
        blocking.ShareConsumer(walrus.bootstrap_servers, "jobs", group="g") as worker,
    ):
        if way == "process":
            worker.process(work, retry_delay_ms=1)
        else:
            for _, job in zip(range(JOBS + 1), each_job(), strict=False):
                work(job)

    assert sorted(runs) == sorted([BAD, *range(JOBS)])
    assert (len(walrus.records("out")), walrus.lag("g")) == (JOBS, 0)

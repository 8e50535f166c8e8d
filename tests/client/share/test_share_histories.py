"""Random histories of a queue's workers on three nodes.

Handlers raise anything, and `process` is stopped, closed, and cancelled at any await. Whatever happens:

- Each job is done, a dead letter, or reported as given up. One that a worker has seen in its last delivery is reported.
- A job on its last delivery runs alone in its worker.
- Only a job's own failures use up its deliveries, unless the history is rough: then answers and locks are lost, closing
  is cancelled, and nodes are killed.
"""

import asyncio
import contextlib
import random
import re
from collections import Counter
from functools import partial

import pytest
from support.seeds import seeds
from support.timing.cancelling import cancelled_at
from support.timing.long_leases import LONG_LEASES
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.client import Admin, ClientError, Closed, NotAcknowledged, Producer, ShareConsumer
from walrusmq.testing import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

STEPS = 20
LIMIT = 3


class Fatal(BaseException):
    """As those of pytest.fail and pytest.skip."""


FAILURES = [ValueError, TimeoutError, asyncio.CancelledError, Closed]
ENDINGS = (SystemExit, KeyboardInterrupt, Fatal)


def is_rough(seed):
    return bool(seed % 2)


@pytest.fixture
def cluster(seed):
    with Cluster(nodes=3, **({} if is_rough(seed) else LONG_LEASES)) as cluster:
        yield cluster


class History:
    def __init__(self, cluster, seed):
        self.cluster, self.address, self.chance = cluster, cluster.bootstrap_servers, random.Random(seed)
        self.name, self.is_rough, self.is_calm = f"jobs-{seed}", is_rough(seed), False
        self.jobs, self.done, self.must_be_reported = set(), set(), set()
        self.failures = Counter()
        self.violations = []
        self.consumers = {}

    def happens(self, probability):
        return not self.is_calm and self.chance.random() < probability

    async def handle(self, consumer, running, endings, job):
        name = job.partition, job.offset
        if job.delivery_count > 1 + self.failures[name] and not self.is_rough:
            self.violations.append(f"{name} has lost a delivery through no fault of its own")
        running.append(job)
        try:
            if len(running) > 1 and any(each.delivery_count >= LIMIT for each in running):
                self.violations.append(f"a last delivery doesn't run alone: {running}")
            for _ in range(self.chance.randint(0, 3)):
                await asyncio.sleep(self.chance.choice([0, 0.005, 0.02]))
            if self.happens(0.03):
                endings.append(name)
                raise self.chance.choice(ENDINGS)
            if job.value == b"invalid":
                consumer.reject(job)
                self.must_be_reported.add(name)
            elif job.value == b"bad" or self.happens(0.2):
                self.failures[name] += 1
                if job.delivery_count >= LIMIT:
                    self.must_be_reported.add(name)
                raise self.chance.choice(FAILURES)
            else:
                self.done.add(name)
        finally:
            running.remove(job)

    async def process(self, consumer):
        endings = []
        handle = partial(self.handle, consumer, [], endings)
        with contextlib.suppress(*ENDINGS):
            await consumer.process(handle, concurrency=self.chance.randint(1, 6), retry_delay_ms=2)
            if endings:
                self.violations.append(f"process has returned, though the handler of {endings} has ended it")

    async def attempt(self, work, probability, most_awaits):
        """Do it, or be cancelled at one of its awaits."""
        at = self.chance.randint(1, most_awaits) if self.happens(probability) else 0
        task = asyncio.create_task(cancelled_at(at, work))
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
            (outcome,) = await asyncio.gather(task, return_exceptions=True)
            work.close()
        expected = ClientError if self.is_rough else (Closed, NotAcknowledged)
        if not isinstance(outcome, (type(None), asyncio.CancelledError, expected)):
            raise outcome

    async def work(self, number):
        while True:
            consumer = ShareConsumer(self.address, self.name, group=self.name, auto_offset_reset="earliest")
            try:
                await self.attempt(consumer.start(), 0.1, 20)
                self.consumers[number] = consumer
                for _ in range(self.chance.randint(1, 5)):
                    await self.attempt(self.process(consumer), 0.6, 25)
            finally:
                await self.close(consumer)

    async def close(self, consumer):
        await self.attempt(consumer.close(), 0.5 * self.is_rough, 8)

    async def close_a_worker(self):
        if self.consumers:
            await self.close(self.chance.choice(list(self.consumers.values())))

    async def stop_a_worker(self):
        if self.consumers:
            self.chance.choice(list(self.consumers.values())).stop_processing()

    async def lose_an_answer(self):
        request = self.chance.choice(["ShareFetch", "ShareAcknowledge"])
        self.cluster.drop_connection(request, after=self.chance.choice(["request", "append"]))

    async def expire_locks(self):
        with contextlib.suppress(LookupError):
            await asyncio.to_thread(self.cluster.expire_locks, self.name)

    async def kill_a_node(self):
        broker = self.chance.choice(self.cluster.brokers)
        for step in (broker.kill, broker.restart, self.cluster.wait_for_copies):
            await asyncio.to_thread(step)

    async def prepare(self):
        configs = {"share.delivery.count.limit": str(LIMIT)}
        async with Admin(self.address) as admin:
            await admin.create_topic(self.name, partitions=self.chance.randint(1, 3))
            await admin.create_topic("dlq.jobs", configs={"errors.deadletterqueue.group.enable": "true"})
            if self.is_rough:  # no worker hears of a last delivery whose response is lost
                configs["errors.deadletterqueue.topic.name"] = "dlq.jobs"
            await admin.alter_group_configs(self.name, configs)
            await admin.reset_share_group(self.name, "earliest", self.name)

    async def run(self):
        await self.prepare()
        weights = {self.close_a_worker: 2, self.stop_a_worker: 2}
        if self.is_rough:
            weights |= {self.lose_an_answer: 4, self.expire_locks: 2, self.kill_a_node: 0.3}
        async with Producer(self.address) as producer, asyncio.TaskGroup() as tasks:
            workers = [tasks.create_task(self.work(number)) for number in range(2)]
            for step in self.chance.choices(list(weights), list(weights.values()), k=STEPS):
                print(step.__name__)
                values = self.chance.choices(["good", "bad", "invalid"], [8, 1, 0.5], k=6)
                sent = await asyncio.gather(
                    *(producer.send(self.name, each, key=self.chance.randbytes(2)) for each in values)
                )
                self.jobs.update((each.partition, each.offset) for each in sent)
                await asyncio.sleep(self.chance.choice([0.02, 0.1]))
                await step()
            self.is_calm = True
            async with asyncio.timeout(2 * PROCESS_PATIENCE_S):
                while await asyncio.to_thread(self.cluster.lag, self.name):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            for consumer in self.consumers.values():
                await self.close(consumer)
            for worker in workers:
                worker.cancel()

    def check(self, log):
        found = re.findall(rf"given up {self.name}-(\d+) at offset (\d+)", log)
        reported = {(int(partition), int(offset)) for partition, offset in found}
        headers = [dict(each.headers) for each in self.cluster.records("dlq.jobs")]
        dead = {(int(each["__dlq.errors.partition"]), int(each["__dlq.errors.offset"])) for each in headers}
        assert not self.violations
        assert not self.jobs - self.done - dead - reported, "jobs have vanished"

        # Such a failure gives nothing up. The job gets its last delivery again, whose response may be lost.
        found = re.findall(rf"handling {self.name}-(\d+) at offset (\d+) failed as the worker stopped", log)
        put_back = {(int(partition), int(offset)) for partition, offset in found}
        assert not self.must_be_reported - self.done - reported - (put_back & dead), "jobs were given up in silence"
        assert self.done


@pytest.mark.parametrize("seed", seeds(2, 100))
async def test_each_job_is_done_or_a_dead_letter_or_reported(cluster, seed, caplog):
    history = History(cluster, seed)
    await history.run()
    history.check(caplog.text)

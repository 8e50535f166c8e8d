"""Random histories of producers and group members on three nodes.

Calls are cancelled at any await, clients are closed, handlers raise, the topic is deleted and created again, leaders
move, and nodes are killed. Whatever happens:

- A send ends as stored, exactly once and where it says, or as an error that its caller sees.
- No offset is committed before all records below it are handled, and no commit goes back.
- Once the faults stop, every record is handled, and every key can be sent.

`test_transaction_histories.py` and `test_share_histories.py` do the same to transactions and to share consumers.
"""

import asyncio
import contextlib
import itertools
import random

import pytest
from support.seeds import seeds
from support.timing.cancelling import cancelled_at
from support.waiting import until

from walrusmq.cli import main
from walrusmq.client import Admin, ClientError, Consumer, Producer
from walrusmq.testing import Cluster

pytestmark = pytest.mark.slow

STEPS = 60
QUICK = {"heartbeat_interval_ms": 20, "auto_commit_interval_ms": 0, "rebalance_timeout_ms": 2000}


class Failed(Exception):
    """What a handler raises."""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, offsets_topic_num_partitions=1, group_min_session_timeout_ms=1000) as cluster:
        yield cluster


class History:
    def __init__(self, cluster, admin, seed):
        self.cluster, self.admin, self.chance = cluster, admin, random.Random(seed)
        self.address, self.topic = cluster.bootstrap_servers, f"history-{seed}"
        self.numbers = itertools.count()
        self.handled, self.followed = set(), set()
        self.sends = {}
        """The outcome of each value that was sent since the topic was last created: an error, or where it is."""
        self.last_commits = {}
        self.producer = None
        self.members = []
        self.sending = set()

    async def open_producer(self):
        self.producer = Producer(self.address, linger_ms=self.chance.choice([0, 5]), delivery_timeout_ms=10_000)
        await self.producer.start()

    async def close_producer(self):
        """It has a bad record that was seen, in one batch with one that wasn't."""
        seen, _ = (self.producer.send_nowait("no/slashes") for _ in range(2))
        with pytest.raises(ClientError):
            await seen
        with pytest.raises(ClientError):
            await self.producer.close()
        await self.open_producer()

    async def send(self):
        async def send(value, outcomes):
            outcomes[value] = asyncio.CancelledError()
            try:
                work = self.producer.send(self.topic, value, key=self.chance.choice([None, value]))
                outcomes[value] = await cancelled_at(self.chance.randint(1, 8), work)
            except ClientError as error:
                outcomes[value] = error

        for _ in range(self.chance.randint(1, 12)):
            self.sending.add(asyncio.create_task(send(b"%d" % next(self.numbers), self.sends)))

    async def finish_sending(self):
        for outcome in await asyncio.gather(*self.sending, return_exceptions=True):
            assert outcome is None or isinstance(outcome, asyncio.CancelledError)
        self.sending.clear()
        with contextlib.suppress(ClientError):  # the failures of cancelled sends
            await self.producer.flush()

    async def handle(self, record):
        for _ in range(self.chance.randint(1, 3)):
            await asyncio.sleep(self.chance.choice([0, 0, 0.01]))
        if self.chance.random() < 0.1:
            raise Failed
        self.handled.add(record.value)

    async def read(self, consumer):
        way = self.chance.choice(["loop", "batches", "getone", "wait_for", "process"])
        if way == "process":
            await consumer.process(self.handle, concurrency=3)
        elif way == "batches":
            async for records in consumer.batches(3):
                for record in records:
                    await self.handle(record)
        elif way == "loop":
            async for record in consumer:
                await self.handle(record)
        while True:
            await self.handle(await (consumer.getone() if way == "getone" else asyncio.wait_for(consumer.getone(), 60)))
            if self.chance.random() < 0.3:
                await consumer.commit()

    async def be_a_member(self, consumer):
        """Join, and read until an interruption, which is caught inside the block or outside."""
        with contextlib.suppress(Failed, ClientError):
            async with consumer:
                reading = asyncio.create_task(cancelled_at(self.chance.randint(1, 40), self.read(consumer)))
                try:
                    await asyncio.wait([reading])
                finally:
                    reading.cancel()
                    (outcome,) = await asyncio.gather(reading, return_exceptions=True)
                assert isinstance(outcome, (Failed, ClientError, asyncio.CancelledError)), outcome
                if isinstance(outcome, Exception) and self.chance.random() < 0.5:
                    raise outcome

    async def join(self):
        for task, _ in [each for each in self.members if each[0].done() and not each[0].cancelled()]:
            task.result()
        self.members = [each for each in self.members if not each[0].done()]
        if len(self.members) < 2:

            async def commit(_):
                with contextlib.suppress(ClientError):
                    await consumer.commit()

            how = {"on_revoked": commit, "session_timeout_ms": 2000, **QUICK}
            consumer = Consumer(self.address, self.topic, group=self.topic, **how)
            work = cancelled_at(self.chance.choice([self.chance.randint(1, 30), 0, 0]), self.be_a_member(consumer))
            self.members.append((asyncio.create_task(work), consumer))

    async def close_a_member(self):
        if self.members:
            await self.chance.choice(self.members)[1].close()

    async def create_topic(self):

        await self.admin.create_topic(self.topic, partitions=self.chance.randint(1, 4))
        self.sends, self.last_commits = {}, {}

    async def create_topic_again(self):
        await self.finish_sending()
        await self.check_sends()
        await until(lambda: all(task.done() or consumer._watches for task, consumer in self.members))
        await self.admin.delete_topic(self.topic)
        await self.create_topic()
        await self.send()

    async def move_leaders(self):
        await asyncio.to_thread(main, ["rollover", self.topic, "--bootstrap", self.address])

    async def kill_a_node(self):
        broker = self.chance.choice(self.cluster.brokers)
        await asyncio.to_thread(broker.kill)
        await self.send()
        await asyncio.to_thread(broker.restart)

    async def follow(self):
        """One consumer without a group runs through the whole history."""
        async with Consumer(self.address, self.topic) as consumer:
            async for record in consumer:
                self.followed.add(record.value)

    async def stored(self):
        async with Consumer(self.address, self.topic) as consumer:
            return [record async for record in consumer.read(until="end")]

    async def check_commits(self):
        commits, handled = await self.admin.group_offsets(self.topic), self.handled.copy()
        went_back = {where for where, offset in self.last_commits.items() if commits.get(where, 0) < offset}
        assert not went_back
        self.last_commits = commits
        records = await self.stored()
        assert all(offset <= sum(each[:2] == where for each in records) for where, offset in commits.items())
        assert not [each for each in records if each.offset < commits.get(each[:2], 0) and each.value not in handled]

    async def check_sends(self):
        records = await self.stored()
        places = {record.value: record[:3] for record in records}
        assert len(places) == len(records)
        for value, outcome in self.sends.items():
            assert isinstance(outcome, BaseException) or outcome[:3] == places.get(value), value

    async def run(self):
        await self.create_topic()
        await self.open_producer()
        following = asyncio.create_task(self.follow())
        await self.producer.send(self.topic, b"first")
        await until(lambda: self.followed)
        weights = {
            self.send: 10,
            self.join: 12,
            self.check_commits: 6,
            self.close_a_member: 2,
            self.close_producer: 1,
            self.create_topic_again: 2,
            self.move_leaders: 2,
            self.kill_a_node: 0.5,
        }
        try:
            for step in self.chance.choices(list(weights), list(weights.values()), k=STEPS):
                print(step.__name__)
                await step()
                await asyncio.sleep(self.chance.choice([0, 0.01, 0.03]))
            await self.finish_sending()
            await asyncio.gather(*(self.producer.send(self.topic, b"key %d" % n, key=b"%d" % n) for n in range(20)))
            values = {record.value for record in await self.stored()}
            await until(lambda: following.result() if following.done() else values <= self.followed)
        finally:
            following.cancel()
            for task, _ in self.members:
                task.cancel()
            await asyncio.gather(following, *(task for task, _ in self.members), return_exceptions=True)
            await self.producer.close()
        await self.check_sends()
        await self.check_commits()
        async with Consumer(self.address, self.topic, group=self.topic, **QUICK) as consumer:
            self.handled.update([record.value async for record in consumer.read(until="end")])
        assert values <= self.handled


@pytest.mark.parametrize("seed", seeds(2, 200))
async def test_each_record_is_handled_before_it_is_committed_and_each_send_is_stored_or_reported(cluster, seed):
    async with Admin(cluster.bootstrap_servers) as admin:
        await History(cluster, admin, seed).run()

"""Random histories of transactions on three nodes: two programs copy a topic, and a third makes payments.

They seek, skip, abort and raise. They are cancelled at any await, their clients are closed, answers are lost, producers
are fenced, and nodes are killed. Whatever happens, each input and each payment is in the committed output exactly once.

A second kind of history seeks anywhere, also back over committed records, and compares the consumer with a model.
"""

import asyncio
import contextlib
import random
from collections import Counter

import pytest
from support.clients.lost_commits import commits_lost
from support.seeds import seeds
from support.timing.cancelling import cancelled_at
from support.waiting import PROCESS_PATIENCE_S, until

from walrusmq.client import ClientError, Closed, Consumer, Fenced, OutcomeUnknown, Producer, TopicPartition, Unreadable
from walrusmq.client.producer import transaction_requests
from walrusmq.testing import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

ROUNDS = 4
PARTITIONS = 3
QUICK = {"enable_auto_commit": False, "heartbeat_interval_ms": 20, "rebalance_timeout_ms": 2000}


class Failed(Exception):
    """A failure in the program."""


class Fatal(BaseException):
    """As SystemExit, which would end the test's event loop."""


def is_unreadable(offset):
    return offset % 7 == 4


def may_be_skipped(offset):
    return offset % 7 == 1


def deserialize(value):
    if is_unreadable(int(value.split()[1])):
        raise Failed
    return value


@pytest.fixture(scope="module")
def cluster():
    timeouts = {f"group_consumer_{each}session_timeout_ms": 2000 for each in ("", "min_")}
    beats = {f"group_consumer_{each}heartbeat_interval_ms": 100 for each in ("", "min_")}
    with Cluster(nodes=3, group_min_session_timeout_ms=1000, **timeouts, **beats) as cluster:
        yield cluster


class History:
    def __init__(self, cluster, seed):
        self.cluster, self.address, self.chance = cluster, cluster.bootstrap_servers, random.Random(seed)
        self.source, self.sink, self.bank = (f"{name}-{seed}" for name in ("in", "out", "bank"))
        self.ids = [f"copier-{seed}-{number}" for number in range(2)]
        self.protocol = {"session_timeout_ms": 2000} if seed % 2 else {"group_protocol": "consumer"}
        self.producers, self.consumers = {}, {}
        self.filled = self.payments = 0
        self.pays_again = asyncio.Event()
        self.is_calm, self.has_kills = False, seed % 3 == 2

    def happens(self, probability):
        return not self.is_calm and self.chance.random() < probability

    async def attempt(self, work, most_awaits):
        """Do it, or be cancelled at one of its awaits. Returns what it has raised."""
        task = asyncio.create_task(cancelled_at(self.chance.randint(1, most_awaits) if self.happens(0.3) else 0, work))
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
            (outcome,) = await asyncio.gather(task, return_exceptions=True)
            work.close()
        if not isinstance(outcome, (type(None), Failed, Fatal, ClientError, asyncio.CancelledError)):
            raise outcome
        if outcome is not None:
            print(f"{work.__name__} has raised {outcome!r}")
        return outcome

    def seek_about(self, consumer, held):
        """Skip a record, give the last one back, or stay."""
        where = TopicPartition(*held[-1][:2])
        if where not in consumer.assignment() or consumer.position(where) != held[-1].offset + 1:
            return
        if may_be_skipped(offset := held[-1].offset + 1) and offset < self.filled:
            consumer.seek(where, offset + 1)
        else:
            consumer.seek(where, held.pop().offset if self.happens(0.5) else offset)

    def skip(self, consumer, error):
        if (where := TopicPartition(error.topic, error.partition)) in consumer.assignment():
            consumer.seek(where, error.offset + 1)

    async def gather(self, consumer, held, *, skips):
        for _ in range(self.chance.randint(1, 3)):
            try:
                found = await consumer.getmany(timeout_ms=10, max_records=self.chance.randint(1, 3))
            except Unreadable as error:
                if not skips:
                    raise
                self.skip(consumer, error)
                continue
            held += [record for records in found.values() for record in records]
            if found and self.happens(0.3):
                self.seek_about(consumer, held)

    async def copy_some(self, consumer, producer, held):
        await self.gather(consumer, held, skips=True)
        if held and self.happens(0.05):
            await producer.close()
        records, held[:] = held[:], []
        try:
            async with producer.transaction(consumer):
                if self.happens(0.5):
                    await self.gather(consumer, records, skips=self.happens(0.5))
                for record in records:
                    await (producer.send if self.happens(0.3) else producer.enqueue)(self.sink, record.value)
                if self.happens(0.15):
                    raise self.chance.choice([Failed, Fatal])
        except Unreadable as error:
            self.skip(consumer, error)

    async def copy_with(self, consumer, name):
        """A consumer outlives its producers."""
        held = []
        while True:
            async with Producer(self.address, transactional_id=name) as producer:
                self.producers[name], outcome = producer, None
                while not isinstance(outcome, (Fenced, Closed)):
                    outcome = await self.attempt(self.copy_some(consumer, producer, held), 15)
            consumer.assignment()  # raises if it is closed

    async def copy_until_closed(self, name):
        async def commit(_):
            if consumer._uses_transactions:
                await consumer.commit()

        how = {"value_deserializer": deserialize, "on_revoked": commit, **self.protocol, **QUICK}
        consumer = Consumer(self.address, self.source, group=self.source, **how)
        async with consumer:
            self.consumers[name] = consumer
            await self.copy_with(consumer, name)

    async def copy(self, name):
        while True:
            await self.attempt(self.copy_until_closed(name), 60)

    async def has_committed(self, producer):
        while True:
            try:
                await producer.commit_transaction()
            except OutcomeUnknown:
                continue
            except ClientError:
                return False
            return True

    async def pay(self):
        """After an unknown outcome, it asks the producer. Or it looks for the payment, and tries again without."""

        async def pay_once(payment):
            async with producer.transaction():
                await producer.send(self.bank, payment)

        async with Producer(self.address, transactional_id=self.bank) as producer:
            self.producers[self.bank] = producer
            while not self.is_calm:
                payment = b"%d" % self.payments
                while (outcome := await self.attempt(pay_once(payment), 6)) is not None:
                    if isinstance(outcome, OutcomeUnknown) and self.happens(0.7):
                        await asyncio.sleep(0.3)
                        if payment not in await self.values(self.bank):
                            self.pays_again.set()
                            continue
                    if await self.has_committed(producer):
                        break
                self.payments += 1
                await asyncio.sleep(0.02)

    async def values(self, topic):
        return [record.value for record in await asyncio.to_thread(self.cluster.records, topic)]

    async def fill(self, producer):
        for offset in range(self.filled, self.filled + 5):
            for partition in range(PARTITIONS):
                producer.send_nowait(self.source, f"{partition} {offset}", partition=partition)
        await producer.flush()
        self.filled += 5

    async def lose_commits(self):
        """For so long that the producers give up, and mostly until the payer has looked for its payment in vain."""
        after = self.chance.choice(["request", "request", "append"])
        loss = self.cluster.drop_connection("EndTxn", after=after, times=None)
        with loss, pytest.MonkeyPatch.context() as patch:
            for producer in self.producers.values():
                patch.setattr(producer._accumulator, "timeout_s", 0.1)
            self.pays_again.clear()
            await until(lambda: loss.used, PROCESS_PATIENCE_S)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.pays_again.wait(), 1.5 if after == "request" else 0.3)

    async def lose_an_answer(self):
        self.cluster.drop_connection(self.chance.choice(["Produce", "TxnOffsetCommit", "EndTxn"]), after="append")

    async def close_a_client(self):
        clients = [*self.consumers.values(), *(self.producers[each] for each in self.ids if each in self.producers)]
        if clients:
            await self.attempt(self.chance.choice(clients).close(), 10)

    async def disrupt(self):
        cluster, name = self.cluster, self.chance.choice(self.ids)
        faults = [
            lambda: cluster.roll_over(self.sink),
            lambda: cluster.fence_producer(name),
            lambda: cluster.time_out_transaction(name),
            lambda: cluster.expire_session(cluster.groups[self.source].members[0]),
        ]
        with contextlib.suppress(LookupError):  # there is no such transaction or member at the moment
            await asyncio.to_thread(self.chance.choice(faults))

    async def kill_a_node(self):
        broker = self.chance.choice(self.cluster.brokers)
        for step in (broker.kill, broker.restart, self.cluster.wait_for_copies):
            await asyncio.to_thread(step)

    async def run(self):
        for name in (self.source, self.sink, self.bank):
            await asyncio.to_thread(self.cluster.create_topic, name, partitions=PARTITIONS)
        steps = [self.lose_commits, self.lose_an_answer, self.close_a_client, self.disrupt] * ROUNDS
        steps += [self.kill_a_node] * self.has_kills
        self.chance.shuffle(steps)
        async with Producer(self.address) as filler, asyncio.TaskGroup() as tasks:
            copiers, paying = [tasks.create_task(self.copy(name)) for name in self.ids], tasks.create_task(self.pay())
            for step in steps:
                print(step.__name__)
                await self.fill(filler)
                await asyncio.sleep(0.1)
                await step()
            self.is_calm = True
            async with asyncio.timeout(2 * PROCESS_PATIENCE_S):
                await paying
                while await asyncio.to_thread(self.cluster.lag, self.source):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            for copier in copiers:
                copier.cancel()
        await self.check()

    async def check(self):
        """A last record follows the markers of all transactions."""
        async with Producer(self.address) as producer:
            for topic in (self.sink, self.bank):
                for partition in range(PARTITIONS):
                    await producer.send(topic, b"end", partition=partition)
                async with asyncio.timeout(PROCESS_PATIENCE_S):
                    while (await self.values(topic)).count(b"end") < PARTITIONS:  # noqa: ASYNC110
                        await asyncio.sleep(0.05)
        copied, paid = Counter(await self.values(self.sink)), Counter(await self.values(self.bank))
        wrong = {}
        for offset in range(self.filled):
            allowed = {0} if is_unreadable(offset) else {0, 1} if may_be_skipped(offset) else {1}
            values = [b"%d %d" % (partition, offset) for partition in range(PARTITIONS)]
            wrong |= {value: copied[value] for value in values if copied[value] not in allowed}
        assert not wrong, "inputs were lost or copied twice"
        assert paid == Counter([b"end"] * PARTITIONS + [b"%d" % number for number in range(self.payments)])


@pytest.mark.parametrize("seed", seeds(2, 100))
async def test_each_input_is_in_the_committed_output_exactly_once(cluster, seed, monkeypatch):
    if seed % 4 in (1, 2):
        monkeypatch.setattr(transaction_requests, "SECOND_LEVEL", 99)
    try:
        await History(cluster, seed).run()
    finally:
        cluster.reset()


class Replays:
    """Replays parts of a topic. It reads in strides, so it often ends at an offset committed before."""

    STRIDE = 2
    RECORDS = 6

    def __init__(self, address, consumer, where, chance):
        self.address, self.consumer, self.where, self.chance = address, consumer, where, chance
        self.producer = Producer(address, transactional_id=where.topic)
        self.position = 0
        """The model: the offset that the consumer must return next."""
        self.output = []

    def perhaps_seek(self):
        if self.position == self.RECORDS or self.chance.random() < 0.3:
            self.position = self.chance.choice(
                [*range(0, self.RECORDS, self.STRIDE), max(0, self.position - self.STRIDE)]
            )
            print("seek to", self.position)
            self.consumer.seek(self.where, self.position)

    async def copy_a_stride(self):
        offsets = [(await self.consumer.getone()).offset for _ in range(self.STRIDE)]
        assert offsets == list(range(self.position, self.position + self.STRIDE))
        self.position += self.STRIDE
        await self.producer.send(f"{self.where.topic}-out", str(offsets))
        return [str(offsets).encode()]

    async def transact(self, ending):
        """A seek before the transaction stays, and one inside it is undone by an abort."""
        self.perhaps_seek()
        start = self.position
        await self.producer.begin_transaction(self.consumer)
        self.perhaps_seek()
        copied = await self.copy_a_stride()
        print(ending, "at", self.position)
        if ending == "commit":
            await self.producer.commit_transaction()
        elif ending == "abort":
            await self.producer.abort_transaction()
        else:
            await self.lose_the_commit(is_executed=ending == "lost answer")
        if ending in ("commit", "lost answer"):
            self.output += copied
        else:
            self.position = start

    async def lose_the_commit(self, *, is_executed):
        """Only the consumer can find out the outcome, because a successor fences the producer."""
        older, self.producer = self.producer, Producer(self.address, transactional_id=self.where.topic)
        with commits_lost(are_executed=is_executed) as lost:
            committing = asyncio.create_task(older.commit_transaction())
            await until(lambda: lost)
            await self.producer.start()
        with pytest.raises(OutcomeUnknown):
            await committing
        await older.close()
        await until(lambda: not self.consumer._position(self.where).holds)


@pytest.mark.parametrize("seed", seeds(1, 50))
async def test_after_any_seeks_an_abort_goes_back_only_to_where_its_transaction_began(bootstrap, topic, seed):
    chance = random.Random(seed)
    async with Producer(bootstrap) as filler:
        for _ in range(Replays.RECORDS):
            await filler.send(topic, b"input", partition=0)
    async with Consumer(bootstrap, topic, group=topic, enable_auto_commit=False) as consumer:
        history = Replays(bootstrap, consumer, TopicPartition(topic, 0), chance)
        await history.producer.start()
        try:
            for ending in chance.choices(["commit", "abort", "lost answer", "lost request"], [3, 3, 1, 1], k=50):
                await history.transact(ending)
        finally:
            await history.producer.close()
    async with Consumer(bootstrap, f"{topic}-out") as reader, asyncio.timeout(PROCESS_PATIENCE_S):
        assert [(await reader.getone()).value for _ in history.output] == history.output

"""Replicas of a service share a retry topic, while they start, stop and disagree about the time.

All runs in virtual time, against a real node.
"""

import asyncio
from collections import Counter, defaultdict
from contextvars import ContextVar
from random import Random

import pytest
from support.clients.own import read_records
from support.nodes.embedded import running_node
from support.seeds import seeds

from walrusmq import Admin, Consumer, Producer
from walrusmq.client.consumer.dead_letters import LAST_WAIT_S
from walrusmq.client.dead_letter_headers import GIVEN_UP, MAX_ROUNDS, origins_of
from walrusmq.runtime.timing import clocks

RECORDS = 40
FAILING_ROUNDS = [0, 1, 1, 1, 2, 5, 9]
BAD_RECORDS = 3
WAITS_S = [0, 0, 0, 0.5, 1, 2, 4, 8] + [10] * 11
SLACK_S = 10
"""For a rebalance, and for the handlers and the retries of the copies ahead."""

AHEAD_S = ContextVar("how far this replica's clock is ahead", default=0)


class Service:
    """One seed. Each record's value is its number."""

    def __init__(self, seed, servers, virtual_time):
        self.chance = chance = Random(seed)
        self.servers, self.time = servers, virtual_time
        self.skews_s = [[0], [0, 7, 300, -300]][seed % 2]
        self.protocol = chance.choice(["classic", "consumer"])
        self.rules = {
            "concurrency": chance.choice([1, 8, 8]),
            "order": chance.choice(["key", "key", "none"]),
            "retries": chance.choice([0, 2]),
        }

        self.failing_rounds = [MAX_ROUNDS] * BAD_RECORDS + chance.choices(FAILING_ROUNDS, k=RECORDS - BAD_RECORDS)
        self.replicas = []
        self.deploys_s = []
        self.successes = Counter()
        self.attempts_s = defaultdict(list)
        """When the attempts began, by number and round."""

    async def handle(self, record):
        number, round_ = int(record.value), len(origins_of(record))
        self.attempts_s[number, round_].append(self.time.elapsed_s)
        await asyncio.sleep(self.chance.choice([0, 0.01, 0.05, 0.3 if self.rules["concurrency"] > 1 else 0]))
        if round_ < self.failing_rounds[number]:
            raise LookupError("no such customer")
        self.successes[number] += 1

    async def serve(self, consumer):
        AHEAD_S.set(self.chance.choice(self.skews_s))
        async with consumer:
            await consumer.process(self.handle, dead_letter="retry", **self.rules)

    def start_replica(self):
        consumer = Consumer(self.servers, "orders", "retry", group="g", group_protocol=self.protocol)
        self.replicas.append((consumer, asyncio.create_task(self.serve(consumer))))

    async def stop_replica(self):
        consumer, serving = self.replicas.pop(self.chance.randrange(len(self.replicas)))
        consumer.stop_processing()
        await serving

    async def deploy(self):
        self.deploys_s.append(self.time.elapsed_s)
        if len(self.replicas) > 1 or self.chance.random() < 0.5:
            await self.stop_replica()
        if not self.replicas or self.chance.random() < 0.5:
            self.start_replica()

    async def play(self, producer):
        self.start_replica()
        for number in range(RECORDS):
            await producer.send("orders", b"%d" % number, key=b"%d" % self.chance.randrange(6))
            if self.chance.random() < 0.25:
                await asyncio.sleep(self.chance.choice([0.02, 0.1, 0.4, 3, 9]))
                await self.deploy()

        async with asyncio.timeout(MAX_ROUNDS * (2 * LAST_WAIT_S + SLACK_S)):
            while not self.is_done():  # noqa: ASYNC110
                await asyncio.sleep(1)

        await asyncio.sleep(SLACK_S)
        while self.replicas:
            await self.stop_replica()

    def is_done(self):
        last_rounds = [min(rounds, MAX_ROUNDS - 1) for rounds in self.failing_rounds]
        return all(key in self.attempts_s for key in enumerate(last_rounds))

    def check_waits(self):
        for (number, round_), (began_s, *_) in self.attempts_s.items():
            if not round_:
                continue

            sent_s = self.attempts_s[number, round_ - 1][-1]
            if self.skews_s == [0]:
                assert WAITS_S[round_ - 1] - 0.01 <= began_s - sent_s <= LAST_WAIT_S + SLACK_S
            else:  # a partition's new reader can't know how long a copy from the future has waited already
                deploys = sum(sent_s < at_s < began_s for at_s in self.deploys_s)
                assert began_s - sent_s <= LAST_WAIT_S * (2 + deploys) + SLACK_S, "waits add up"


@pytest.mark.medium
@pytest.mark.parametrize("seed", seeds(4, 200, 110))
async def test_each_record_has_one_chain_of_copies_and_no_finished_work_is_repeated(
    virtual_time, tmp_path, monkeypatch, seed
):
    wall_s = clocks.wall_s
    monkeypatch.setattr(clocks, "wall_s", lambda: wall_s() + AHEAD_S.get())

    settings = {"fsync": "never", "offsets_topic_num_partitions": 1, "group_initial_rebalance_delay_ms": 0}
    async with running_node(tmp_path, **settings) as node:
        servers = node.bootstrap_servers
        async with Admin(servers) as admin, Producer(servers) as producer:
            for topic in "orders", "retry":
                await admin.create_topic(topic, partitions=2)
            service = Service(seed, servers, virtual_time)
            await service.play(producer)

        copies = await read_records(servers, "retry")

    assert service.successes == Counter(range(BAD_RECORDS, RECORDS))
    assert Counter(int(copy.value) for copy in copies) == +Counter(dict(enumerate(service.failing_rounds)))
    assert sorted(int(copy.value) for copy in copies if copy.header(GIVEN_UP)) == list(range(BAD_RECORDS))
    service.check_waits()

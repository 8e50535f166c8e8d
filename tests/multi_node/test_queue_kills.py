"""Twenty worker processes share one partition on three nodes, while workers and nodes are killed at random."""

import asyncio
import contextlib
import itertools
import multiprocessing
import random
import time
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from support.clients.queue_workers import (
    CONFIRMED,
    GROUP,
    LOCK_S,
    NOT_HELD,
    TOPIC,
    Delivery,
    faults_in,
    read_notes,
    run_worker,
)
from support.processes.clusters import ClusterOfProcesses, cluster

from walrusmq.client import Admin, ClientError, Consumer, Producer

WORKERS = 20
JOBS = {"fine": 80, "flaky": 10, "invalid": 6, "poison": 3, "forgotten": 1}
VICTIMS = ["leader", "coordinator", "two", "any"]
"""The first rounds kill these in turn. Later rounds choose among them."""
DEAD_LETTERS = "dlq.jobs"
PATIENCE_S = 150
SETTINGS = {"group.share.min.record.lock.duration.ms": 1000, "max.segment.entries": 200, "monitor.check.ms": 200}
CONFIGS = {
    "share.record.lock.duration.ms": str(int(LOCK_S * 1000)),
    "errors.deadletterqueue.topic.name": DEAD_LETTERS,
    "errors.deadletterqueue.copy.record.enable": "true",
}


class Run:
    """The faults of one seed."""

    def __init__(self, nodes: ClusterOfProcesses, seed: int) -> None:
        self.nodes, self.chance = nodes, random.Random(seed)
        self.offsets: list[int] = []
        self.kills: Counter[str] = Counter()
        self.workers: list[Any] = []
        self._numbers = itertools.count()

    def add_worker(self) -> None:
        notes = self.nodes.folder / f"worker{next(self._numbers)}.notes"
        arguments = self.nodes.bootstrap, notes, self.chance.getrandbits(32)
        self.workers.append(multiprocessing.get_context("forkserver").Process(target=run_worker, args=arguments))
        self.workers[-1].start()

    def kill_worker(self, index: int) -> None:
        worker = self.workers.pop(index)
        assert worker.is_alive(), f"a worker has failed: see the logs in {self.nodes.folder}"
        worker.kill()
        worker.join()

    async def send(self, producer: Producer, count: int) -> None:
        values = self.chance.choices(list(JOBS), list(JOBS.values()), k=count)
        sent = [await producer.enqueue(TOPIC, value) for value in values]
        self.offsets += [(await each).offset for each in sent]

    async def kill_workers(self, producer: Producer) -> None:
        for _ in range(3):
            await self.send(producer, 40)
            await asyncio.sleep(self.chance.uniform(0, 0.4))
            self.kill_worker(self.chance.randrange(WORKERS))
            self.add_worker()
            self.kills["worker"] += 1

    async def kill_nodes(self, admin: Admin, producer: Producer, whom: str) -> None:
        victims = {
            "leader": [(await admin.describe_topics(TOPIC))[0].partitions[0].leader],
            "coordinator": [(await admin.describe_group(GROUP)).coordinator],
            "any": self.chance.sample(sorted(self.nodes.nodes), 1),
            "two": self.chance.sample(sorted(self.nodes.nodes), 2),
        }[whom]
        await self.send(producer, 80)
        await asyncio.sleep(self.chance.uniform(0, 0.3))
        nodes = [self.nodes.nodes[each] for each in victims if each > 0]
        for node in nodes:
            node.kill()
            self.kills["node"] += 1
        await asyncio.sleep(self.chance.uniform(0, 2))
        for node in nodes:
            node.launch()
        for node in nodes:
            await asyncio.to_thread(node.wait_ready)

    async def drained(self, admin: Admin) -> None:
        deadline, positions = time.monotonic() + PATIENCE_S, None
        while time.monotonic() < deadline:
            with contextlib.suppress(ClientError):  # a node has only just come back
                positions = list((await admin.share_group_offsets(GROUP)).values())
                if [each.start_offset for each in positions] == [max(self.offsets) + 1]:
                    return
            await asyncio.sleep(0.1)
        raise AssertionError(f"the queue is stuck at {positions}, of {len(self.offsets)} records")


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("seed", "rounds"),
    [
        (0, 1),
        pytest.param(0, len(VICTIMS), marks=pytest.mark.alone),
        *(pytest.param(seed, 12, marks=pytest.mark.repetition) for seed in range(1, 9)),
    ],
)
async def test_each_record_is_finished_and_held_by_one_worker_at_a_time(seed: int, rounds: int, tmp_path: Path) -> None:
    with cluster(tmp_path, 3, settings=SETTINGS) as nodes:
        run, patient = Run(nodes, seed), {"request_timeout_ms": 60_000}
        async with Admin(nodes.bootstrap, **patient) as admin, Producer(nodes.bootstrap) as producer:
            await admin.create_topic(TOPIC, partitions=1, replication_factor=3)
            takes_them = {"errors.deadletterqueue.group.enable": "true"}
            await admin.create_topic(DEAD_LETTERS, partitions=1, replication_factor=3, configs=takes_them)
            await admin.alter_group_configs(GROUP, CONFIGS)
            await admin.reset_share_group(GROUP, "earliest", TOPIC)
            try:
                for _ in range(WORKERS):
                    run.add_worker()
                async with asyncio.timeout(PATIENCE_S):
                    while len((await admin.describe_group(GROUP)).members) < WORKERS:  # noqa: ASYNC110
                        await asyncio.sleep(0.1)
                for whom in [*VICTIMS, *run.chance.choices(VICTIMS, k=rounds)][:rounds]:
                    await run.kill_workers(producer)
                    await run.kill_nodes(admin, producer, whom)
                await run.drained(admin)
                while run.workers:
                    run.kill_worker(0)
            finally:
                for worker in run.workers:
                    worker.kill()
        async with Consumer(nodes.bootstrap, DEAD_LETTERS, **patient) as consumer:
            dead = {int(each.header("__dlq.errors.offset")) async for each in consumer.read(until="end")}
    deliveries = read_notes(tmp_path, is_strict=rounds > 1)
    outcomes = Counter(each.outcome for each in deliveries)
    print(f"seed {seed}: {len(run.offsets)} records, {len(dead)} dead, {dict(outcomes)}, kills {dict(run.kills)}")
    assert faults_in(deliveries, run.offsets, dead) == []
    assert dead
    assert not [node_id for node_id, node in nodes.nodes.items() if "Traceback" in node.log_text()]
    assert len({each.worker for each in deliveries}) > 1


def accepted(worker: str, asked: float, sent: float, **others: Any) -> Delivery:
    facts = {"answer": "accept", "outcome": CONFIRMED, "is_timely": True} | others
    return Delivery(worker, 0, asked, asked + 0.1, held_until=sent, heard=sent + 0.1, **facts)


@pytest.mark.parametrize(
    ("history", "dead", "fault"),
    [
        (
            [accepted("a", 0, 1, answer="release"), accepted("b", 0.5, 2, outcome="unknown", is_timely=False)],
            [],
            "held",
        ),
        ([accepted("a", 0, 1, outcome=NOT_HELD), accepted("b", 0.5, 0.7)], [], "held by two"),
        ([accepted("a", 0, 1), Delivery("b", 0, 5, 5.1)], [], "came back"),
        ([accepted("a", 0, 1, answer="reject")], [], "lost"),
        ([accepted("a", 0, 1, outcome=NOT_HELD)], [], "lost"),
        ([accepted("a", 0, 1)], [0], "accepted, and dead too"),
        ([accepted("a", 0, 1)], [7], "never sent"),
    ],
)
def test_the_checker_finds_a_planted_mistake(history: list[Delivery], dead: list[int], fault: str) -> None:
    assert [each[: len(fault)] for each in faults_in(history, [0], dead)] == [fault]

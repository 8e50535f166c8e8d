"""Replicas of a service meet bad records, outages, deployments, crashes and redrives.

Each record ends as handled, or as exactly one dead letter. Only two things may repeat one: a crash, and a handover of a
consumer group's partition while an earlier record there is unfinished, since a commit can't pass that record.
"""

import asyncio
import contextlib
import inspect
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from support.seeds import seeds
from support.waiting import PATIENCE_S, eventually

from walrusmq import Consumer, ShareConsumer, blocking
from walrusmq.cli import main

RECORDS = 60
PARTITIONS = 3
RETRIES = 2
KINDS = {
    "Consumer": Consumer,
    "ShareConsumer": ShareConsumer,
    "blocking.Consumer": blocking.Consumer,
    "blocking.ShareConsumer": blocking.ShareConsumer,
}
QUICK_GROUPS = {
    "group_initial_rebalance_delay_ms": 0,
    "group_share_heartbeat_interval_ms": 100,
    "group_share_min_heartbeat_interval_ms": 100,
}


class Crash(BaseException):
    """Ends a replica in the middle of a handler."""


class Replica:
    """One consumer, in a thread of its own."""

    def __init__(self, service, pool):
        self._service = service
        self._is_open = threading.Event()
        self.ended = pool.submit(self._run)
        assert self._is_open.wait(PATIENCE_S)

    def _run(self):
        service = self._service
        options = {} if service.is_queue else {"heartbeat_interval_ms": 50, "auto_commit_interval_ms": 50}
        options |= {} if service.is_queue else {"group_protocol": service.protocol}
        consumer = service.kind(service.address, "orders", group="billing", **options)
        with contextlib.suppress(Crash):
            if inspect.iscoroutinefunction(consumer.process):
                asyncio.run(self._serve(consumer))
                return

            with consumer:
                self._stop = consumer.stop_processing
                self._is_open.set()
                consumer.process(service.handle_in_thread, **service.rules)

    async def _serve(self, consumer):
        loop = asyncio.get_running_loop()
        async with consumer:
            self._stop = lambda: loop.call_soon_threadsafe(consumer.stop_processing)
            self._is_open.set()
            await consumer.process(self._service.handle, **self._service.rules)

    def stop(self):
        with contextlib.suppress(RuntimeError):  # it has crashed, and its loop is closed
            self._stop()
        self.ended.result(PATIENCE_S)


class Service:
    """One seed. A record's value is its order's number, and its *place* is its partition and offset."""

    def __init__(self, kind, seed, walrus, pool):
        self.chance = chance = Random(seed)
        self.kind, self.walrus, self.pool = KINDS[kind], walrus, pool
        self.address = walrus.bootstrap_servers
        self.is_queue = "Share" in kind
        self.protocol = chance.choice(["classic", "consumer"])
        self.rules = {
            "concurrency": [1, 4][seed % 2],
            "retries": RETRIES,
            "retry_delay_ms": 5,
            "outage_errors": ConnectionError,
            "dead_letter": "dlq",
        }
        self.may_crash = seed % 3 == 2

        self.bad = set(chance.sample(range(RECORDS), 8))
        self.flaky = {number: chance.choice([0, 0, 0, 1, RETRIES]) for number in range(RECORDS)}
        self.is_down = self.is_crash_due = self.has_crashed = False
        self.replicas = []

        self.lock = threading.Lock()
        self.failures = Counter()
        self.successes = Counter()
        self.may_repeat = set()
        """The places that have had an attempt while an earlier one of their partition was unfinished."""

    async def handle(self, record):
        await asyncio.sleep(0.001 * (record.offset % 4))
        self.attempt(record)

    def handle_in_thread(self, record):
        time.sleep(0.001 * (record.offset % 4))
        self.attempt(record)

    def attempt(self, record):
        number, place = int(record.value), (record.partition, record.offset)
        with self.lock:
            earlier = [(record.partition, offset) for offset in range(record.offset)]
            if not self.is_queue and self.rules["concurrency"] > 1 and not all(map(self.has_ended, earlier)):
                self.may_repeat.add(place)

            if self.is_crash_due:
                self.is_crash_due, self.has_crashed = False, True
                raise Crash
            if self.is_down:
                raise ConnectionError
            if number in self.bad or self.failures[place] < self.flaky[number]:
                self.failures[place] += 1
                raise LookupError(number)
            self.successes[place] += 1

    def has_ended(self, place):
        """A dead letter may still be on its way, so only a success is sure."""
        return place in self.successes and place not in self.may_repeat

    def deploy(self):
        if len(self.replicas) > 1 or (self.replicas and self.chance.random() < 0.5):
            self.replicas.pop(self.chance.randrange(len(self.replicas))).stop()
        if not self.replicas or self.chance.random() < 0.5:
            self.replicas.append(Replica(self, self.pool))

    def redrive(self):
        if self.letters():
            assert main(["redrive", "dlq", "--yes", "-b", self.address]) == 0

    def letters(self):
        return self.walrus.records("dlq")

    def toggle_outage(self):
        self.is_down = not self.is_down

    def crash(self):
        self.is_crash_due = self.may_crash

    def play(self):
        self.deploy()
        for number in range(RECORDS):
            self.walrus.send("orders", b"%d" % number, key=b"%d" % (number % 7), headers={"order": str(number)})
            if self.chance.random() < 0.3:
                self.chance.choice([self.deploy, self.deploy, self.toggle_outage, self.redrive, self.crash])()

        self.is_down = self.is_crash_due = False
        self.settle()
        self.check_places()

        self.bad = set()
        self.redrive()
        self.settle()
        self.check_places()
        self.check_orders()

    def settle(self):
        """Let a fresh replica finish everything."""
        self.stop_all()
        self.deploy()
        eventually(lambda: self.find_outcomes().keys() >= self.find_records().keys())
        if not self.is_queue and (self.may_repeat or self.has_crashed):
            eventually(lambda: self.walrus.lag("billing") == 0)
        self.stop_all()
        assert self.walrus.lag("billing") == 0

    def stop_all(self):
        while self.replicas:
            self.replicas.pop().stop()

    def find_records(self):
        return {(record.partition, record.offset): record for record in self.walrus.records("orders")}

    def find_outcomes(self):
        with self.lock:
            successes = self.successes.copy()
        return successes + Counter(map(place_of, self.letters()))

    def check_places(self):
        records = self.find_records()
        repeated = {place for place, count in self.find_outcomes().items() if count > 1}
        assert self.has_crashed or repeated <= self.may_repeat

        for letter in self.letters():
            place = place_of(letter)
            assert self.failures[place] > RETRIES, "an outage, a stop or a crash has used up a retry"
            assert (letter.key, letter.value, letter.headers[:1]) == records[place][4:]
            assert letter.header("dead-letter-group") == b"billing"

    def check_orders(self):
        records = self.find_records()
        handled = Counter(int(records[place].value) for place in self.successes)
        assert sorted(handled) == list(range(RECORDS))
        assert len(records) == RECORDS + len(self.letters())
        with blocking.Admin(self.address) as admin:
            assert admin.list_topics() == ["dlq", "orders"]


def place_of(letter):
    return int(letter.header("dead-letter-partition")), int(letter.header("dead-letter-offset"))


@pytest.mark.medium
@pytest.mark.traceback
@pytest.mark.walrus(**QUICK_GROUPS)
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", seeds(1, 60))
def test_each_record_ends_as_handled_or_as_one_dead_letter(walrus, kind, seed):
    walrus.create_topic("orders", partitions=PARTITIONS)
    walrus.create_topic("dlq")
    with ThreadPoolExecutor(4) as pool:
        service = Service(kind, seed, walrus, pool)
        try:
            service.play()
        finally:
            service.stop_all()

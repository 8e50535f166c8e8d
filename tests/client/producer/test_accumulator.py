"""A producer's batches keep the order of their records."""

import random
from collections import defaultdict
from typing import NamedTuple

import pytest
from support.seeds import seeds

from walrusmq.client import BrokerError, Delivery, RecordMetadata, TransactionAborted
from walrusmq.client.encoding import FIELDS, NO_HEADERS, one_by_one, pack_headers, size_of
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.client.partitioner import partition_for
from walrusmq.client.producer.accumulator import Accumulator
from walrusmq.client.producer.batch import ProducerIdentity
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.compression import Codec

BATCH_BYTES = 300
TIMEOUT_S = 30


@pytest.mark.parametrize(("key", "partition"), [(b"key", None), (None, 0)])
def test_a_small_record_does_not_overtake_one_that_began_a_new_batch(key: bytes | None, partition: int | None) -> None:
    accumulator = Accumulator(100, 1.0, lambda: 0.0, is_idempotent=True)
    accumulator.add("t", None, (0, None, b"first", NO_HEADERS), 30)
    accumulator.place("t", b"id", 1)
    accumulator.add("t", partition, (0, key, b"second", NO_HEADERS), 80)
    accumulator.add("t", None, (0, None, b"third", NO_HEADERS), 30)
    (queue,) = accumulator.ready
    assert [value for batch in queue.batches for value in batch.records[2::FIELDS]] == [b"first", b"second", b"third"]


@pytest.mark.parametrize("partitions", [1, 3])
def test_the_shortcut_for_keyed_records_fills_the_same_batches(chance, partitions: int) -> None:
    usual, short = both = [Accumulator(400, 1.0, lambda: 0.0, is_idempotent=True) for _ in range(2)]
    places: dict[Accumulator, list] = {usual: [], short: []}
    for number in range(500):
        key, value = chance.randbytes(chance.randrange(3)), bytes(chance.randrange(100))
        record = number, key, value, chance.choice([NO_HEADERS, pack_headers((("id", key),))])
        places[usual].append(usual.add("t", None, record, size_of(record)))
        places[short].append(short.add_keyed("t", *record))
        for each in both:
            if number == 5:
                each.place("t", b"id", partitions)
            elif number % 20 == 0 and each.ready:
                each.put_back(each.pop_batch(next(iter(each.ready))))
    assert short.size_bytes == usual.size_bytes
    for one, other in zip(places[usual], places[short], strict=True):
        assert (one.done(), one.index, one.batch.records) == (other.done(), other.index, other.batch.records)
        assert (one.batch.queue.partition, one.batch.size_bytes) == (
            other.batch.queue.partition,
            other.batch.size_bytes,
        )


class Sent(NamedTuple):
    topic: str
    partition: int | None
    record: tuple
    at_s: float
    delivery: Delivery


class History:
    """Plays a user and a sender at random. A record's timestamp is its number."""

    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.now_s = 0.0
        self.accumulator = Accumulator(BATCH_BYTES, TIMEOUT_S, lambda: self.now_s, is_idempotent=True)
        self.reported = []
        self.accumulator.attach(lambda _: None, lambda _: True, self.reported.append)

        self.counts = {"a": 1, "b": 3}
        self.sent = []
        self.in_flight = []
        self.logs = defaultdict(list)
        self.errors = {}

    def add(self):
        chance = self.chance
        topic = chance.choice("ab")
        partition = chance.choice([None, None, None, 0, 0, 2])
        record = len(self.sent), chance.choice([None, b"k", b"key"]), bytes(chance.choice([0, 50, 400])), NO_HEADERS
        if partition is None and record[1] is not None:
            delivery = self.accumulator.add_keyed(topic, *record)
        else:
            delivery = self.accumulator.add(topic, partition, record, size_of(record))
        self.sent.append(Sent(topic, partition, record, self.now_s, delivery))

    def look_up(self):
        for topic, batch in list(self.accumulator.unplaced.items()):
            if self.chance.random() < 0.1:
                self.accumulator.fail_unplaced(topic, self._refusal_of(numbers_in(batch)))
                continue

            missing = [
                number for number in numbers_in(batch) if (self.sent[number].partition or 0) >= self.counts[topic]
            ]
            self.errors |= dict.fromkeys(missing, f"{topic} has no partition 2, only 1 in all")
            assert self.accumulator.place(topic, b"id", self.counts[topic])

    def send(self):
        if ready := list(self.accumulator.ready):
            batch = self.accumulator.pop_batch(self.chance.choice(ready))
            assert batch.count == 1 or batch.size_bytes <= BATCH_BYTES
            assert batch.deadline <= self.sent[numbers_in(batch)[0]].at_s + TIMEOUT_S
            batch.encode(Codec.NONE)
            self.in_flight.append(batch)

    def respond(self):
        if not self.in_flight:
            return

        batch = self.in_flight.pop(self.chance.randrange(len(self.in_flight)))
        numbers = numbers_in(batch)
        log = self.logs[batch.queue.topic, batch.queue.partition]
        match self.chance.randrange(6):
            case 0:
                self.accumulator.put_back(batch)
            case 1:
                self.accumulator.fail(batch, self._refusal_of(numbers))
            case 2:
                named = self.chance.sample(range(batch.count), min(batch.count, self.chance.randrange(3)))
                self.accumulator.split(batch, {index: self._refusal_of([numbers[index]]) for index in named})
            case _:
                self.accumulator.succeed(batch, len(log), -1)
                log += numbers
                assert batch.queue.sequence == batch.queue.end_offset == len(log)

    def _refusal_of(self, numbers):
        error = BrokerError(ErrorCode.INVALID_RECORD, str(numbers))
        self.errors |= dict.fromkeys(numbers, str(error))
        return error

    def check_pending(self):
        accumulator = self.accumulator
        ended = {*self.errors, *(number for log in self.logs.values() for number in log)}
        pending = [each for number, each in enumerate(self.sent) if number not in ended]

        assert [each for each in self.sent if not each.delivery.done()] == pending
        assert (accumulator.count, accumulator.losses.count) == (len(pending), len(self.errors))
        assert accumulator.size_bytes == sum(size_of(each.record) for each in pending)
        assert accumulator.holds_records_from(pending[0].at_s if pending else self.now_s) == bool(pending)

        batches = {each.delivery.batch for each in pending}
        assert batches == {batch for topic in accumulator.topics.values() for batch in topic.batches()}
        queues = {batch.queue for batch in batches if batch.queue.partition >= 0}
        assert set(accumulator.ready) == queues - {batch.queue for batch in self.in_flight}


def numbers_in(batch):
    return [record[0] for record in one_by_one(batch.records)]


@pytest.mark.parametrize("seed", seeds(8, 300))
def test_each_record_is_stored_once_in_its_place_and_order_or_fails_with_its_error(seed, caplog):
    history = History(seed)
    steps = [history.add] * 8 + [history.look_up, history.send, history.send, history.respond, history.respond]
    for _ in range(200):
        history.now_s += 0.25
        history.chance.choice(steps)()
        history.check_pending()
        history.accumulator.allow(history.chance.choice([0, 1000]))

    history.errors |= {number: "closed" for number, each in enumerate(history.sent) if not each.delivery.done()}
    history.accumulator.fail_all(ValueError("closed"))
    history.in_flight.clear()
    history.check_pending()

    assert history.accumulator.losses.first_error() is not None
    assert sum(int(message.split()[0]) for message in caplog.messages) == len(history.errors)
    assert len(history.reported) == len(caplog.messages)

    for (topic, partition), log in history.logs.items():
        assert log == sorted(set(log))
        for offset, number in enumerate(log):
            sent = history.sent[number]
            _, key, *_ = sent.record
            assert sent.delivery.result() == RecordMetadata(sent.topic, partition, offset, number)
            if sent.partition is not None or key is not None:
                by_key = partition_for(key or b"", history.counts[topic])
                assert partition == (by_key if sent.partition is None else sent.partition)

    for _ in range(2):
        assert {number: str(history.sent[number].delivery.exception()) for number in history.errors} == history.errors
    assert (history.accumulator.losses.count, history.accumulator.pop_unreported()) == (0, None)


class Bench:
    """An accumulator that knows the partitions of ``t``, and what it has told its sender."""

    def __init__(self, partitions, topic_id=b"id"):
        self.now_s = 0
        self.wakes = []
        self.unavailable = set()
        self.accumulator = Accumulator(BATCH_BYTES, TIMEOUT_S, lambda: self.now_s, is_idempotent=True)
        self.accumulator.attach(self.wakes.append, lambda queue: queue.partition not in self.unavailable, repr)

        self.add(0)
        self.accumulator.place("t", topic_id, partitions)
        self.queues = self.accumulator.topics["t"].partitions
        self.accumulator.succeed(self.accumulator.pop_batch(self.queues[0]), 0, -1)
        self.wakes.clear()

    def add(self, partition=None, size_bytes=100, topic="t"):
        return self.accumulator.add(topic, partition, (0, None, b"", NO_HEADERS), size_bytes)


@pytest.mark.parametrize(("partition", "after_full"), [(0, [True]), (None, [True, True])])
def test_a_new_batch_may_linger_unless_another_is_full_or_its_partition_is_unknown(partition, after_full):
    bench = Bench(1)
    first, *same, later = (bench.add(partition) for _ in range(4))
    assert [each.batch for each in same] == [first.batch] * 2 != [later.batch] * 2
    assert bench.wakes == [False, *after_full]

    bench.wakes.clear()
    bench.accumulator.seal(later.batch)
    assert bench.add(partition).batch is not later.batch
    bench.add(topic="new")
    bench.add(topic="new")
    assert bench.wakes == [True, True]


@pytest.mark.parametrize(
    ("stalled", "busy", "unavailable", "expected"),
    [
        ([], [], [], {0, 1, 2}),
        ([], [0], [], {1, 2}),
        ([], [0, 0, 1], [2], {1}),
        ([0], [1, 1], [2], {1}),
        ([0, 1], [], [2], {0, 1}),
        ([0], [], [0, 1, 2], {1, 2}),
    ],
)
@pytest.mark.parametrize("is_in_flight", [False, True])
def test_keyless_records_prefer_available_then_moving_then_idle_partitions(
    monkeypatch, chance, stalled, busy, unavailable, expected, is_in_flight
):
    monkeypatch.setattr(random, "sample", chance.sample)
    chosen = set()
    for _ in range(30):
        bench = Bench(3)
        for partitions in (stalled, busy):
            bench.now_s += 1
            for partition in partitions:
                bench.add(partition, BATCH_BYTES)

        for queue in list(bench.accumulator.ready) * is_in_flight:
            bench.accumulator.pop_batch(queue)
        bench.unavailable = unavailable
        chosen.add(bench.add().batch.queue.partition)

    assert chosen == expected


def test_only_a_record_for_a_moving_partition_is_held_up_by_a_stalled_one():
    bench = Bench(2)
    keys = {partition_for(key, 2): key for key in (b"a", b"b", b"c", b"d", b"e")}
    records = [("new", None, None), ("t", 0, keys[1]), ("t", 1, keys[0]), ("t", 2, None)]
    records += [("t", None, keys[0]), ("t", None, keys[1]), ("t", None, None)]

    def held_up():
        return [bench.accumulator.is_held_up_by_others(*record) for record in records]

    bench.add(0)
    bench.now_s = 0.99
    assert held_up() == [False] * 7

    bench.now_s = 1
    assert held_up() == [True, False, True, False, False, True, True]

    bench.add(2)
    assert held_up() == [True] + [False] * 6


@pytest.mark.parametrize(
    ("old_id", "new_id", "count", "is_new"),
    [
        (b"id", b"id", 1, False),
        (b"id", b"new", 2, True),
        (NO_TOPIC_ID, NO_TOPIC_ID, 2, False),
        (NO_TOPIC_ID, NO_TOPIC_ID, 1, True),
    ],
)
@pytest.mark.parametrize(
    ("attempt", "may_be_in_new_topic"), [(None, False), ("refused", False), ("moved", True), ("unanswered", True)]
)
def test_only_a_new_topic_restarts_the_sequences_and_no_batch_that_it_may_have_is_changed(
    old_id, new_id, count, is_new, attempt, may_be_in_new_topic
):
    bench = Bench(2, old_id)
    accumulator = bench.accumulator
    queue = bench.queues[0]
    queue.identity = accumulator.identity = ProducerIdentity(7, 0)
    first, second = (bench.add(0, BATCH_BYTES) for _ in range(2))

    batch = accumulator.pop_batch(queue)
    assert accumulator.place("t", new_id, count) != is_new
    if attempt is not None:
        batch.packed = bytearray(b"sent")
        batch.may_be_stored = attempt == "unanswered"
        batch.problem = BrokerError(ErrorCode.NOT_LEADER_OR_FOLLOWER if attempt == "moved" else 3, "t")

    accumulator.put_back(batch)
    assert accumulator.place("t", new_id, count)
    is_kept = not is_new or may_be_in_new_topic
    assert (first.done(), second.done(), accumulator.count, list(accumulator.ready)) == (False, False, 2, [queue])
    assert [first.batch is batch, queue.identity is not None, accumulator.identity is not None] == [is_kept] * 3
    assert (queue.topic_id, queue.end_offset, len(bench.queues)) == ((new_id, 0, count) if is_new else (old_id, 1, 2))


@pytest.mark.parametrize(("is_retried", "may_be_stored"), [(False, False), (True, False), (False, True)])
@pytest.mark.parametrize("is_latest", [False, True])
def test_a_failed_batch_that_a_broker_may_have_ends_its_identity(is_retried, may_be_stored, is_latest):
    bench = Bench(1)
    accumulator = bench.accumulator
    (queue,) = bench.queues
    queue.identity = own = ProducerIdentity(7, 0)
    accumulator.identity = latest = own if is_latest else ProducerIdentity(8, 0)

    bench.add()
    if is_retried:
        accumulator.put_back(accumulator.pop_batch(queue))
    batch = accumulator.pop_batch(queue)
    batch.may_be_stored = may_be_stored
    accumulator.fail(batch, TransactionAborted())

    expected = (None, None if is_latest else latest) if is_retried or may_be_stored else (own, latest)
    assert (queue.identity, accumulator.identity) == expected


def test_a_topic_is_forgotten_only_if_it_is_empty_and_has_long_been_unused():
    bench = Bench(1)
    accumulator = bench.accumulator
    bench.queues[0].identity = accumulator.identity = ProducerIdentity(7, 0)
    bench.add(topic="waiting")

    assert [accumulator.forget_idle(since) for since in (0, 1, 1)] == [[], ["t"], []]
    assert (list(accumulator.topics), accumulator.identity) == (["waiting"], None)


def test_a_loss_is_logged_with_its_place_unless_a_transaction_reports_it(caplog):
    bench = Bench(1)
    for count, error in [(1, OSError("one")), (2, OSError("two")), (1, TransactionAborted())]:
        for _ in range(count):
            bench.add()
        bench.accumulator.fail(bench.accumulator.pop_batch(bench.queues[0]), error)

    bench.add(topic="new")
    bench.accumulator.fail_unplaced("new", OSError("three"))
    bench.accumulator.fail_all(OSError("nothing is left"))

    assert caplog.messages == [
        "1 record for t-0 wasn't delivered: one",
        "2 records for t-0 weren't delivered: two",
        "1 record for 'new' wasn't delivered: three",
    ]
    assert [str(bench.accumulator.pop_unreported()) for _ in range(2)] == ["one", "None"]

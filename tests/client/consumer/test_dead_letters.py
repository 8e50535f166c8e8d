"""What a dead letter keeps of its record."""

import asyncio
import time

import pytest
from support.clients.own import read_records
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq.client import Admin, Consumer, Producer, Record
from walrusmq.client.consumer import dead_letters
from walrusmq.client.consumer.dead_letters import LOOKUP_S, DeadLetters
from walrusmq.client.consumer.subscription import Subscription
from walrusmq.client.dead_letter_headers import MAX_ROUNDS, RETRY_AT
from walrusmq.runtime.timing import clocks

HOUR_MS = 3_600_000


@pytest.fixture
async def address(tmp_path):
    async with running_node(tmp_path, fsync="never", log_retention_ms=10 * HOUR_MS) as node:
        yield node.bootstrap_servers


@pytest.fixture
def now_ms(monkeypatch):
    now_s = int(time.time())
    monkeypatch.setattr(clocks, "wall_s", lambda: now_s)
    return now_s * 1000


async def test_a_timestamp_moves_to_a_header_beyond_a_tenth_of_a_new_topics_retention(address, now_ms):
    oldest_ms = now_ms - HOUR_MS
    async with Producer(address) as producer:
        topic = DeadLetters(producer, "dead")
        for timestamp in oldest_ms, oldest_ms - 1, 0, -1:
            await topic.send(Record("t", 1, 2, timestamp, b"key", b"value", (("own", b"header"),)), "why")

    letters = await read_records(address, "dead")
    assert [min(letter.timestamp, now_ms) for letter in letters] == [oldest_ms, now_ms, now_ms, now_ms]
    assert [letter.header("dead-letter-timestamp") for letter in letters] == [None, b"%d" % (oldest_ms - 1), b"0", None]
    assert [value for _, value in letters[0].headers] == [b"header", b"t", b"1", b"2", b"why"]


async def test_a_changed_retention_is_noticed_at_the_next_lookup(address, now_ms, monkeypatch):
    async with Producer(address) as producer, Admin(address) as admin:
        topic = DeadLetters(producer, "dead")
        for at_s in 1, LOOKUP_S, LOOKUP_S + 1:
            monkeypatch.setattr(clocks, "steady_s", lambda at_s=at_s: at_s)
            await topic.send(Record("t", 0, 0, 5, None, None), "why")
            await admin.alter_configs("dead", {"retention.ms": "-1"})

    assert [letter.timestamp == 5 for letter in await read_records(address, "dead")] == [False, False, True]


async def test_a_retention_of_zero_is_not_endless(address, now_ms):
    async with Producer(address) as producer, Admin(address) as admin:
        await admin.create_topic("dead", configs={"retention.ms": "0", "cleanup.policy": "compact"})
        await DeadLetters(producer, "dead").send(Record("t", 0, 0, now_ms - 1, b"key", b"value"), "why")

    (letter,) = await read_records(address, "dead")
    assert letter.timestamp >= now_ms


async def test_a_retention_that_the_broker_doesnt_name_counts_as_a_day(address, now_ms, monkeypatch):
    monkeypatch.setattr(dead_letters, "RETENTION", "no.such.config")
    async with Producer(address) as producer:
        for hours in 2, 3:
            await DeadLetters(producer, "dead").send(Record("t", 0, 0, now_ms - hours * HOUR_MS, None, b""), "why")

    assert [letter.timestamp < now_ms for letter in await read_records(address, "dead")] == [True, False]


@pytest.mark.parametrize(
    ("topics", "pattern", "failures", "letters"),
    [
        ((), r"orders\..*", 99, 1),
        (("orders.eu", "orders.dlq"), None, 99, MAX_ROUNDS),
        (("orders.dlq",), r"orders\..*", 3, 3),
    ],
)
async def test_a_consumer_that_reads_its_own_dead_letters_doesnt_loop(
    address, caplog, monkeypatch, topics, pattern, failures, letters
):
    monkeypatch.setattr(dead_letters, "LAST_WAIT_S", 0.001)
    attempts = []

    async def handle(record):
        attempts.append(record.topic)
        if len(attempts) <= failures:
            raise ValueError("not yet")

    async with Producer(address) as producer, Admin(address) as admin:
        await admin.create_topic("orders.dlq")
        await producer.send("orders.eu", "bad")

    async with Consumer(address, *topics, pattern=pattern) as consumer:
        work = asyncio.create_task(consumer.process(handle, dead_letter="orders.dlq"))
        await until(lambda: len(attempts) > failures or "stays in that topic" in caplog.text)
        consumer.stop_processing()
        await work

    assert attempts == ["orders.eu"] + ["orders.dlq"] * min(letters, MAX_ROUNDS - 1)
    assert len(await read_records(address, "orders.dlq")) == letters


def copy_in(topic, *origins, retry_at_s=None):
    headers = [("dead-letter-topic", origin.encode()) for origin in origins]
    headers += [] if retry_at_s is None else [(RETRY_AT, b"%d" % (retry_at_s * 1000))]
    return Record(topic, 0, 0, -1, None, b"", tuple(headers))


async def test_the_copies_in_a_retry_topic_wait_for_two_minutes_in_all(address, now_ms):
    async with Producer(address) as producer:
        topic = DeadLetters(producer, "retry", Subscription(["retry"], None))
        await topic.send(copy_in("orders"), "why")
        for rounds in range(1, MAX_ROUNDS):
            await topic.send(copy_in("retry", "orders", *["retry"] * (rounds - 1)), "why")

    *tried, last = await read_records(address, "retry")
    assert [topic.wait_s_for(copy, None) for copy in tried] == [0, 0, 0, 0.5, 1, 2, 4, 8] + [10] * 11
    assert [copy.header("dead-letter-given-up") for copy in (tried[-1], last)] == [None, b"true"]


def test_a_wrong_header_makes_no_copy_wait():
    topic = DeadLetters(Producer("127.0.0.1:1"), "retry")
    for text in None, b"", b"soon", b"9" * 5000:
        copy = copy_in("retry", *["retry"] * 9)
        assert topic.wait_s_for(copy._replace(headers=(*copy.headers, (RETRY_AT, text))), None) == 0


@pytest.mark.parametrize(("rounds", "wait_s"), [(1, 0), (4, 0.5), (15, 10)])
async def test_the_waits_overlap_even_if_the_writers_clock_is_ahead(virtual_time, address, rounds, wait_s):
    async with Producer(address) as producer:
        headers = copy_in("retry", "orders", *["retry"] * (rounds - 1), retry_at_s=clocks.wall_s() + 300).headers
        for _ in range(30):
            await producer.send("retry", "bad", headers=headers)

    async with Consumer(address, "retry") as consumer:
        began_s = virtual_time.elapsed_s
        await consumer.process(lambda _: asyncio.sleep(0), dead_letter="retry", until="end")
        assert virtual_time.elapsed_s - began_s == pytest.approx(wait_s, abs=0.1)


@pytest.mark.parametrize("order", ["key", "partition"])
async def test_the_waits_of_many_copies_overlap_and_none_is_retried_in_place(address, order):
    due_s = int(time.time()) + 2
    attempts = []

    async def handle(record):
        attempts.append((record.offset, time.time()))
        raise ValueError("not yet")

    async with Producer(address) as producer:
        headers = copy_in("retry", "orders", *["retry"] * 14, retry_at_s=due_s).headers
        for _ in range(30):
            await producer.enqueue("retry", "bad", headers=headers)

    async with Consumer(address, "retry") as consumer, asyncio.timeout(20):
        await consumer.process(handle, dead_letter="retry", order=order, until="end")

    assert [offset for offset, _ in attempts] == list(range(30))
    assert attempts[0][1] > due_s - 0.05


async def test_a_stop_neither_waits_for_a_young_copy_nor_commits_it(address):
    handled = []

    async def handle(record):
        handled.append(record.offset)

    async with Producer(address) as producer:
        for wait_s in 0, 10, 0:
            copy = copy_in("retry", "t", *["retry"] * 9, retry_at_s=time.time() + wait_s)
            await producer.send("retry", "a", key=str(wait_s), headers=copy.headers)

    async with Consumer(address, "retry", group="g") as consumer:
        work = asyncio.create_task(consumer.process(handle, dead_letter="retry", concurrency=8))
        await until(lambda: handled)
        consumer.stop_processing()
        await asyncio.wait_for(work, 5)

    async with Admin(address) as admin:
        assert (handled, [*(await admin.group_offsets("g")).values()]) == ([0], [1])


@pytest.mark.parametrize(
    ("names", "record", "is_sent"),
    [
        ((), copy_in("o.theirs", "o.eu"), True),
        ((), copy_in("o.theirs", "o.eu", "o.ours"), False),
        ((), copy_in("o.eu", "o.eu", "o.ours"), True),
        (("o.ours",), copy_in("o.theirs", "o.eu", "o.ours"), False),
        (("o.ours", "o.theirs"), copy_in("o.theirs", "o.eu", "o.ours"), True),
        (("o.ours", "o.theirs"), copy_in("o.theirs", "o.eu", *["o.ours", "o.theirs"] * MAX_ROUNDS), False),
        (("o.theirs",), copy_in("o.theirs", *["o.ours", "o.theirs"] * MAX_ROUNDS), True),
    ],
)
def test_two_services_dont_pass_a_dead_letter_back_and_forth(names, record, is_sent):
    topic = DeadLetters(Producer("127.0.0.1:1"), "o.ours", Subscription(names, r"o\..*"))
    assert (topic.why_not_again(record) == "") == is_sent

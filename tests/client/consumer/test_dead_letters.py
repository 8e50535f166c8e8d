"""What a dead letter keeps of its record."""

import asyncio
import time

import pytest
from support.clients.own import read_records
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq.client import Admin, Consumer, Producer, Record
from walrusmq.client.consumer import dead_letters
from walrusmq.client.consumer.dead_letters import LOOKUP_S, MAX_ROUNDS, QUICK_ROUNDS, DeadLetters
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
    monkeypatch.setattr("walrusmq.client.consumer.retries.LAST_RETRY_S", 0.001)
    monkeypatch.setattr("walrusmq.client.consumer.retries.FIRST_RETRY_S", 0.001)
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

    extra_retries = sum(range(letters - QUICK_ROUNDS + 1))
    assert attempts == ["orders.eu"] + ["orders.dlq"] * (letters + extra_retries)
    assert len(await read_records(address, "orders.dlq")) == letters

from __future__ import annotations

import asyncio
from collections import defaultdict

import pytest
from support.clients.own import fill
from support.waiting import until

from walrusmq import blocking
from walrusmq.client import Admin, Consumer, Record
from walrusmq.client.errors import WrongHandler


async def fill_keyed(bootstrap: str, topic: str, records: int, keys: int) -> None:
    await fill(bootstrap, topic, records, 2, lambda number: {"key": b"%d" % (number % keys), "partition": None})


async def test_records_are_handled_concurrently_but_in_order_per_key(bootstrap: str, topic: str) -> None:
    await fill_keyed(bootstrap, topic, 300, keys=10)
    seen = defaultdict(list)
    busy: set[bytes | None] = set()
    most = 0

    async def handle(record: Record) -> None:
        nonlocal most
        assert record.key not in busy
        busy.add(record.key)
        most = max(most, len(busy))
        await asyncio.sleep(0.001)
        busy.remove(record.key)
        seen[record.key].append(int(record.value or b""))

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        await consumer.process(handle, concurrency=8, until="end")
    assert most > 4
    assert all(numbers == sorted(numbers) for numbers in seen.values())
    assert sorted(number for numbers in seen.values() for number in numbers) == list(range(300))


async def test_a_poison_record_becomes_a_dead_letter_and_the_others_pass(bootstrap: str, topic: str) -> None:
    await fill_keyed(bootstrap, topic, 20, keys=20)
    calls, failed = [], []

    async def handle(record: Record) -> None:
        calls.append(record.value)
        if record.value == b"7":
            failed.append(record)
            raise ValueError("no sevens \ud800" * 100_000)

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        await consumer.process(handle, concurrency=4, retries=3, dead_letter=f"{topic}.dead", until="end")
    assert (calls.count(b"7"), len(calls)) == (4, 23)
    async with Consumer(bootstrap, f"{topic}.dead") as consumer:
        (letter,) = [record async for record in consumer.read(until="end")]
    assert (letter.key, letter.value) == (b"7", b"7")
    assert letter.header("dead-letter-topic") == topic.encode()
    assert letter.header("dead-letter-partition") == b"%d" % failed[0].partition
    assert letter.header("dead-letter-offset") == b"%d" % failed[0].offset
    assert letter.header("dead-letter-error").startswith(rb"ValueError: no sevens \ud800")
    async with Admin(bootstrap) as admin:
        assert sum((await admin.group_offsets(topic)).values()) == 20


async def test_a_record_that_failed_is_not_skipped_by_later_successes(bootstrap: str, topic: str) -> None:
    await fill_keyed(bootstrap, topic, 40, keys=40)
    handled = set()
    failing = True

    async def handle(record: Record) -> None:
        if record.value == b"5" and failing:
            await until(lambda: len(handled) > 20)
            await consumer.commit()
            raise ValueError("not now")
        handled.add(record.value)

    async with Consumer(bootstrap, topic, group=topic) as consumer:
        with pytest.raises(ValueError, match="not now"):
            await consumer.process(handle, concurrency=8, until="end")
    assert len(handled) > 20
    assert b"5" not in handled
    async with Consumer(bootstrap, topic, group=topic) as consumer:
        with pytest.raises(ValueError, match="not now"):
            await consumer.process(handle, until="end")
        failing = False
        await consumer.process(handle, until="end")
    assert len(handled) == 40


async def test_a_handler_of_the_wrong_kind_makes_no_dead_letters(bootstrap: str, topic: str) -> None:
    await fill_keyed(bootstrap, topic, 3, keys=3)

    async def handle(record: Record) -> None:
        pass

    def work() -> None:
        with blocking.Consumer(bootstrap, topic, group=topic) as consumer, pytest.raises(WrongHandler):
            consumer.process(handle, dead_letter=f"{topic}-dead", until="end")

    await asyncio.to_thread(work)

"""Sends and reads records with WalrusMQ's asyncio client."""

import asyncio
from collections.abc import Callable
from typing import Any

from support.waiting import PROCESS_PATIENCE_S

from walrusmq.client import Admin, Consumer, Producer, Record


async def send_values(bootstrap: str, topic: str, *values: bytes, **options: Any) -> None:
    """Send each value in a batch of its own. ``options`` are those of `Producer.send`."""
    async with Producer(bootstrap) as producer:
        for value in values:
            await producer.send(topic, value, **options)


async def fill(
    bootstrap: str,
    topic: str,
    records: int,
    partitions: int = 1,
    options_of: Callable[[int], dict[str, Any]] = lambda _: {},
    **settings: Any,
) -> None:
    """Create a topic, and produce the numbers from 0, round-robin across its partitions.

    ``options_of`` gives each number's options for `Producer.enqueue`. ``settings`` are the producer's.
    """
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=partitions)
    async with Producer(bootstrap, **settings) as producer:
        for number in range(records):
            await producer.enqueue(topic, b"%d" % number, **{"partition": number % partitions} | options_of(number))


async def read_records(bootstrap: str, topic: str, at_least: int = 0, **settings: Any) -> list[Record]:
    """All records of a topic, once it has this many. Kafka writes a transaction's markers after it has answered."""
    async with Consumer(bootstrap, topic, **settings) as consumer, asyncio.timeout(PROCESS_PATIENCE_S):
        found = [await consumer.getone() for _ in range(at_least)]
        return found + [record async for record in consumer.read(until="end")]


async def read_values(bootstrap: str, topic: str, at_least: int = 0, **settings: Any) -> list[bytes | None]:
    """The values of `read_records`."""
    return [record.value for record in await read_records(bootstrap, topic, at_least, **settings)]


async def delete(admin: Admin, topic: str) -> None:
    """Return once the topic is gone. Kafka answers before its brokers know, and they take records until then."""
    await admin.delete_topic(topic)
    async with asyncio.timeout(10):
        while topic in await admin.list_topics():  # noqa: ASYNC110
            await asyncio.sleep(0.01)

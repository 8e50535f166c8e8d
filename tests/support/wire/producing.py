"""Writes records for tests that are about something else: over a raw connection, or with WalrusMQ's client."""

from __future__ import annotations

from typing import Any

from support.nodes.embedded import Wire, batch_of, produce
from support.wire.reading import only_partition

from walrusmq.client import Admin, Producer


async def put_batch(wire: Wire, batch: bytes, topic: str = "t", **options: Any) -> int:
    """Produce a batch that must be accepted, and return its base offset. ``options`` are those of `produce`."""
    result = only_partition(await wire.ask(produce(topic, batch, **options), 9))
    assert result.error_code == 0, result
    return result.base_offset


async def put(wire: Wire, *values: bytes, **options: Any) -> int:
    """Like `put_batch`, for a batch with these values."""
    return await put_batch(wire, batch_of(*values), **options)


async def put_zeros(wire: Wire, count: int = 1, *, size: int = 1000, **options: Any) -> None:
    """Produce ``count`` batches. Each has one record of ``size`` zero bytes."""
    for _ in range(count):
        await put(wire, bytes(size), **options)


async def fill(bootstrap: str, topic: str, records: int, partitions: int = 1) -> None:
    """Create a topic, and produce the numbers from 0, round-robin across its partitions."""
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=partitions)
    async with Producer(bootstrap) as producer:
        for number in range(records):
            await producer.enqueue(topic, b"%d" % number, partition=number % partitions)

"""The demo's producer and consumer group. Each record has a number, so a missing one would be noticed."""

import asyncio
import itertools
import json
from collections import Counter

from walrusmq.cli.parsing.commands import Failed
from walrusmq.client import Consumer, Producer
from walrusmq.runtime.text.plurals import counted

TOPIC = "orders"
GROUP = "billing"
SEGMENT_ENTRIES = 200
SETTINGS = {"walrus.segment.entries": str(SEGMENT_ENTRIES), "retention.ms": "120000"}
"""Retention bounds the disk use."""
TICK_S = 0.1
RECORDS_PER_TICK = (5, 3, 2)
"""One rate for each partition. The rates differ, so that the segments don't all roll over at once."""
HEAD_START = 120
"""Each partition begins with this many records, so that the first segment moves within two seconds."""
DELIVERY_TIMEOUT_MS = 7 * 24 * 3_600_000
"""The producer's delivery timeout. It is very long, because the user may leave nodes down for any time."""
CUSTOMERS = ("ada", "grace", "linus", "barbara", "ken", "radia", "leslie")
ITEMS = ("herring", "clams", "squid", "krill", "cod")


class Traffic:
    """Produces and consumes the demo's orders, which are numbered within their partition."""

    def __init__(self, servers: str) -> None:
        self.producer = Producer(servers, client_id="shop", delivery_timeout_ms=DELIVERY_TIMEOUT_MS)
        self.consumer = Consumer(
            servers, TOPIC, group=GROUP, client_id=GROUP, auto_commit_interval_ms=500, unreachable_timeout_ms=None
        )
        self._sent = 0
        self._next: Counter[int] = Counter()
        self._missing = 0

    async def produce(self, partition: int) -> None:
        """Send until cancelled. Raises Failed."""
        try:
            await self._produce(partition)
        except IndexError as error:  # the topic was deleted, and then auto-created with fewer partitions
            raise Failed(f"the demo can't go on without its topic {TOPIC}, which was deleted") from error

    async def _produce(self, partition: int) -> None:
        numbers = itertools.count()
        for amount in itertools.chain([HEAD_START], itertools.repeat(RECORDS_PER_TICK[partition])):
            deliveries = []
            for number in itertools.islice(numbers, amount):
                order = {"number": number, "item": ITEMS[number % len(ITEMS)], "kg": 1 + number % 9}
                customers = CUSTOMERS[partition :: len(RECORDS_PER_TICK)]
                key = customers[number % len(customers)]
                deliveries.append(
                    await self.producer.enqueue(TOPIC, json.dumps(order), key, partition, headers={"source": "demo"})
                )
            self._sent += len(deliveries)
            for delivery in deliveries:
                await delivery
            await asyncio.sleep(TICK_S)

    async def consume(self) -> None:
        """Read until cancelled. After a failover, a group may get its last records again."""
        await self.consumer.start()
        async for record in self.consumer:
            number = _number_in(record.value) if record.header("source") == b"demo" else None
            if number is not None and number >= self._next[record.partition]:
                self._missing += number - self._next[record.partition]
                self._next[record.partition] = number + 1

    def summary(self) -> str:
        """A line that says how many records the group has read."""
        read = self._next.total() - self._missing
        return f"{GROUP} has read {read:,} of {counted(self._sent, 'record')}, {self._missing or 'none'} missing"


def _number_in(value: bytes | None) -> int | None:
    """The sequence number in a demo record, or None for a record that the user has sent."""
    try:
        return int(json.loads(value or b"")["number"])
    except ValueError, TypeError, KeyError, OverflowError, RecursionError:
        return None

"""Our asyncio clients' CPU time ÷ aiokafka's, for records that a seed draws: ``python -m benchmarks.drawn_records``.

Both sides have the same codec, batch size and ``acks``, and are connected before the clock starts. All threads count.
The sides take turns, and each one's least time counts. Both consumers read the same batches: ours for one load, and
aiokafka's for the next. It exits with 1 if the worst ratio is above 1, or the median above 0.4.
"""

import argparse
import asyncio
import gc
import itertools
import random
import sys
import time
from collections import Counter
from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from benchmarks.ratios import SHOWN, Result, compared, report
from benchmarks.target import Target, own_broker
from walrusmq import Consumer, Producer

ROUNDS = 3
MAX_RECORDS = 3000
MAX_BYTES = 4 << 20
MAX_WAITS = 150
"""A load ends at the first of these limits. The last one counts how often its producer waits for an answer."""
WINDOWS = {"enqueue": MAX_RECORDS, "gather": 50, "send": 1}
"""For each way of sending, how many records are sent before the program waits for them."""
WORDS = 2000
FIRST = b"first"
SETTLE_S = 0.02
"""Time for the other consumer's last fetch to end, before the clock starts."""

type Sent = tuple[bytes | None, bytes | None, list[tuple[str, bytes]] | None]
"""A record's value, key and headers."""


class Shape(NamedTuple):
    """A program's records, and how it sends and reads them."""

    value_bytes: int
    sizes: str
    content: str
    keys: str
    headers: int
    header_sizes: str
    partitions: int
    codec: str | None
    batch_bytes: int
    sending: str
    reading: str

    def __str__(self) -> str:
        return (
            f"{self.sizes} {self.content} of {self.value_bytes:,} bytes, keys: {self.keys}, "
            f"{self.headers} {self.header_sizes} headers, {self.partitions} partitions, {self.codec}, "
            f"batches of {self.batch_bytes >> 10} KiB, {self.sending}, {self.reading}"
        )


def draw(chance: random.Random) -> Shape:
    return Shape(
        value_bytes=chance.choice((10, 100, 100, 1000, 1000, 10_000, 100_000)),
        sizes=chance.choice(("equal", "varied", "skewed")),
        content=chance.choice(("text", "text", "noise")),
        keys=chance.choice(("none", "few", "unique", "long", "some")),
        headers=chance.choice((0, 0, 1, 3, 10)),
        header_sizes=chance.choice(("equal", "varied")),
        partitions=chance.choice((1, 3, 12, 100)),
        codec=chance.choice((None, "lz4", "lz4", "gzip", "snappy", "zstd")),
        batch_bytes=chance.choice((16 << 10, 128 << 10, 512 << 10)),
        sending=chance.choice(("enqueue", "enqueue", "gather", "send")),
        reading=chance.choice(("loop", "batches")),
    )


@cache
def _text() -> bytes:
    """A few megabytes of words, which values are cut from."""
    chance = random.Random(0)
    words = [chance.randbytes(chance.randint(1, 5)).hex().encode() for _ in range(WORDS)]
    return b" ".join(chance.choices(words, k=1_000_000))


def records_of(shape: Shape, chance: random.Random) -> list[Sent]:
    def value() -> bytes | None:
        if shape.sizes == "skewed" and shape.keys in ("few", "unique") and chance.random() < 0.02:
            return None
        scale = {"equal": 1, "varied": chance.uniform(0.5, 1.5), "skewed": min(chance.expovariate(1), 5)}[shape.sizes]
        size = round(shape.value_bytes * scale)
        if shape.content == "noise":
            return chance.randbytes(size)
        start = chance.randrange(len(_text()) - size)
        return _text()[start : start + size]

    def key() -> bytes | None:
        match shape.keys:
            case "few":
                return b"customer-%d" % chance.randrange(500)
            case "long":
                return chance.randbytes(chance.randint(40, 200))
            case "unique" | "some" if shape.keys == "unique" or chance.random() < 0.5:
                return chance.randbytes(18).hex().encode()
        return None

    def header(number: int) -> tuple[str, bytes]:
        return f"header-{number}", chance.randbytes(16 if shape.header_sizes == "equal" else chance.randint(0, 80))

    count = min(MAX_RECORDS, MAX_BYTES // shape.value_bytes, MAX_WAITS * WINDOWS[shape.sending])
    return [(value(), key(), list(map(header, range(shape.headers))) or None) for _ in range(count)]


async def _produce(producer: Any, enqueue: Any, topic: str, shape: Shape, records: list[Sent]) -> float:
    """Returns the CPU seconds for each record. Both libraries have the same arguments."""
    async with producer:
        await producer.send_and_wait(topic, FIRST, partition=0)
        began_s = time.process_time()
        deliveries = []
        for value, key, headers in records:
            if shape.sending == "send":
                await producer.send_and_wait(topic, value, key, headers=headers)
            elif shape.sending == "enqueue":
                await enqueue(topic, value, key, headers=headers)
            else:
                deliveries.append(await enqueue(topic, value, key, headers=headers))
                if len(deliveries) == WINDOWS["gather"]:
                    await asyncio.gather(*deliveries)
                    deliveries.clear()
        await producer.flush()
        return (time.process_time() - began_s) / len(records)


async def produce(bootstrap: str, topic: str, shape: Shape, records: list[Sent]) -> float:
    producer: Producer = Producer(bootstrap, compression_type=shape.codec, batch_bytes=shape.batch_bytes)
    return await _produce(producer, producer.enqueue, topic, shape, records)


async def their_produce(bootstrap: str, topic: str, shape: Shape, records: list[Sent]) -> float:
    settings = {"compression_type": shape.codec, "max_batch_size": shape.batch_bytes, "max_request_size": 1 << 20}
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, enable_idempotence=True, **settings)
    return await _produce(producer, producer.send, topic, shape, records)


async def _read_again(consumer: Any, shape: Shape, count: int) -> tuple[float, list[Any]]:
    """Read the whole topic. Returns the CPU seconds for each record, and the records."""
    found: list[Any] = []
    began_s = time.process_time()
    for where in consumer.assignment():
        consumer.seek(where, 0)
    consumer.resume(*consumer.assignment())

    if shape.reading == "loop":
        async for record in consumer:
            found.append(record)
            if len(found) == count:
                break
    while len(found) < count:
        for records in (await consumer.getmany(timeout_ms=1000)).values():
            found += records

    used_s = time.process_time() - began_s
    consumer.pause(*consumer.assignment())
    return used_s / count, found


async def consume(bootstrap: str, topic: str, shape: Shape, sent: list[Sent]) -> list[list[float]]:
    """Returns both sides' seconds in each round. Raises RuntimeError if a record doesn't come back equal."""
    expected = Counter((value, key, tuple(headers or ())) for value, key, headers in sent)
    rounds: list[list[float]] = [[] for _ in range(ROUNDS)]
    async with (
        Consumer(bootstrap, topic, auto_offset_reset="earliest") as ours,
        AIOKafkaConsumer(topic, bootstrap_servers=bootstrap, auto_offset_reset="earliest") as theirs,
    ):
        for consumer in (ours, theirs):
            await consumer.getone()
            consumer.pause(*consumer.assignment())

        for times, consumer in itertools.product(rounds, (ours, theirs)):
            await asyncio.sleep(SETTLE_S)
            used_s, found = await _read_again(consumer, shape, len(sent))
            times.append(used_s)
            if Counter((each.value, each.key, tuple(each.headers)) for each in found) != expected:
                raise RuntimeError(f"a record has changed: {shape}")
            del found
    return rounds


def measure(broker: Target, seed: int, number: int) -> Iterator[Result]:
    chance = random.Random(f"{seed}-{number}")
    shape = draw(chance)
    name = f"load {number}: {shape}"
    with broker.topic(shape.partitions) as ours, broker.topic(shape.partitions) as theirs:
        rounds = []
        sent: list[Sent] = []
        for _ in range(ROUNDS):
            records = records_of(shape, chance)  # New keys each time, because we remember their hashes.
            sent += [(FIRST, None, None), *records]
            gc.freeze()
            sides = (produce, ours), (their_produce, theirs)
            rounds.append([asyncio.run(work(broker.bootstrap, topic, shape, records)) for work, topic in sides])

        yield compared("produce", name, rounds)
        yield compared("consume", name, asyncio.run(consume(broker.bootstrap, (ours, theirs)[number % 2], shape, sent)))
    gc.unfreeze()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--loads", type=int, default=15, help="how many shapes to draw")
    parser.add_argument("--shown", type=int, default=SHOWN, help="how many of the worst results to print")
    options = parser.parse_args()

    with own_broker({"fsync": "never"}) as broker:
        results = [result for number in range(options.loads) for result in measure(broker, options.seed, number)]
    return report(results, options.shown)


if __name__ == "__main__":
    sys.exit(main())

"""Compare Python clients on the same work: ``python -m benchmarks.clients``.

For each client, the table has records per second and the CPU time per record in this process.
The CPU time counts all threads of the client. It is the better figure on a machine that does other work too.
"""

import argparse
import asyncio
import contextlib
import gc
import json
import random
import statistics
import sys
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer as ConfluentConsumer
from confluent_kafka import Producer as ConfluentProducer
from confluent_kafka.cimpl import NewTopic

from benchmarks.report import machine
from benchmarks.target import Target, own_broker
from walrusmq import Consumer, Producer, TopicPartition

VALUE_BYTES = 100
KEYS = 1000
REAL_PARTITIONS = 12
MANY_TOPICS = 5000
POLL_EVERY = 1000
MAX_AT_ONCE = 10_000


class Load(NamedTuple):
    """The topics that a client uses before the clock starts, and the records that are timed."""

    topics: list[str]
    records: list[tuple[str, bytes, bytes | None, list[tuple[str, bytes]] | None]]
    """The topic, value, key and headers of each record."""


type Work = Callable[[str, Load], Awaitable[Stretch]]


class Stretch:
    """The time from ``begin`` to ``end``."""

    def begin(self) -> None:
        self.wall_s, self.cpu_s = time.perf_counter(), time.process_time()

    def end(self) -> Stretch:
        self.wall_s, self.cpu_s = time.perf_counter() - self.wall_s, time.process_time() - self.cpu_s
        return self


async def produce(bootstrap: str, load: Load) -> Stretch:
    stretch = Stretch()
    async with Producer(bootstrap) as producer:
        for topic in load.topics:
            await producer.enqueue(topic, b"first")
        await producer.flush()
        stretch.begin()
        for topic, value, key, headers in load.records:
            await producer.enqueue(topic, value, key, headers=headers)
        await producer.flush()
        return stretch.end()


async def produce_with_aiokafka(bootstrap: str, load: Load) -> Stretch:
    stretch = Stretch()
    how = {"acks": "all", "enable_idempotence": True, "compression_type": "lz4", "max_batch_size": 512 << 10}
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, **how) as producer:
        await producer.send_and_wait(load.topics[0], b"first")
        stretch.begin()
        for topic, value, key, headers in load.records:
            await producer.send(topic, value, key, headers=headers)
        await producer.flush()
        return stretch.end()


async def produce_with_confluent(bootstrap: str, load: Load) -> Stretch:
    how = {"enable.idempotence": True, "compression.type": "lz4", "queue.buffering.max.messages": 2 * len(load.records)}
    producer, stretch = ConfluentProducer({"bootstrap.servers": bootstrap, **how}), Stretch()
    for topic in load.topics:
        producer.produce(topic, b"first")
    producer.flush()
    stretch.begin()
    for start in range(0, len(load.records), POLL_EVERY):
        for topic, value, key, headers in load.records[start : start + POLL_EVERY]:
            producer.produce(topic, value, key, headers=headers)
        producer.poll(0)
    producer.flush()
    return stretch.end()


async def consume(bootstrap: str, load: Load) -> Stretch:
    stretch = Stretch()
    async with Consumer(bootstrap, load.topics[0]) as consumer:
        if len(load.topics) > 1:
            await consumer.assign(TopicPartition(topic, 0) for topic in load.topics)
            await consumer.seek_to("latest")
            consumer.seek(TopicPartition(load.topics[0], 0), 0)
        await consumer.getone()
        count = len(load.records)
        stretch.begin()
        async for records in consumer.batches():
            count -= len([record.value for record in records])
            if count <= 0:
                return stretch.end()
    raise AssertionError


async def consume_with_aiokafka(bootstrap: str, load: Load) -> Stretch:
    stretch = Stretch()
    async with AIOKafkaConsumer(*load.topics, bootstrap_servers=bootstrap, auto_offset_reset="earliest") as consumer:
        await consumer.getone()
        count = len(load.records)
        stretch.begin()
        while count > 0:
            for records in (await consumer.getmany(timeout_ms=1000, max_records=min(count, MAX_AT_ONCE))).values():
                count -= len([record.value for record in records])
        return stretch.end()


async def consume_with_confluent(bootstrap: str, load: Load) -> Stretch:
    stretch = Stretch()
    count, group = len(load.records), f"benchmark-{time.time_ns()}"
    consumer = ConfluentConsumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe(load.topics)
    while not consumer.consume(1, 10):
        pass
    stretch.begin()
    while count > 0:
        count -= len([message.value() for message in consumer.consume(min(count, MAX_AT_ONCE), 1)])
    stretch.end()
    consumer.close()
    return stretch


WORK: dict[str, Work] = {
    "produce, walrusmq": produce,
    "produce, confluent-kafka": produce_with_confluent,
    "produce, aiokafka": produce_with_aiokafka,
    "consume in batches, walrusmq": consume,
    "consume in batches, confluent-kafka": consume_with_confluent,
    "consume in batches, aiokafka": consume_with_aiokafka,
}


@contextlib.contextmanager
def target(bootstrap: str | None) -> Iterator[Target]:
    if bootstrap:
        yield Target(bootstrap, None)
        return
    with own_broker({}) as own:
        yield own


def text(size_bytes: int) -> bytes:
    """Text like a log line: part of it varies, and the rest repeats."""
    return random.randbytes(10).hex().encode().ljust(size_bytes, b"x")


def order(number: int) -> tuple[bytes, bytes, list[tuple[str, bytes]]]:
    """A record as applications send it: JSON of varying length, a unique key, and a header with a unique value."""
    items = [{"sku": random.randrange(10**6), "cents": random.randrange(10**4)} for _ in range(random.randint(1, 6))]
    value = json.dumps({"order": number, "customer": f"customer-{random.randrange(10**5)}", "items": items})
    return value.encode(), str(uuid.uuid4()).encode(), [("trace-id", uuid.uuid4().hex.encode())]


def plan(kind: str, topics: list[str], count: int) -> dict[str, tuple[Work, Load]]:
    """Return the work and the load for each row of a table, by the row's name."""
    first = topics[0]
    if kind == "real":
        load = Load([first], [(first, *order(number)) for number in range(count)])
    elif kind == "varied":
        sizes = [random.randint(VALUE_BYTES // 2, VALUE_BYTES * 3 // 2) for _ in range(count)]
        load = Load([first], [(first, text(size), b"key-%d" % random.randrange(KEYS), None) for size in sizes])
    else:
        load = Load([first], [(first, text(VALUE_BYTES), None, None) for _ in range(count)])
    if kind != "topics":
        return {name: (work, load) for name, work in WORK.items()}
    spread = Load(topics, [(topics[1 + at % (len(topics) - 1)], *each[1:]) for at, each in enumerate(load.records)])
    return {
        "produce, 1 topic": (produce, load),
        f"produce to 1 of {len(topics):,} topics": (produce, Load(topics, load.records)),
        "consume, 1 topic": (consume, load),
        f"consume from 1 of {len(topics):,} topics": (consume, Load(topics, load.records)),
        "produce to each topic in turn": (produce, spread),
    }


@contextlib.contextmanager
def new_topics(broker: Target, count: int, partitions: int) -> Iterator[list[str]]:
    with broker.topic(partitions) as first:
        others = [f"{first}-{number}" for number in range(1, count)]
        if others:
            for made in broker.admin.create_topics([NewTopic(name, 1, 1) for name in others]).values():
                made.result()
        yield [first, *others]
        if others:
            for deleted in broker.admin.delete_topics(others).values():
                deleted.result()


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.clients", description=__doc__)
    parser.add_argument(
        "kind",
        nargs="?",
        choices=["real", "equal", "varied", "topics"],
        default="real",
        help="unique keys, JSON and a header, on 12 partitions (the default); "
        "values of 100 bytes; keys, and values of 50 to 150 bytes; or one topic against 5,000",
    )
    parser.add_argument("--bootstrap", help="address of a running broker")
    parser.add_argument("--records", type=int, default=300_000)
    parser.add_argument(
        "--runs", type=int, default=5, help="all clients take turns; the median is reported (default 5)"
    )
    options = parser.parse_args(arguments)
    count = MANY_TOPICS if options.kind == "topics" else 1
    partitions = REAL_PARTITIONS if options.kind == "real" else 1
    with target(options.bootstrap) as broker, new_topics(broker, count, partitions) as topics:
        rows = plan(options.kind, topics, options.records)
        gc.freeze()  # keeps the garbage collection of the input out of the clients' times
        runs: dict[str, list[Stretch]] = {name: [] for name in rows}
        for _ in range(options.runs):
            for name, (work, load) in rows.items():
                runs[name].append(asyncio.run(work(broker.bootstrap, load)))
                print(f"{name}: {runs[name][-1].wall_s:.2f} s, {runs[name][-1].cpu_s:.2f} s of CPU", file=sys.stderr)
    print(f"{machine()}, {time.strftime('%Y-%m-%d')}, median of {options.runs}\n")
    print("| work | records/s | CPU µs a record |\n|---|---|---|")
    for name, stretches in runs.items():
        rate = options.records / statistics.median(stretch.wall_s for stretch in stretches)
        cpu_us = statistics.median(stretch.cpu_s for stretch in stretches) / options.records * 1e6
        print(f"| {name} | {rate:,.0f} | {cpu_us:.2f} |")


if __name__ == "__main__":
    main(sys.argv[1:])

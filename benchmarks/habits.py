"""Loads that need more of a broker than appending batches: compaction, compression and frequent commits.

The data is irregular: UUID keys in random order, JSON values of many sizes, and some tombstones.
"""

import contextlib
import functools
import json
import random
import time
import uuid
from collections.abc import Iterator, Mapping
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from benchmarks.process import Meter
from benchmarks.target import Target
from benchmarks.throughput import TIMEOUT_S, Figure

PARTITIONS = 6
BULK_RECORDS = 300_000
SINGLE_RECORDS = 3000
RECORDS_PER_KEY = 8
RECORDS_PER_TOMBSTONE = 50
DISTINCT_VALUES = 5000
#: How often a consumer looks whether the cleaner has finished. Each look costs the broker a read.
LOOK_S = 1.0


def fill(configs: Mapping[str, str], codec: str, target: Target, scale: float) -> Figure:
    """Send keyed records as fast as the client can, compressed with ``codec``, into a topic with ``configs``."""
    count = max(1, int(BULK_RECORDS * scale))
    with target.topic(PARTITIONS, configs) as topic:
        sender = _Sender(target, topic, {"compression.type": codec, "queue.buffering.max.messages": count})
        with _measuring(target, count) as figure:
            sender.send(count)
    return figure


def compact(target: Target, scale: float) -> Figure:
    """Have a topic compacted, in which nearly every batch keeps some records. This waits for the cleaner's turn."""
    count = max(2, int(BULK_RECORDS * scale))
    with target.topic(1, {"cleanup.policy": "compact"}) as topic:
        sender = _Sender(target, topic, {"compression.type": "lz4", "queue.buffering.max.messages": count})
        sender.send(count)

        with _measuring(target, count) as figure:
            entry = ConfigEntry("segment.ms", "500", incremental_operation=AlterConfigOpType.SET)
            resource = ConfigResource("topic", topic, incremental_configs=[entry])
            target.admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)
            time.sleep(LOOK_S)
            sender.send(1)  # Kafka rolls a segment over only for a new record
            _wait_until_compacted(target, topic)
    return figure


def _wait_until_compacted(target: Target, topic: str) -> None:
    """Wait until the first record has gone. The second has the same key."""
    settings = {"bootstrap.servers": target.bootstrap, "group.id": topic, "enable.auto.commit": False}
    for _ in range(int(TIMEOUT_S / LOOK_S)):
        time.sleep(LOOK_S)
        consumer = Consumer({**settings, "queued.min.messages": 1, "max.partition.fetch.bytes": 1000})
        with contextlib.closing(consumer):
            consumer.assign([TopicPartition(topic, 0, 0)])
            if (first := consumer.poll(TIMEOUT_S)) is not None and not first.error() and first.offset():
                return
    raise RuntimeError("the topic wasn't compacted")


def send_singly(target: Target, scale: float) -> Figure:
    """Send each record after the last one's acknowledgement."""
    count = max(1, int(SINGLE_RECORDS * scale))
    with target.topic() as topic:
        sender = _Sender(target, topic, {"linger.ms": 0})
        with _measuring(target, count) as figure:
            for _ in range(count):
                sender.send(1)
    return figure


def commit_each(target: Target, scale: float) -> Figure:
    """Commit after each record, and wait for the answer."""
    count = max(1, int(SINGLE_RECORDS * scale))
    with target.topic() as topic:
        _Sender(target, topic, {}).send(count)
        consumer = Consumer({"bootstrap.servers": target.bootstrap, "group.id": topic, "enable.auto.commit": False})
        with contextlib.closing(consumer):
            consumer.assign([TopicPartition(topic, 0, 0)])
            consumer.commit(message=consumer.poll(TIMEOUT_S), asynchronous=False)
            with _measuring(target, count) as figure:
                for _ in range(count):
                    consumer.commit(message=consumer.poll(TIMEOUT_S), asynchronous=False)
    return figure


@functools.cache
def _values() -> list[bytes | None]:
    """Orders with up to 50 items, most of them with only a few."""
    chance = random.Random(0)

    def order() -> bytes:
        count = min(50, 1 + int(chance.expovariate(1 / 5)))
        items = [{"article": chance.randbytes(6).hex(), "price": chance.randrange(100_000)} for _ in range(count)]
        return json.dumps({"customer": chance.randrange(10**9), "items": items}).encode()

    return [order() if number % RECORDS_PER_TOMBSTONE else None for number in range(1, DISTINCT_VALUES + 1)]


@functools.cache
def _keys(count: int) -> list[bytes]:
    """The keys of so many records. The first is always the same."""
    chance = random.Random(0)
    keys = [str(uuid.UUID(bytes=chance.randbytes(16))).encode() for _ in range(1 + count // RECORDS_PER_KEY)]
    return [keys[0], *chance.choices(keys, k=count - 1)]


class _Sender:
    """A producer for one topic. It sends a first record at once, so that connecting isn't measured."""

    def __init__(self, target: Target, topic: str, settings: Mapping[str, Any]) -> None:
        self._topic = topic
        errors: list[KafkaError] = []  # a callback that refers to `self` would keep the producer running
        self._errors = errors
        reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
        self._producer = Producer({"bootstrap.servers": target.bootstrap, **reports, **settings})
        self.send(1)

    def send(self, count: int) -> None:
        values = _values()
        for number, key in enumerate(_keys(count)):
            self._producer.produce(self._topic, values[number % DISTINCT_VALUES], key)
        if self._producer.flush(TIMEOUT_S) or self._errors:
            raise RuntimeError(f"records were not delivered: {self._errors[:1]}")


@contextlib.contextmanager
def _measuring(target: Target, count: int) -> Iterator[Figure]:
    """Yield a figure, which is filled in when the context ends."""
    figure: Figure = {}
    meter = Meter(target.pid, *target.other_pids)
    meter.start()
    yield figure

    broker_s = meter.stop().broker_s
    figure["broker_cpu_us_per_record"] = None if broker_s is None else broker_s / count * 1e6

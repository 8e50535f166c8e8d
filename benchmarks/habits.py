"""Loads that need more of a broker than appending batches: compacted and compressed topics, and frequent commits."""

from __future__ import annotations

import contextlib
import json
import random
from collections.abc import Iterator, Mapping
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from benchmarks.process import Meter
from benchmarks.target import Target
from benchmarks.throughput import TIMEOUT_S, Figure

PARTITIONS = 6
BULK_RECORDS = 300_000
SINGLE_RECORDS = 3000
VALUES = [json.dumps({"id": n, "note": random.Random(n).randbytes(40).hex()}).encode() for n in range(1000)]


def fill(configs: Mapping[str, str], codec: str, target: Target, scale: float) -> Figure:
    """Send keyed records as fast as the client can, compressed with ``codec``, into a topic with ``configs``."""
    count = max(1, int(BULK_RECORDS * scale))
    with target.topic(PARTITIONS, configs) as topic:
        sender = _Sender(target, topic, {"compression.type": codec, "queue.buffering.max.messages": count})
        with _measuring(target, count) as figure:
            sender.send(count)
    return figure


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
        for number in range(count):
            self._producer.produce(self._topic, VALUES[number % len(VALUES)], b"customer-%d" % number)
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

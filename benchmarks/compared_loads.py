"""The loads of ``benchmarks.compare``. At scale 1, an everyday load lasts eight seconds, and any other about one."""

import contextlib
import dataclasses
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

from benchmarks.everyday import Everyday
from benchmarks.figures import ACKS_ALL, MB, Measure
from benchmarks.habits import commit_each, compact, fill, send_singly
from benchmarks.one_in_flight import repeat
from benchmarks.requests import VALUE_BYTES, produce_one, produce_to_each
from benchmarks.target import PATIENCE_S, Target
from benchmarks.throughput import Figure, consume, produce

RUN_S = 1.0
#: With its defaults, librdkafka pauses for a second whenever its queue is full.
EAGER = {"fetch.queue.backoff.ms": 1}
#: So many records fill a small batch, and the Java client has so many batches in flight.
SMALL_BATCH_RECORDS, IN_FLIGHT = 148, 5

PER_GB = ("broker_cpu_s_per_gb",)
CPU_PER_RECORD = ("broker_cpu_us_per_record",)
PER_RECORD = (*CPU_PER_RECORD, "delay_p50_ms", "delay_p99_ms")
PER_REQUEST = ("requests_per_s", "broker_cpu_us_per_request")


class Load(NamedTuple):
    """What a row is called, how it is measured, and the values to show."""

    name: str
    measure: Measure
    keys: tuple[str, ...]


class Bulk(NamedTuple):
    """The records that librdkafka sends in one bulk measurement."""

    record_bytes: int
    batch_bytes: int
    volume_bytes: int

    def send(self, target: Target, topic: str, scale: float, settings: Mapping[str, Any]) -> Figure:
        batches = {"acks": "all", "batch.size": self.batch_bytes, "batch.num.messages": self.batch_bytes}
        return produce(target, topic, self.record_bytes, self.volume_bytes * scale, {**batches, **settings})


LARGE, SMALL = Bulk(1000, MB, 300 * MB), Bulk(100, 16_384, 50 * MB)


@contextlib.contextmanager
def _used_topic(
    target: Target, partitions: int = 1, configs: Mapping[str, str] | None = None
) -> Iterator[tuple[Target, str]]:
    """Yield the leader and the name of a new topic. Each partition has records, so its files and replicas exist."""
    with target.topic(partitions, configs) as topic:
        known = target.admin.list_topics(topic, PATIENCE_S)
        node = known.brokers[known.topics[topic].partitions[0].leader]
        leader = dataclasses.replace(target, bootstrap=f"{node.host}:{node.port}")
        repeat(leader, [produce_one(topic, index, ACKS_ALL) for index in range(partitions)], partitions, 0)
        yield leader, topic


def _requests(connections: int, partitions: int, configs: Mapping[str, str] | None = None) -> Measure:
    def measure(target: Target, scale: float) -> Figure:
        with _used_topic(target, partitions, configs) as (leader, topic):
            requests = [produce_one(topic, index, ACKS_ALL) for index in range(partitions)]
            return repeat(leader, requests, connections, RUN_S * scale)

    return measure


def _produce(bulk: Bulk, *, tls: bool = False) -> Measure:
    def measure(target: Target, scale: float) -> Figure:
        with _used_topic(target) as (leader, topic):
            return bulk.send(leader, topic, scale, target.tls if tls else {})

    return measure


def _raw_small_batches(target: Target, scale: float) -> Figure:
    with _used_topic(target) as (leader, topic):
        request = produce_to_each(topic, [0], ACKS_ALL, SMALL_BATCH_RECORDS)
        figure = repeat(leader, [request], IN_FLIGHT, RUN_S * scale)
    cpu_us = figure["broker_cpu_us_per_request"]
    assert cpu_us is not None
    return {"broker_cpu_s_per_gb": cpu_us * 1000 / (SMALL_BATCH_RECORDS * VALUE_BYTES)}


def _consume(*, tls: bool = False) -> Measure:
    def measure(target: Target, scale: float) -> Figure:
        with target.topic() as topic:
            LARGE.send(target, topic, scale, {})
            count = int(LARGE.volume_bytes * scale / LARGE.record_bytes)
            return consume(target, topic, count, {**EAGER, **(target.tls if tls else {})})

    return measure


EVERYDAY = (
    Everyday(partitions=12, rate_per_s=100, groups=1),
    Everyday(partitions=12, rate_per_s=2000, groups=1),
    Everyday(partitions=100, rate_per_s=500, groups=1),
    Everyday(partitions=1000, rate_per_s=500, groups=1),
    Everyday(partitions=12, rate_per_s=500, groups=8),
)
#: Both brokers are near the limit of their core here, so their latencies would be a matter of chance.
NEAR_THE_LIMIT = Everyday(partitions=100, rate_per_s=10_000, groups=1)
DEFAULTS = (
    *(Load(str(load), load.measure, PER_RECORD) for load in EVERYDAY),
    Load(str(NEAR_THE_LIMIT), NEAR_THE_LIMIT.measure, CPU_PER_RECORD),
)
HABITS = (
    Load("bulk into a compacted topic", partial(fill, {"cleanup.policy": "compact"}, "lz4"), CPU_PER_RECORD),
    Load("bulk into an lz4 topic", partial(fill, {"compression.type": "lz4"}, "none"), CPU_PER_RECORD),
    Load("compaction", compact, CPU_PER_RECORD),
    Load("one record at a time", send_singly, CPU_PER_RECORD),
    Load("a commit after each record", commit_each, CPU_PER_RECORD),
)
SAME_DURABILITY = (
    Load("32 connections, both sync", _requests(32, 4, {"flush.messages": "1"}), PER_REQUEST),
    Load("produce large batches", _produce(LARGE), PER_GB),
    Load("produce small batches", _produce(SMALL), PER_GB),
    Load("produce small batches, raw client", _raw_small_batches, PER_GB),
    Load("consume", _consume(), PER_GB),
    Load("TLS, produce large batches", _produce(LARGE, tls=True), PER_GB),
    Load("TLS, produce small batches", _produce(SMALL, tls=True), PER_GB),
    Load("TLS, consume", _consume(tls=True), PER_GB),
)
THREE_REPLICAS = (
    Load("three replicas, large batches", _produce(LARGE), PER_GB),
    Load("three replicas, small batches", _produce(SMALL), PER_GB),
    Load("three replicas, small batches, raw client", _raw_small_batches, PER_GB),
    Load("three replicas, 32 connections", _requests(32, 1), PER_REQUEST),
)

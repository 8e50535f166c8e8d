"""What three nodes do when they are offered more than they can take: ``python -m benchmarks.overload``.

Each node gets a fraction of a core, as under a container's limit, so that one machine can overload them. Each record is
a request of its own. Otherwise batches would grow with the load, and hide a loss of capacity.

The benchmark fails if the rate falls below 0.8 of the best (or of the offered rate, if that is lower), a follower is
dropped, a record fails, or the latency stays high once the backlog is gone. It works on Linux.
"""

import argparse
import math
import statistics
import sys
import time
from collections.abc import Sequence
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.cimpl import NewTopic

from benchmarks.cpu_limit import cpu_limit
from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.report import machine
from benchmarks.target import logged

TOPIC = "overload"
PARTITIONS = 48
PRODUCERS = 4
VALUE = bytes(100)
FACTORS = (1, 2, 5)
TICK_S = 0.005
SATURATING_RECORDS = 4000
"""This many records in flight keep the nodes busy, while their capacity is measured."""
CALM_RATE = 30
"""The records a second with which the latency is measured before and after an overload."""
MIN_FRACTION_OF_BEST = 0.8
GIVE_UP_S = 120.0


class Row(NamedTuple):
    """The outcome of one overload. Its rate includes the time in which the backlog is worked off."""

    factor: int
    rate: float
    backlog_s: float
    dropped_followers: int
    failed_records: int
    latency_after_s: float


class Load:
    """librdkafka producers that write to all partitions in turn."""

    def __init__(self, nodes: Sequence[LocalNode]) -> None:
        self.sent = 0
        self.failed = 0
        self._latencies_s: list[float] = []

        settings = {
            "bootstrap.servers": ",".join(node.target.bootstrap for node in nodes),
            "batch.num.messages": 1,
            "queue.buffering.max.messages": 0,
            "log_level": 2,
            "on_delivery": self._delivered,
        }
        self._producers = [Producer(settings) for _ in range(PRODUCERS)]
        for producer in self._producers:
            producer.list_topics(TOPIC, GIVE_UP_S)

    def _delivered(self, error: KafkaError | None, record: Message) -> None:
        self.failed += error is not None
        self._latencies_s.append(record.latency() or 0.0)

    def _poll(self) -> None:
        time.sleep(TICK_S)
        for producer in self._producers:
            producer.poll(0)

    def offer(self, rate: float, seconds: float, max_in_flight: float = math.inf) -> tuple[float, float]:
        """Send records for a while, and wait for them all. Returns the rate achieved, and the seconds of that wait."""
        self.sent = 0
        self._latencies_s.clear()

        began_s = time.monotonic()
        while (passed_s := time.monotonic() - began_s) < seconds:
            while self.sent < min(len(self._latencies_s) + max_in_flight, rate * passed_s):
                producer = self._producers[self.sent // PARTITIONS % PRODUCERS]
                producer.produce(TOPIC, VALUE, partition=self.sent % PARTITIONS)
                self.sent += 1
            self._poll()

        while len(self._latencies_s) < self.sent:
            if time.monotonic() > began_s + seconds + GIVE_UP_S:
                raise RuntimeError(f"the backlog isn't gone after {GIVE_UP_S:g} s")
            self._poll()

        took_s = time.monotonic() - began_s
        return self.sent / took_s, took_s - seconds

    def calm_latency_s(self, seconds: float) -> float:
        """The median latency under a light load."""
        self.offer(CALM_RATE, seconds)
        return statistics.median(self._latencies_s)


def _dropped_followers(nodes: Sequence[LocalNode]) -> int:
    return sum(logged(node.folder).count("no longer follows") for node in nodes)


def _overload(nodes: Sequence[LocalNode], load: Load, factor: int, capacity: float, seconds: float) -> Row:
    dropped_before = _dropped_followers(nodes)
    failed_before = load.failed

    rate, backlog_s = load.offer(factor * capacity, seconds)
    latency_s = load.calm_latency_s(seconds / 2)

    return Row(
        factor=factor,
        rate=rate,
        backlog_s=backlog_s,
        dropped_followers=_dropped_followers(nodes) - dropped_before,
        failed_records=load.failed - failed_before,
        latency_after_s=latency_s,
    )


def measure(cores: float, seconds: float) -> tuple[float, float, list[Row]]:
    """Returns the nodes' capacity in records a second, their usual latency, and a row for each of `FACTORS`."""
    with local_cluster() as nodes:
        nodes[0].create([NewTopic(TOPIC, PARTITIONS)])
        load = Load(nodes)
        load.offer(rate=1000, seconds=1)  # opens the connections and the files

        with cpu_limit(nodes, cores):
            latency_s = load.calm_latency_s(seconds / 2)
            capacity, _ = load.offer(math.inf, seconds, SATURATING_RECORDS)
            rows = [_overload(nodes, load, factor, capacity, seconds) for factor in FACTORS]

    return capacity, latency_s, rows


def main(arguments: Sequence[str] | None = None) -> int:
    """Print the table. Returns 1 if the nodes don't withstand an overload."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cores", type=float, default=0.2, help="each node's CPU limit at the start")
    parser.add_argument("--seconds", type=float, default=8, help="how long each load is offered")
    options = parser.parse_args(arguments)
    if min(options.cores, options.seconds) <= 0:
        parser.error("--cores and --seconds must be above 0")

    capacity, latency_s, rows = measure(options.cores, options.seconds)
    best_rate = max(capacity, *(row.rate for row in rows))

    sys.stdout.write(
        f"{machine()}\n\nEach node gets the work that {options.cores:g} cores did at the start. "
        f"They take {capacity:,.0f} requests a second. "
        f"Under a light load, the median latency is {latency_s * 1000:.1f} ms.\n\n"
        "| offered | requests a second | of the best rate | backlog gone after, s | followers dropped | records failed "
        "| latency afterwards, ms |\n|---|---|---|---|---|---|---|\n"
    )
    has_failed = False
    for row in rows:
        sys.stdout.write(
            f"| {row.factor} times | {row.rate:,.0f} | {row.rate / best_rate:.2f} | {row.backlog_s:.1f} "
            f"| {row.dropped_followers} | {row.failed_records} | {row.latency_after_s * 1000:.1f} |\n"
        )
        has_failed |= row.rate < MIN_FRACTION_OF_BEST * min(best_rate, row.factor * capacity)
        has_failed |= row.dropped_followers + row.failed_records > 0
        has_failed |= row.latency_after_s > 2 * latency_s + TICK_S

    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())

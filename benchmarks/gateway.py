"""Throughput through a gateway, compared with direct connections: ``python -m benchmarks.gateway``.

Three nodes run on this machine. The gateway is on a node that leads none of the partitions, so everything takes the
extra hop. The two routes alternate, and each figure is the median of its rounds.
"""

import argparse
import sys
from collections.abc import Callable
from statistics import median
from typing import Any

from confluent_kafka.admin import NewTopic

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.one_in_flight import repeat
from benchmarks.process import cpu_s
from benchmarks.requests import produce_one, produce_to_each
from benchmarks.target import PATIENCE_S, Target
from benchmarks.throughput import CONSUMED_AT_ONCE, consume, produce

TOPIC = "measured"
LEADER = 2
SETTINGS = {"gateway.listen": "127.0.0.1:0", "segment.rotation": "off", "auto.leader.rebalance.enable": "false"}
#: With its defaults, librdkafka pauses for a second whenever its queue is full, which would hide any difference.
EAGER = {"fetch.queue.backoff.ms": 1}
REPEAT_S = 2.0
MANY_PARTITIONS = 150

type Case = Callable[[Target, float], tuple[float, float]]
"""Takes a scale, and returns the number of records and their rate per second."""


def _count(records: int, scale: float) -> int:
    return max(1, round(records * scale / CONSUMED_AT_ONCE)) * CONSUMED_AT_ONCE


def _producing(records: int, record_bytes: int, settings: dict[str, Any]) -> Case:
    def case(target: Target, scale: float) -> tuple[float, float]:
        count = _count(records, scale)
        return count, produce(target, TOPIC, record_bytes, count * record_bytes, settings)["records_per_s"] or 0

    return case


def _consuming(records: int) -> Case:
    def case(target: Target, scale: float) -> tuple[float, float]:
        count = _count(records, scale)
        return count, consume(target, TOPIC, count, EAGER)["records_per_s"] or 0

    return case


def _one_by_one(connections: int) -> Case:
    def case(target: Target, scale: float) -> tuple[float, float]:
        rate = repeat(target, [produce_one(TOPIC, 0, acks=-1)], connections, REPEAT_S * scale)["requests_per_s"] or 0
        return rate * REPEAT_S * scale, rate

    return case


def _one_for_each(target: Target, scale: float) -> tuple[float, float]:
    request = produce_to_each(TOPIC, range(MANY_PARTITIONS), acks=-1)
    rate = (repeat(target, [request], 1, REPEAT_S * scale)["requests_per_s"] or 0) * MANY_PARTITIONS
    return rate * REPEAT_S * scale, rate


#: Each group of cases has a fresh topic, so a consumer reads what the case before it wrote.
CASES: list[dict[str, Case]] = [
    {"produce 100 B records": _producing(500_000, 100, {}), "consume 100 B records": _consuming(500_000)},
    {"produce 1 KB records": _producing(200_000, 1000, {}), "consume 1 KB records": _consuming(200_000)},
    {
        "produce 1 KB records, idempotent, 16 KB batches": _producing(
            50_000, 1000, {"enable.idempotence": True, "batch.size": 16_384}
        ),
        "one record per request, 1 connection": _one_by_one(1),
        "one record per request, 32 connections": _one_by_one(32),
    },
]
WIDE_CASES: dict[str, Case] = {f"one record for each of {MANY_PARTITIONS} partitions per request": _one_for_each}


def _row(case: Case, nodes: list[LocalNode], scale: float, rounds: int) -> str:
    pids = [node.target.pid or 0 for node in nodes]
    targets = [nodes[LEADER - 1].target, Target(nodes[0].gateway, None)]
    samples: list[list[tuple[float, float]]] = [[], []]
    for _ in range(rounds):
        for target, taken in zip(targets, samples, strict=True):
            before_s = sum(map(cpu_s, pids))
            count, rate = case(target, scale)
            taken.append((rate, (sum(map(cpu_s, pids)) - before_s) / count * 1e6))
    (direct, direct_us), (through, through_us) = (map(median, zip(*taken, strict=True)) for taken in samples)
    return f"{direct:,.0f} | {through:,.0f} | {through / direct:.0%} | {direct_us:.2f} | {through_us:.2f}"


def main(arguments: list[str]) -> None:
    """Print the figures as a table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.gateway", description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the length of each round")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args(arguments)
    print("| | direct, records/s | gateway, records/s | share | direct, CPU µs/record | gateway, CPU µs/record |")
    print("| --- |" + " ---: |" * 5)
    with local_cluster(settings=SETTINGS) as nodes:
        admin = nodes[0].target.admin
        for partitions, cases in [*((1, each) for each in CASES), (MANY_PARTITIONS, WIDE_CASES)]:
            nodes[0].create([NewTopic(TOPIC, partitions, replica_assignment=[[LEADER]] * partitions)])
            for name, case in cases.items():
                print(f"| {name} | {_row(case, nodes, options.scale, options.rounds)} |", flush=True)
            admin.delete_topics([TOPIC])[TOPIC].result(PATIENCE_S)


if __name__ == "__main__":
    main(sys.argv[1:])

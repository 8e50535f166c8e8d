"""How long producers wait when one of three nodes fails: ``python -m benchmarks.failover``.

Each run has a fresh cluster with the default settings. One idempotent librdkafka producer writes to partitions that the
failing node leads, and another to partitions that it follows. A pause is the longest time between two acknowledgements
of any one partition.

librdkafka waits for a frozen leader until its own request times out, whatever the cluster does. So for a frozen node,
the figure is the time until other nodes accept records for all partitions that it led.

The second table has large failovers. In each *sweep*, one producer writes a record to every partition. Once all
replicas are in sync, a node that isn't the controller is killed between two sweeps. The table shows how long both
sweeps took. Apache Kafka needs minutes to create thousands of partitions.
"""

import argparse
import asyncio
import contextlib
import signal
import socket
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.cimpl import NewTopic

from benchmarks.apache_kafka import KafkaUnavailable
from benchmarks.kafka_cluster import kafka_cluster
from benchmarks.local_cluster import NODES, LocalNode, describe_quorum, local_cluster
from benchmarks.one_in_flight import Request
from benchmarks.report import machine
from benchmarks.requests import produce_one
from benchmarks.target import PATIENCE_S

ACKS_ALL = -1
TOPIC = "failover"
FAULTS = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP}
VICTIMS = {"a node": 3, "the controller": 1}
RECORDS_PER_S = 2000
SHORTEST_SWEEP_S = 0.005
CALM_S = 1.0
"""How long the producers write to all partitions before the fault, and again after it."""
LARGE = "a large failover"
LARGE_PARTITIONS = 3000
LARGE_PATIENCE_S = 290.0
"""The time limit for writing a record to every partition. librdkafka gives up on a record after 300 s."""

type Cluster = Callable[[], contextlib.AbstractContextManager[list[LocalNode]]]


class Writer:
    """A producer that records the longest pause between two acknowledgements of any partition."""

    def __init__(self, bootstrap: str, partitions: Sequence[int]) -> None:
        settings = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 0, "log_level": 0}
        self._producer = Producer({**settings, "error_cb": lambda error: None})
        self.last_sent_s = dict.fromkeys(partitions, 0.0)
        """When each partition's last acknowledged record was sent."""
        self._last_acknowledged_s: dict[int, float] = {}
        self.pause_s = 0.0

    def write(self) -> None:
        """Send a record to each partition, and process the acknowledgements that have arrived."""
        for partition in self.last_sent_s:
            acknowledged = partial(self._acknowledged, partition, time.monotonic())
            self._producer.produce(TOPIC, b"x" * 100, partition=partition, on_delivery=acknowledged)
        self._producer.poll(0)

    def write_all(self) -> float:
        """Send a record to each partition, and return how long it took until all were acknowledged."""
        began_s = time.monotonic()
        self.write()
        if self._producer.flush(LARGE_PATIENCE_S):
            raise RuntimeError("some partition takes no records")
        return time.monotonic() - began_s

    def _acknowledged(self, partition: int, sent_s: float, error: KafkaError | None, _: Message) -> None:
        if error is not None:
            raise RuntimeError(f"a record for partition {partition} failed: {error}")
        now_s = time.monotonic()
        self.pause_s = max(self.pause_s, now_s - self._last_acknowledged_s.get(partition, now_s))
        self._last_acknowledged_s[partition], self.last_sent_s[partition] = now_s, sent_s

    def close(self) -> None:
        """Wait for the last records."""
        self._producer.flush(PATIENCE_S)


def write_until_calm(writers: Sequence[Writer]) -> None:
    """Write until every partition has acknowledged a record that is sent `CALM_S` from now."""
    sweep_s = max(SHORTEST_SWEEP_S, sum(len(writer.last_sent_s) for writer in writers) / RECORDS_PER_S)
    calm_s = time.monotonic() + CALM_S
    while any(min(writer.last_sent_s.values()) < calm_s for writer in writers):
        if time.monotonic() > calm_s + PATIENCE_S:
            raise RuntimeError("some partition takes no records")
        for writer in writers:
            writer.write()
        time.sleep(sweep_s)


def time_to_new_leaders_s(nodes: Sequence[LocalNode], partitions: Sequence[int]) -> float:
    """Send a record for each partition to these nodes until a node accepts it. Returns the total time."""
    began_s = time.monotonic()
    with contextlib.ExitStack() as stack:
        addresses = [node.target.bootstrap.rsplit(":", 1) for node in nodes]
        links = [stack.enter_context(socket.create_connection((host, int(port)))) for host, port in addresses]
        for partition in partitions:
            request = produce_one(TOPIC, partition, ACKS_ALL)
            while not any(is_taken(link, request) for link in links):
                if time.monotonic() > began_s + PATIENCE_S:
                    raise RuntimeError(f"no node has taken over partition {partition}")
                time.sleep(SHORTEST_SWEEP_S)
    return time.monotonic() - began_s


def is_taken(link: socket.socket, request: Request) -> bool:
    link.sendall(request.frame)
    size = link.recv(4, socket.MSG_WAITALL)
    response = size + link.recv(int.from_bytes(size), socket.MSG_WAITALL)
    return response[request.error_at : request.error_at + 2] == bytes(2)


def pauses_s(nodes: Sequence[LocalNode], victim: int, fault: signal.Signals, total: int, busy: int) -> list[float]:
    """Return the longest pause of the partitions that the failing node leads, and of the partitions it follows."""
    nodes[0].create([NewTopic(TOPIC, total)])
    target = nodes[0].target
    known = list(target.admin.list_topics(TOPIC, PATIENCE_S).topics[TOPIC].partitions.values())[:busy]
    bootstrap = ",".join(node.target.bootstrap for node in nodes)
    led = Writer(bootstrap, [each.id for each in known if each.leader == victim])
    followed = Writer(bootstrap, [each.id for each in known if each.leader != victim])
    write_until_calm([led, followed])
    led.pause_s = followed.pause_s = 0.0
    if fault is signal.SIGKILL:
        with nodes[victim - 1].failing(fault):
            write_until_calm([led, followed])
        led.close()
    else:
        led.close()
        with nodes[victim - 1].failing(fault), ThreadPoolExecutor(1) as thread:
            taking_over = thread.submit(
                time_to_new_leaders_s, [*nodes[: victim - 1], *nodes[victim:]], list(led.last_sent_s)
            )
            while not taking_over.done():
                write_until_calm([followed])
            led.pause_s = taking_over.result()
    followed.close()
    return [led.pause_s, followed.pause_s]


class LargeFailover(NamedTuple):
    """The figures of one run."""

    led: int
    """How many partitions the killed node led."""
    before_s: float
    """How long the last write to all partitions took before the kill."""
    after_s: float
    """The time from the kill until every partition has acknowledged a record."""


def large_failover(cluster: Cluster, partitions: int) -> LargeFailover:
    """Of the two nodes that aren't the controller, kill the one that leads more partitions."""
    with cluster() as nodes:
        target = nodes[0].target
        nodes[0].create([NewTopic(TOPIC, partitions)])
        writer = Writer(",".join(node.target.bootstrap for node in nodes), range(partitions))
        writer.write_all()  # this sweep waits for the partitions' files
        until_s = time.monotonic() + LARGE_PATIENCE_S
        while True:
            before_s = writer.write_all()
            known = target.admin.list_topics(TOPIC, PATIENCE_S).topics[TOPIC].partitions.values()
            if all(len(each.isrs) == NODES for each in known):
                break
            if time.monotonic() > until_s:
                raise RuntimeError("some copies don't get in sync")
        controller = asyncio.run(describe_quorum(target)).leader_id
        ((victim, led),) = Counter(each.leader for each in known if each.leader != controller).most_common(1)
        with nodes[victim - 1].failing(signal.SIGKILL):
            return LargeFailover(led, before_s, writer.write_all())


def write_large_table(partitions: int, runs: int) -> None:
    columns = [LARGE, "partitions", "led by the killed node", "s for a turn before", "s until all take records"]
    sys.stdout.write(f"\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|\n")
    rows: list[tuple[str, Cluster, int]] = [
        ("WalrusMQ", local_cluster, max(NODES, partitions // 10)),
        ("WalrusMQ", local_cluster, partitions),
        ("Apache Kafka", kafka_cluster, partitions),
    ]
    for name, cluster, count in rows:
        try:
            led, before_s, after_s = zip(*(large_failover(cluster, count) for _ in range(runs)), strict=True)
            cells = f"{statistics.median_low(led)} | {statistics.median(before_s):.2f} | "
            cells += f"{statistics.median(after_s):.2f} ({max(after_s):.2f} at most)"
        except KafkaUnavailable as error:
            cells = f"| | not measured: {error}"
        sys.stdout.write(f"| {name} | {count} | {cells} |\n")
        sys.stdout.flush()


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--partitions", type=int, default=3, help="at least 3 (default: 3)")
    parser.add_argument("--busy", type=int, default=200, help="how many of them get records, at most (default: 200)")
    parser.add_argument("--large", type=int, default=LARGE_PARTITIONS, help="the partitions of a large failover")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--only", default="", help="the rows that contain this text")
    options = parser.parse_args(arguments)
    if min(options.partitions, options.busy) < NODES or options.runs < 1:
        parser.error("each node needs a busy partition, and each row a run")
    sys.stdout.write(f"{machine()}\n\n| fault | ms where it led | ms where it followed |\n|---|---|---|\n")
    for who, victim in VICTIMS.items():
        for what, fault in FAULTS.items():
            if options.only not in f"{who} is {what}":
                continue
            runs = []
            for _ in range(options.runs):
                with local_cluster() as nodes:
                    runs.append(pauses_s(nodes, victim, fault, options.partitions, options.busy))
            cells = [
                f"{statistics.median(each) * 1000:.0f} ({max(each) * 1000:.0f} at most)"
                for each in zip(*runs, strict=True)
            ]
            sys.stdout.write(f"| {who} is {what} | {' | '.join(cells)} |\n")
            sys.stdout.flush()
    if options.only in LARGE:
        write_large_table(options.large, options.runs)


if __name__ == "__main__":
    main()

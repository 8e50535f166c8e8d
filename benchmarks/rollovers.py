"""How rollovers affect producers: the longest gap between acknowledgements, and throughput."""

import asyncio
import contextlib
import statistics
import subprocess
import tempfile
import threading
import time
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.cimpl import NewTopic

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.target import PATIENCE_S, Target
from benchmarks.throughput import Figure, consume, produce
from walrusmq.cli.topics.state import partitions_of
from walrusmq.client import Admin

TOPIC = "rolling"
ROLLOVERS = 100
FIRST_ROLLOVERS = 10
"""Warm-up rollovers, during which clients connect to each node and the JVM compiles."""
RATE_PER_S = 1000
SEGMENT_ENTRIES = 150
"""A segment is sealed immediately when it reaches twice this many entries."""
NO_ROLLOVERS = 1_000_000_000
VOLUME_BYTES = 500_000_000
RUNS = 4
RECORD_BYTES = 1000
BATCHES: dict[str, Any] = {"batch.size": 1_000_000, "batch.num.messages": 1_000_000}
KAFKA_CLIENTS = "4.4.0"
JAVA = Path(__file__).parent / "java"

type Acknowledged = tuple[float, int]
"""An acknowledgement's arrival time in seconds, and its offset."""
type Send = Callable[[str, int], list[Acknowledged]]
"""Sends this many records to `TOPIC`, one per request, at `RATE_PER_S`."""


def gaps_with(send: Send) -> Callable[[float], Figure]:
    """The longest gap between acknowledgements around each rollover, on three nodes."""

    def measure(scale: float) -> Figure:
        with local_cluster() as nodes:
            _create(nodes[0], SEGMENT_ENTRIES)
            rollovers = max(2, int(ROLLOVERS * scale))
            acknowledged = send(_bootstrap(nodes), (FIRST_ROLLOVERS + rollovers + 1) * 2 * SEGMENT_ENTRIES)
            found = sorted(longest_gaps(acknowledged, _first_offsets(nodes[0])[FIRST_ROLLOVERS:]))
        return {
            "gap_p50_ms": statistics.median(found) * 1000,
            "gap_p90_ms": found[len(found) * 9 // 10] * 1000,
            "gap_max_ms": found[-1] * 1000,
            "rollovers": len(found),
        }

    return measure


def longest_gaps(acknowledged: Sequence[Acknowledged], first_offsets: Sequence[int]) -> list[float]:
    """The longest gap between acknowledgements within half a segment of each of these offsets."""
    by_offset = sorted((offset, at_s) for at_s, offset in acknowledged)
    found = []
    for offset in first_offsets:
        place = bisect_left(by_offset, (offset, 0.0))
        near = by_offset[max(0, place - SEGMENT_ENTRIES) : place + SEGMENT_ENTRIES]
        times = sorted(at_s for _, at_s in near)
        found.append(max(later - earlier for earlier, later in pairwise(times)))
    return found


def send_with_librdkafka(bootstrap: str, count: int) -> list[Acknowledged]:
    """Send with confluent-kafka and its defaults, except for ``linger.ms``."""
    acknowledged: list[Acknowledged] = []

    def delivered(error: KafkaError | None, message: Message) -> None:
        if error is not None:
            raise RuntimeError(f"a record was refused: {error}")
        acknowledged.append((time.perf_counter(), message.offset() or 0))

    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0})
    producer.produce(TOPIC, b"opens the connections", partition=0)
    producer.flush(PATIENCE_S)
    began_s = time.perf_counter()
    for number in range(count):
        while (early_s := began_s + number / RATE_PER_S - time.perf_counter()) > 0:
            producer.poll(early_s)
        producer.produce(TOPIC, b"%d" % number, partition=0, on_delivery=delivered)
    producer.flush(PATIENCE_S)
    if len(acknowledged) < count:
        raise RuntimeError(f"{len(acknowledged)} of {count} records were acknowledged")
    return acknowledged


def send_with_java(bootstrap: str, count: int) -> list[Acknowledged]:
    """Send with Apache Kafka's own client. Needs a JDK and Maven, which fetches the client."""
    with tempfile.TemporaryDirectory() as libraries:
        fetch = ["mvn", "-q", "-B", f"-Dkafka.version={KAFKA_CLIENTS}", f"-DoutputDirectory={libraries}"]
        subprocess.run([*fetch, "dependency:copy-dependencies"], cwd=JAVA, check=True)
        program = ["java", "-cp", f"{libraries}/*", str(JAVA / "SteadyProducer.java")]
        printed = subprocess.run(
            [*program, bootstrap, TOPIC, str(count), str(RATE_PER_S)], check=True, capture_output=True, text=True
        ).stdout
    lines = [line.split() for line in printed.splitlines()]
    return [(int(at_ns) / 1e9, int(offset)) for at_ns, offset in lines]


def rolling_throughput(scale: float) -> Figure:
    """Bulk produce to one partition while its leader changes every second, compared with a leader that stays.

    The two cases alternate, because the cost of fresh memory and disk space varies from minute to minute.
    """
    with local_cluster() as nodes:
        _create(nodes[0], NO_ROLLOVERS)
        target = Target(_bootstrap(nodes), None)
        volume_bytes = VOLUME_BYTES * scale

        def took_s() -> float:
            records_per_s = produce(target, TOPIC, RECORD_BYTES, volume_bytes, BATCHES)["records_per_s"]
            assert records_per_s is not None
            return volume_bytes / RECORD_BYTES / records_per_s

        took_s()  # warms up
        steady_s = rolling_s = 0.0
        for _ in range(RUNS):
            steady_s += took_s()
            with _rolled_over_each_second(nodes[0]):
                rolling_s += took_s()
    return {
        "records_per_s": RUNS * volume_bytes / RECORD_BYTES / rolling_s,
        "percent_of_steady": steady_s / rolling_s * 100,
    }


def forwarded_reads(scale: float) -> Figure:
    """Reading a sealed segment through another node, compared with reading it from the node that holds it."""
    with local_cluster() as nodes:
        _create(nodes[0], NO_ROLLOVERS)
        target = Target(_bootstrap(nodes), None)
        asyncio.run(_move(target, 1))
        produce(target, TOPIC, RECORD_BYTES, VOLUME_BYTES * scale, BATCHES)
        count = int(VOLUME_BYTES * scale / RECORD_BYTES)

        def mb_per_s(leader: int) -> float:
            asyncio.run(_move(target, leader))
            # by default, librdkafka pauses for a second whenever its queue is full
            return consume(target, TOPIC, count, {"fetch.queue.backoff.ms": 5})["mb_per_s"] or 0.0

        forwarded, local = map(statistics.median, zip(*[(mb_per_s(2), mb_per_s(1)) for _ in range(RUNS)], strict=True))
    return {"mb_per_s": forwarded, "percent_of_local": forwarded / local * 100}


async def _move(target: Target, leader: int) -> None:
    async with Admin(target.bootstrap) as admin:
        if refusals := await admin.roll_over(TOPIC, partitions=[0], to=leader):
            raise refusals[0]


@contextlib.contextmanager
def _rolled_over_each_second(node: LocalNode) -> Iterator[None]:
    is_done = threading.Event()

    async def roll_over() -> None:
        async with Admin(node.target.bootstrap) as admin:
            while not is_done.is_set():
                if refusals := await admin.roll_over(TOPIC, partitions=[0]):
                    raise refusals[0]
                await asyncio.sleep(1.0)

    with ThreadPoolExecutor(1) as thread:
        rolling = thread.submit(asyncio.run, roll_over())
        try:
            yield
        finally:
            is_done.set()
        rolling.result()


def _create(node: LocalNode, segment_entries: int) -> None:
    node.create([NewTopic(TOPIC, 1, 1, config={"walrus.segment.entries": str(segment_entries)})])


def _bootstrap(nodes: Sequence[LocalNode]) -> str:
    return ",".join(node.target.bootstrap for node in nodes)


def _first_offsets(node: LocalNode) -> list[int]:
    """Return the first offset of every segment except the first segment."""

    async def asked() -> list[int]:
        async with Admin(node.target.bootstrap) as admin:
            (partition,) = await partitions_of(TOPIC, admin)
        return [segment.first_offset for segment in partition.segments[1:]]

    return asyncio.run(asked())

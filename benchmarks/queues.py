"""Compare share groups with Apache Kafka's: ``python -m benchmarks.queues``. It needs Linux, a JDK and Maven.

As in ``benchmarks.compare``, the brokers share one core and take turns. Java's KafkaShareConsumer has another core. It
accepts each record of one partition, and a record counts once the broker has confirmed the acknowledgement.
"""

import argparse
import contextlib
import itertools
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from benchmarks.apache_kafka import POM, KafkaUnavailable, class_path
from benchmarks.process import Meter
from benchmarks.report import machine
from benchmarks.side_by_side import Round, new_brokers, one_round, row
from benchmarks.starting import started
from benchmarks.target import PATIENCE_S, Target
from benchmarks.throughput import Figure
from walrusmq.protocol.frames import decode_response, encode_request
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Record, encode_batch

#: One node must be enough, and a member mustn't wait five seconds for its partition.
KAFKA_PROPERTIES = """
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
group.share.assignment.interval.ms=0
"""
RECORD = bytes(100)
PRODUCE_VERSION = 9
REQUESTS_AT_ONCE = 100
WARM_UP_RUN_S = 15.0
KEYS = ("records_per_s", "broker_cpu_us_per_record")


class Load(NamedTuple):
    """What the topic holds, and how it is read."""

    records: int
    batch_records: int
    members: int
    mode: str
    poll_records: int
    fetch_bytes: int = 50 << 20
    """Java's default. Kafka scans this many bytes of batches per fetch, even if the consumer wants few records."""


LOADS = {
    "500 records a fetch, 1 member": Load(4_000_000, 150, 1, "batch_optimized", 500),
    "500 records a fetch, 4 members": Load(4_000_000, 150, 4, "batch_optimized", 500),
    "1 record a fetch, 8 members": Load(60_000, 1, 8, "record_limit", 1, fetch_bytes=1024),
}


def fill(target: Target, topic: str, records: int, batch_records: int) -> None:
    """Produce at least this many records, as the same batch again and again."""
    now_ms = int(time.time() * 1000)
    batch = encode_batch([Record(offset, now_ms, None, RECORD) for offset in range(batch_records)])
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=0, records=batch)])
    frame = encode_request(ProduceRequest(acks=1, timeout_ms=30_000, topic_data=[data]), PRODUCE_VERSION, 1, "fill")
    host, port = target.bootstrap.rsplit(":", 1)
    with socket.create_connection((host, int(port)), PATIENCE_S) as connection, connection.makefile("rb") as answers:
        for _ in range(0, records, batch_records * REQUESTS_AT_ONCE):
            connection.sendall(frame * REQUESTS_AT_ONCE)
            for _ in range(REQUESTS_AT_ONCE):
                response, _ = decode_response(answers.read(int.from_bytes(answers.read(4))), 0, PRODUCE_VERSION)
                if code := response.responses[0].partition_responses[0].error_code:
                    raise SystemExit(f"the topic couldn't be filled: error {code}")


@contextlib.contextmanager
def members() -> Iterator[subprocess.Popen[str]]:
    """Start the JVM that runs the consumers. All measurements use the same JVM, so that it stays warmed up."""
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
    command = ["java", "-Xmx1G", quiet, "-cp", class_path(), str(POM.with_name("QueueLoad.java"))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def run_once(java: subprocess.Popen[str], target: Target, topic: str, load: Load, seconds: float) -> Figure:
    """Measure a new share group while it reads the topic."""
    words = target.bootstrap, topic, load.records, *load[2:], round(seconds * 1000)
    print(*words, file=java.stdin, flush=True)

    def confirmed() -> int:
        assert java.stdout is not None
        if not (line := java.stdout.readline()):
            raise SystemExit("the consumers have failed")
        return int(line)

    meter, before = Meter(target.pid), confirmed()
    meter.start()
    records, usage = confirmed() - before, meter.stop()
    confirmed()  # the members have left
    assert usage.broker_s is not None
    return dict(zip(KEYS, (records / usage.wall_s, usage.broker_s / records * 1e6), strict=True))


def warm_up(measures: Sequence[Callable[[float], Figure]], seconds: float) -> None:
    """Let Java compile its hot code. On one busy core, that takes minutes."""
    until_s = time.monotonic() + seconds
    for each in itertools.cycle(measures):
        if (left_s := until_s - time.monotonic()) <= 0:
            return
        each(min(left_s, WARM_UP_RUN_S))


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.queues", description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="rounds; the median is reported (default 5)")
    parser.add_argument("--warm-up", type=float, default=150, help="seconds of load for Kafka first (default 150)")
    parser.add_argument("--scale", type=float, default=1.0, help="shortens each turn of two seconds, e.g. 0.1")
    parser.add_argument("--fsync", choices=["never", "interval", "batch"], default="never", help="WalrusMQ's setting")
    options = parser.parse_args(arguments)
    if options.runs < 1 or options.warm_up < 0 or not options.scale >= 0.05:
        parser.error("--runs must be at least 1, --warm-up at least 0, and --scale at least 0.05")
    try:
        class_path()
    except KafkaUnavailable as error:
        sys.exit(str(error))
    cpus = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, {cpus[-1]})
    loads = {name: load._replace(records=round(load.records * options.scale)) for name, load in LOADS.items()}
    rounds: dict[str, list[Round]] = {name: [] for name in loads}
    with (
        new_brokers({"fsync": options.fsync}, cpus[0], KAFKA_PROPERTIES) as launches,
        contextlib.ExitStack() as running,
    ):
        targets = [Target(launch[1], running.enter_context(started(*launch))[0].pid) for launch in launches]
        topics: dict[tuple[int, int], list[str]] = {load[:2]: [] for load in loads.values()}
        for contents, names in topics.items():
            for target in targets:
                names.append(running.enter_context(target.topic()))
                fill(target, names[-1], *contents)
        java = running.enter_context(members())
        measures = {
            name: [partial(run_once, java, *place, load) for place in zip(targets, topics[load[:2]], strict=True)]
            for name, load in loads.items()
        }
        warm_up([kafkas for _, kafkas in measures.values()], options.warm_up)
        for index in range(options.runs):
            for name, pair in measures.items():
                rounds[name].append(one_round(index, [partial(each, 2 * options.scale) for each in pair]))
    print(f"{machine()}. WalrusMQ has fsync={options.fsync}. Medians of {options.runs} rounds.\n")
    print("| figure | unit | WalrusMQ | Kafka | ratio |\n|---|---|---|---|---|")
    print("\n".join(row(name, key, rounds[name]) for name in loads for key in KEYS))


if __name__ == "__main__":
    main(sys.argv[1:])

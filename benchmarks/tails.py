"""What quiet partitions cost with an object store: ``python -m benchmarks.tails``.

Three nodes share a folder store. In each upload interval, every partition gets one record, and the next interval begins
once all are uploaded. At the end, all segments reach ``segment.ms``, as after a week. A real week has 2,900 intervals.
The first row shows the memory of many partitions. The second follows a few until their segments are sealed by size.
"""

import argparse
import os
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.cimpl import NewTopic

from benchmarks import target
from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.process import peak_mb
from benchmarks.report import machine
from benchmarks.target import PATIENCE_S, wait_for
from walrusmq.blocking import Admin

TOPIC = "quiet"
SETTINGS = {
    "remote.storage.upload.ms": "80",
    "remote.snapshot.interval.ms": "3000",
    "remote.storage.delete.delay.ms": "20000",
    "monitor.check.ms": "1000",
}


class Load(NamedTuple):
    partitions: int
    record_bytes: int
    intervals: int


LOADS = (Load(1_000, 30_000, 16), Load(3, 30_000, 560))


def total(nodes: Sequence[LocalNode], name: str) -> float:
    return sum(node.metric(name) for node in nodes)


def write_intervals(nodes: Sequence[LocalNode], load: Load) -> None:
    errors: list[KafkaError] = []

    def delivered(error: KafkaError | None, _: Message) -> None:
        errors.extend([error] if error else [])

    producer = Producer({"bootstrap.servers": nodes[0].target.bootstrap, "enable.idempotence": True})
    for interval in range(1, load.intervals + 1):
        for index in range(load.partitions):
            producer.produce(TOPIC, os.urandom(load.record_bytes), partition=index, on_delivery=delivered)
        if producer.flush(PATIENCE_S) or errors:
            raise RuntimeError(f"records weren't acknowledged: {errors[:1]}")
        wait_for(lambda: total(nodes, "walrus_store_uploads_total") >= interval * load.partitions)  # noqa: B023


def measure(load: Load) -> str:
    """Return a row of the table."""
    with tempfile.TemporaryDirectory() as bucket:
        with local_cluster(settings={"remote.storage.url": f"file://{bucket}", **SETTINGS}) as nodes:
            nodes[0].create([NewTopic(TOPIC, load.partitions)])
            write_intervals(nodes, load)
            with Admin(nodes[0].target.bootstrap) as admin:
                admin.alter_configs(TOPIC, {"segment.ms": "1000"})
                wait_for(lambda: is_all_sealed(admin, load))
            wait_for(lambda: not total(nodes, "walrus_store_backlog_bytes"))
            segments = nodes[0].metric("walrus_stored_segments")
            ratio = total(nodes, "walrus_store_uploaded_bytes_total") / (
                load.partitions * load.record_bytes * load.intervals
            )
            memory_mb = max(peak_mb(node.pid) for node in nodes)
        if not any(Path(bucket).glob("*/tails")):
            raise RuntimeError("the nodes have uploaded no tails")
    cells = *(f"{each:,}" for each in load), f"{segments:,.0f}", f"{ratio:.1f}", f"{memory_mb:.0f}"
    return f"| {' | '.join(cells)} |"


def is_all_sealed(admin: Admin, load: Load) -> bool:
    opened = (each for each in admin.describe_segments(TOPIC) if each.end_offset is None)
    return all(each.first_offset == load.intervals for each in opened)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.tails", description=__doc__)
    parser.add_argument("--load", type=int, nargs=3, metavar=("PARTITIONS", "BYTES", "INTERVALS"), help="only this row")
    given = parser.parse_args().load
    target.PATIENCE_S = 120  # a thousand rollovers take a while
    print(machine(), end="\n\n")
    print("| partitions | bytes in each interval | intervals | segments | uploaded ÷ records | a node's peak, MB |")
    print("| --- " * 6 + "|")
    for load in [Load(*given)] if given else LOADS:
        print(measure(load), flush=True)


if __name__ == "__main__":
    main()

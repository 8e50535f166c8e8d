"""How the rate of synced requests depends on the number of busy partitions: ``python -m benchmarks.busy_partitions``.

Each connection sends one record at a time to one partition, and every row has the same number of connections. The rows
are repeated while another program writes heavily to the same disk. That program needs a core too, so don't compare
a row that has the competing writer with a row that doesn't.
"""

import argparse
import contextlib
import multiprocessing
import os
import resource
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator

from benchmarks.one_in_flight import repeat
from benchmarks.report import machine
from benchmarks.requests import produce_one
from benchmarks.target import Target, own_broker
from benchmarks.throughput import Figure

ACKS_ALL = -1
WRITE_BYTES = 1 << 20
OTHER_FILE_BYTES = 512 << 20
OTHER_SYNC_BYTES = 64 << 20
"""The competing writer overwrites its file in a loop, and syncs after this many bytes."""


def write_heavily(path: str) -> None:
    data = os.urandom(WRITE_BYTES)
    with open(path, "r+b", buffering=0) as file:
        while True:
            file.write(data)
            if file.tell() % OTHER_SYNC_BYTES == 0:
                os.fsync(file.fileno())
            if file.tell() >= OTHER_FILE_BYTES:
                file.seek(0)


@contextlib.contextmanager
def other_writer() -> Iterator[None]:
    """A process that writes to the temporary folder, where the broker keeps its data."""
    with tempfile.NamedTemporaryFile() as file:
        process = multiprocessing.get_context("spawn").Process(target=write_heavily, args=(file.name,), daemon=True)
        process.start()
        try:
            yield
            if not process.is_alive():
                raise RuntimeError("the other program has stopped writing")
        finally:
            process.kill()
            process.join()


def measure(target: Target, topic: str, counts: list[int], seconds: float, runs: int) -> dict[int, list[Figure]]:
    """Return the runs for each partition count. The counts alternate, so that noise affects all of them alike."""
    requests = [produce_one(topic, index, ACKS_ALL) for index in range(max(counts))]
    repeat(target, requests, len(requests), seconds)  # the partitions' files are made here
    figures: dict[int, list[Figure]] = {count: [] for count in counts}
    for _ in range(runs):
        for count in counts:
            figures[count].append(repeat(target, requests[:count], len(requests), seconds))
    return figures


def print_rows(disk: str, figures: dict[int, list[Figure]]) -> None:
    first_rate = 0.0
    for count, runs in figures.items():
        rate, cpu_us, p99_us = (
            statistics.median(run[name] or 0 for run in runs)
            for name in ("requests_per_s", "broker_cpu_us_per_request", "p99_us")
        )
        first_rate = first_rate or rate
        print(f"| {disk} | {count:,} | {rate:,.0f} | {rate / first_rate:.2f} | {cpu_us:.0f} | {p99_us / 1000:.0f} |")


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.busy_partitions", description=__doc__)
    parser.add_argument("--partitions", type=int, nargs="+", default=[1, 10, 100, 1000], metavar="COUNT")
    parser.add_argument("--seconds", type=float, default=3.0, help="the length of a run (default 3)")
    parser.add_argument("--runs", type=int, default=3, help="runs per row; the median is reported (default 3)")
    parser.add_argument("--fsync", default="batch", help="the broker's setting (default batch)")
    options = parser.parse_args(arguments)
    connections = max(options.partitions)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, max(soft, 4 * connections)), hard))
    print(f"{machine()}, {time.strftime('%Y-%m-%d')}, {connections:,} connections, median of {options.runs}\n")
    print("| disk | busy partitions | requests/s | of the first row | broker CPU µs a request | p99 ms |")
    print("|---|---|---|---|---|---|")
    with own_broker({"fsync": options.fsync}) as target, target.topic(connections) as topic:
        for disk, meanwhile in (("quiet", contextlib.nullcontext), ("another program writes", other_writer)):
            with meanwhile():
                print_rows(disk, measure(target, topic, options.partitions, options.seconds, options.runs))


if __name__ == "__main__":
    main(sys.argv[1:])

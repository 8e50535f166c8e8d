"""What one, three and six nodes take: ``python -m benchmarks.growth``.

One cluster grows in three racks, and balances its topic by itself. The load and the limit on each node's CPU are those
of ``benchmarks.overload``. It works on Linux.
"""

import argparse
import contextlib
import math
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from confluent_kafka.cimpl import NewTopic

from benchmarks.cpu_limit import cpu_limit
from benchmarks.local_cluster import LocalNode
from benchmarks.overload import GIVE_UP_S, PARTITIONS, TOPIC, Load
from benchmarks.report import machine

SIZES = (1, 3, 6)
RACKS = "abc"
SETTINGS = {"monitor.check.ms": "2000", "replica.rejoin.ms": "1000"}
"""These only shorten the wait for the balancer."""
IN_FLIGHT_PER_NODE = 500
ROUNDS = 3


def _wait_for_balance(nodes: Sequence[LocalNode]) -> None:
    target = nodes[0].target
    deadline_s = time.monotonic() + GIVE_UP_S
    while time.monotonic() < deadline_s:
        partitions = target.admin.list_topics(TOPIC, GIVE_UP_S).topics[TOPIC].partitions.values()
        led = Counter(partition.leader for partition in partitions)
        is_replicated = all(len(partition.isrs) == min(3, len(nodes)) for partition in partitions)
        if is_replicated and max(led.values()) == PARTITIONS // len(nodes):
            return
        time.sleep(0.5)
    raise RuntimeError(f"{len(nodes)} nodes aren't balanced after {GIVE_UP_S:g} s")


def measure(cores: float, seconds: float) -> Iterator[tuple[int, list[float]]]:
    """Yield each size, with the requests a second of each round."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
        nodes: list[LocalNode] = []
        for size in SIZES:
            for number in range(len(nodes), size):
                join = {"join": nodes[0].internal} if nodes else {}
                node = LocalNode(Path(folder, str(number)), SETTINGS | join | {"broker.rack": RACKS[number % 3]})
                node.start()
                running.callback(node.stop)
                nodes.append(node)

            if size == 1:
                nodes[0].create([NewTopic(TOPIC, PARTITIONS)])
            _wait_for_balance(nodes)
            yield size, _rates(nodes, cores, seconds)


def _rates(nodes: Sequence[LocalNode], cores: float, seconds: float) -> list[float]:
    load = Load(nodes)
    load.offer(rate=1000, seconds=1)  # opens the connections and the files

    with cpu_limit(nodes, cores):
        rates = [load.offer(math.inf, seconds, IN_FLIGHT_PER_NODE * len(nodes))[0] for _ in range(ROUNDS)]
    if load.failed:
        raise RuntimeError(f"{load.failed} records have failed")
    return rates


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cores", type=float, default=0.15, help="each node's CPU limit")
    parser.add_argument("--seconds", type=float, default=4, help="the length of a round")
    options = parser.parse_args(arguments)
    if min(options.cores, options.seconds) <= 0:
        parser.error("--cores and --seconds must be above 0")

    sys.stdout.write(f"{machine()}\n\n| nodes | requests a second | range |\n|---|---|---|\n")
    for size, rates in measure(options.cores, options.seconds):
        sys.stdout.write(f"| {size} | {statistics.median(rates):,.0f} | {min(rates):,.0f} to {max(rates):,.0f} |\n")


if __name__ == "__main__":
    main()

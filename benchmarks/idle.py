"""The CPU that three nodes use while no client is connected: ``python -m benchmarks.idle``.

The nodes have the default settings. The "used" cluster has topics with records, and a group that has committed offsets.
A wake-up costs more on a core that has slept, so the figure is highest on a machine that does nothing else.
"""

import argparse
import asyncio
import sys
import time
from collections.abc import Sequence

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.process import cpu_s
from benchmarks.report import machine
from walrusmq.client import Admin, Consumer, Producer

SECONDS = 20.0
SETTLING_SHARE = 0.25
"""Before the measurement, the nodes get this fraction of its duration to finish their background work."""
TOPICS = ("orders", "payments", "shipments")
PARTITIONS = 3


async def use(bootstrap: str) -> None:
    """Write a record to each partition of a few topics, and read them in a group."""
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        for topic in TOPICS:
            await admin.create_topic(topic, partitions=PARTITIONS)
            for partition in range(PARTITIONS):
                await producer.send(topic, b"x" * 100, partition=partition)
    async with Consumer(bootstrap, *TOPICS, group="readers") as consumer:
        for _ in range(len(TOPICS) * PARTITIONS):
            await consumer.getone()
        await consumer.commit()


def cpu_percent(nodes: Sequence[LocalNode], seconds: float) -> float:
    """The percent of one core that these nodes use together in the next ``seconds``."""
    before_s, began_s = sum(cpu_s(node.pid) for node in nodes), time.perf_counter()
    time.sleep(seconds)
    return 100 * (sum(cpu_s(node.pid) for node in nodes) - before_s) / (time.perf_counter() - began_s)


def idle_cluster_percent(seconds: float = SECONDS, *, is_used: bool = True) -> float:
    """Start three nodes, and return the percent of one core that they use together while idle."""
    with local_cluster() as nodes:
        return idle_percent(nodes, seconds, is_used=is_used)


def idle_percent(nodes: Sequence[LocalNode], seconds: float, *, is_used: bool = True) -> float:
    """Let running nodes settle, and return the percent of one core that they use together while idle."""
    if is_used:
        asyncio.run(use(nodes[0].target.bootstrap))
    time.sleep(seconds * SETTLING_SHARE)
    return cpu_percent(nodes, seconds)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="for each row (default: 20)")
    options = parser.parse_args(arguments)
    if not options.seconds > 0:
        parser.error("--seconds must be more than 0")
    sys.stdout.write(f"{machine()}\n\n| three idle nodes | % of one core, together |\n|---|---|\n")
    for name, is_used in (("new", False), ("used", True)):
        sys.stdout.write(f"| {name} | {idle_cluster_percent(options.seconds, is_used=is_used):.1f} |\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()

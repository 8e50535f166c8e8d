"""What producers notice when all partitions of three nodes need work at once: ``python -m benchmarks.many_partitions``.

Every partition has records of an idempotent librdkafka producer. A node that isn't the controller is killed, and later
started again. After each, the producer writes one record to every partition, three times. The pause is the longest of
these sweeps. The CPU is that of the other two nodes, until they are idle again.

In a new cluster, all segments then reach ``segment.ms`` together, while the producer writes to 20 of the partitions.
That pause is its longest sweep.
"""

import argparse
import asyncio
import signal
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka.cimpl import NewTopic

from benchmarks.failover import LARGE_PATIENCE_S, TOPIC, Writer
from benchmarks.local_cluster import NODES, LocalNode, describe_quorum, local_cluster
from benchmarks.process import cpu_s
from benchmarks.report import machine
from walrusmq.cli.topics.state import partitions_of
from walrusmq.client import Admin

SWEEPS = 3
IDLE_CPU_S = 0.06
"""A node counts as idle if it uses less CPU than this in a second."""
WATCHED_PARTITIONS = 20
SWEEP_S = 0.05
LOOK_EVERY_S = 5.0


def _total_cpu_s(nodes: Sequence[LocalNode]) -> float:
    return sum(cpu_s(node.pid) for node in nodes)


def _cpu_when_idle_s(nodes: Sequence[LocalNode]) -> float:
    used_s = _total_cpu_s(nodes)
    for _ in range(int(LARGE_PATIENCE_S)):
        time.sleep(1)
        before_s, used_s = used_s, _total_cpu_s(nodes)
        if used_s - before_s < IDLE_CPU_S * len(nodes):
            return used_s
    raise RuntimeError("the nodes never become idle")


def _filled(nodes: Sequence[LocalNode], partitions: int, config: dict[str, str]) -> Writer:
    nodes[0].create([NewTopic(TOPIC, partitions, config=config)])
    writer = Writer(",".join(node.target.bootstrap for node in nodes), range(partitions))
    writer.write_all()
    return writer


def kill_and_return(partitions: int, program: Sequence[str] = ()) -> list[tuple[float, float]]:
    """The pause and the CPU seconds while nothing happens, after a node is killed, and after it has returned."""
    with local_cluster(program) as nodes:
        writer = _filled(nodes, partitions, {})
        victim = nodes[asyncio.run(describe_quorum(nodes[0].target)).leader_id % NODES]
        others = [node for node in nodes if node is not victim]

        def kill() -> None:
            with victim.failing(signal.SIGKILL):
                pass

        def measure(event: Callable[[], object]) -> tuple[float, float]:
            before_s = _cpu_when_idle_s(others)
            event()
            pause_s = max(writer.write_all() for _ in range(SWEEPS))
            return pause_s, _cpu_when_idle_s(others) - before_s

        return [measure(event) for event in (lambda: None, kill, victim.start)]


async def _wait_for_rollovers(node: LocalNode, until_s: float) -> None:
    async with Admin(node.target.bootstrap) as admin:
        while time.monotonic() < until_s:
            await asyncio.sleep(LOOK_EVERY_S)
            partitions = await partitions_of(TOPIC, admin, with_sealed=False)
            if all(each.segments[-1].first_offset for each in partitions):
                return
    raise RuntimeError("some partition doesn't roll over")


def coming_of_age_s(partitions: int, program: Sequence[str] = ()) -> float:
    """The longest pause of a producer until every partition has rolled over."""
    with local_cluster(program) as nodes:
        _filled(nodes, partitions, {"segment.ms": str(10_000 + 10 * partitions)}).close()
        watched = range(0, partitions, max(1, partitions // WATCHED_PARTITIONS))
        writer = Writer(",".join(node.target.bootstrap for node in nodes), watched)
        writer.write_all()  # this sweep waits for the connections
        pause_s, until_s = 0.0, time.monotonic() + LARGE_PATIENCE_S
        with ThreadPoolExecutor(1) as thread:
            rolling = thread.submit(asyncio.run, _wait_for_rollovers(nodes[0], until_s))
            while not rolling.done():
                pause_s = max(pause_s, writer.write_all())
                time.sleep(SWEEP_S)
            rolling.result()
        return pause_s


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("partitions", type=int, nargs="*", default=[100, 1000], help="(default: 100 1000)")
    parser.add_argument("--program", help="the walrusmq command of another installation")
    options = parser.parse_args(arguments)
    program = [options.program] if options.program else []
    columns = ["partitions", "nothing happens", "a node is killed", "it returns", "all reach segment.ms"]
    sys.stdout.write(f"{machine()}\n\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|\n")
    for count in options.partitions:
        cells = [f"{pause_s:.1f} s ({used_s:.1f} s of CPU)" for pause_s, used_s in kill_and_return(count, program)]
        sys.stdout.write(f"| {count} | {' | '.join(cells)} | {coming_of_age_s(count, program):.1f} s |\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()

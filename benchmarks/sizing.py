"""The most that one node and three can take, with the default settings: ``python -m benchmarks.sizing``. Linux only.

The client repeats prepared requests, so that no library sets the pace. Nothing consumes. The data goes to the temporary
folder, which needs a few GB: set TMPDIR to choose the disk.
"""

import argparse
import asyncio
import os
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from benchmarks.compare import ROOT, replace_output
from benchmarks.figures import ACKS_ALL, MB
from benchmarks.local_cluster import local_cluster
from benchmarks.one_in_flight import SIZE_BYTES, Request
from benchmarks.process import TICKS_PER_S, own_cpu_s
from benchmarks.report import machine, number
from benchmarks.requests import produce_to_each
from benchmarks.side_by_side import as_one
from benchmarks.target import PATIENCE_S, Target, own_broker
from walrusmq.protocol.errors import ErrorCode

BEGIN = "<!-- python -m benchmarks.sizing --write -->\n"
HEAD = "| nodes | each batch | records/s | MB/s | limited by |", "| ---: | --- | ---: | ---: | --- |"
PARTITIONS = 12
IN_FLIGHT = 5
#: The records in a batch, and the bytes of each.
BATCHES = ((1000, 1000), (16, 1000), (1, 100))
#: A core that is used this much is the limit.
FULL = 0.85
#: The cores that other programs and the kernel's own threads may use before a figure says little.
MAX_OTHER_CORES = 0.5


class Run(NamedTuple):
    """One measurement."""

    batches_per_s: float
    limit: str


def name_limit(node_cores: Sequence[float], client_cores: float, busy_cores: float, cores: int) -> str:
    """What has limited a run, judging by the cores that each node, the client and the whole machine have used."""
    if busy_cores - sum(node_cores) - client_cores > MAX_OTHER_CORES:
        return "other programs on the machine"
    if max(node_cores) >= FULL:
        return "the node's core"
    if busy_cores >= FULL * cores or client_cores >= FULL:
        return "the machine's cores"
    return "waits for the machine's disk"


def measure(target: Target, records: int, value_bytes: int, seconds: float) -> Run:
    """Fill a new topic for so long."""
    assert target.pid is not None
    pids = [target.pid, *target.other_pids, os.getpid()]

    def used_s() -> list[float]:
        return [*map(own_cpu_s, pids), _machine_cpu_s()]

    with target.topic(PARTITIONS) as topic:
        requests = [produce_to_each(topic, [index], ACKS_ALL, records, value_bytes) for index in range(PARTITIONS)]
        asyncio.run(_fill(target, topic, requests, 0))  # creates the files

        before_s = used_s()
        began_s = time.monotonic()
        batches = asyncio.run(_fill(target, topic, requests, seconds))
        took_s = time.monotonic() - began_s
        *nodes, client, busy = [(after - before) / took_s for before, after in zip(before_s, used_s(), strict=True)]

    return Run(batches / took_s, name_limit(nodes, client, busy, os.cpu_count() or 1))


def _machine_cpu_s() -> float:
    user, nice, system, _, _, irq, soft_irq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + soft_irq) / TICKS_PER_S


async def _fill(target: Target, topic: str, requests: Sequence[Request], seconds: float) -> int:
    """Send each partition its request until the time is up, and at least once. Returns the acknowledged batches."""
    ends_s = time.monotonic() + seconds

    async def follow_leader(index: int) -> int:
        batches = 0
        while not batches or time.monotonic() < ends_s:
            known = await asyncio.to_thread(target.admin.list_topics, topic, PATIENCE_S)
            leader = known.brokers[known.topics[topic].partitions[index].leader]
            batches += await _repeat(str(leader.host), leader.port, requests[index], ends_s)
        return batches

    async with asyncio.timeout(seconds + PATIENCE_S):
        return sum(await asyncio.gather(*map(follow_leader, range(len(requests)))))


async def _repeat(host: str, port: int, request: Request, ends_s: float) -> int:
    """Repeat a request until ``ends_s``, or until another node leads. Returns how often it was acknowledged."""
    frames = request.frame * IN_FLIGHT
    acknowledged = sent = 0
    reader, writer = await asyncio.open_connection(host, port)

    with closing(writer):
        while not sent or (acknowledged == sent and time.monotonic() < ends_s):
            writer.write(frames)
            sent += IN_FLIGHT
            for _ in range(IN_FLIGHT):
                size = await reader.readexactly(SIZE_BYTES)
                response = size + await reader.readexactly(int.from_bytes(size))
                error = int.from_bytes(response[request.error_at : request.error_at + 2], signed=True)
                if error and error != ErrorCode.NOT_LEADER_OR_FOLLOWER:
                    raise RuntimeError(f"a request was answered with error {error}")
                acknowledged += not error
    return acknowledged


def rows(target: Target, runs: int, seconds: float) -> list[str]:
    """A row for each size of batch, from its median run."""
    lines = []
    for records, value_bytes in BATCHES:
        run = sorted(measure(target, records, value_bytes, seconds) for _ in range(runs))[runs // 2]
        records_per_s = float(f"{run.batches_per_s * records:.2g}")
        rates = f"{number(records_per_s)} | {number(records_per_s * value_bytes / MB)}"
        lines.append(f"| {1 + len(target.other_pids)} | {records:,} of {value_bytes:,} bytes | {rates} | {run.limit} |")
    return lines


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.sizing", description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="rounds; the median is reported (default 3)")
    parser.add_argument("--seconds", type=float, default=2.0, help="the length of a round (default 2)")
    parser.add_argument("--write", action="store_true", help="also update docs/reference/performance.md")
    options = parser.parse_args(arguments)
    if options.runs < 1 or not 0 < options.seconds <= 3600:
        parser.error("--runs must be at least 1, and --seconds above 0 and at most 3600")

    rounds = f"Rounds for each row: {options.runs}, of {options.seconds:g} s."
    lines = [f"{machine()}, {os.cpu_count()} cores, {time.strftime('%Y-%m-%d')}. {rounds}", "", *HEAD]
    with own_broker({}) as target:
        lines += rows(target, options.runs, options.seconds)
    with local_cluster() as nodes:
        lines += rows(as_one(nodes), options.runs, options.seconds)

    print(*lines, sep="\n")
    if options.write:
        replace_output(ROOT / "docs/reference/performance.md", BEGIN, lines)


if __name__ == "__main__":
    main(sys.argv[1:])

"""How long producers wait while every sync is slow: ``python -m benchmarks.slow_disks``.

One idempotent librdkafka producer writes to six partitions, five times a second. Then each sync of a file or a folder
is made to take longer, on all nodes. A pause is the longest time between two acknowledgements of any one partition.
The benchmark fails if a pause is longer than 5 s plus twelve syncs. It works on Linux.
"""

import argparse
import asyncio
import contextlib
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from confluent_kafka.cimpl import NewTopic

from benchmarks.failover import TOPIC, Writer
from benchmarks.local_cluster import LocalNode, describe_quorum, local_cluster
from benchmarks.report import machine
from walrusmq.cli.topics.state import partitions_of
from walrusmq.client import Admin

PARTITIONS = 6
SWEEP_S = 0.2
WATCHED_SYNCS = 15
"""A case is watched for as long as this many syncs take, and then until every partition has acknowledged a record."""
SEGMENT_S = 12.0
SLACK_S, ALLOWED_SYNCS = 5.0, 12
GIVE_UP_S = 120.0
SLOWED_NODE = """
import os, sys, time

def slowed(sync, switch=sys.argv[1], sync_s=float(sys.argv[2])):
    def call(fd):
        if os.path.exists(switch):
            time.sleep(sync_s)
        sync(fd)
    return call

os.fsync, os.fdatasync = slowed(os.fsync), slowed(os.fdatasync)
del sys.argv[1:3]
from walrusmq.cli import main
main()
"""
"""Runs ``walrusmq``. Its first arguments are the file whose existence slows the syncs, and their duration."""


class Case(NamedTuple):
    """One row of the table."""

    name: str
    syncs_s: Sequence[float]
    is_alone: bool = False
    rolls_over: bool = False
    kills_controller: bool = False


CASES = (
    Case("one node, all six roll over", [2], is_alone=True, rolls_over=True),
    Case("three nodes, steady", [0.7, 1.2, 2]),
    Case("three nodes, all six roll over", [0.5, 1.2], rolls_over=True),
    Case("the controller is killed", [0.1, 0.2, 0.27, 0.35], kills_controller=True),
)


@contextlib.contextmanager
def _nodes(case: Case, folder: Path, program: Sequence[str]) -> Iterator[list[LocalNode]]:
    settings = {"monitor.check.ms": "1000"}
    if not case.is_alone:
        with local_cluster(program, settings) as nodes:
            yield nodes
        return
    node = LocalNode(folder / "node", settings, program)
    node.start()
    try:
        yield [node]
    finally:
        node.stop()


def _write_for(writer: Writer, seconds: float) -> None:
    """Write until every partition has acknowledged a record that is sent so many seconds from now."""
    until_s = time.monotonic() + seconds
    while min(writer.last_sent_s.values()) < until_s:
        if time.monotonic() > until_s + GIVE_UP_S:
            raise RuntimeError("some partition takes no records")
        writer.write()
        time.sleep(SWEEP_S)


async def _have_rolled_over(node: LocalNode) -> bool:
    async with Admin(node.target.bootstrap) as admin:
        return all(len(each.segments) > 1 for each in await partitions_of(TOPIC, admin))


def pause_s(case: Case, sync_s: float) -> float:
    """The longest pause of a partition in a new cluster, once its syncs take this long."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        switch = folder / "slow"
        nodes = stack.enter_context(_nodes(case, folder, [sys.executable, "-c", SLOWED_NODE, str(switch), str(sync_s)]))
        config = {"segment.ms": str(round(SEGMENT_S * 1000))} if case.rolls_over else {}
        nodes[0].create([NewTopic(TOPIC, PARTITIONS, config=config)])
        writer = Writer(",".join(node.target.bootstrap for node in nodes), range(PARTITIONS))
        _write_for(writer, 1)
        writer.pause_s = 0.0
        switch.touch()
        stack.callback(switch.unlink)
        if case.kills_controller:
            _write_for(writer, 1)
            controller = nodes[asyncio.run(describe_quorum(nodes[0].target)).leader_id - 1]
            stack.enter_context(controller.failing(signal.SIGKILL))
        _write_for(writer, WATCHED_SYNCS * sync_s + (SEGMENT_S if case.rolls_over else 0))
        if case.rolls_over and not asyncio.run(_have_rolled_over(nodes[0])):
            raise RuntimeError("some partition hasn't rolled over")
        writer.close()
        return writer.pause_s


def main(arguments: Sequence[str] | None = None) -> int:
    """Print the table. Returns 1 if a pause is too long."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="the rows that contain this text")
    parser.add_argument("--sync", type=float, help="the seconds that a sync takes, in place of each row's own")
    options = parser.parse_args(arguments)
    sys.stdout.write(f"{machine()}\n\n| case | s for a sync | longest pause, s | allowed, s |\n|---|---|---|---|\n")
    has_failed = False
    for case in (each for each in CASES if options.only in each.name):
        for sync_s in case.syncs_s if options.sync is None else [options.sync]:
            took_s, allowed_s = pause_s(case, sync_s), SLACK_S + ALLOWED_SYNCS * sync_s
            has_failed |= took_s > allowed_s
            sys.stdout.write(f"| {case.name} | {sync_s:g} | {took_s:.1f} | {allowed_s:.1f} |\n")
            sys.stdout.flush()
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())

"""The longest event loop stalls, on three nodes with 10,000 topics, 100 of which roll over at once."""

import asyncio
import json
import os
import signal
import sys
import time

from confluent_kafka.cimpl import NewTopic

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.target import PATIENCE_S, POLL_S
from benchmarks.throughput import Figure
from walrusmq import Admin, Producer
from walrusmq.cli.topics.state import partitions_of

TOPICS = 10_000
TOPICS_PER_REQUEST = 1000
ROLLING = 100
ROUNDS = 30
SEGMENT_ENTRIES = 5
"""A segment is sealed immediately when it reaches twice this many entries."""
TIMED_NODE = (sys.executable, "-m", "benchmarks.timed_node")


def longest_iterations(scale: float) -> Figure:
    """Measure the longest event loop iteration on any node, during each topic's first write and during rollovers."""
    names = [f"topic-{number}" for number in range(max(ROLLING, int(TOPICS * scale)))]
    with local_cluster(TIMED_NODE) as nodes:
        config = {"walrus.segment.entries": str(SEGMENT_ENTRIES)}
        for start in range(0, len(names), TOPICS_PER_REQUEST):
            nodes[0].create([NewTopic(name, 1, 1, config=config) for name in names[start : start + TOPICS_PER_REQUEST]])
        bootstrap = nodes[0].target.bootstrap
        _iterations_s(nodes)
        asyncio.run(_write(bootstrap, names, 1, 1))
        first_writes_s = _iterations_s(nodes)
        asyncio.run(_write(bootstrap, names[:ROLLING], 2 * SEGMENT_ENTRIES, max(2, int(ROUNDS * scale))))
        rolling_s = _iterations_s(nodes)
        rollovers = asyncio.run(_rollovers(bootstrap, names[:ROLLING]))
    return {
        "turn_max_ms": max(rolling_s) * 1000,
        "rollovers": rollovers,
        "first_writes_turn_max_ms": max(first_writes_s) * 1000,
    }


async def _write(bootstrap: str, topics: list[str], records: int, rounds: int) -> None:
    async with Producer(bootstrap) as producer:
        for _ in range(rounds):
            await asyncio.gather(*(producer.send(topic, b"record") for topic in topics for _ in range(records)))


async def _rollovers(bootstrap: str, topics: list[str]) -> int:
    async with Admin(bootstrap) as admin:
        return sum([(await partitions_of(topic, admin))[0].segments[-1].number - 1 for topic in topics])


def _iterations_s(nodes: list[LocalNode]) -> list[float]:
    """Return the durations of all nodes' loop iterations since the last call, except those that wrote a report."""
    iterations_s = []
    deadline = time.monotonic() + PATIENCE_S
    for node in nodes:
        path = node.folder / "iterations.json"
        os.kill(node.target.pid, signal.SIGUSR1)
        while not path.exists() and time.monotonic() < deadline:
            time.sleep(POLL_S)
        iterations_s += json.loads(path.read_text())[1:]
        path.unlink()
    return iterations_s

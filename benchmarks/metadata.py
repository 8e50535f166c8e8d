"""Metadata performance on three nodes: replicated commands, thousands of topics, and a large image."""

import asyncio
import time

from confluent_kafka.cimpl import NewTopic

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.one_in_flight import CONNECT_TIMEOUT_S, OneInFlight, Request
from benchmarks.process import cpu_s, resident_mb
from benchmarks.requests import alter_retention
from benchmarks.throughput import Figure

CALLERS = 64
MANY_TOPICS = 1000
MANY_PARTITIONS = 20_000
PARTITIONS_PER_TOPIC = 1000
COMMAND_SECONDS = 5.0
SETTLE_S = 3.0
"""Background work after a start finishes within this time."""
IDLE_SECONDS = 10.0
RETENTIONS_MS = (1_000_000, 2_000_000)


class Alternating(OneInFlight):
    """Alternates between two requests. Each overwrites the other's setting."""

    def __init__(self, requests: tuple[Request, Request], latencies_ns: list[int]) -> None:
        super().__init__(requests[0], latencies_ns)
        self._next = requests[1]

    def begin(self) -> None:
        self._request, self._next = self._next, self._request
        super().begin()


def commands(scale: float) -> Figure:
    """Config changes from 64 concurrent callers, each with its own topic, spread evenly over the nodes."""
    with local_cluster() as nodes:
        names = [f"topic-{number}" for number in range(CALLERS)]
        nodes[0].create([NewTopic(name, 1, 1) for name in names])
        return asyncio.run(_alter(nodes, names, COMMAND_SECONDS * scale))


async def _alter(nodes: list[LocalNode], names: list[str], seconds: float) -> Figure:
    loop = asyncio.get_running_loop()
    targets = [node.target for node in nodes]
    latencies_ns: list[int] = []
    callers = []
    for number, name in enumerate(names):
        first, second = (alter_retention(name, retention_ms) for retention_ms in RETENTIONS_MS)
        caller = Alternating((first, second), latencies_ns)
        host, port = targets[number % len(targets)].bootstrap.rsplit(":", 1)
        connecting = loop.create_connection(lambda caller=caller: caller, host, int(port))  # type: ignore[misc]
        await asyncio.wait_for(connecting, CONNECT_TIMEOUT_S)
        callers.append(caller)
    pids = [target.pid for target in targets if target.pid is not None]
    used_s, began = sum(map(cpu_s, pids)), time.perf_counter()
    for caller in callers:
        caller.begin()
        loop.call_later(seconds, caller.stop)
    await asyncio.gather(*(caller.finished for caller in callers))
    took_s = time.perf_counter() - began
    used_s = sum(map(cpu_s, pids)) - used_s
    for caller in callers:
        caller.close()
    latencies_ns.sort()
    count = len(latencies_ns)
    return {
        "commands_per_s": count / took_s,
        "p50_us": latencies_ns[count // 2] / 1000,
        "p99_us": latencies_ns[count * 99 // 100] / 1000,
        "nodes_cpu_us_per_command": used_s / count * 1e6,
    }


def many_topics(scale: float) -> Figure:
    """Time one CreateTopics request for a thousand topics. Its response waits until every node can serve them."""
    with local_cluster() as nodes:
        topics = [NewTopic(f"topic-{number}", 1, 1) for number in range(int(MANY_TOPICS * scale))]
        began = time.perf_counter()
        nodes[0].create(topics)
        return {"create_ms": (time.perf_counter() - began) * 1000}


def many_partitions(scale: float) -> Figure:
    """Measure start time, memory and idle CPU with 20,000 partitions. Each figure is the worst of three nodes."""
    with local_cluster() as nodes:
        for number in range(MANY_PARTITIONS // PARTITIONS_PER_TOPIC):
            nodes[0].create([NewTopic(f"topic-{number}", max(1, int(PARTITIONS_PER_TOPIC * scale)), 1)])
        starts_s = [_restart(node) for node in nodes]
        time.sleep(SETTLE_S * scale)
        pids = [pid for node in nodes if (pid := node.target.pid) is not None]
        used_s = [cpu_s(pid) for pid in pids]
        seconds = IDLE_SECONDS * scale
        time.sleep(seconds)
        return {
            "ready_ms": max(starts_s) * 1000,
            "idle_mb": max(resident_mb(pid) for pid in pids),
            "idle_cpu_percent": max(cpu_s(pid) - before for pid, before in zip(pids, used_s, strict=True))
            / seconds
            * 100,
        }


def _restart(node: LocalNode) -> float:
    node.stop()
    return node.start()

"""Three local nodes with default settings, each with its own process and folder."""

import asyncio
import contextlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from confluent_kafka.cimpl import NewTopic

from benchmarks.target import PATIENCE_S, POLL_S, Target, logged, metrics_at, serve_command, spawn, wait_ready
from walrusmq.client import Admin
from walrusmq.protocol.messages.describe_quorum import (
    DescribeQuorumRequest,
    PartitionData,
    RequestedPartition,
    RequestedTopic,
)

NODES = 3


class LocalNode:
    """A node's data folder and, while the node runs, its process. The addresses stay the same across restarts."""

    def __init__(self, folder: Path, settings: dict[str, str], program: Sequence[str] = ()) -> None:
        folder.mkdir()
        self.folder = folder
        self.schema_registry = ""
        """The address of its schema registry, if it has one."""
        self._http = ""
        self._program = program
        self._settings = settings
        self._process: subprocess.Popen[bytes]

    def start(self, settings: dict[str, str] | None = None) -> float:
        """Start the process, with these further settings from now on. Returns the seconds until it was ready."""
        self._settings |= settings or {}
        began = time.perf_counter()
        ready = self.folder / "ready"
        ready.unlink(missing_ok=True)
        walrusmq, *arguments = serve_command(self.folder, self._settings)
        self._process = spawn([*(self._program or [walrusmq]), *arguments], self.folder)
        details = wait_ready(self._process, ready)
        took_s = time.perf_counter() - began
        self._settings |= {"listen": str(details["listen"]), "internal.listen": str(details["internal_listen"])}
        if "gateway.listen" in self._settings:
            self._settings["gateway.listen"] = str(details["gateway_listen"])
        self.schema_registry = str(details.get("schema_registry_url") or "").removeprefix("http://")
        self._http = str(details.get("http_listen"))
        return took_s

    def stop(self) -> None:
        """Shut the node down gracefully, unless its process has already exited."""
        if self._process.returncode is not None:
            return
        self._process.terminate()
        if self._process.wait(PATIENCE_S):
            sys.stderr.write(logged(self.folder))

    @contextlib.contextmanager
    def failing(self, fault: signal.Signals) -> Iterator[None]:
        """Send a signal to the node's process, and kill the process when the context ends."""
        self._process.send_signal(fault)
        try:
            yield
        finally:
            self._process.kill()
            self._process.wait()

    def create(self, topics: list[NewTopic]) -> None:
        """Create topics through this node."""
        target = self.target  # keeps its client alive
        made = target.admin.create_topics(topics, operation_timeout=PATIENCE_S, request_timeout=PATIENCE_S)
        for future in made.values():
            future.result(PATIENCE_S)

    def metric(self, name: str) -> float:
        """The sum of a metric over its labels."""
        return metrics_at(self._http, name)[name]

    @property
    def pid(self) -> int:
        """The node's process id."""
        return self._process.pid

    @property
    def internal(self) -> str:
        """The address at which other nodes reach this node."""
        return self._settings["internal.listen"]

    @property
    def gateway(self) -> str:
        """The address of its gateway."""
        return self._settings["gateway.listen"]

    @property
    def target(self) -> Target:
        """This node as a benchmark target."""
        return Target(self._settings["listen"], self._process.pid)


@contextlib.contextmanager
def local_cluster(program: Sequence[str] = (), settings: dict[str, str] | None = None) -> Iterator[list[LocalNode]]:
    """Start a cluster in which every node is a Raft voter. ``program`` is run instead of ``walrusmq``."""
    with tempfile.TemporaryDirectory() as name:
        nodes: list[LocalNode] = []
        try:
            for number in range(NODES):
                join = {"join": nodes[0].internal} if nodes else {}
                node = LocalNode(Path(name) / f"node{number + 1}", join | (settings or {}), program)
                node.start()
                nodes.append(node)
            asyncio.run(_wait_for_votes(nodes[0].target))
            yield nodes
        finally:
            for node in nodes:
                node.stop()


async def describe_quorum(target: Target) -> PartitionData:
    """The state of the metadata log."""
    partition = RequestedPartition(partition_index=0)
    request = DescribeQuorumRequest(topics=[RequestedTopic(topic_name="__cluster_metadata", partitions=[partition])])
    async with Admin(target.bootstrap) as admin:
        (log,) = (await admin.ask(request)).topics[0].partitions
    return log


async def _wait_for_votes(target: Target) -> None:
    """Wait until all nodes are voters."""
    deadline = time.monotonic() + PATIENCE_S
    while len(voters := (await describe_quorum(target)).current_voters) < NODES:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{len(voters)} of {NODES} nodes vote")
        await asyncio.sleep(POLL_S)

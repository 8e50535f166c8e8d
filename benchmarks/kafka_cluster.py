"""Three local nodes of Apache Kafka, each a broker and a controller, with the default timeouts."""

from __future__ import annotations

import contextlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import KafkaException

from benchmarks.apache_kafka import prepare_kafka
from benchmarks.local_cluster import NODES, LocalNode
from benchmarks.target import PATIENCE_S, Target, spawn

JAVA_OPTIONS = ("-Xmx1G", "-Xms1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20")
"""Those of kafka-server-start.sh."""


class KafkaNode(LocalNode):
    """It starts when it is made, and is killed at the end, since Kafka takes minutes to stop with many partitions."""

    def __init__(self, folder: Path, node_id: int, address: str, controllers: list[str]) -> None:
        super().__init__(folder, {"listen": address})
        voters = ",".join(f"{number}@{each}" for number, each in enumerate(controllers, 1))
        more = f"node.id={node_id}\ncontroller.quorum.voters={voters}\n"
        more += f"default.replication.factor={NODES}\nmin.insync.replicas=2\n"
        command = prepare_kafka(folder, address, controllers[node_id - 1], JAVA_OPTIONS, more)
        self._process: subprocess.Popen[bytes] = spawn(command, folder)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()


@contextlib.contextmanager
def kafka_cluster() -> Iterator[list[LocalNode]]:
    """Start a cluster, and wait until it has all its brokers. Raises KafkaUnavailable."""
    with contextlib.ExitStack() as ports:
        sockets = [ports.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2 * NODES)]
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as running:
        nodes: list[LocalNode] = []
        for number in range(1, NODES + 1):
            nodes.append(KafkaNode(Path(name) / f"node{number}", number, addresses[number - 1], addresses[NODES:]))
            running.callback(nodes[-1].stop)
        _wait_for_brokers(nodes[0].target)
        yield nodes


def _wait_for_brokers(target: Target) -> None:
    until_s = time.monotonic() + 4 * PATIENCE_S
    while time.monotonic() < until_s:
        with contextlib.suppress(KafkaException):  # it isn't listening yet
            if len(target.admin.list_topics(timeout=1).brokers) == NODES:
                return
        time.sleep(0.2)
    raise RuntimeError("Kafka's nodes haven't all started")

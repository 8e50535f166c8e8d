"""Three local nodes of Apache Kafka, each a broker and a controller, with the default timeouts."""

import contextlib
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import KafkaException

from benchmarks.apache_kafka import DELETE_AT_ONCE, JAVA_OPTIONS, prepare_kafka
from benchmarks.local_cluster import NODES, LocalNode
from benchmarks.starting import free_addresses
from benchmarks.target import PATIENCE_S, logged, spawn


class KafkaNode(LocalNode):
    """A Kafka process that starts at once. It ends by a kill, since a shutdown with many partitions takes minutes."""

    def __init__(self, folder: Path, node_id: int, address: str, controllers: list[str]) -> None:
        super().__init__(folder, {"listen": address})
        voters = ",".join(f"{number}@{each}" for number, each in enumerate(controllers, 1))
        more = f"node.id={node_id}\ncontroller.quorum.voters={voters}\n"
        more += f"default.replication.factor={NODES}\nmin.insync.replicas=2\n{DELETE_AT_ONCE}"
        command = prepare_kafka(folder, address, controllers[node_id - 1], JAVA_OPTIONS, more)
        self._process: subprocess.Popen[bytes] = spawn(command, folder)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()


@contextlib.contextmanager
def kafka_cluster() -> Iterator[list[LocalNode]]:
    """Start a cluster, and wait until it has all its brokers. Raises KafkaUnavailable."""
    addresses = free_addresses(2 * NODES)
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as running:
        nodes: list[LocalNode] = []
        for number in range(1, NODES + 1):
            nodes.append(KafkaNode(Path(name) / f"node{number}", number, addresses[number - 1], addresses[NODES:]))
            running.callback(nodes[-1].stop)
        _wait_for_brokers(nodes)
        yield nodes


def _wait_for_brokers(nodes: list[LocalNode]) -> None:
    target, until_s = nodes[0].target, time.monotonic() + 4 * PATIENCE_S
    while time.monotonic() < until_s:
        with contextlib.suppress(KafkaException):  # it isn't listening yet
            if len(target.admin.list_topics(timeout=1).brokers) == NODES:
                return
        time.sleep(0.2)
    raise RuntimeError(f"Kafka's nodes haven't all started: {[logged(node.folder)[-500:] for node in nodes]}")

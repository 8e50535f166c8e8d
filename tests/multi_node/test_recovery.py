"""A cluster loses its majority for good. A surviving node is recovered and keeps its data."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from confluent_kafka import Consumer
from confluent_kafka.admin import NewTopic
from support.clients.confluent import produce_values
from support.processes.broker_process import BrokerProcess, installed_command
from support.processes.clusters import ClusterOfProcesses, cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

pytestmark = pytest.mark.slow

TOPIC = "orders"
PARTITIONS = 3


def recover(node: BrokerProcess, *words: str, answer: str = "") -> subprocess.CompletedProcess[str]:
    """Run ``walrusmq node recover`` on a node's data folder."""
    command = [*installed_command(), "node", "recover", "--data-dir", str(node.data), *words]
    return subprocess.run(
        command, input=answer, capture_output=True, text=True, timeout=PROCESS_PATIENCE_S, check=False
    )


def produce_to_each_partition(nodes: ClusterOfProcesses, value: str) -> None:
    """One record to each partition, acknowledged."""
    produce_values(nodes.bootstrap, TOPIC, [value] * PARTITIONS, range(PARTITIONS), message_timeout_ms=20_000)


@contextmanager
def member_of(nodes: ClusterOfProcesses, group: str) -> Iterator[Consumer]:
    settings = {"bootstrap.servers": nodes.bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
    consumer = Consumer(settings)
    consumer.subscribe([TOPIC])
    try:
        yield consumer
    finally:
        consumer.close()


def read_in_a_group(nodes: ClusterOfProcesses, group: str, count: int) -> list[str]:
    """Read ``count`` values as a new member of a group."""
    values: list[str] = []
    with member_of(nodes, group) as consumer:

        def has_all() -> bool:
            values.extend(message.value().decode() for message in consumer.consume(100, 0.1) if not message.error())
            return len(values) >= count

        eventually(has_all)
    return sorted(values)


def test_the_surviving_node_continues_without_the_lost_ones(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        topic = NewTopic(TOPIC, num_partitions=PARTITIONS, replication_factor=1)
        admin = nodes.admin(1)
        admin.create_topics([topic], operation_timeout=15)[TOPIC].result(PROCESS_PATIENCE_S)
        produce_to_each_partition(nodes, "before")
        assert read_in_a_group(nodes, "readers", 3) == ["before"] * 3
        left = nodes.nodes[1]
        assert "is in use by process" in recover(left, "--lost", "2,3", "--yes").stderr
        for node_id, node in list(nodes.nodes.items()):
            node.kill()
            if node is not left:
                shutil.rmtree(node.data)
                del nodes.nodes[node_id]

        shown = recover(left)
        assert shown.returncode == 0
        assert "Voters: 1, 2, 3; learners: none." in shown.stdout
        assert "2 of 3 voters are left (1, 2): a majority" in recover(left, "--lost", "3").stderr
        refused = recover(left, "--lost", "2,3", answer="y\n")
        assert refused.returncode == 1
        assert "Never start the lost nodes (2, 3)" in refused.stdout
        assert "orders (2)" in refused.stdout
        assert "--yes" in refused.stderr, "a pipe is no terminal, so its y is no answer"
        assert recover(left).stdout == shown.stdout
        assert recover(left, "--lost", "2,3", "--yes").returncode == 0

        left.start()
        assert read_in_a_group(nodes, "others", 1) == ["before"], "what this node had is there"
        produce_to_each_partition(nodes, "after")
        assert read_in_a_group(nodes, "others", 3) == ["after"] * 3
        for number in range(8):  # to cover several partitions of __consumer_offsets
            assert read_in_a_group(nodes, f"group-{number}", 4) == ["after"] * 3 + ["before"]
        nodes.nodes[4] = BrokerProcess(tmp_path / "4", {"join": left.internal}).start()
        eventually(lambda: sorted(nodes.metadata(4).brokers) == [1, 4])
        assert "Traceback" not in left.log_text()


def test_replicated_records_survive_the_loss_of_two_disks_at_once(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        topic = NewTopic(TOPIC, num_partitions=PARTITIONS, replication_factor=3)
        admin = nodes.admin(1)
        admin.create_topics([topic], operation_timeout=15)[TOPIC].result(PROCESS_PATIENCE_S)
        produce_to_each_partition(nodes, "before")
        eventually(lambda: all(len(each.isrs) == 3 for each in nodes.metadata(1).topics[TOPIC].partitions.values()))
        for node in nodes.nodes.values():
            node.kill()
        for node_id in (2, 3):
            shutil.rmtree(nodes.nodes.pop(node_id).data)
        assert recover(nodes.nodes[1], "--lost", "2,3", "--yes").returncode == 0
        nodes.nodes[1].start()
        assert read_in_a_group(nodes, "readers", PARTITIONS) == ["before"] * PARTITIONS

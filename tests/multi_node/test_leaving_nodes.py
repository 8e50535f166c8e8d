"""A node moves its data away before it leaves the cluster, and clients can still read everything."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewTopic
from support.clients.confluent import consume_values, produce_numbers
from support.processes.clusters import ClusterOfProcesses, cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.cli import REMOVED as REMOVED_CODE

ENTRIES = 100

pytestmark = pytest.mark.slow


def command(nodes: ClusterOfProcesses, *words: str) -> str:
    """Run a command against node 1 and return its output."""
    words = (sys.executable, "-m", "walrusmq", *words, "--bootstrap", nodes.nodes[1].bootstrap)
    done = subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def state(nodes: ClusterOfProcesses, topic: str) -> dict[str, Any]:
    printed: dict[str, Any] = json.loads(command(nodes, "state", topic))
    return printed


def commit(nodes: ClusterOfProcesses, group_id: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": nodes.bootstrap, "group.id": group_id})
    consumer.commit(offsets=[TopicPartition("logs", 0, offset)], asynchronous=False)
    consumer.close()


def committed(nodes: ClusterOfProcesses, group_id: str) -> int:
    consumer = Consumer({"bootstrap.servers": nodes.bootstrap, "group.id": group_id})
    (stored,) = consumer.committed([TopicPartition("logs", 0)], timeout=PROCESS_PATIENCE_S)
    consumer.close()
    offset: int = stored.offset
    return offset


def test_a_leaving_node_moves_its_data_away(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        config = {"walrus.segment.entries": str(ENTRIES)}
        admin = nodes.admin(1)
        admin.create_topics([NewTopic("logs", 1, 1, config=config)])["logs"].result(PROCESS_PATIENCE_S)
        produce_numbers(nodes.bootstrap, "logs", range(12 * ENTRIES), enable_idempotence=True, batch_num_messages=10)
        assert 3 in state(nodes, "logs")["segment_leaders"].values()
        groups = {f"group-{number}": number for number in range(9)}  # so that each node coordinates some
        for group_id, offset in groups.items():
            commit(nodes, group_id, offset)
        printed = command(nodes, "node", "remove", "3").splitlines()
        assert "node 3 is handing over its data before it leaves" in printed[0]
        assert printed[-1] == "node 3 is removed. You can delete its data folder."
        assert nodes.nodes[3].wait_ended() == REMOVED_CODE
        left = [path for path in (tmp_path / "node3").glob("**/topics/*/*.log") if path.stat().st_size]
        assert not left
        del nodes.nodes[3]
        produce_numbers(
            nodes.bootstrap, "logs", range(12 * ENTRIES, 13 * ENTRIES), enable_idempotence=True, batch_num_messages=10
        )
        assert list(map(int, consume_values(nodes.bootstrap, "logs", 13 * ENTRIES))) == list(range(13 * ENTRIES))
        assert {group_id: committed(nodes, group_id) for group_id in groups} == groups
        eventually(lambda: set(nodes.metadata(2).brokers) == {1, 2})
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def test_a_node_that_leads_only_empty_partitions_can_leave(tmp_path: Path) -> None:
    with cluster(tmp_path, 2) as nodes:
        admin = nodes.admin(1)
        admin.create_topics([NewTopic("empty", 4, 1)])["empty"].result(PROCESS_PATIENCE_S)
        command(nodes, "node", "remove", "2")
        assert set(nodes.metadata(1).brokers) == {1}

"""A node starts on a single-node data folder and two more join. All data must be available through every node.

``tests/data/folders_of_one_node/used`` comes from killing the last version that had no clusters. Its topics had been
written with several codecs and segments, compacted, trimmed, deleted, configured, and read by a group. ``used.json`` is
what clients read from it.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import ConfigResource
from support.clusters import ClusterOfProcesses, cluster, eventually

FOLDERS = Path(__file__).parent.parent / "data" / "folders_of_one_node"
EXPECTED = json.loads((FOLDERS / "used.json").read_text())
GROUP = "readers"
#: Altered settings, of a topic and of the node.
CONFIGS = [
    (ConfigResource.Type.TOPIC, "orders", "max.message.bytes", "2000000"),
    (ConfigResource.Type.TOPIC, "spread", "retention.ms", "-1"),
    (ConfigResource.Type.TOPIC, "prices", "cleanup.policy", "compact"),
    (ConfigResource.Type.BROKER, "1", "log.retention.ms", "86400000"),
]
PATIENCE_S = 30.0

pytestmark = pytest.mark.slow

Contents = dict[str, dict[str, Any]]


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[ClusterOfProcesses]:
    data = tmp_path / "node1" / "data"
    shutil.copytree(FOLDERS / "used", data)
    (data / "lock").touch()  # or it would count as a restored backup
    with cluster(tmp_path, 3) as nodes:
        assert nodes.nodes[1].data == data
        eventually(lambda: "voters: 3" in nodes.nodes[1].log_text())
        yield nodes
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def contents(nodes: ClusterOfProcesses, through: int) -> Contents:
    """The start offset, end offset and records of each partition."""
    known = nodes.metadata(through).topics
    return {
        f"{name}/{partition}": content(nodes.nodes[through].bootstrap, name, partition)
        for name, topic in known.items()
        for partition in topic.partitions
        if not name.startswith("__")
    }


def content(bootstrap: str, topic: str, partition: int) -> dict[str, Any]:
    settings = {"bootstrap.servers": bootstrap, "group.id": "none", "enable.auto.commit": False}
    consumer = Consumer({**settings, "enable.partition.eof": True, "fetch.wait.max.ms": 10})
    start, end = consumer.get_watermark_offsets(TopicPartition(topic, partition), PATIENCE_S)
    consumer.assign([TopicPartition(topic, partition, start)])
    records = []
    while (message := consumer.poll(PATIENCE_S)) is not None and message.error() is None:
        records.append([message.offset(), (message.key() or b"").decode(), message.value().decode()])
    consumer.close()
    return {"log_start_offset": start, "end_offset": end, "records": records}


def committed(nodes: ClusterOfProcesses, through: int) -> dict[str, int]:
    admin = nodes.admin(through)
    (found,) = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(GROUP)]).values()
    return {f"{each.topic}/{each.partition}": each.offset for each in found.result(PATIENCE_S).topic_partitions}


def config(nodes: ClusterOfProcesses, through: int, resource_type: ConfigResource.Type, name: str, key: str) -> str:
    admin = nodes.admin(through)
    (found,) = admin.describe_configs([ConfigResource(resource_type, name)]).values()
    return str(found.result(PATIENCE_S)[key].value)


def holds_all(nodes: ClusterOfProcesses, expected: Contents) -> None:
    for through in nodes.nodes:
        assert contents(nodes, through) == expected
        assert committed(nodes, through) == EXPECTED["committed"]
        for resource_type, name, key, value in CONFIGS:
            assert config(nodes, through, resource_type, name, key) == value


def test_a_killed_single_node_grows_to_three_nodes_and_keeps_its_data(nodes: ClusterOfProcesses) -> None:
    expected: Contents = EXPECTED["partitions"]
    holds_all(nodes, expected)
    producer = Producer({"bootstrap.servers": nodes.nodes[3].bootstrap})
    producer.produce("orders", b"one more", partition=0)
    assert producer.flush(PATIENCE_S) == 0
    expected["orders/0"]["records"].append([expected["orders/0"]["end_offset"], "", "one more"])
    expected["orders/0"]["end_offset"] += 1
    nodes.restart_killed()
    eventually(lambda: nodes.controller(1) in nodes.nodes)
    holds_all(nodes, expected)

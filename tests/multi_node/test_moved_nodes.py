"""Nodes restart at new addresses without warning, as containers and laptops do."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewTopic
from support.clients.confluent import produce_values
from support.processes.clusters import ClusterOfProcesses, cluster
from support.waiting import eventually

pytestmark = pytest.mark.slow

TOPIC = "t"


def create(nodes: ClusterOfProcesses, through: int) -> None:
    admin = nodes.admin(through)
    topic = NewTopic(TOPIC, num_partitions=len(nodes.nodes))
    admin.create_topics([topic], operation_timeout=15, request_timeout=15)[TOPIC].result(30)


def produce_to_each_partition(nodes: ClusterOfProcesses, text: str) -> None:
    """One record to each partition, acknowledged."""
    partitions = range(len(nodes.nodes))
    produce_values(nodes.bootstrap, TOPIC, [f"{text} {n}" for n in partitions], partitions, message_timeout_ms=20_000)


def values_by_partition(nodes: ClusterOfProcesses, count: int) -> dict[int, list[str]]:
    """All values, by partition."""
    consumer = Consumer({"bootstrap.servers": nodes.bootstrap, "group.id": "none", "enable.auto.commit": False})
    partitions = range(len(nodes.nodes))
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in partitions])
    values: dict[int, list[str]] = {partition: [] for partition in partitions}

    def has_all() -> bool:
        for message in consumer.consume(100, 0.1):
            if message.error() is None:
                values[message.partition()].append(message.value().decode())
        return sum(map(len, values.values())) >= count

    eventually(has_all)
    consumer.close()
    return values


def restart_elsewhere(nodes: ClusterOfProcesses, moved: Sequence[int], joins: int | None = None) -> None:
    """Kill nodes and restart them at new internal addresses. ``joins`` is the node that their ``join`` points to."""
    for node_id in moved:
        nodes.nodes[node_id].kill()
        nodes.nodes[node_id].move()
    for node_id in moved:
        node = nodes.nodes[node_id]
        node.settings.pop("join", None)
        if joins is not None:
            node.settings["join"] = nodes.nodes[joins].internal
        node.launch()
    for node_id in moved:
        nodes.nodes[node_id].wait_ready()


def serve_on(nodes: ClusterOfProcesses) -> None:
    """Check that old records survived, new ones are accepted, and the metadata log has the new addresses."""
    produce_to_each_partition(nodes, "after")
    partitions = range(len(nodes.nodes))
    assert values_by_partition(nodes, 2 * len(partitions)) == {n: [f"before {n}", f"after {n}"] for n in partitions}
    everyone = {node_id: node.internal for node_id, node in nodes.nodes.items()}
    eventually(lambda: all(nodes.internal_addresses(node_id) == everyone for node_id in everyone))
    assert len(nodes.voters(1)) in (1, 3)


@pytest.mark.parametrize(
    ("size", "moved"),
    [(2, [2]), (3, [1, 2])],
    ids=["one of two", "the founder and another of three"],
)
def test_moved_nodes_announce_their_new_addresses(tmp_path: Path, size: int, moved: list[int]) -> None:
    with cluster(tmp_path, size) as nodes:
        create(nodes, 1)
        produce_to_each_partition(nodes, "before")
        restart_elsewhere(nodes, moved)
        serve_on(nodes)
        nodes.restart_killed()


def test_one_join_address_reunites_a_cluster_whose_nodes_have_all_moved(tmp_path: Path) -> None:
    with cluster(tmp_path, 3) as nodes:
        create(nodes, 1)
        produce_to_each_partition(nodes, "before")
        restart_elsewhere(nodes, [1, 2, 3], joins=2)
        serve_on(nodes)

"""A cluster grows and shrinks under load. No record is lost, and no metadata command waits longer than an election."""

from __future__ import annotations

import subprocess
import threading
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from support.clients.metadata_callers import Callers
from support.processes.broker_process import BrokerProcess, installed_command
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.forked_command import Prepare
from support.processes.frequent_snapshots import SNAPSHOT_EVERY_ENTRIES, snapshot_often
from support.processes.patient_nodes import be_patient_and_snapshot_often
from support.waiting import PATIENCE_S, PROCESS_PATIENCE_S, eventually
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest

pytestmark = pytest.mark.slow

ELECTION_S = 1.2
"""The maximum election timeout."""
MARGIN_S = 0.8
"""A response waits up to 0.5 s for a starting or stopping node to apply the command. The rest is for busy machines."""
TOPIC = "steady"
PRODUCE_EVERY_S = 0.005


class Load:
    """A context manager that produces to both partitions of a topic and records the acknowledgements."""

    def __init__(self, bootstrap: str) -> None:
        self.acknowledged: dict[int, list[bytes]] = {0: [], 1: []}
        """Values by partition, in the order of the acknowledgements."""
        self.failures: list[str] = []
        self._producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "enable.idempotence": True})
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._produce)

    def __enter__(self) -> Load:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join(PROCESS_PATIENCE_S)

    def _produce(self) -> None:
        number = 0
        while not self._is_over.wait(PRODUCE_EVERY_S):
            number += 1
            self._producer.produce(TOPIC, b"%d" % number, partition=number % 2, on_delivery=self._delivered)
            self._producer.poll(0)
        if self._producer.flush(PROCESS_PATIENCE_S):
            self.failures.append("records wait still")

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            self.failures.append(str(error))
            return
        value, partition = message.value(), message.partition()
        assert value is not None
        assert partition is not None
        self.acknowledged[partition].append(value)


def make_steady_topic(nodes: ClusterOfProcesses, on: list[int]) -> None:
    """A topic with a partition on each of these nodes."""
    there = [CreatableReplicaAssignment(partition_index=index, broker_ids=[node]) for index, node in enumerate(on)]
    topic = CreatableTopic(name=TOPIC, num_partitions=-1, replication_factor=-1, assignments=there)
    with RawClient(nodes.nodes[on[0]].bootstrap) as client:
        (made,) = client.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7).topics
    assert made.error_code == 0, made.error_message


def values_with_any_surplus(bootstrap: str, partition: int, count: int) -> list[bytes]:
    """The first values of a partition."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, partition, 0)])
    values: list[bytes] = []

    def has_all() -> bool:
        values.extend(value for message in consumer.consume(500, 0.2) if (value := message.value()) is not None)
        return len(values) >= count

    eventually(has_all)
    consumer.close()
    return values


def add_through(nodes: ClusterOfProcesses, member: int) -> int:
    """Start another node that joins through this member."""
    node_id = max(nodes.nodes) + 1
    joining = BrokerProcess(nodes.folder / f"node{node_id}", {"join": nodes.nodes[member].internal})
    joining.prepare = nodes.prepare
    nodes.nodes[node_id] = joining
    joining.start()
    return node_id


def remove(nodes: ClusterOfProcesses, node_id: int, through: int) -> None:
    """Remove a live node and wait for it to exit."""
    command = ["node", "remove", str(node_id), "--bootstrap", nodes.nodes[through].bootstrap]
    done = subprocess.run([*installed_command(), *command], capture_output=True, text=True, timeout=PROCESS_PATIENCE_S)
    assert done.returncode == 0, done.stderr
    nodes.nodes[node_id].wait_ended()


def fill_log_until_snapshots(nodes: ClusterOfProcesses) -> None:
    """So that the next node starts from a snapshot. Each command has a time limit, but their total has none."""
    with Callers([nodes.nodes[2].bootstrap], prefix="before", on=[2, 3]) as callers:
        while (done := callers.done) < SNAPSHOT_EVERY_ENTRIES and not callers.failures:
            eventually(lambda: callers.done > done or callers.failures)
    assert not callers.failures
    eventually(lambda: all(any((node.data / "metadata").glob("*.snapshot")) for node in nodes.nodes.values()))


def grow_and_shrink(nodes: ClusterOfProcesses, controller: int) -> float:
    """Add a fourth node through a follower, remove the controller so that the new node votes, then remove it too."""
    stay = sorted(set(nodes.nodes) - {controller})
    make_steady_topic(nodes, stay)
    addresses = [nodes.nodes[node_id].bootstrap for node_id in stay]
    gaps_s: dict[str, float] = {}
    with Load(",".join(addresses)) as load:
        fourth = 4

        def joins() -> None:
            assert add_through(nodes, stay[0]) == fourth
            assert nodes.voters(stay[1]) == {1, 2, 3}, "four can't lose more nodes than three"

        def controller_leaves() -> None:
            remove(nodes, controller, stay[0])
            eventually(lambda: all(nodes.voters(node_id) == {*stay, fourth} for node_id in stay))

        def newcomer_leaves() -> None:
            remove(nodes, fourth, stay[1])
            eventually(lambda: all(len(nodes.voters(node_id)) == 1 for node_id in stay))

        steps = [("a node joins", joins), ("the controller leaves", controller_leaves), ("it leaves", newcomer_leaves)]
        for number, (what, step) in enumerate(steps):
            with Callers(addresses, prefix=f"step-{number}", on=stay) as callers:
                step()
                eventually(lambda: callers.done > 10)
            assert not callers.failures, f"{what}: {callers.failures[:3]}"
            gaps_s[what] = round(callers.longest_gap_s, 3)
    print(f"the longest waits of a metadata command in seconds: {gaps_s}")
    assert not load.failures
    for partition, acknowledged in load.acknowledged.items():
        assert len(acknowledged) > 100
        assert values_with_any_surplus(addresses[0], partition, len(acknowledged)) == acknowledged
    return max(gaps_s.values())


def longest_gap_s(folder: Path, prepare: Prepare) -> float:
    with cluster(folder, 3, prepare=prepare) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        fill_log_until_snapshots(nodes)
        controller = nodes.controller(1)
        gap_s = grow_and_shrink(nodes, controller)
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())
        by_time = sorted(line for node in nodes.nodes.values() for line in node.log_text().splitlines())
        log = "\n".join(by_time)
        voters = ", ".join(str(node_id) for node_id in nodes.nodes if node_id != controller)
        assert log.index("node 4 joined") < log.index(f"the voters are now {voters}")
    return gap_s


def test_nodes_join_and_leave_under_load(tmp_path: Path) -> None:
    assert longest_gap_s(tmp_path, be_patient_and_snapshot_often) < PATIENCE_S


@pytest.mark.soak
def test_no_command_waits_longer_than_an_election_while_nodes_join_and_leave(tmp_path: Path) -> None:
    assert longest_gap_s(tmp_path, snapshot_often) < ELECTION_S + MARGIN_S

"""Nodes are killed while topics are created and altered. Every node must end up with all acknowledged changes."""

import random
import threading
import time
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType
from support.processes.clusters import ClusterOfProcesses, cluster, victim_counts
from support.waiting import eventually

pytestmark = pytest.mark.slow

SETTING = "retention.ms"
DEFAULT = "604800000"
CALL_TIMEOUT_S = 6.0


class Changes(threading.Thread):
    """Creates and alters topics through any available node, and records what was acknowledged."""

    def __init__(self, nodes: ClusterOfProcesses, seed: int) -> None:
        super().__init__(name="changes")
        self.made: set[str] = set()
        self.set: dict[str, set[str]] = {}
        """The allowed values for each topic: the last acknowledged one, and later ones with an unknown outcome."""
        self.refused = 0
        self.is_over = threading.Event()
        self._admin = AdminClient({"bootstrap.servers": nodes.bootstrap, "socket.timeout.ms": 3_000, "log_level": 0})
        self._random = random.Random(seed)

    def run(self) -> None:
        number = 0
        while not self.is_over.is_set():
            number += 1
            try:
                if self.made and self._random.random() < 0.5:
                    self._change(self._random.choice(sorted(self.made)), str(100_000 + number))
                else:
                    self._make(f"topic-{number}")
            except KafkaException, TimeoutError:
                self.refused += 1

    def _make(self, name: str) -> None:
        topic = NewTopic(name, num_partitions=2)
        made = self._admin.create_topics([topic], operation_timeout=3, request_timeout=CALL_TIMEOUT_S)
        made[name].result(2 * CALL_TIMEOUT_S)
        self.made.add(name)
        self.set[name] = {DEFAULT}

    def _change(self, name: str, value: str) -> None:
        entry = ConfigEntry(SETTING, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, name, incremental_configs=[entry])
        self.set[name].add(value)
        changed = self._admin.incremental_alter_configs([resource], request_timeout=CALL_TIMEOUT_S)
        changed[resource].result(2 * CALL_TIMEOUT_S)
        self.set[name] = {value}


def configs(nodes: ClusterOfProcesses, through: int, names: list[str]) -> dict[str, str]:
    """The setting of each topic, according to one node."""
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in names]
    admin = nodes.admin(through)
    described = admin.describe_configs(resources, request_timeout=20)
    return {resource.name: future.result(20)[SETTING].value for resource, future in described.items()}


def run(tmp_path: Path, rounds: int, seed: int) -> None:
    chance = random.Random(seed)
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        changes = Changes(nodes, seed)
        changes.start()
        try:
            for count in victim_counts(rounds, chance):
                victims = chance.sample(sorted(nodes.nodes), count)
                for victim in victims:
                    nodes.nodes[victim].kill()
                time.sleep(chance.uniform(0, 2.5))
                for victim in victims:
                    nodes.nodes[victim].launch()
                for victim in victims:
                    nodes.nodes[victim].wait_ready()
                time.sleep(chance.uniform(0, 1))
        finally:
            changes.is_over.set()
            changes.join(60)
        assert len(changes.made) > rounds
        everywhere = []
        for node_id in nodes.nodes:
            eventually(lambda node_id=node_id: changes.made <= set(nodes.metadata(node_id).topics))  # type: ignore[misc]
        eventually(lambda: len({str(sorted(nodes.metadata(node_id).topics)) for node_id in nodes.nodes}) == 1)
        for node_id in nodes.nodes:
            everywhere.append(configs(nodes, node_id, sorted(changes.set)))
        assert everywhere[0] == everywhere[1] == everywhere[2]
        for name, allowed in changes.set.items():
            assert everywhere[0][name] in allowed, f"{name} has {everywhere[0][name]}, and not one of {allowed}"
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def test_a_few_kills_lose_nothing(tmp_path: Path) -> None:
    run(tmp_path, 3, seed=1)


@pytest.mark.repetition
@pytest.mark.timeout(480)
def test_thirty_rounds_of_kills_lose_nothing(tmp_path: Path) -> None:
    run(tmp_path, 30, seed=2)

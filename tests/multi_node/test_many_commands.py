"""Thousands of metadata commands from many callers survive repeated restarts, and all nodes agree on the result."""

import random
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.frequent_snapshots import snapshot_often
from support.processes.patient_nodes import be_patient_and_snapshot_often
from support.waiting import eventually
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow

CALLERS = 12
TIMEOUT_MS = 30_000
TOPIC = 2
"""The resource type of DescribeConfigs and related requests."""
SET = 0
SETTING = "retention.ms"
DEFAULT = "604800000"
MOST_AT_ONCE = 8
"""Topics in one request."""
TOPICS_PER_CALLER = 40
"""Above this number, a caller deletes more topics than it creates."""

type State = dict[str, str]
"""The setting of each topic."""


class Caller:
    """Creates, alters and deletes its own topics through one node, and tracks the expected state."""

    def __init__(self, bootstrap: str, number: int, commands: int) -> None:
        self.topics: State = {}
        self.failures: list[str] = []
        self.done = 0
        """Commands that were acknowledged."""
        self._address = bootstrap
        self._number = number
        self._wanted = commands
        self._random = random.Random(number)
        self._created = 0
        self._client: RawClient

    def run(self) -> None:
        """Send commands until enough have succeeded or one fails. Runs in a thread."""
        try:
            with RawClient(self._address) as self._client:
                while self.done < self._wanted and not self.failures:
                    self._make_some()
        except (OSError, AssertionError) as error:
            self.failures.append(f"caller {self._number}: {error!r}")

    def _make_some(self) -> None:
        count = min(self._random.randint(1, MOST_AT_ONCE), self._wanted - self.done)
        lot = self._random.random()
        if len(self.topics) < count or lot < 0.2:
            self._create(count)
        elif lot < 0.2 * len(self.topics) / TOPICS_PER_CALLER + 0.2:
            self._delete(self._random.sample(sorted(self.topics), count))
        else:
            self._alter(self._random.sample(sorted(self.topics), count))

    def _create(self, count: int) -> None:
        names = [f"topic-{self._number}-{self._created + each}" for each in range(count)]
        self._created += count
        topics = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in names]
        answer = self._client.ask(CreateTopicsRequest(topics=topics, timeout_ms=TIMEOUT_MS), 7)
        for topic in answer.topics:
            if self._is_done(topic.name, topic):
                self.topics[topic.name] = DEFAULT

    def _alter(self, names: list[str]) -> None:
        value = str(self._random.randint(1_000_000, 9_000_000))
        config = AlterableConfig(name=SETTING, config_operation=SET, value=value)
        resources = [AlterConfigsResource(resource_type=TOPIC, resource_name=name, configs=[config]) for name in names]
        answer = self._client.ask(IncrementalAlterConfigsRequest(resources=resources, validate_only=False), 1)
        for response in answer.responses:
            if self._is_done(response.resource_name, response):
                self.topics[response.resource_name] = value

    def _delete(self, names: list[str]) -> None:
        topics = [DeleteTopicState(name=name, topic_id=bytes(16)) for name in names]
        answer = self._client.ask(DeleteTopicsRequest(topics=topics, timeout_ms=TIMEOUT_MS), 6)
        for response in answer.responses:
            if self._is_done(response.name, response):
                del self.topics[response.name]

    def _is_done(self, name: str, outcome: object) -> bool:
        error_code = outcome.error_code  # type: ignore[attr-defined]
        if error_code:
            self.failures.append(f"{name}: {error_code} {outcome.error_message}")  # type: ignore[attr-defined]
            return False
        self.done += 1
        return True


def run_commands(nodes: ClusterOfProcesses, commands: int) -> State:
    """Split ``commands`` commands among the callers, run them, and return the expected state."""
    addresses = [node.bootstrap for node in nodes.nodes.values()]
    callers = [Caller(addresses[number % len(addresses)], number, commands // CALLERS) for number in range(CALLERS)]
    threads = [threading.Thread(target=caller.run) for caller in callers]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    failures = [failure for caller in callers for failure in caller.failures]
    assert not failures, failures[:5]
    assert sum(caller.done for caller in callers) == commands
    return {name: value for caller in callers for name, value in caller.topics.items()}


def told(nodes: ClusterOfProcesses, node_id: int) -> tuple[State, object]:
    """The setting and the metadata of each topic, according to one node."""
    with RawClient(nodes.nodes[node_id].bootstrap) as client:
        topics = client.ask(MetadataRequest(topics=None), 12).topics
        resources = [
            DescribeConfigsResource(resource_type=TOPIC, resource_name=topic.name, configuration_keys=[SETTING])
            for topic in topics
        ]
        results = client.ask(DescribeConfigsRequest(resources=resources), 4).results
    return {result.resource_name: result.configs[0].value for result in results}, sorted(topics, key=lambda it: it.name)


def is_whole(nodes: ClusterOfProcesses) -> bool:
    """Whether every node sees all nodes as live, so that Metadata names a leader for each partition."""
    return all(sorted(nodes.metadata(node_id).brokers) == sorted(nodes.nodes) for node_id in nodes.nodes)


def must_have(nodes: ClusterOfProcesses, expected: State) -> None:
    """Check that every node has the expected state."""
    eventually(lambda: is_whole(nodes))

    def agree_on_leaders() -> bool:
        """Leaders may be moving while the nodes are asked."""
        states = {node_id: told(nodes, node_id) for node_id in nodes.nodes}
        for node_id, (state, _) in states.items():
            assert state == expected, f"node {node_id} has something else"
        return all(topics == states[1][1] for _, topics in states.values())

    eventually(agree_on_leaders)


def restarts(nodes: ClusterOfProcesses) -> Iterator[str]:
    """Restart the nodes in each possible way, and yield after each."""
    for node in nodes.nodes.values():
        node.kill()
        node.start()
    yield "killed one after the other"
    for node in nodes.nodes.values():
        assert node.stop() == 0
        node.start()
    yield "stopped one after the other"
    for node in nodes.nodes.values():
        node.kill()
    _start_all(nodes)
    yield "all killed at once"
    for node in nodes.nodes.values():
        node.terminate()
    for node in nodes.nodes.values():
        assert node.wait_ended() == 0
    _start_all(nodes)
    yield "all stopped at once"


def _start_all(nodes: ClusterOfProcesses) -> None:
    for node in nodes.nodes.values():
        node.launch()
    for node in nodes.nodes.values():
        node.wait_ready()


def is_compacted(nodes: ClusterOfProcesses, node_id: int) -> bool:
    """Whether a node has snapshots, and has removed the beginning of its log."""
    names = [path.name for path in (nodes.nodes[node_id].data / "metadata").iterdir()]
    first = min(name for name in names if name.endswith(".log"))
    return any(name.endswith(".snapshot") for name in names) and int(first.removesuffix(".log")) > 1


def run(folder: Path, commands: int) -> None:
    with cluster(folder, 3, prepare=be_patient_and_snapshot_often) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        expected = run_commands(nodes, commands)
        assert expected
        for node_id in nodes.nodes:
            eventually(lambda node_id=node_id: is_compacted(nodes, node_id))  # type: ignore[misc]
        must_have(nodes, expected)
        for node in nodes.nodes.values():
            node.prepare = snapshot_often  # the restarts need quick elections
        for _ in restarts(nodes):
            must_have(nodes, expected)
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


@pytest.mark.timeout(480)
@pytest.mark.soak
def test_a_thousand_commands_survive_every_restart(tmp_path: Path) -> None:
    run(tmp_path, 1_008)


@pytest.mark.soak
@pytest.mark.timeout(480)
def test_twenty_thousand_commands_survive_every_restart(tmp_path: Path) -> None:
    run(tmp_path, 20_004)

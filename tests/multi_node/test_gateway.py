"""Stock clients that can only reach one gateway, while the nodes behind it rotate, die and freeze."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from interop.compat.programs import CLIENTS, Verdict, Workshop, measured
from interop.compat.table import PAGE, documented, measure_all, worse
from support.clients.steady_producer import PERSISTENT
from support.processes.broker_process import installed_command
from support.processes.clusters import GATEWAY_ONLY, ClusterOfProcesses, cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

MAX_UNREAD = 200
#: The initial leader of each topic's partition. Only the first topic rotates.
TOPICS = {"rotating": 1, "on-2": 2, "on-3": 3}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfProcesses]:
    settings = GATEWAY_ONLY | {"auto.leader.rebalance.enable": "false"}
    with cluster(tmp_path_factory.mktemp("nodes"), 3, settings=settings) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        yield nodes
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


class Traffic:
    """Sends numbers to each topic, and checks that they come back once and in order."""

    def __init__(self, bootstrap: str) -> None:
        self.sent = dict.fromkeys(TOPICS, 0)
        self.read = dict.fromkeys(TOPICS, 0)
        self._producer = Producer({"bootstrap.servers": bootstrap, **PERSISTENT})
        self._consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "g", "enable.auto.commit": False})
        self._consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in TOPICS])

    def send(self) -> None:
        for topic, sent in self.sent.items():
            self.sent[topic] = self.read[topic] + MAX_UNREAD
            for number in range(sent, self.sent[topic]):
                self._producer.produce(topic, b"%d" % number)

    def has_read(self, goals: dict[str, int]) -> bool:
        self._producer.poll(0)
        for message in self._consumer.consume(10 * MAX_UNREAD, 0):
            topic = message.topic() or ""
            assert (message.error(), message.value()) == (None, b"%d" % self.read[topic])
            self.read[topic] += 1
        return all(self.read[topic] >= goal for topic, goal in goals.items())

    def flow(self, *topics: str) -> None:
        """Keep sending to all topics, until new records of these have come back. Leaves records in flight."""
        goals = {topic: self.sent[topic] + 2 * MAX_UNREAD for topic in topics}

        def turn() -> bool:
            is_done = self.has_read(goals)
            self.send()
            return is_done

        eventually(turn)

    def close(self) -> None:
        self._consumer.close()


def test_nothing_is_lost_or_duplicated_and_other_partitions_keep_working_while_a_node_fails(
    nodes: ClusterOfProcesses,
) -> None:
    first, _, third = nodes.nodes.values()
    admin = AdminClient({"bootstrap.servers": first.gateway})
    for name, node_id in TOPICS.items():
        config = {"walrus.segment.entries": "50"} if name == "rotating" else {"walrus.rotation": "off"}
        admin.create_topics([NewTopic(name, 1, replica_assignment=[[node_id]], config=config)])[name].result(
            PROCESS_PATIENCE_S
        )
    faults: list[tuple[Callable[[], object], Callable[[], object]]] = [
        (third.kill, third.start),
        (lambda: os.kill(third.pid, signal.SIGSTOP), lambda: os.kill(third.pid, signal.SIGCONT)),
    ]
    with closing(Traffic(first.gateway)) as traffic:
        traffic.flow(*TOPICS)
        for fail, recover in faults:
            fail()
            traffic.flow("on-2")
            recover()
            traffic.flow(*TOPICS)
        eventually(lambda: traffic.has_read(traffic.sent))
        assert "the connection from" not in first.log_text()  # a client that leaves may make a response fail
    assert first.metric("walrus_gateway_failures_total", to="3") > 0


@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_every_client_works_as_well_through_the_gateway_as_directly(
    nodes: ClusterOfProcesses, workshop: Workshop
) -> None:
    table, _ = measure_all([node.gateway for node in nodes.nodes.values()], workshop)
    assert worse(documented(PAGE.read_text()), table) == []


@pytest.mark.parametrize("feature", ["groups", "admin"])
def test_groups_and_admin_calls_work(nodes: ClusterOfProcesses, workshop: Workshop, feature: str) -> None:
    outcome = measured(workshop.command(CLIENTS["confluent-kafka"]), nodes.nodes[2].gateway, feature)
    assert outcome.verdict is Verdict.PASS, outcome.remark


def test_a_node_is_drained_through_the_gateway_of_another(nodes: ClusterOfProcesses) -> None:
    drain = [*installed_command(), "node", "drain", "2", "--bootstrap", nodes.nodes[1].gateway]
    subprocess.run(drain, check=True, timeout=PROCESS_PATIENCE_S)
    eventually(lambda: nodes.nodes[2].metric("walrus_partitions_led") == 0)

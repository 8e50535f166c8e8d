"""Java, franz-go and Kafka Streams turn one topic into another exactly once, while nodes freeze or are killed."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from interop.compat.programs import Client, NotHere, Workshop
from support.processes.clusters import ClusterOfProcesses, cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq import blocking
from walrusmq.testing import Broker

pytestmark = [pytest.mark.soak, pytest.mark.timeout(800)]

KEYS = [b"a", b"b", b"c", b"d", b"e"]
PARTITIONS = 3
#: The records of each key that are added before each kill.
ROUND = 60
#: A program waits for its predecessor's session and transaction to time out.
PROGRESS_S = 120.0
#: The transaction timeout of Kafka Streams is 10 s. This also leaves room for a failover before it.
FREEZE_S = 20
#: About one freeze in four holds up no transaction, so each node may be frozen several times.
MAX_FREEZES = 4
FEED_PAUSE_S = 0.05
SETTINGS = {
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "group.consumer.session.timeout.ms": 6000,
    "group.consumer.min.session.timeout.ms": 6000,
}


@contextmanager
def running(command: list[str], log_path: Path) -> Iterator[subprocess.Popen]:
    with log_path.open("ab") as log:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait(PROCESS_PATIENCE_S)


def command_of(workshop: Workshop, program: str) -> list[str]:
    try:
        return workshop.command(Client(program, lambda: "as in build.sh", program, "exactly_once"))
    except NotHere as reason:
        pytest.skip(str(reason))


class Pipeline:
    """Fills the input and reads the output. Each key's values count from 1, so copying and counting give the same."""

    def __init__(self, nodes: ClusterOfProcesses, reader: Consumer, log_path: Path) -> None:
        self.nodes, self.log_path, self.sent = nodes, log_path, 0
        self.found: dict[bytes, list[int]] = {key: [] for key in KEYS}
        self.producer = Producer({"bootstrap.servers": nodes.bootstrap, "log_level": 0, "enable.idempotence": True})
        self._reader = reader

    def add(self, count: int) -> None:
        for number in range(self.sent + 1, self.sent + count + 1):
            for key in KEYS:
                self.producer.produce("from", b"%d" % number, key)
        self.sent += count

    def add_round(self) -> None:
        self.add(ROUND)
        assert self.producer.flush(PROCESS_PATIENCE_S) == 0

    def read_until(self, count: int, process: subprocess.Popen) -> None:
        until_s = time.monotonic() + PROGRESS_S
        while sum(map(len, self.found.values())) < count:
            assert time.monotonic() < until_s, self.log_path.read_text()[-5000:]
            assert process.poll() is None, self.log_path.read_text()[-5000:]
            for message in self._reader.consume(10, 0.05):
                if not message.error():
                    self.found[message.key()].append(int(message.value()))


@contextmanager
def pipeline(folder: Path) -> Iterator[Pipeline]:
    """On three nodes. In the end, the output must be exact."""
    with cluster(folder, 3, settings=SETTINGS) as nodes:
        eventually(lambda: nodes.voters(1) == set(nodes.nodes))
        topics = [NewTopic(name, PARTITIONS, 3, config={"walrus.segment.entries": "50"}) for name in ("from", "to")]
        admin = nodes.admin(1)
        for created in admin.create_topics(topics).values():
            created.result(PROCESS_PATIENCE_S)
        config = {"bootstrap.servers": nodes.bootstrap, "log_level": 0, "group.id": "reader"}
        with closing(Consumer({**config, "enable.auto.commit": False})) as reader:
            reader.assign([TopicPartition("to", index, 0) for index in range(PARTITIONS)])
            yield (flow := Pipeline(nodes, reader, folder / "program.log"))
        assert flow.found == {key: list(range(1, flow.sent + 1)) for key in KEYS}
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


@pytest.mark.parametrize(
    ("program", "protocol"), [("java", "classic"), ("java", "consumer"), ("franz-go", ""), ("streams", "")]
)
def test_each_record_comes_out_once(workshop: Workshop, tmp_path: Path, program: str, protocol: str) -> None:
    command = command_of(workshop, program)
    with pipeline(tmp_path) as flow:
        command += [flow.nodes.bootstrap, "from", "to", protocol or str(tmp_path / "state")]
        for node in flow.nodes.nodes.values():
            with running(command, flow.log_path) as process:
                for victim in (node, process):
                    flow.add_round()
                    flow.read_until((flow.sent - ROUND) * len(KEYS) + 1, process)
                    victim.kill()
            node.start()
        with running(command, flow.log_path) as process:
            flow.add_round()
            flow.read_until(flow.sent * len(KEYS), process)


def test_kafka_streams_runs_through_nodes_that_freeze_beyond_its_transaction_timeout(
    workshop: Workshop, tmp_path: Path
) -> None:
    command = command_of(workshop, "streams")
    with pipeline(tmp_path) as flow:
        nodes = flow.nodes.nodes.values()

        def feed(seconds: float) -> None:
            for _ in range(int(seconds / FEED_PAUSE_S)):
                flow.add(1)
                time.sleep(FEED_PAUSE_S)

        def time_outs() -> int:
            return sum(node.log_text().count("after its timeout") for node in nodes)

        with running([*command, flow.nodes.bootstrap, "from", "to", str(tmp_path / "state")], flow.log_path) as process:
            flow.add_round()
            flow.read_until(flow.sent * len(KEYS), process)
            for count, node in enumerate([*nodes] * MAX_FREEZES):
                if count >= len(nodes) and time_outs():
                    break
                feed(1)
                os.kill(node.pid, signal.SIGSTOP)
                try:
                    feed(FREEZE_S)
                finally:
                    os.kill(node.pid, signal.SIGCONT)
                flow.add_round()
                flow.read_until(flow.sent * len(KEYS), process)
        assert time_outs(), "no freeze has met an open transaction"


def test_a_java_producer_goes_on_after_any_call_that_comes_after_its_timeout(
    workshop: Workshop, walrus: Broker
) -> None:
    walrus.create_topic("late")
    command = [*command_of(workshop, "latecomer"), walrus.bootstrap_servers, "late"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        for _ in process.stdout:
            eventually(lambda: walrus.transactions["late"] == "CompleteAbort")
            process.stdin.write(b"x")
    assert process.returncode == 0
    with blocking.Consumer(walrus.bootstrap_servers, "late") as reader:
        assert [record.value for record in reader.read(until="end")] == [b"commit", b"offsets", b"send"]

"""Three secured nodes with a real S3 server undo a deletion and a purge, although nodes and the store fail."""

import shutil
import socket
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from urllib.parse import quote

import pytest
from support.external.buckets import s3_settings, seaweed_server
from support.nodes.logins import ADA, PASSWORD
from support.processes.broker_process import free_address, installed_command
from support.processes.clusters import ClusterOfProcesses
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.client import TopicPartition
from walrusmq.client.errors import ClientError

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("weed") is None, reason="needs SeaweedFS")]

PARTITIONS = 3
SCHEMA = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'


class Link:
    """Passes connections on to the store, unless it is cut."""

    def __init__(self, store_port: int) -> None:
        self.is_cut = False
        self._store_port = store_port
        self.listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):  # the test has closed the listener
            while True:
                client, _ = self.listener.accept()
                store = socket.create_connection(("127.0.0.1", self._store_port))
                for ends in ((client, store), (store, client)):
                    threading.Thread(target=self._pass_on, args=ends, daemon=True).start()

    def _pass_on(self, source: socket.socket, target: socket.socket) -> None:
        with source, suppress(OSError):  # either side may hang up
            while (data := source.recv(1 << 16)) and not self.is_cut:
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


class Load:
    """Writes numbers to ``orders`` and ``audit`` in transactions, and aborts every fifth."""

    def __init__(self, bootstrap: str) -> None:
        self.committed: list[bytes] = []
        self.in_doubt: list[bytes] = []
        self._bootstrap = bootstrap
        self._ends = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self._write)
        thread.start()
        try:
            yield
        finally:
            self._ends.set()
            thread.join()

    def goes_on(self) -> None:
        wanted = len(self.committed) + 20
        eventually(lambda: len(self.committed) >= wanted, 90)

    def _write(self) -> None:
        numbers = count()
        limits = {"request_timeout_ms": 4_000, "delivery_timeout_ms": 8_000}
        while not self._ends.is_set():
            with suppress(ClientError), Producer(self._bootstrap, transactional_id="shop", **limits, **ADA) as producer:
                while not self._ends.is_set():
                    self._transact(producer, next(numbers))

    def _transact(self, producer: Producer, number: int) -> None:
        value = b"%d" % number
        producer.begin_transaction()
        for topic in ("orders", "audit"):
            producer.send(topic, value, partition=number % PARTITIONS)
        producer.flush()
        if number % 5 == 0:
            producer.abort_transaction()
            return

        self.in_doubt.append(value)
        producer.commit_transaction()
        self.committed.append(self.in_doubt.pop())


@pytest.fixture
def link(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Link]:
    with seaweed_server(tmp_path_factory.mktemp("seaweed")) as port:
        link = Link(port)
        with link.listener:
            yield link


@pytest.fixture
def nodes(tmp_path, link: Link) -> Iterator[ClusterOfProcesses]:
    given = {
        **s3_settings(link.listener.getsockname()[1]),
        "listen": None,
        "first.user": "ada",
        "first.password": PASSWORD,
        "authorizer": "standard",
        "super.users": "User:ada",
        "cluster.secret": "the same on all three nodes",
        "auto.create.topics.enable": "false",
        "offsets.topic.num.partitions": 3,
        "transaction.state.log.num.partitions": 1,
        "monitor.check.ms": 500,
        "log.retention.check.interval.ms": 1_000,
        "log.segment.delete.delay.ms": 0,
        "remote.storage.delete.delay.ms": 2_000,
        "remote.snapshot.interval.ms": 2_000,
        "remote.snapshot.count": 1,
    }
    nodes = ClusterOfProcesses(tmp_path, settings=given)
    try:
        for _ in range(3):
            nodes.add({"listeners": f"SASL_PLAINTEXT://{free_address()}", "schema.registry.listen": free_address()})
        yield nodes
    finally:
        link.is_cut = False
        nodes.stop()


def test_one_command_brings_each_back_and_no_record_is_missing_or_doubled(nodes, link, monkeypatch):
    bootstrap = ",".join(node.settings["listeners"].partition("//")[2] for node in nodes.nodes.values())
    for name, value in {"BOOTSTRAP": bootstrap, "USER": "ada", "PASSWORD": PASSWORD}.items():
        monkeypatch.setenv(f"WALRUS_{name}", value)

    monkeypatch.setenv(
        "SCHEMA_REGISTRY_URL", f"http://ada:{quote(PASSWORD)}@{nodes.nodes[1].settings['schema.registry.listen']}"
    )

    def run(*words: str) -> str:
        command = [*installed_command(), *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PROCESS_PATIENCE_S, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    def read(topic: str) -> dict[tuple[int, int], bytes]:
        with Consumer(bootstrap, topic, isolation_level="read_committed", **ADA) as consumer:
            return {(record.partition, record.offset): record.value for record in consumer.read(until="end")}

    load = Load(bootstrap)
    offsets = {TopicPartition("orders", index): 2 + index for index in range(PARTITIONS)}
    (schema_file := nodes.folder / "orders.avsc").write_text(SCHEMA)
    with Admin(bootstrap, **ADA) as admin:
        for topic in ("orders", "audit"):
            admin.create_topic(topic, partitions=PARTITIONS, configs={"walrus.segment.entries": "20"})
        run("schemas", "register", str(schema_file))

        with load.running():
            load.goes_on()
            admin.reset_group("billing", offsets)
            admin.reset_share_group("workers", offsets)
            before = {topic: read(topic) for topic in ("orders", "audit")}

            link.is_cut = True
            load.goes_on()
            assert "To undo this until" in run("topics", "purge", "audit", "--yes")
            nodes.nodes[1].kill()
            load.goes_on()
            assert "To undo this until" in run("topics", "delete", "orders", "--yes")

        for node_id in (2, 3):
            nodes.nodes[node_id].kill()
        for node in nodes.nodes.values():
            node.launch()
        for node in nodes.nodes.values():
            node.wait_ready()

        link.is_cut = False
        folders = [path.parent for path in nodes.folder.glob("node*/**/topics/*/topic") if path.read_text() == "orders"]
        assert folders
        eventually(lambda: not any(log.stat().st_size for folder in folders for log in folder.glob("*.log")), 120)

        for topic in ("orders", "audit"):
            run("topics", "restore", topic, "--yes")
        after = {topic: read(topic) for topic in ("orders", "audit")}
        for topic, found in after.items():
            assert before[topic].items() <= found.items()
            assert Counter(found.values()) - Counter(load.in_doubt) == Counter(load.committed)
        assert sorted(after["orders"].values()) == sorted(after["audit"].values())

        assert admin.group_offsets("billing") == offsets
        assert {where: at.start_offset for where, at in admin.share_group_offsets("workers").items()} == offsets
        assert "orders-value" in run("schemas", "list")

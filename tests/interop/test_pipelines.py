"""Debezium, MirrorMaker 2 and Flink on three nodes whose segments rotate, while a node is killed and restarted."""

import asyncio
import json

import pytest
from interop.compat.programs import Client, NotHere
from support.clients.own import read_values
from support.external.connect import CONNECTOR, a_worker, running, wait_for, write_properties
from support.processes.patient_nodes import patient_cluster
from support.processes.postgresql import running_postgresql

from walrusmq.blocking import Admin, Producer
from walrusmq.client import TopicPartition

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(900)]

ROUND = 100
ROUNDS = 4
SETTINGS = {
    "max.segment.entries": 25,
    "monitor.check.ms": 50,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
}
FEW_PARTITIONS = {"offset.storage.partitions": 2, "status.storage.partitions": 1}


def java_with(workshop, toolchain):
    try:
        return workshop.command(Client(toolchain, lambda: "as in pom.xml", toolchain=toolchain, program="java"))
    except NotHere as reason:
        pytest.skip(str(reason))


@pytest.fixture
def nodes(tmp_path):
    with patient_cluster(tmp_path / "cluster", 3, settings=SETTINGS) as nodes:
        yield nodes


def run_rounds(nodes, write, topic, folder, number_of=int):
    """Write numbers, and return those that come out in the topic. Its leader is killed amid the second round."""

    def numbers():
        return [number_of(value) for value in asyncio.run(read_values(nodes.bootstrap, topic))]

    with Admin(nodes.bootstrap) as admin:
        for end in range(ROUND, ROUND * ROUNDS + 1, ROUND):
            for number in range(end - ROUND, end):
                write(number)

            if end == 2 * ROUND:
                leader = nodes.nodes[nodes.metadata(1).topics[topic].partitions[0].leader]
                leader.kill()
                leader.start()

            wait_for(lambda end=end: topic in admin.list_topics() and len(set(numbers())) == end, folder)

        assert len(admin.describe_segments(topic)) >= ROUNDS
    return numbers()


def test_debezium_captures_each_row_once_and_in_order(workshop, nodes, tmp_path):
    command = [*java_with(workshop, "connectors"), "org.apache.kafka.connect.cli.ConnectDistributed"]
    settings = {
        "exactly.once.source.support": "enabled",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        **{f"{kind}.storage.replication.factor": 3 for kind in ("config", "offset", "status")},
        **FEW_PARTITIONS,
    }

    with (
        running_postgresql("-c", "wal_level=logical") as url,
        pytest.importorskip("psycopg").connect(f"{url}/postgres", autocommit=True) as database,
        a_worker(command, nodes.bootstrap, tmp_path, settings) as worker,
    ):
        database.execute("create table orders (id int primary key)")
        config = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            "database.hostname": database.info.host,
            "database.port": database.info.port,
            "database.user": database.info.user,
            "database.dbname": "postgres",
            "topic.prefix": "shop",
        }
        wait_for(lambda: worker.ask(f"{CONNECTOR}/config", config), tmp_path)

        def insert(number):
            database.execute("insert into orders values (%s)", [number])

        def id_of(change):
            return json.loads(change)["payload"]["after"]["id"]

        assert run_rounds(nodes, insert, "shop.public.orders", tmp_path, id_of) == list(range(ROUND * ROUNDS))
        assert worker.states() == {"RUNNING"}


def test_mirror_maker_copies_records_and_a_groups_offset(workshop, nodes, tmp_path):
    """The cluster is both the source and the target, so that each side meets the rotation and the restart."""
    settings = {
        "clusters": "a, b",
        "a.bootstrap.servers": nodes.bootstrap,
        "b.bootstrap.servers": nodes.bootstrap,
        "a->b.enabled": "true",
        "a->b.topics": "input",
        "emit.heartbeats.enabled": "false",
        "emit.checkpoints.interval.seconds": 1,
        "sync.group.offsets.enabled": "true",
        "sync.group.offsets.interval.seconds": 1,
        "offset.lag.max": 0,
        "offset.flush.interval.ms": 500,
        "replication.factor": 3,
        "plugin.discovery": "service_load",
        **FEW_PARTITIONS,
    }
    command = [*java_with(workshop, "connectors"), "org.apache.kafka.connect.mirror.MirrorMaker"]

    with Admin(nodes.bootstrap) as admin, Producer(nodes.bootstrap) as producer:
        admin.create_topic("input", partitions=1)
        admin.reset_group("readers", {TopicPartition("input", 0): 0})

        with running([*command, write_properties(tmp_path, settings)], tmp_path):
            numbers = run_rounds(nodes, lambda number: producer.send("input", str(number)), "a.input", tmp_path)
            assert list(dict.fromkeys(numbers)) == list(range(ROUND * ROUNDS))

            admin.reset_group("readers", {TopicPartition("input", 0): ROUND * ROUNDS})
            wait_for(lambda: admin.group_offsets("readers").get(("a.input", 0)) == len(numbers), tmp_path)


def test_flink_copies_each_record_once_although_its_job_restarts_too(workshop, nodes, tmp_path):
    command = [*java_with(workshop, "flink"), "Copy", nodes.bootstrap, str(3 * ROUND - 1)]

    with Admin(nodes.bootstrap) as admin, Producer(nodes.bootstrap) as producer:
        admin.create_topic("input", partitions=3)

        def send(number):
            producer.send("input", str(number), partition=number % 3)

        with running(command, tmp_path):
            assert sorted(run_rounds(nodes, send, "output", tmp_path)) == list(range(ROUND * ROUNDS))
            wait_for(lambda: sum(admin.group_offsets("flink").values()) == ROUND * ROUNDS, tmp_path)

    assert "the planned failure" in (tmp_path / "worker.log").read_text()

"""``walrusmq copy`` as a process that gets signals, and with Apache Kafka on one side."""

import random
import signal
import time
import uuid
from pathlib import Path

import confluent_kafka
import pytest
from support.external.apache_kafka import running_kafka
from support.processes.copying import (
    SMALL,
    assert_same,
    assert_same_offsets,
    commit,
    committed,
    delete_records,
    fill_with_gaps,
    read,
)
from support.processes.following import type_yes
from support.processes.forked_command import ForkedCommand
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.blocking import Admin
from walrusmq.testing import Broker, Cluster


def started(folder: Path, source: str, target: str, *words: str) -> ForkedCommand:
    return ForkedCommand(["copy", "--from", source, "--to", target, *words], {}, folder, folder / "log", type_yes)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("options", [[], ["--renumber"]])
def test_following_takes_new_topics_and_partitions_and_ends_with_a_last_pass(
    source: Broker, target: Broker, tmp_path: Path, options: list[str]
) -> None:
    source.send("t", "a")
    source.create_topic("gone")
    process = started(tmp_path, source.bootstrap_servers, target.bootstrap_servers, "--all", "--follow", *options)
    try:
        target.wait_for(lambda: "caught up" in (tmp_path / "log").read_text(), timeout=PROCESS_PATIENCE_S)
        source.restart()
        source.send("t", "b")
        target.wait_for_records("t", 2, timeout=PROCESS_PATIENCE_S)
        with Admin(source.bootstrap_servers) as admin:
            admin.add_partitions("t", 2)
            admin.delete_topic("gone")
        target.wait_for(lambda: "gone was deleted" in (tmp_path / "log").read_text(), timeout=PROCESS_PATIENCE_S)
        source.send("t", "c", partition=1)
        source.send("new", "d")
        commit(source.bootstrap_servers, "g", "t", 2)
        process.send_signal(signal.SIGINT)
        assert process.wait(PROCESS_PATIENCE_S) == 1
    finally:
        process.kill()
    assert (tmp_path / "log").read_text().splitlines()[-3:] == [
        "gone is a mirror of a topic that the source doesn't have: --failover opens it for producers",
        "not all topics were promoted",
        "copied 4 records of 2 topics, and the offsets of 1 group. Promoted new, t",
    ]
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")
    assert committed(target.bootstrap_servers, "g") == 2


@pytest.mark.soak
@pytest.mark.timeout(600)
def test_runs_that_overlap_or_are_killed_double_nothing_while_segments_move_and_a_node_dies(
    source: Broker, tmp_path: Path, chance: random.Random
) -> None:
    def arrived() -> int:
        return sum(admin.find_offsets("t").values())

    source.create_topic("t", partitions=2)
    fill_with_gaps(source.bootstrap_servers, "t", 150, 3_001)
    commit(source.bootstrap_servers, "g", "t", source.records("t")[77_777].offset)
    with (
        Cluster(nodes=3, max_segment_entries=7_000, monitor_check_ms=50, **SMALL) as cluster,
        Admin(cluster.bootstrap_servers) as admin,
    ):
        cluster.create_topic("t", partitions=2)
        for number in range(6):
            before = arrived()
            runs = [
                started(tmp_path, source.bootstrap_servers, cluster.bootstrap_servers, "t", "--renumber")
                for _ in range(2)
            ]
            source.wait_for(lambda before=before: arrived() > before, timeout=PROCESS_PATIENCE_S)
            if number == 3:
                before = arrived()
                cluster.leader("t").kill()
                source.wait_for(lambda before=before: arrived() > before, timeout=PROCESS_PATIENCE_S)
            time.sleep(chance.random() / 20)
            for run in runs:
                run.kill()
                run.wait(PROCESS_PATIENCE_S)
        assert started(tmp_path, source.bootstrap_servers, cluster.bootstrap_servers, "t").wait(300) == 0
        assert_same(source.bootstrap_servers, cluster.bootstrap_servers, "t")
        assert committed(cluster.bootstrap_servers, "g") == 77_777


@pytest.mark.slow
def test_ctrl_c_promotes_nothing_without_a_terminal(source: Broker, target: Broker, tmp_path: Path) -> None:
    source.send("t", "a")
    (log := tmp_path / "log").touch()
    words = ["copy", "t", "--from", source.bootstrap_servers, "--to", target.bootstrap_servers, "--follow", "--yes"]
    process = ForkedCommand(words, {}, tmp_path, log)
    try:
        target.wait_for(lambda: "caught up" in log.read_text(), timeout=PROCESS_PATIENCE_S)
        process.send_signal(signal.SIGINT)
        assert process.wait(PROCESS_PATIENCE_S) == 130
    finally:
        process.kill()

    with Admin(target.bootstrap_servers) as admin:
        assert admin.describe_configs("t")["walrus.mirror"].value


def consumed_by(servers: str, group: str, topic: str, count: int) -> list[bytes]:
    """It commits by hand: while librdkafka closes, it may store the offsets of markers behind unread records."""
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": servers, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    )
    consumer.subscribe([topic])
    records = [consumer.poll(PROCESS_PATIENCE_S) for _ in range(count)]

    consumer.commit(records[-1], asynchronous=False)
    consumer.close()
    return [record.value() for record in records]


@pytest.mark.soak
@pytest.mark.timeout(600)
@pytest.mark.parametrize("direction", ["from Kafka", "to Kafka"])
def test_with_apache_kafka_a_group_goes_on_at_the_right_record_after_interruptions(
    target: Broker, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, direction: str
) -> None:
    def arrived() -> int:
        with Admin(second) as admin:
            return sum(admin.find_offsets(topic).values()) if topic in admin.list_topics() else 0

    topic, group = f"copy-{uuid.uuid4()}", f"copy-{uuid.uuid4()}"
    with running_kafka(tmp_path_factory.mktemp("kafka")) as kafka:
        first, second = (kafka, target.bootstrap_servers)[:: 1 if direction == "from Kafka" else -1]
        with Admin(first) as admin:
            only_ours = {} if first == kafka else {"walrus.segment.entries": "50000"}
            admin.create_topic(topic, partitions=1, configs={"retention.ms": "-1", **only_ours})
        fill_with_gaps(first, topic, 120, 3_333)
        delete_records(first, topic, 1_000)
        records = read(first, topic)
        values = [each.value for each in records]
        assert consumed_by(first, group, topic, 23_456) == values[:23_456]
        assert committed(first, group) == records[23_455].offset + 1
        for number in (signal.SIGKILL, signal.SIGINT, signal.SIGKILL):
            before, process = arrived(), started(tmp_path, first, second, topic, "-g", group, "--renumber")
            target.wait_for(lambda before=before: arrived() > before, timeout=PROCESS_PATIENCE_S)
            process.send_signal(number)
            assert process.wait(PROCESS_PATIENCE_S) in (-signal.SIGKILL, 130)
        assert arrived() < len(values)
        assert started(tmp_path, first, second, topic, "-g", group, "--renumber").wait(PROCESS_PATIENCE_S) == 0
        assert_same(first, second, topic)
        assert ("the target refuses walrus.segment.entries" in (tmp_path / "log").read_text()) == bool(only_ours)
        assert consumed_by(second, group, topic, 10) == values[23_456:23_466]
        with Admin(kafka) as admin:
            admin.delete_topic(topic)


@pytest.mark.soak
@pytest.mark.timeout(600)
def test_records_from_apache_kafka_keep_their_offsets_though_the_copy_and_a_node_are_killed(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    def arrived() -> int:
        return sum(admin.find_offsets(topic).values()) if topic in admin.list_topics() else 0

    topic = f"copy-{uuid.uuid4()}"
    with (
        running_kafka(tmp_path_factory.mktemp("kafka")) as kafka,
        Admin(kafka) as theirs,
        Cluster(nodes=3, max_segment_entries=20_000, **SMALL) as cluster,
        Admin(cluster.bootstrap_servers) as admin,
    ):
        ours = cluster.bootstrap_servers
        theirs.create_topic(topic, partitions=1)
        fill_with_gaps(kafka, topic, 120, 3_333)
        delete_records(kafka, topic, 1_000)

        for number in range(3):
            before, process = arrived(), started(tmp_path, kafka, ours, topic)
            cluster.wait_for(lambda before=before: arrived() > before + 1_000, timeout=PROCESS_PATIENCE_S)
            if number == 1:
                cluster.leader(topic).kill()
            process.kill()
            process.wait(PROCESS_PATIENCE_S)

        assert started(tmp_path, kafka, ours, topic).wait(PROCESS_PATIENCE_S) == 0
        assert_same_offsets(kafka, ours, topic)
        theirs.delete_topic(topic)

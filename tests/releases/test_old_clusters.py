"""Real processes of releases below feature level 10 are upgraded by stopping them all."""

import subprocess
import time

import pytest
from support.processes.broker_process import BrokerProcess, installed_command
from support.processes.clusters import cluster
from support.releases.record_release import install
from support.waiting import eventually

from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.cli import main

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

WITHOUT_REPLICAS = "58bf5af"
WITH_ACLS = "04d930df"
WITH_OWN_SETTINGS = "72840071"
DAY_MS = 86_400_000
PARTITIONS = 3
FEW_PARTITIONS = {"offsets.topic.num.partitions": 3}


def command_of(release, folder):
    if subprocess.run(["git", "cat-file", "-e", release], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    return [str(install(release, folder)), "-m", "walrusmq"]


def upgrade_all(nodes):
    for node in nodes.nodes.values():
        node.kill()
        node.upgrade()
    for node in nodes.nodes.values():
        node.launch()
    for node in nodes.nodes.values():
        node.wait_ready()


def write(nodes, topic, age_days=0):
    with Admin(nodes.bootstrap) as admin, Producer(nodes.bootstrap) as producer:
        admin.create_topic(topic, partitions=PARTITIONS)
        for index in range(PARTITIONS):
            producer.send(topic, b"x", partition=index, timestamp_ms=int(time.time() * 1000) - age_days * DAY_MS)


def count(nodes, topic):
    with Consumer(nodes.bootstrap, topic) as consumer:
        return len(list(consumer.read(until="end")))


def files_in(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and path.name != "lock"}


def test_beside_old_nodes_a_new_one_refuses_and_the_old_release_goes_on(tmp_path):
    old = command_of(WITH_OWN_SETTINGS, tmp_path)
    with cluster(tmp_path, 3, old, FEW_PARTITIONS) as nodes:
        eventually(lambda: len(nodes.voters(1)) == 3)
        write(nodes, "t")
        node = nodes.nodes[3]
        assert node.stop() == 0
        before = files_in(node.data)

        node.upgrade()
        node.launch()
        assert node.wait_ended() == 1
        assert "an earlier release still runs on nodes 1, 2. Stop all nodes" in node.log_text()
        assert "start this node with its earlier release" in node.log_text()
        assert files_in(node.data) == before

        with pytest.raises(AssertionError, match=r"Stop all nodes.*start this node again.*walrusmq node remove 4"):
            BrokerProcess(tmp_path / "joiner", {"join": nodes.nodes[1].internal}).start()

        node.downgrade(old)
        node.start()
        assert count(nodes, "t") == PARTITIONS
        upgrade_all(nodes)
        assert count(nodes, "t") == PARTITIONS
        assert main(["node", "remove", "4", "-b", nodes.bootstrap]) == 0


def test_the_retention_that_keeps_most_applies_on_all_nodes(tmp_path):
    old = command_of(WITH_OWN_SETTINGS, tmp_path)
    with cluster(tmp_path, 0, old, {"log.retention.check.interval.ms": 200, "monitor.check.ms": 200}) as nodes:
        for own in ({"log.retention.ms": "2d"}, {"log.retention.ms": "30d"}, {}):
            nodes.add(own)
        eventually(lambda: len(nodes.voters(1)) == 3)

        write(nodes, "before", 1)
        upgrade_all(nodes)
        eventually(lambda: all(f"log.retention.ms={30 * DAY_MS}" in nodes.nodes[each].log_text() for each in (1, 3)))

        write(nodes, "kept", 20)
        for node in nodes.nodes.values():
            with Admin(node.bootstrap) as admin:
                assert admin.describe_configs("kept")["retention.ms"].value == str(30 * DAY_MS)
        assert [count(nodes, topic) for topic in ("before", "kept")] == [PARTITIONS] * 2


@pytest.mark.soak
def test_one_command_gives_the_topics_of_a_release_without_replicas_some(tmp_path):
    with cluster(tmp_path, 3, command_of(WITHOUT_REPLICAS, tmp_path), FEW_PARTITIONS) as nodes:
        eventually(lambda: len(nodes.voters(1)) == 3)
        write(nodes, "t")
        with Admin(nodes.bootstrap) as admin:
            admin.reset_group("idle", "earliest", "t")
            idle = admin.group_offsets("idle")
        upgrade_all(nodes)

        with Admin(nodes.bootstrap) as admin:

            def copies(topic):
                return {len(segment.nodes) for segment in admin.describe_segments(topic) if segment.size_bytes}

            eventually(lambda: copies("__consumer_offsets") == {3}, 60)
            assert copies("t") == {1}
            assert main(["topics", "alter", "--all", "--replicas", "auto", "-b", nodes.bootstrap]) == 0
            eventually(lambda: copies("t") == {3}, 60)

            nodes.nodes[1].kill()
            assert count(nodes, "t") == PARTITIONS
            assert admin.group_offsets("idle") == idle


@pytest.mark.soak
def test_a_protected_cluster_without_a_secret_gets_one(tmp_path):
    old = command_of(WITH_ACLS, tmp_path)
    given = {"authorizer": "standard", "super.users": "User:ANONYMOUS", **FEW_PARTITIONS}
    with cluster(tmp_path, 3, old, given) as nodes:
        eventually(lambda: len(nodes.voters(1)) == 3)
        write(nodes, "t")
        upgrade_all(nodes)

        eventually(lambda: len(list(tmp_path.glob("node*/data/cluster.secret.required"))) == 3, 60)
        assert len({(node.data / "cluster.secret").read_text() for node in nodes.nodes.values()}) == 1
        assert count(nodes, "t") == PARTITIONS
        for command in (old, installed_command()):
            stranger = BrokerProcess(tmp_path / "stranger", {"join": nodes.nodes[2].internal}, command)
            with pytest.raises(AssertionError, match=r"has made a cluster\.secret"):
                stranger.start()

"""A cluster of the last release without replicas is upgraded node by node, under load."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from support.clients.stock_traffic import PARTITIONS, stock_traffic
from support.processes.broker_process import BrokerProcess, installed_command
from support.processes.clusters import cluster
from support.releases.record_release import install
from support.waiting import eventually

from walrusmq.blocking import Admin
from walrusmq.cli import main
from walrusmq.client.errors import BrokerError

pytestmark = [pytest.mark.soak, pytest.mark.timeout(400)]

RELEASE = "58bf5af"
WITH_ACLS = "04d930df"
OFFSETS = "__consumer_offsets"


def copies(admin: Admin, topic: str) -> set[int]:
    return {len(segment.nodes) for segment in admin.describe_segments(topic) if segment.size_bytes}


def test_a_rolling_upgrade_loses_nothing_and_one_command_gives_the_topics_replicas(tmp_path: Path) -> None:
    if subprocess.run(["git", "cat-file", "-e", RELEASE], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    old = [str(install(RELEASE, tmp_path).with_name("walrusmq"))]
    with cluster(tmp_path, 3, old, {"offsets.topic.num.partitions": 3}) as nodes, Admin(nodes.bootstrap) as admin:

        def run_old(*words: str) -> str:
            done = subprocess.run([*old, *words, "-b", nodes.bootstrap], check=False, capture_output=True, text=True)
            assert done.returncode == 0, done.stderr
            return done.stdout

        eventually(lambda: len(nodes.voters(1)) == 3)
        admin.create_topic("t", partitions=PARTITIONS, configs={"walrus.segment.entries": "50"})
        admin.reset_group("idle", "earliest", "t")
        idle = admin.group_offsets("idle")
        # Until the upgrade ends, offsets have one replica, so a coordinator may have to wait for a restarting node's
        # segment. librdkafka retries a commit only twice, which a restart on a busy machine outlasts.
        with stock_traffic("confluent-kafka", nodes.bootstrap, "t", retries_commits=True) as traffic:
            for node in nodes.nodes.values():
                traffic.goes_on()
                with pytest.raises(BrokerError, match=r"feature level|before replication"):
                    admin.alter_replicas("t", 3)
                assert node.stop() == 0
                node.upgrade()
                node.start()
            eventually(lambda: copies(admin, OFFSETS) == {3}, 60)
            assert copies(admin, "t") == {1}
            assert main(["topics", "alter", "--all", "--replicas", "auto", "-b", nodes.bootstrap]) == 0
            eventually(lambda: copies(admin, "t") == {3}, 60)

            assert "node 2 leads" in run_old("rollover", "t", "--to", "2")
            assert "node 2 leads nothing" in run_old("node", "drain", "2")
            eventually(lambda: copies(admin, "t") == {3})
            nodes.nodes[1].kill()
            traffic.goes_on()
        assert admin.group_offsets("idle") == idle
        stored = run_old("consume", "t").split()
        assert sorted(map(int, stored)) == sorted(traffic.acknowledged)
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())


def test_a_protected_cluster_without_a_secret_gets_one_in_a_rolling_upgrade(tmp_path: Path) -> None:
    if subprocess.run(["git", "cat-file", "-e", WITH_ACLS], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    old = [str(install(WITH_ACLS, tmp_path).with_name("walrusmq"))]
    given = {"authorizer": "standard", "super.users": "User:ANONYMOUS", "offsets.topic.num.partitions": 3}
    with cluster(tmp_path, 3, old, given) as nodes, Admin(nodes.bootstrap) as admin:
        eventually(lambda: len(nodes.voters(1)) == 3)
        admin.create_topic("t", partitions=PARTITIONS, configs={"walrus.segment.entries": "50"})
        with stock_traffic("confluent-kafka", nodes.bootstrap, "t") as traffic:
            for node in (nodes.nodes[node_id] for node_id in (2, 3, 1)):
                assert not list(tmp_path.glob("node*/data/cluster.secret.required"))
                assert node.stop() == 0
                node.upgrade()
                node.start()
                traffic.goes_on()
            eventually(lambda: len(list(tmp_path.glob("node*/data/cluster.secret.required"))) == 3, 60)
            traffic.goes_on()
        assert len({(node.data / "cluster.secret").read_text() for node in nodes.nodes.values()}) == 1
        for command in (old, installed_command()):
            stranger = BrokerProcess(tmp_path / "stranger", {"join": nodes.nodes[2].internal}, command)
            with pytest.raises(AssertionError, match=r"has made a cluster\.secret"):
                stranger.start()
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())

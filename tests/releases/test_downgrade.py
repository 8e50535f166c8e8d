"""A cluster that is at a release's feature level can return to that release."""

import subprocess
from itertools import count
from pathlib import Path

import pytest
from support.clients.stock_traffic import PARTITIONS, stock_traffic
from support.processes.clusters import cluster
from support.releases.record_release import install
from support.waiting import PATIENCE_S, eventually

from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

KEYS = 40
"""Enough small segments for compaction to merge."""
WITH_TIME_TO_STOP = f"""
from walrusmq.broker import node
from walrusmq.cli import main, serve

node.MAX_STOP_S = serve.MAX_STOP_S = {PATIENCE_S}
raise SystemExit(main())
"""
"""The old release's command, with the time that this version's nodes get to stop on a busy machine."""


def delete_in_each_way(bootstrap: str, admin: Admin) -> None:
    """At a held level, these must write nothing that the old release can't read."""
    with Producer(bootstrap) as producer:
        for name in ("deleted", "purged", "lowered"):
            admin.create_topic(name, partitions=1)
            producer.send(name, b"a record")

    admin.delete_topic("deleted")
    admin.alter_configs("lowered", {"retention.ms": "1000"})
    purged = DeleteRecordsTopic(name="purged", partitions=[DeleteRecordsPartition(offset=1)])
    request = DeleteRecordsRequest(topics=[purged], timeout_ms=10_000)
    eventually(lambda: not admin.ask(request, leader=("purged", 0)).topics[0].partitions[0].error_code)


@pytest.mark.parametrize(
    ("release", "held_level"),
    [
        ("309c8b76", 11),
        *(pytest.param(each, 10, marks=pytest.mark.soak) for each in ("5e0072b6", "ba6d1c81", "a74af07f", "db07ba95")),
    ],
)
@pytest.mark.traceback  # the old release logs one when it refuses the new level
def test_a_cluster_at_a_held_level_goes_back_node_by_node_under_load(
    tmp_path: Path, release: str, held_level: int
) -> None:
    if subprocess.run(["git", "cat-file", "-e", release], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    old = [str(install(release, tmp_path, "store")), "-c", WITH_TIME_TO_STOP]
    (tmp_path / "store").mkdir()
    given = {
        "offsets.topic.num.partitions": 3,
        "transaction.state.log.num.partitions": 1,
        "log.cleaner.backoff.ms": 200,
        "log.retention.check.interval.ms": 500,
        "replica.rejoin.ms": 200,
        "remote.storage.url": (tmp_path / "store").as_uri(),
        "remote.snapshot.interval.ms": 2_000,
        "feature.level.max": held_level,
    }

    numbers, table = count(), {}
    with cluster(tmp_path, 3, old, given) as nodes, Admin(nodes.bootstrap) as admin:

        def change_the_table(keys: int) -> None:
            with Producer(nodes.bootstrap, transactional_id="writer") as producer:
                for _ in range(keys):
                    value = b"%d" % (number := next(numbers))
                    with producer.transaction():
                        for key in (b"%d" % (number % KEYS), b"hot"):
                            producer.send("table", value, key=key)
                            table[key] = value

        def read_the_table() -> dict[bytes, bytes]:
            with Consumer(nodes.bootstrap, "table") as consumer:
                return {record.key: record.value for record in consumer.read(until="end")}

        def level() -> int:
            return admin.ask(DescribeClusterRequest(include_details=True, include_copies=True)).copies.feature_level

        eventually(lambda: len(nodes.voters(1)) == 3)
        small = {"walrus.segment.entries": "3", "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
        admin.create_topic("table", partitions=1, configs=small)
        admin.create_topic("t", partitions=PARTITIONS, configs={"walrus.segment.entries": "50"})
        with stock_traffic("confluent-kafka", nodes.bootstrap, "t", retries_commits=True) as traffic:
            for node in nodes.nodes.values():
                traffic.goes_on()
                assert node.stop() == 0, node.log_text()
                node.upgrade()
                node.start()
            change_the_table(KEYS)
            delete_in_each_way(nodes.bootstrap, admin)
            for node_id, node in nodes.nodes.items():
                traffic.goes_on()
                if node_id == 2:  # the old version must also replay the new one's journal and logs
                    node.kill()
                else:
                    assert node.stop() == 0, node.log_text()
                node.downgrade(old)
                node.start()
                change_the_table(2)
            traffic.goes_on()
        assert read_the_table() == table
        assert level() == held_level
        assert sorted(admin.list_topics()) == ["lowered", "purged", "t", "table"]
        assert [*admin.find_offsets("purged", "earliest").values()] == [1]
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())

        for node in nodes.nodes.values():
            assert node.stop() == 0, node.log_text()
            del node.settings["feature.level.max"]
            node.upgrade()
            node.start()
        eventually(lambda: level() > held_level)
        assert read_the_table() == table
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())
        assert node.stop() == 0, node.log_text()
        node.downgrade(old)
        with pytest.raises(AssertionError, match=r"newer"):
            node.start()

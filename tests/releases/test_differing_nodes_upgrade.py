"""An upgrade of a 0.8.0 cluster whose nodes have different retentions deletes nothing more."""

import subprocess
import time

import pytest
from support.processes.clusters import cluster
from support.releases.record_release import install
from support.waiting import eventually

from walrusmq.blocking import Admin, Consumer, Producer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

RELEASE = "72840071"
DAY_MS = 86_400_000
PARTITIONS = 3


def test_the_value_that_keeps_most_applies_on_all_nodes(tmp_path):
    if subprocess.run(["git", "cat-file", "-e", RELEASE], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    old = [str(install(RELEASE, tmp_path)), "-m", "walrusmq"]

    with cluster(tmp_path, 0, old, {"log.retention.check.interval.ms": 200, "monitor.check.ms": 200}) as nodes:
        for own in ({"log.retention.ms": "2d"}, {"log.retention.ms": "30d"}, {}):
            nodes.add(own)
        eventually(lambda: len(nodes.voters(1)) == 3)

        def write(topic, age_days):
            with Admin(nodes.bootstrap) as admin, Producer(nodes.bootstrap) as producer:
                admin.create_topic(topic, partitions=PARTITIONS)
                for index in range(PARTITIONS):
                    producer.send(
                        topic, b"x", partition=index, timestamp_ms=int(time.time() * 1000) - age_days * DAY_MS
                    )

        write("before", 1)
        for node in nodes.nodes.values():
            node.kill()
            node.upgrade()
            node.start()
        eventually(lambda: all(f"log.retention.ms={30 * DAY_MS}" in nodes.nodes[each].log_text() for each in (1, 3)))

        write("kept", 20)
        for node in nodes.nodes.values():
            with Admin(node.bootstrap) as admin:
                assert admin.describe_configs("kept")["retention.ms"].value == str(30 * DAY_MS)
        for topic in ("before", "kept"):
            with Consumer(nodes.bootstrap, topic) as consumer:
                assert len(list(consumer.read(until="end"))) == PARTITIONS

"""A real Prometheus scrapes a busy cluster, and has data for every panel of our dashboards and popular Kafka ones."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
from support.clients.shop import SETTINGS, open_shop
from support.external.prometheus import BOARDS, DEPLOY, Prometheus, running_prometheus
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.pages import snippets
from support.timing.long_leases import LONG_LEASES
from support.waiting import PROCESS_PATIENCE_S, eventually
from support.wire.raw_client import RawClient

from walrusmq.blocking import Admin, Producer
from walrusmq.protocol.messages import alter_share_group_offsets as altering
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.messages.share_fetch import FetchPartition, FetchTopic, ShareFetchRequest

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(240),
    pytest.mark.skipif(sys.platform != "linux", reason="the metrics of the process need Linux"),
    pytest.mark.skipif(not (shutil.which("prometheus") and shutil.which("promtool")), reason="needs Prometheus"),
]

END, COMMITTED, LAG = "topic_partition_current_offset", "consumergroup_current_offset", "consumergroup_lag"
#: What "Kafka Exporter Overview" (7589 at grafana.com) and Strimzi's "Kafka Exporter" ask for: the metric without its
#: prefix, what they do with it, and the labels by which they sum it up.
COMMUNITY_QUERIES = [
    # both
    (END, "rate(%s[1m])", "topic"),
    (LAG, "%s", "consumergroup, topic"),
    ("topic_partitions", "%s", "topic"),
    # 7589
    (END, "delta(%s[5m])", "topic"),
    (COMMITTED, "delta(%s[5m])", "consumergroup, topic"),
    (COMMITTED, "%s", "job, instance"),
    # Strimzi
    ("topic_partitions", "count(%s)", ""),
    ("topic_partition_replicas", "%s", ""),
    ("topic_partition_in_sync_replica", "%s", ""),
    ("topic_partition_under_replicated_partition", "%s", ""),
    ("topic_partition_leader_is_preferred", "%s", ""),
    ("cluster_partition_atminisr", "%s", ""),
    ("cluster_partition_underminisr", "%s", ""),
    (COMMITTED, "delta(%s[1m])", "consumergroup, topic"),
    (COMMITTED, "%s", "consumergroup, partition, topic"),
    (LAG, "%s", "consumergroup, partition, topic"),
    (END, "%s", "partition, topic"),
    ("topic_partition_oldest_offset", "%s", "partition, topic"),
]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfProcesses]:
    with cluster(tmp_path_factory.mktemp("nodes"), 3, settings=SETTINGS | LONG_LEASES) as nodes:
        yield nodes


@contextmanager
def share_sessions(nodes: ClusterOfProcesses) -> Iterator[None]:
    """A share group with a session on the leader of ``invoices``."""
    with ExitStack() as stack:
        clients = [stack.enter_context(RawClient(node.bootstrap)) for node in nodes.nodes.values()]
        (topic,) = clients[0].ask(MetadataRequest(topics=[MetadataRequestTopic(name="invoices")]), 12).topics
        start = altering.AlterShareGroupOffsetsRequestPartition(start_offset=0)
        topics = [altering.AlterShareGroupOffsetsRequestTopic(topic_name="invoices", partitions=[start])]
        making = altering.AlterShareGroupOffsetsRequest(group_id="printers", topics=topics)
        eventually(lambda: any(not client.ask(making, 0).error_code for client in clients))
        wanted = [FetchTopic(topic_id=topic.topic_id, partitions=[FetchPartition()])]
        fetch = ShareFetchRequest(group_id="printers", member_id="m", topics=wanted)
        eventually(lambda: any(not each.ask(fetch, 2).responses[0].partitions[0].error_code for each in clients))
        yield


@pytest.fixture(scope="module")
def prometheus(nodes: ClusterOfProcesses, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    targets = [node.http for node in nodes.nodes.values()]
    with running_prometheus(tmp_path_factory.mktemp("prometheus"), targets, interval_s=2) as prometheus:
        with Admin(nodes.bootstrap) as admin, Producer(nodes.bootstrap) as producer:  # so that an alert fires
            admin.create_topic("invoices")
            producer.send("invoices", b"unread", timestamp_ms=int(time.time() - 3600) * 1000)
            producer.flush()
            admin.reset_group("archive", "earliest", "invoices")
        prometheus.wait_for("sum(up) == 4 and count(kafka_consumergroup_lag)")
        with open_shop(nodes.bootstrap, segment_entries=150), share_sessions(nodes):
            yield prometheus


@pytest.mark.parametrize("name", ["cluster", "topics", "clients", "node"])
def test_every_query_of_every_panel_has_data(prometheus: Prometheus, name: str) -> None:
    variables = prometheus.variables(BOARDS[name])
    deadline = time.monotonic() + PROCESS_PATIENCE_S
    for panel in BOARDS[name]["panels"]:
        while not all(prometheus.panel(panel, variables, range(int(time.time()) - 60, int(time.time())))):
            assert time.monotonic() < deadline, f"{panel['title']} has no data"
            time.sleep(0.5)


@pytest.mark.parametrize(("metric", "use", "labels"), COMMUNITY_QUERIES)
def test_the_queries_of_community_boards_have_data(prometheus: Prometheus, metric: str, use: str, labels: str) -> None:
    matchers = [
        'job="walrusmq-cluster"',
        'topic=~"orders|clicks"',
        *(f'{label}!=""' for label in re.findall(r"\w+", labels)),
    ]
    series = f"kafka_{metric}{{{', '.join(matchers)}}}"
    prometheus.wait_for(f"sum by ({labels}) ({use % series})")


def test_the_query_in_the_docs_has_data(prometheus: Prometheus) -> None:
    (query,) = snippets("docs/metrics.md", "promql")
    prometheus.wait_for(query)


def test_every_recording_rule_has_data(prometheus: Prometheus) -> None:
    names = re.findall(r"record: (\S+)", (DEPLOY / "prometheus" / "recording.yml").read_text())
    assert names
    for name in names:
        prometheus.wait_for(name)


def test_the_nodes_count_what_the_clients_do(prometheus: Prometheus) -> None:
    prometheus.wait_for('sum(walrus_topic_entries_appended_total{topic="invoices"}) == 1')
    prometheus.wait_for("sum(walrus_group_members) == 2 and sum(walrus_group_rebalances_total) >= 2")
    prometheus.wait_for('sum(walrus_raft_role{role="follower"}) == 2')
    prometheus.wait_for("sum(walrus_compaction_removed_bytes_total) > 0")


def test_rollovers_do_not_look_like_failures(prometheus: Prometheus) -> None:
    prometheus.wait_for("sum(changes(kafka_topic_partition_leader[5m])) >= 10")
    assert not prometheus.query("min_over_time(kafka_topic_partition_leader_is_preferred[5m]) < 1")
    assert not prometheus.query("max_over_time(kafka_topic_partition_under_replicated_partition[5m]) > 0")
    assert not prometheus.query("max_over_time(walrus_partitions_without_leader[5m]) > 0")
    assert not prometheus.query("resets(kafka_topic_partition_current_offset[5m]) > 0")
    assert not prometheus.query("resets(walrus_topic_bytes_appended_total[5m]) > 0")


@pytest.mark.usefixtures("prometheus")
@pytest.mark.parametrize("path", ["/metrics", "/metrics/kafka"])
def test_promtool_has_no_warning(nodes: ClusterOfProcesses, path: str) -> None:
    page = nodes.nodes[2].page(path)
    done = subprocess.run(["promtool", "check", "metrics"], input=page, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")

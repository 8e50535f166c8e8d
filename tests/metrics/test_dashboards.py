"""A real Prometheus scrapes a busy cluster and an empty one, and answers our dashboards and popular Kafka ones."""

import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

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

#: The jobs of the empty cluster. One sorts after the busy cluster's and one before, so defaults would mix them.
EMPTY_JOBS = {"zoo": "/metrics", "all-of-zoo": "/metrics/kafka"}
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
    """A share group with a session on the leader of ``invoices``, and a topic for dead letters."""
    with Admin(nodes.bootstrap) as admin:
        admin.create_topic("dlq.invoices", configs={"walrus.dead.letters": "true"})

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
def empty_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The HTTP address of a second cluster, which no client uses."""
    with cluster(tmp_path_factory.mktemp("empty"), 1, settings=LONG_LEASES) as empty:
        yield empty.nodes[1].http


@pytest.fixture(scope="module")
def prometheus(
    nodes: ClusterOfProcesses, empty_node: str, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Prometheus]:
    targets = [node.http for node in nodes.nodes.values()]
    more_jobs = {name: empty_node + path for name, path in EMPTY_JOBS.items()}
    with running_prometheus(tmp_path_factory.mktemp("prometheus"), targets, 2, more_jobs) as prometheus:
        with Admin(nodes.bootstrap) as admin, Producer(nodes.bootstrap) as producer:  # so that an alert fires
            admin.create_topic("invoices")
            admin.create_topic(
                "moving", configs={"walrus.mirror": "kafka:9092", "walrus.mirror.fed.ms": str(int(time.time()) * 1000)}
            )
            producer.send("invoices", b"unread", timestamp_ms=int(time.time() - 3600) * 1000)
            producer.flush()
            admin.reset_group("archive", "earliest", "invoices")
        prometheus.wait_for("sum(up) == 6 and count(kafka_consumergroup_lag)")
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


def answered_panels(prometheus: Prometheus, nodes_job: str) -> dict[tuple[str, str], Any]:
    """Each panel with the ``series`` of all its queries, by the dashboard's name and the panel's title and type."""
    now = int(time.time())
    panels = {}
    for name, board in BOARDS.items():
        variables = prometheus.variables(board, nodes=nodes_job)
        for panel in board["panels"]:
            answers = prometheus.panel(panel, variables, range(now - 4, now + 1))
            series = [each for answer in answers for each in answer]
            panels[name, f"{panel['title']} ({panel['type']})"] = panel | {"series": series}
    return panels


@pytest.fixture(scope="module")
def states(prometheus: Prometheus) -> dict[str, dict[tuple[str, str], Any]]:
    """The answered panels of the busy cluster, the empty one, and one that has vanished."""
    prometheus.wait_for('rate(walrus_entries_appended_total{job="zoo"}[1m] offset 2s)')
    prometheus.wait_for('kafka_brokers{job="all-of-zoo"} offset 2s and on () kafka_consumergroup_lag offset 2s')
    jobs = {"busy": "walrusmq", "empty": "zoo", "vanished": "gone"}
    return {state: answered_panels(prometheus, job) for state, job in jobs.items()}


def last_values(panel: Any) -> dict[str, float]:
    return {series["name"]: series["values"][-1][1] for series in panel["series"]}


def test_a_timeline_always_has_a_row(states) -> None:
    for panels in states.values():
        assert [key for key, panel in panels.items() if panel["type"] == "state-timeline" and not panel["series"]] == []


def test_each_number_has_one_value_even_on_an_empty_cluster(states) -> None:
    for state in ("busy", "empty"):
        counts = {key: len(panel["series"]) for key, panel in states[state].items() if panel["type"] == "stat"}
        assert counts == dict.fromkeys(counts, 1)


def test_the_chosen_cluster_shows_nothing_of_the_other(states, empty_node: str) -> None:
    busy, empty = states["busy"], states["empty"]
    assert last_values(empty["cluster", "Nodes (state-timeline)"]) == {empty_node: 3}
    assert last_values(empty["cluster", "Alerts (state-timeline)"]).keys() == {"none"}
    assert last_values(busy["cluster", "Nodes ready (stat)"]) == {"Nodes ready": 3}
    assert last_values(busy["cluster", "Nodes down (stat)"]) == {"Nodes down": 0}

    for (board, _), panel in empty.items():
        assert not re.search("invoices|archive|node [23]", repr(last_values(panel)))
        if board in ("topics", "clients") and panel["type"] == "stat":
            assert last_values(panel) == {panel["title"]: 0}


def test_a_node_without_a_target_is_shown_as_down(tmp_path: Path) -> None:
    """Node 1 runs. Node 2 doesn't answer, and the pod of node 3 is evicted."""
    one = 'job="walrusmq", instance="one"'
    series = {f"{name}{{{one}}}": "1" for name in ("up", "walrus_ready", "walrus_raft_leader")}
    series |= {f'walrus_node_up{{{one}, node_id="{node_id}"}}': up for node_id, up in ("11", "20", "30")}
    series |= {f'walrus_node_info{{{one}, node_id="1"}}': "1", 'up{job="walrusmq", instance="two"}': "0"}
    rows = {"one": 3, "two": 0, "node 2": 0, "node 3": 0}
    expected = {"Nodes down": {"{}": 2}, "Nodes": {f'{{instance="{row}"}}': state for row, state in rows.items()}}

    queries = {panel["title"]: panel["targets"][0]["expr"] for panel in BOARDS["cluster"]["panels"]}
    checks = [
        {
            "expr": queries[title].replace("$nodes", "walrusmq"),
            "exp_samples": [{"labels": labels, "value": value} for labels, value in samples.items()],
        }
        for title, samples in expected.items()
    ]
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    case = {"interval": "1m", "input_series": inputs, "promql_expr_test": checks}
    (tmp_path / "case.yml").write_text(json.dumps({"tests": [case]}))

    done = subprocess.run(["promtool", "test", "rules", tmp_path / "case.yml"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_what_the_viewer_has_chosen_survives_links_and_refreshes() -> None:
    on_dashboard_load = 1
    for board in BOARDS.values():
        assert all(link["includeVars"] and link["keepTime"] for link in board["links"])
        for variable in board["templating"]["list"]:
            if variable["name"] in ("nodes", "instance", "topic", "group"):
                assert variable["refresh"] == on_dashboard_load


def test_grafanas_library_displays_every_panel(states) -> None:
    has_library = ["node", "-e", "require.resolve('@grafana/data')"]
    if shutil.which("node") is None or subprocess.run(has_library, capture_output=True).returncode:
        pytest.skip("needs Node.js, and npm's @grafana/data in NODE_PATH")

    panels = {(state, *key): panel for state, answered in states.items() for key, panel in answered.items()}
    script = Path(__file__).with_name("display_panels.js")
    done = subprocess.run(["node", script], input=json.dumps(list(panels.values())), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    shown = dict(zip(panels, json.loads(done.stdout), strict=True))

    assert shown["empty", "cluster", "Nodes down (stat)"] == [["Nodes down", "0", "green"]]
    assert shown["empty", "cluster", "Alerts (state-timeline)"] == [["none", "none", "green"]]
    assert shown["empty", "node", "State (stat)"] == [["State", "ready", "green"]]
    assert "invoices" in [name for name, _, _ in shown["busy", "topics", "Largest topics (bargauge)"]]
    assert [key for key, values in shown.items() if key[0] == "vanished" and "green" in repr(values)] == [
        ("vanished", "cluster", "Alerts (state-timeline)")  # no rule knows this job
    ]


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

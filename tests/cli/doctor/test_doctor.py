"""``walrusmq doctor`` and ``walrusmq bench``."""

import json
import re

import pytest
from support.processes.broker_process import BrokerProcess, free_address

from walrusmq.cli import main
from walrusmq.cli.doctor.command import file_limit
from walrusmq.findings.cluster import feature_level, majority, racks, replicas, single_copies, states, versions
from walrusmq.findings.finding import Verdict
from walrusmq.findings.nodes import GIB, clock, clock_ahead_ms, disk
from walrusmq.protocol.messages.describe_cluster import DescribeClusterResponse, FaultyPart, NodeDetails, ReplicaDetails
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.testing import Broker


def test_a_healthy_broker_has_no_problem(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", "--json", "--bootstrap", broker.bootstrap_servers]) == 0
    findings = [each["what"] for each in json.loads(capsys.readouterr().out)]
    assert f"node 1 answers at {broker.bootstrap_servers}" in findings
    assert "the clock of node 1 agrees with this machine's" in findings
    assert any("GiB free of" in each for each in findings)


def test_each_port_is_listed_with_who_gets_in_and_the_weakest_gets_a_warning(broker, tmp_path, capsys) -> None:
    def ports(bootstrap):
        assert main(["doctor", "--json", "--bootstrap", bootstrap]) == 0
        findings = [each for each in json.loads(capsys.readouterr().out) if " lets in " in each["what"]]
        return [(each["verdict"], re.sub(r" of node 1 \(.*\) lets in", ":", each["what"])) for each in findings]

    assert [verdict for verdict, _ in ports(broker.bootstrap_servers)] == ["ok"] * 3
    node = BrokerProcess(tmp_path, {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "gateway.listen": 0}).start()
    try:
        assert ports(node.bootstrap) == [
            ("warning", "the weakest port: listen: any user of its machine"),
            ("ok", "listen: any user of its machine"),
            ("ok", "SASL_PLAINTEXT: whoever has a login"),
            ("ok", "gateway.listen: whoever has a login"),
            ("ok", "http.listen: whoever has a login"),
            ("ok", "internal.listen: whoever has the file cluster.secret in the data folder"),
        ]
    finally:
        node.stop()


def test_files_that_were_set_aside_get_a_warning_until_they_are_deleted(tmp_path, capsys) -> None:
    def findings():
        assert main(["doctor", "--json", "--bootstrap", node.bootstrap]) == 0
        found = json.loads(capsys.readouterr().out)
        return [(each["verdict"], each["what"]) for each in found if "set aside" in each["what"]]

    node = BrokerProcess(tmp_path).start()
    try:
        damaged = node.data / "topics" / "set-aside" / "0000000001.log"
        damaged.parent.mkdir(parents=True)
        damaged.write_bytes(bytes(512))
        assert findings() == [("warning", "node 1 has set aside 1 damaged or unknown file")]
        damaged.unlink()
        assert findings() == []
    finally:
        node.stop()


def test_an_unreachable_broker_is_reported_with_advice(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", "--bootstrap", free_address()]) == 1
    out = capsys.readouterr().out
    assert "nothing listens there" in out
    assert "start a broker with `walrusmq serve`" in out


def test_problems_come_with_advice() -> None:
    nodes = DescribeClusterResponse(
        details=[NodeDetails(node_id=1, state="live", version="1"), NodeDetails(node_id=2, state="dead", version="2")]
    )
    (dead,) = states(nodes)
    assert (dead.verdict, dead.what) == (Verdict.BAD, "node 2 is dead")
    for finding in (
        dead,
        *versions(nodes),
        file_limit(1024),
        clock(1, clock_ahead_ms(5_000, began_ms=10_000, ended_ms=10_100)),
        disk(1, "/data", DiskSpace(free_bytes=GIB, total_bytes=100 * GIB)),
    ):
        assert finding.verdict is not Verdict.GOOD
        assert finding.advice
    assert "5.0 s behind" in clock(1, clock_ahead_ms(5_000, began_ms=10_000, ended_ms=10_100)).what
    assert "2.0 s ahead" in clock(1, clock_ahead_ms(12_100, began_ms=10_000, ended_ms=10_100)).what


def test_a_slow_response_is_not_mistaken_for_clock_skew() -> None:
    assert clock(1, clock_ahead_ms(10_000, began_ms=2_000, ended_ms=11_000)).verdict is Verdict.GOOD


def test_bench_reports_results_and_deletes_its_topic(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    address = ("--bootstrap", broker.bootstrap_servers)
    assert main(["bench", "--records", "2000", "--size", "10", "--json", *address]) == 0
    result = json.loads(capsys.readouterr().out)
    assert result["produced_per_s"] > 0
    assert result["p50_ms"] <= result["p99_ms"]
    main(["topics", "list", "--quiet", *address])
    assert "walrusmq-bench" not in capsys.readouterr().out


def three(*, in_racks="   ", levels=(11, 11, 11), **counts):
    details = [
        NodeDetails(node_id=at + 1, state="live", is_voter=True, rack=rack.strip(), highest_feature_level=level)
        for at, (rack, level) in enumerate(zip(in_racks, levels, strict=True))
    ]
    return DescribeClusterResponse(details=details, copies=ReplicaDetails(**{"feature_level": 11} | counts))


@pytest.mark.parametrize(
    ("cluster", "what", "advice"),
    [
        (three(in_racks="aab"), "rack a has 2 of 3 voters", "three racks"),
        (three(in_racks="ab "), "these have none: 3", "broker.rack"),
        (three(in_racks="abc", segments_in_one_rack=2), "2 segments would lose all copies with one rack", "racks"),
        (three(levels=(11, 10, 11), feature_level=10), "held back at 10 by node 2", "upgrade"),
        (three(feature_level=10), "held back at 10, although all nodes support 11", "feature.level.max"),
        (
            three(single_copy_topics=["a", "b"], single_copy_topic_count=9),
            "9 topics have only one copy: a, b and 7 more",
            "`walrusmq topics alter a --replicas 3`",
        ),
    ],
)
def test_a_cluster_that_could_be_safer_gets_one_warning(cluster, what, advice):
    (found,) = (
        each for check in (replicas, single_copies, racks, feature_level) for each in check(cluster) if each.advice
    )
    assert found.verdict is Verdict.WARNING
    assert what in found.what
    assert advice in found.advice


@pytest.mark.parametrize("cluster", [three(), three(in_racks="abc"), three(in_racks="aaa"), DescribeClusterResponse()])
def test_a_safe_cluster_gets_no_warning(cluster):
    assert {each.verdict for check in (replicas, single_copies, racks, feature_level) for each in check(cluster)} <= {
        Verdict.GOOD
    }


def test_a_node_that_has_long_been_dead_should_be_removed():
    cluster = three()
    cluster.details[2].state, cluster.details[2].session_age_ms = "dead", 3_600_000
    (dead,) = states(cluster)
    assert dead.what == "node 3 is dead, and has been silent for 60 minutes"
    assert "`walrusmq node remove 3`" in dead.advice


def three_voters(*states: str, controller_id: int = 1) -> DescribeClusterResponse:
    details = [NodeDetails(node_id=number, state=state, is_voter=True) for number, state in enumerate(states, 1)]
    return DescribeClusterResponse(
        controller_id=controller_id, details=details, copies=ReplicaDetails(feature_level=11)
    )


@pytest.mark.parametrize(
    ("part", "text", "advice"),
    [(FaultyPart.DISK, "any words", "check the disk"), (FaultyPart.NETWORK, "the disk is fine", "check the network")],
)
def test_the_advice_names_the_faulty_part_whatever_the_text_says(part, text, advice) -> None:
    cluster = three_voters("live", "live", "dead")
    cluster.details[2].faulty_part = part
    cluster.details[2].disk_problem = text

    (finding,) = states(cluster)
    assert finding.advice.startswith(advice)


def test_what_keeps_records_out_is_a_problem() -> None:
    assert majority(three_voters("live", "live", "dead")) == []
    lost = three_voters("live", "silent", "silent", controller_id=-1)
    (finding,) = majority(lost)
    assert finding.verdict is Verdict.BAD
    assert "walrusmq node recover" in finding.advice
    assert replicas(lost) == []
    assert not any("remove" in each.advice for each in states(lost))
    (finding,) = majority(three_voters("live", "live", "live", controller_id=-1))
    assert finding.verdict is Verdict.BAD
    assert disk(1, "/data", DiskSpace(free_bytes=60 << 20, total_bytes=GIB)).verdict is Verdict.BAD


def test_with_two_nodes_the_voter_is_named() -> None:
    cluster = three_voters("live", "live", controller_id=2)
    cluster.details[0].is_voter = False
    (finding,) = majority(cluster)
    assert finding.verdict is Verdict.WARNING
    assert finding.what.startswith("node 2 must not fail")

"""``walrusmq doctor`` and ``walrusmq bench``."""

from __future__ import annotations

import json

import pytest
from support.broker_process import free_address

from walrusmq.cli import main
from walrusmq.cli.doctor import GIB, Verdict, clock, disk, file_limit, states, versions
from walrusmq.protocol.messages.describe_cluster import DescribeClusterResponse, NodeDetails
from walrusmq.testing import Broker


def test_a_healthy_broker_has_no_problem(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", "--json", "--bootstrap", broker.bootstrap_servers]) == 0
    findings = [each["what"] for each in json.loads(capsys.readouterr().out)]
    assert f"node 1 answers at {broker.bootstrap_servers}" in findings
    assert "the clock of node 1 agrees with this machine's" in findings
    assert any("GiB free of" in each for each in findings)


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
        versions(nodes),
        file_limit(1024),
        clock(1, clock_ms=5_000, began_ms=10_000, ended_ms=10_100),
        disk(1, "/data", free_bytes=GIB, total_bytes=100 * GIB),
    ):
        assert finding.verdict is not Verdict.GOOD
        assert finding.advice
    assert "5.0 s behind" in clock(1, 5_000, 10_000, 10_100).what
    assert "2.0 s ahead" in clock(1, 12_100, 10_000, 10_100).what


def test_a_slow_response_is_not_mistaken_for_clock_skew() -> None:
    assert clock(1, clock_ms=10_000, began_ms=2_000, ended_ms=11_000).verdict is Verdict.GOOD


def test_bench_reports_results_and_deletes_its_topic(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    address = ("--bootstrap", broker.bootstrap_servers)
    assert main(["bench", "--records", "2000", "--size", "10", "--json", *address]) == 0
    result = json.loads(capsys.readouterr().out)
    assert result["produced_per_s"] > 0
    assert result["p50_ms"] <= result["p99_ms"]
    main(["topics", "list", "--quiet", *address])
    assert "walrusmq-bench" not in capsys.readouterr().out

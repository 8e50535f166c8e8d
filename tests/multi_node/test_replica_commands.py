"""The commands that change and show a topic's replicas, and those that move its leaders, on three nodes."""

import json
from pathlib import Path

import pytest
from support.processes.patient_nodes import patient_cluster
from support.waiting import eventually

from walrusmq.blocking import Admin
from walrusmq.cli import main

pytestmark = pytest.mark.slow


def test_topics_get_replicas_and_keep_them_through_rollovers_and_a_drain(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    settings = {"gateway.listen": "127.0.0.1:0", "replica.rejoin.ms": 1, "offsets.topic.num.partitions": 3}
    with patient_cluster(tmp_path, 3, settings=settings) as nodes, Admin(nodes.bootstrap) as admin:

        def run(*words: str) -> str:
            assert main([*words, "-b", nodes.nodes[2].gateway]) == 0
            return capsys.readouterr().out

        def replicas() -> list[int]:
            return [each["replicas"] for each in json.loads(run("topics", "list", "--json"))]

        for name, copies in (("a", "1"), ("b", "2"), ("c", "auto")):
            run("topics", "create", name, "--replicas", copies)
        run("produce", "a", "x")
        for group in "ghijkl":
            admin.reset_group(group, "earliest", "a")
        assert replicas() == [1, 2, 3]
        assert "`walrusmq topics describe a -b " in run("topics", "alter", "--all", "--replicas", "3")
        eventually(lambda: "copies: 3, all complete" in run("topics", "describe", "a"))
        assert [len(segment.nodes) for segment in admin.describe_segments("a")] == [3, 3]
        assert "node 3 leads" in run("rollover", "a", "--to", "3")
        assert "node 3 leads nothing" in run("node", "drain", "3")
        assert replicas() == [3, 3, 3]

        # a drain moves no data: the node keeps its replicas
        assert all(3 in segment.nodes for segment in admin.describe_segments("__consumer_offsets"))

from __future__ import annotations

import re

import pytest

from benchmarks import failover


def test_a_row_has_the_pauses_of_both_kinds_of_partitions(capsys: pytest.CaptureFixture[str]) -> None:
    failover.main(["--runs", "1", "--only", "a node is killed"])
    (row,) = re.findall(r"\| (.*) is killed \| (\d+) \(.*\| (\d+) \(", capsys.readouterr().out)
    assert row[0] == "a node"
    assert min(map(int, row[1:])) > 0

import re

import pytest

from benchmarks import failover
from benchmarks.local_cluster import local_cluster


@pytest.mark.slow
@pytest.mark.soak
def test_a_row_has_the_pauses_of_both_kinds_of_partitions(capsys: pytest.CaptureFixture[str]) -> None:
    failover.main(["--runs", "1", "--only", "a node is killed"])
    (row,) = re.findall(r"\| (.*) is killed \| (\d+) \(.*\| (\d+) \(", capsys.readouterr().out)
    assert row[0] == "a node"
    assert min(map(int, row[1:])) > 0


@pytest.mark.slow
@pytest.mark.soak
def test_a_large_failover_kills_a_node_that_leads_partitions() -> None:
    figures = failover.large_failover(local_cluster, 12)
    assert 0 < figures.led <= 12
    assert min(figures.before_s, figures.after_s) > 0

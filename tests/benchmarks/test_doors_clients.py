"""The comparison of the Python clients gives every row."""

import pytest
from support.processes.benchmark_process import run_benchmark

from benchmarks.doors_clients import DOORS, SIZES


@pytest.mark.alone
def test_a_small_comparison_gives_every_row():
    table = run_benchmark("doors_clients", "--runs", "1", "--records", "500")
    rows = [line.split(" | ")[0] for line in table.splitlines() if line.startswith("| ")]
    assert rows[1:] == [f"| {door}, {size}" for door in DOORS for size in SIZES]

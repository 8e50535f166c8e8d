"""The comparison of share groups gives every row."""

import sys

import pytest
from support.processes.benchmark_process import run_benchmark

from benchmarks.apache_kafka import KafkaUnavailable, class_path
from benchmarks.queues import LOADS


@pytest.mark.alone
@pytest.mark.timeout(600)
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_small_comparison_gives_every_row():
    try:
        class_path()
    except KafkaUnavailable as error:
        pytest.skip(str(error))

    table = run_benchmark("queues", "--runs", "1", "--warm-up", "0", "--scale", "0.1")
    assert {line.split(" | ")[0] for line in table.splitlines() if " to " in line} == {f"| {name}" for name in LOADS}

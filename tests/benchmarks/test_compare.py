"""The comparison with Apache Kafka pairs the right values, and gives every row."""

import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.apache_kafka import KafkaUnavailable, class_path
from benchmarks.compare import LOADS, one_round, row


def test_a_ratio_compares_values_of_the_same_round():
    rounds = [({"idle_mb": ours}, {"idle_mb": kafkas}) for ours, kafkas in ((1, 10), (2, 4), (6, 8))]
    assert row("start", "idle_mb", rounds) == "| start | MB idle | 2 (1 to 6) | 8 (4 to 10) | 0.5 (0.1 to 0.75) |"


def test_the_brokers_take_turns_at_going_first_and_keep_their_columns():
    turns = iter(range(4))
    measures = [lambda: ("ours", next(turns)), lambda: ("Kafka", next(turns))]
    assert one_round(0, measures) == [("ours", 0), ("Kafka", 1)]
    assert one_round(1, measures) == [("ours", 3), ("Kafka", 2)]


@pytest.mark.soak
@pytest.mark.timeout(600)
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_small_comparison_gives_every_row():
    try:
        class_path()
    except KafkaUnavailable as error:
        pytest.skip(str(error))
    command = [sys.executable, "-m", "benchmarks.compare", "--runs", "1", "--warm-up", "1", "--scale", "0.02"]
    table = subprocess.check_output(command, cwd=Path(__file__).parents[2], text=True)
    assert {line.split(" | ")[0] for line in table.splitlines() if " to " in line} == {
        f"| {name}" for name in ("start", *LOADS)
    }

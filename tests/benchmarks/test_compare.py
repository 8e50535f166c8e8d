"""The comparison with Apache Kafka pairs the right values, and gives every row."""

import argparse
import sys
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.processes.benchmark_process import run_benchmark

from benchmarks import compare
from benchmarks.apache_kafka import KafkaUnavailable, class_path
from benchmarks.compare import BEGIN, END, Comparison, write_pages
from benchmarks.compared_loads import DEFAULTS, HABITS, SAME_DURABILITY, THREE_REPLICAS, Load
from benchmarks.everyday import Everyday
from benchmarks.side_by_side import one_round, row
from benchmarks.target import own_broker

ROOT = Path(__file__).parents[2]


def test_a_ratio_is_that_of_the_row_s_figures_and_its_range_compares_values_of_the_same_round():
    rounds = [({"idle_mb": ours}, {"idle_mb": kafkas}) for ours, kafkas in ((1, 10), (2, 4), (6, 8))]
    assert row("start", "idle_mb", rounds) == "| start | MB idle | 2 | 8 | 0.25 (0.10 to 0.75) |"


def test_a_rate_says_if_the_client_was_its_limit():
    rounds = [[{"requests_per_s": 200, "p50_us": 1, "client_busy": busy} for busy in (0.99, 0.5)]]
    assert "| 200 (the client's limit) | 200 |" in row("small", "requests_per_s", rounds)
    assert "limit" not in row("small", "p50_us", rounds)


@pytest.mark.skipif(sys.platform != "linux", reason="asks for its cores")
@pytest.mark.parametrize("kind", [RuntimeError, SystemExit])
def test_a_row_that_fails_says_so_and_the_next_one_is_measured(kind):
    def fail(index):
        raise kind("no |\nanswer")

    comparison = Comparison(argparse.Namespace(), "4")
    comparison.rows("first", ["idle_mb"], fail, 1)
    comparison.rows("second", ["idle_mb"], lambda index: [{"idle_mb": 5}], 1)
    assert comparison.has_failed
    assert comparison.lines == [
        f"| first | MB idle | **failed:** {kind.__name__}: no answer |",
        "| second | MB idle | 5 |",
    ]


@pytest.mark.skipif(sys.platform != "linux", reason="asks for its cores")
def test_the_warm_up_repeats_each_load_until_the_compiler_rests_or_its_time_is_over(monkeypatch, capsys):
    served = []
    shares = {"quick": iter([0.5, 0.01]), "endless": iter([0.5] * 9), "cold": iter([0.01] * 9)}

    def serve(name, target, scale):
        served.append(name)
        if served.count("cold") == 1:
            raise TimeoutError

    clock = SimpleNamespace(monotonic=lambda: len(served) * compare.WARM_UP_ROUND_S, sleep=lambda seconds: None)
    monkeypatch.setattr(compare, "time", clock)
    monkeypatch.setattr(compare, "_compiler_share", lambda pid: lambda: next(shares[served[-1]]))
    comparison = Comparison(argparse.Namespace(warm_up=3, scale=1), "4")

    seconds = comparison._warm_up(SimpleNamespace(pid=1), [Load(name, partial(serve, name), ()) for name in shares])

    assert served == ["quick"] * 2 + ["endless"] * 3 + ["cold"] * 2
    assert seconds == 7 * compare.WARM_UP_ROUND_S
    assert "'cold' failed" in capsys.readouterr().err


def test_a_run_replaces_the_tables_of_the_page_and_the_readme_and_nothing_else(tmp_path):
    (tmp_path / "docs/reference").mkdir(parents=True)
    head = ["| load | unit | WalrusMQ | Kafka 4 | ratio |", "| --- | --- | ---: | ---: | ---: |"]
    start, failed = "| start | MB idle | 1 | 2 | 0.5 |", "| consume | broker CPU s/GB | **failed:** no answer |"
    alone = ["| load | unit | WalrusMQ |", "| --- | --- | ---: |", "| three idle nodes | % of a core | 2 |"]
    lines = ["a machine", "", *head, start, "", *head, failed, "| TLS, consume | broker CPU s/GB |", "", *alone]

    short = ["| load | unit | WalrusMQ | Kafka 4 |", "| --- | --- | ---: | ---: |", "| start | MB idle | 1 | 2 |"]
    expected = {"docs/reference/performance.md": lines, "README.md": [*short, failed]}
    for name in expected:
        (tmp_path / name).write_bytes((ROOT / name).read_bytes())
    write_pages(tmp_path, lines)
    for name, part in expected.items():
        old = (ROOT / name).read_text("utf-8")
        new = (
            old[: old.index(BEGIN)] + BEGIN + "\n" + "\n".join(part) + "\n\n" + old[old.index(END, old.index(BEGIN)) :]
        )
        assert (tmp_path / name).read_text("utf-8") == new


def test_the_brokers_take_turns_at_going_first_and_keep_their_columns():
    turns = iter(range(4))
    measures = [lambda: ("ours", next(turns)), lambda: ("Kafka", next(turns))]
    assert one_round(0, measures) == [("ours", 0), ("Kafka", 1)]
    assert one_round(1, measures) == [("ours", 3), ("Kafka", 2)]


@pytest.mark.alone
@pytest.mark.timeout(600)
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_small_comparison_gives_every_row():
    try:
        class_path()
    except KafkaUnavailable as error:
        pytest.skip(str(error))

    table = run_benchmark("compare", "--runs", "1", "--warm-up", "1", "--scale", "0.02")
    names = {load.name for load in DEFAULTS + SAME_DURABILITY} | {"start"}
    assert {line.split(" | ")[0][2:] for line in table.splitlines() if line.endswith(") |")} == names
    for name in *(load.name for load in THREE_REPLICAS), "three idle nodes", "a leader is killed":
        assert f"| {name} |" in table


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_the_everyday_load_gives_the_figures_of_its_rows():
    with own_broker({}) as target:
        figure = Everyday(partitions=3, rate_per_s=500, groups=2).measure(target, 0.1)
    assert tuple(figure) == DEFAULTS[0].keys
    assert figure["broker_cpu_us_per_record"] > 0
    assert 0 < figure["delay_p50_ms"] <= figure["delay_p99_ms"]


@pytest.mark.soak
@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_each_habit_gives_the_figure_of_its_row():
    with own_broker({"log.cleaner.backoff.ms": "100"}) as target:
        for load in HABITS:
            assert load.measure(target, 0.1)[load.keys[0]] > 0


def test_the_readme_gets_an_everyday_load():
    figure = dict.fromkeys(DEFAULTS[0].keys, 1)
    rows = [row(load.name, key, [(figure, figure)]) for load in DEFAULTS for key in load.keys]
    assert len([each for each in rows if each.startswith(compare.HEADLINES)]) == 2

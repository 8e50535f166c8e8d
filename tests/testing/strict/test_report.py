"""pytest's options for all test brokers, and what its report says about the differences from Kafka."""

import subprocess
import sys

import pytest
from support.processes.pages import snippets
from support.processes.pytest_runs import LIMIT_S
from support.processes.pytest_runs import pytest_report as report

pytestmark = pytest.mark.slow

TESTS = """
import pytest
from walrusmq.blocking import Admin
from walrusmq.testing import Broker

def create(broker, name="orders", **given):
    with Admin(broker.bootstrap_servers) as admin:
        admin.create_topic(name, **given)

def test_usual(walrus): create(walrus, replication_factor=3)
def test_swapped(walrus): create(walrus, replication_factor=12)
def test_shared(walrus_session): create(walrus_session, configs={"segment.bytes": "1000"})

def test_own_broker():
    with Broker() as broker:
        create(broker, replication_factor=12)

@pytest.mark.walrus(strict=False)
def test_exempt(walrus): create(walrus, replication_factor=12)
"""
PARTITIONS = """
import pytest

def count(broker):
    broker.create_topic("t")
    return len(broker._remote._spans())

def test_broker(walrus): assert count(walrus) == 3
def test_cluster(walrus_cluster): assert count(walrus_cluster) == 3

@pytest.mark.walrus(num_partitions=2)
def test_mark(walrus): assert count(walrus) == 2
"""


@pytest.mark.parametrize("flags", [(), ("-n", "2")])
def test_remarks_have_a_line_for_each_kind_and_fail_no_test(tmp_path, flags):
    said = report(tmp_path, TESTS, *flags)
    assert "5 passed" in said
    assert "test_it.py::test_exempt (and 2 other tests): Kafka would refuse the topic 'orders'" in said
    assert "test_it.py::test_shared: Kafka would refuse" in said
    assert "--walrus-strict" in said
    assert "test_usual" not in said


def test_remarks_can_be_turned_off(tmp_path):
    said = report(tmp_path, TESTS, "-k", "swapped", ini="walrus_remarks = false")
    assert "1 passed" in said
    assert "Kafka" not in said


@pytest.mark.parametrize(("flags", "ini"), [(("--walrus-strict",), ""), ((), "walrus_strict = true")])
def test_the_switch_covers_every_broker_and_explains_each_failure(tmp_path, flags, ini):
    said = report(tmp_path, TESTS, *flags, ini=ini)
    assert "3 failed, 2 passed" in said
    assert said.count("As Kafka may, the strict broker\n- refused the topic 'orders' with INVALID_") == 3


def test_a_project_gives_settings_to_all_its_brokers(tmp_path):
    assert "3 passed" in report(tmp_path, PARTITIONS, ini="walrus_defaults = num.partitions=3")
    assert "walrus_defaults can't have users" in report(tmp_path, PARTITIONS, ini="walrus_defaults = users=a:b")

    for typo in ("num.partitons=3", "num.partitions=three"):
        said = report(tmp_path, PARTITIONS, ini=f"walrus_defaults = {typo}")
        assert said.startswith("ERROR")
        assert "walrus_defaults" in said


def test_the_report_says_when_walrus_settings_had_no_effect(tmp_path):
    ini = "walrus_settings = num.partitions=3"
    assert "walrus_settings had no effect" in report(tmp_path, TESTS, "-k", "usual", ini=ini)
    assert "walrus_settings" not in report(tmp_path, TESTS, "-k", "usual or shared", ini=ini)


def test_the_guides_example_fails_with_the_switch_as_the_guide_shows(tmp_path):
    (test,) = snippets("docs/guides/green-tests.md", "python")
    (shown,) = snippets("docs/guides/green-tests.md", "console")
    said = report(tmp_path, test, "--walrus-strict")
    assert "1 failed" in said
    assert "".join(shown.splitlines(keepends=True)[-2:]) in said
    assert "1 passed" in report(tmp_path, test.replace("poll(2)", "poll(30 if not orders else 0)"), "--walrus-strict")


def test_run_says_what_was_strict_if_its_command_fails():
    create = ["walrusmq", "topics", "create", "t", "--replicas", "12"]
    command = [sys.executable, "-m", "walrusmq", "run", "--strict", "--", sys.executable, "-m", *create]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 1
    assert "As Kafka may, the strict broker\n- refused the topic 't'" in done.stderr

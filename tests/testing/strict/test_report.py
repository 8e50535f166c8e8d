"""pytest's options for all test brokers, and what its report says about the differences from Kafka."""

import re
import subprocess
import sys

import pytest
from support.processes.broker_process import free_port
from support.processes.pages import anchor_of, snippets, text_of
from support.processes.pytest_runs import LIMIT_S
from support.processes.pytest_runs import pytest_report as report

from walrusmq.testing.strict.delays import REMEDIES, Delay

pytestmark = pytest.mark.slow

PAGE = "docs/guides/green-tests.md"
EXAMPLES = f"{PAGE}#mend-a-test-that-fails-in-strict-mode"
LIBRARIES = (
    "confluent-kafka-python",
    "kafka-python",
    "aiokafka",
    "walrusmq",
    "sarama",
    "apache-kafka-java",
    "kgo",
    "kafkajs",
)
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


@pytest.mark.soak
def test_a_project_gives_settings_to_all_its_brokers(tmp_path):
    assert "3 passed" in report(tmp_path, PARTITIONS, ini="walrus_defaults = num.partitions=3")
    assert "walrus_defaults can't have users" in report(tmp_path, PARTITIONS, ini="walrus_defaults = users=a:b")

    for typo in ("num.partitons=3", "num.partitions=three"):
        said = report(tmp_path, PARTITIONS, ini=f"walrus_defaults = {typo}")
        assert said.startswith("ERROR")
        assert "walrus_defaults" in said


@pytest.mark.soak
def test_the_report_says_when_walrus_settings_had_no_effect(tmp_path):
    ini = "walrus_settings = num.partitions=3"
    assert "walrus_settings had no effect" in report(tmp_path, TESTS, "-k", "usual", ini=ini)
    assert "walrus_settings" not in report(tmp_path, TESTS, "-k", "usual or shared", ini=ini)


@pytest.mark.soak
def test_the_guides_example_fails_with_the_switch_as_the_guide_shows(tmp_path):
    test, *_ = snippets(PAGE, "python")
    (shown,) = snippets(PAGE, "console")
    said = report(tmp_path, test, "--walrus-strict")
    assert "1 failed" in said
    assert "".join(shown.splitlines(keepends=True)[3:]) in said
    assert "1 passed" in report(tmp_path, test.replace("poll(2)", "poll(30 if not orders else 0)"), "--walrus-strict")


def test_run_says_what_was_strict_if_its_command_fails():
    create = ["walrusmq", "topics", "create", "t", "--replicas", "12"]
    command = [sys.executable, "-m", "walrusmq", "run", "--strict", "--", sys.executable, "-m", *create]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 1
    assert "As Kafka may, the strict broker\n- refused the topic 't'" in done.stderr
    assert done.stderr.endswith("pass --strict-except limits\n")

    command[4:5] = ["--strict-except", "limits"]
    assert subprocess.run(command, capture_output=True, timeout=LIMIT_S, check=False).returncode == 0


HASTY = """
import pytest
from confluent_kafka.admin import AdminClient, NewTopic

def create_and_list(name, **given):
    admin = AdminClient({{"bootstrap.servers": "127.0.0.1:{port}"}})
    admin.create_topics([NewTopic(name, 1, **given)])[name].result()
    assert name in admin.list_topics(timeout=30).topics

def test_before(): create_and_list("before", replication_factor=12)

@pytest.mark.walrus(strict=False)
def test_exempt(walrus_session): create_and_list("exempt", replication_factor=12)

@pytest.mark.walrus(strict_except=["new-topics"])
def test_partly_exempt(): create_and_list("partly", replication_factor=12)

def test_after(): create_and_list("after", replication_factor=12)

def test_unrelated():
    assert False
"""


def sections_in(said):
    """Each failed test's part of the report."""
    parts = re.split(r"^_+ (test_\w+) _+$", said.partition("= walrus strict =")[0], flags=re.MULTILINE)
    assert len(parts) > 1, said
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def test_a_mark_changes_the_shared_broker_for_its_own_test(tmp_path):
    port = free_port()
    said = report(tmp_path, HASTY.format(port=port), "--walrus-strict", "--walrus-port", str(port))
    assert sections_in(said).keys() == {"test_before", "test_partly_exempt", "test_after", "test_unrelated"}
    assert "limits (3 tests)" in said


def test_with_xdist_a_failure_has_the_effects_of_its_own_time_and_a_mark_says_that_it_cant_help(tmp_path):
    port = free_port()
    said = report(tmp_path, HASTY.format(port=port), "--walrus-strict", "--walrus-port", str(port), "-n", "1")
    refused = {test: re.findall(r"- refused the topic '(\w+)'", text) for test, text in sections_in(said).items()}
    assert refused == {
        "test_before": ["before"],
        "test_exempt": ["exempt"],
        "test_partly_exempt": ["partly"],
        "test_after": ["after"],
        "test_unrelated": [],
    }
    assert "the mark walrus can't change the broker of --walrus-port" in sections_in(said)["test_exempt"]
    assert "test_it.py::test_exempt (and 1 other test): the mark walrus can't" in said


CONTAINER = """
import pytest
from testcontainers.kafka import KafkaContainer
from walrusmq.blocking import Admin

@pytest.fixture(scope="session")
def admin():
    with KafkaContainer() as kafka, Admin(kafka.get_bootstrap_server()) as admin:
        yield admin

@pytest.mark.walrus(strict=False)
def test_exempt(admin): admin.create_topic("exempt", replication_factor=12)
def test_strict(admin): admin.create_topic("strict", replication_factor=12)
"""


def test_a_container_that_an_exempt_test_has_started_is_strict_for_the_next(tmp_path):
    said = report(tmp_path, CONTAINER, "--walrus-strict", "--walrus-containers", "-W", "ignore::DeprecationWarning")
    assert sections_in(said).keys() == {"test_strict"}


def test_the_line_that_the_report_ends_with_turns_a_red_suite_green(tmp_path):
    test, *_ = snippets(PAGE, "python")
    tests = f"{TESTS}\n{test.replace('poll(2)', 'poll(2 if not orders else 0)')}"
    said = report(tmp_path, tests, "--walrus-strict", "-k", "swapped or job", ini="walrus_strict_except = segments")
    (line,) = re.findall(r"^walrus_strict_except = .*", said, re.MULTILINE)
    assert line == "walrus_strict_except = first-rebalance segments limits"
    assert "1 passed" in report(tmp_path, tests, "--walrus-strict", "-k", "swapped", ini=line)

    said = report(tmp_path, tests, "--walrus-strict", ini="walrus_strict_except = limit")
    assert said.startswith("ERROR: walrus_strict_except: a strict broker has no delay 'limit'")


def test_each_delay_has_a_remedy_whose_links_lead_to_a_section():
    headings = re.findall(r"^###+ (.*)", text_of(EXAMPLES), re.MULTILINE)
    links = {REMEDIES[delay].link(library) for delay in Delay for library in LIBRARIES}
    assert links == {f"{PAGE}#{anchor_of(heading)}" for heading in headings}


def test_the_examples_of_the_remedies_pass_with_the_switch(tmp_path):
    examples = snippets(EXAMPLES, "python")
    for example in examples:
        (tmp_path / example.split()[1]).write_text(example)

    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--walrus-strict", "-n", "2"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert f" {len(examples)} passed" in done.stdout, done.stdout

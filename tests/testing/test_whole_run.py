"""The plugin's options, in real runs of pytest."""

import os
import socket
import subprocess
import sys

import pytest
from support.processes.broker_process import free_port

pytestmark = pytest.mark.slow

USES_CONTAINERS = """
from confluent_kafka.admin import AdminClient
from testcontainers.community.kafka import RedpandaContainer
from testcontainers.kafka import KafkaContainer

BUILT_AT_IMPORT = [KafkaContainer(), RedpandaContainer()]

def test_both():
    for container in BUILT_AT_IMPORT:
        with container:
            assert AdminClient({"bootstrap.servers": container.get_bootstrap_server()}).list_topics(timeout=30).brokers
"""
USES_LOCALHOST = """
from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient

def test_each_worker_sees_the_records_of_all(walrus_session):
    producer = Producer({{"bootstrap.servers": "localhost:{port}"}})
    producer.produce("orders", b"42", partition=2)
    assert producer.flush(30) == 0
    walrus_session.wait_for(lambda: len(walrus_session.records("orders")) == {count}, timeout=60)
    assert SchemaRegistryClient({{"url": "http://localhost:{registry_port}"}}).get_subjects() == []
    assert walrus_session.schema_registry_url.endswith(":{registry_port}")
"""
USES_SESSION = """
import pytest

@pytest.fixture(scope="session")
def topic(walrus_session):
    walrus_session.create_topic("orders")
    return "orders"

@pytest.mark.parametrize("count", [1, 2])
def test_records_stay(walrus_session, walrus, topic, count):
    walrus_session.send(topic, b"42")
    assert (len(walrus_session.records(topic)), walrus.records(topic)) == (count, [])
"""
CHECKS_FOR_DOCKER = """
import docker, pytest
from testcontainers.core.container import DockerContainer

@pytest.mark.parametrize("number", [1, 2])
def test_it(number):
    if not ({check}):
        pytest.skip("needs Docker")
    DockerContainer("apache/kafka").start().stop()
"""
FRAMEWORK = """
import atexit, socket, pytest

def connect():
    socket.create_connection(("127.0.0.1", {port})).close()
    print("connected")

@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests():
    connect()
    atexit.register(connect)
"""
LOGS_IN = """
import logging
from confluent_kafka import Producer

def test_it(caplog, walrus_session):
    caplog.set_level(logging.INFO)
    login = {{"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "bob"}}
    producer = Producer({{"bootstrap.servers": "127.0.0.1:{port}", "sasl.password": "a:b", **login}})
    producer.produce("orders", b"42")
    assert producer.flush(30) == 0
    assert "created topic orders" in walrus_session.log
    assert caplog.messages == []
"""


@pytest.fixture
def report(tmp_path):
    """Runs pytest on a test file, with no Docker engine, and returns what it has printed."""

    def run(tests, flags="", ini=""):
        (tmp_path / "test_it.py").write_text(tests)
        (tmp_path / "pytest.ini").write_text(f"[pytest]\n{ini}")
        plugins = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "walrusmq.pytest_plugin,xdist.plugin"}
        environment = {**os.environ, **plugins, "DOCKER_HOST": f"unix://{tmp_path}/no-engine"}
        command = [sys.executable, "-m", "pytest", "-q", *flags.split()]
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=100)
        return done.stdout + done.stderr

    return run


@pytest.mark.parametrize(
    ("flags", "ini", "outcome"),
    [("--walrus-containers", "", "1 passed"), ("", "walrus_containers=true", "1 passed"), ("", "", "DockerException")],
)
def test_containers_are_replaced_only_on_request(report, flags, ini, outcome):
    assert outcome in report(USES_CONTAINERS, flags, ini)


@pytest.mark.parametrize(("flags", "count"), [("", 1), ("-n 2 --dist each", 2)])
def test_one_broker_serves_the_whole_run_from_the_first_conftest_on(report, tmp_path, flags, count):
    port, registry_port = free_port(), free_port()
    (tmp_path / "conftest.py").write_text(f"import socket; socket.create_connection(('localhost', {port})).close()")
    tests = USES_LOCALHOST.format(port=port, registry_port=registry_port, count=count)
    ini = f"walrus_schema_registry_port = {registry_port}\nwalrus_settings = num.partitions=3"
    assert f"\n{count} passed" in report(tests, f"--walrus-port {port} {flags}", ini)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))


def test_the_broker_is_there_for_plugins_and_exit_handlers_and_logs_elsewhere(report, tmp_path):
    port = free_port()
    (tmp_path / "framework.py").write_text(FRAMEWORK.format(port=port))
    flags = f"-s -p walrusmq.pytest_plugin -p framework --walrus-port {port}"
    told = report(LOGS_IN.format(port=port), flags, "walrus_settings = users=alice:secret, bob:a:b")
    assert ("1 passed" in told, told.count("connected\n")) == (True, 2), told


@pytest.mark.parametrize(
    ("check", "flags", "line"),
    [
        ("docker.from_env().ping()", "-n 2", "served 2 brokers\n2 passed"),
        ("False", "", "served no broker, and pytest skipped 2 tests. If they are your Kafka tests"),
    ],
)
def test_the_report_counts_the_brokers_and_explains_a_run_without_any(report, check, flags, line):
    assert f"--walrus-containers {line}" in report(
        CHECKS_FOR_DOCKER.format(check=check), f"--walrus-containers {flags}"
    )


def test_tests_are_collected_while_another_run_has_the_port(report):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        told = report("def test_it(): pass", "--collect-only", f"walrus_port = {taken.getsockname()[1]}")
    assert "1 test collected" in told


def test_the_session_fixture_serves_wider_fixtures(report):
    assert "\n2 passed" in report(USES_SESSION)


def test_a_mark_for_the_session_fixture_is_refused(report):
    tests = "import pytest\n@pytest.mark.walrus(num_partitions=3)\ndef test_it(walrus_session): pass"
    assert "use the ini option walrus_settings" in report(tests)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--walrus-port {taken}", "in use"),
        ("--walrus-port localhost:1", "must be a port"),
        ("--walrus-schema-registry", "needs --walrus-port"),
    ],
)
def test_a_wrong_option_stops_the_run_with_one_line(report, flags, message):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        (line,) = report("", flags.format(taken=taken.getsockname()[1])).strip().splitlines()
    assert message in line


def test_another_server_on_localhosts_ipv6_address_stops_the_run(report):
    try:
        taken = socket.create_server(("::1", 0), family=socket.AF_INET6)
    except OSError:
        pytest.skip("this machine has no IPv6")
    with taken:
        assert "already in use" in report("", f"--walrus-port {taken.getsockname()[1]}")


def test_a_testcontainers_that_cannot_be_imported_is_reported_in_one_line(report, tmp_path):
    (tmp_path / "testcontainers.py").write_text("from os import NoBrokersAvailable")
    (line,) = report("", "--walrus-containers").strip().splitlines()
    assert "NoBrokersAvailable" in line

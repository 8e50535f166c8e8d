"""The fixture is available on request, and costs nothing until then."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import Producer

from walrusmq.testing import Broker

LIMIT_S = 60.0
NEWLY_IMPORTED = """
import pytest, sys
before = set(sys.modules)
import walrusmq.pytest_plugin
print(*sorted(set(sys.modules) - before))
"""


def report(folder: Path) -> str:
    """What pytest prints for the tests in a folder."""
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:xdist"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=LIMIT_S, check=False).stdout


def test_the_plugin_imports_nothing_but_itself() -> None:
    done = subprocess.run(
        [sys.executable, "-c", NEWLY_IMPORTED], capture_output=True, text=True, timeout=LIMIT_S, check=True
    )
    assert done.stdout.split() == ["walrusmq", "walrusmq.pytest_plugin"]


def test_pytest_does_not_rewrite_the_broker() -> None:
    """That would take seconds."""
    import walrusmq.broker.node

    assert walrusmq.broker.node.__spec__ is not None
    assert "_pytest" not in type(walrusmq.broker.node.__spec__.loader).__module__


@pytest.mark.walrus(num_partitions=3)
def test_a_mark_configures_the_broker(walrus: Broker) -> None:
    producer = Producer({"bootstrap.servers": walrus.bootstrap_servers})
    for partition in range(3):
        producer.produce("orders", str(partition), partition=partition)
    producer.flush()
    assert [(record.partition, record.value) for record in walrus.records("orders")] == [
        (0, b"0"), (1, b"1"), (2, b"2")
    ]  # fmt: skip


@pytest.mark.walrus(num_partitions=6, message_max_bytes=1000)
class TestMarksAtSeveralLevels:
    @pytest.mark.walrus(assert_faults_used=True)
    @pytest.mark.walrus(message_max_bytes=100_000)
    def test_they_add_up_and_the_nearest_wins(self, walrus: Broker) -> None:
        assert walrus.send("orders", bytes(5000), partition=5).partition == 5


@pytest.mark.parametrize("number", [1, 2])
def test_each_test_has_a_broker_of_its_own(walrus: Broker, number: int) -> None:
    producer = Producer({"bootstrap.servers": walrus.bootstrap_servers})
    producer.produce("numbers", str(number))
    producer.flush()
    assert [record.value for record in walrus.records("numbers")] == [str(number).encode()]


@pytest.mark.slow
@pytest.mark.parametrize("plugin", ["asyncio", "anyio"])
def test_the_fixture_works_in_an_async_test(tmp_path: Path, plugin: str) -> None:
    """In a project of its own: here, pytest-asyncio would run anyio's test too."""
    (tmp_path / "test_async.py").write_text(
        "import pytest\n"
        "@pytest.fixture\n"
        "def anyio_backend():\n"
        "    return 'asyncio'\n"
        f"@pytest.mark.{plugin}\n"
        "async def test_it(walrus):\n"
        "    assert walrus.records('anything') == []\n"
    )
    assert "1 passed" in report(tmp_path)


@pytest.mark.slow
def test_a_fault_that_never_happens_fails_a_test_that_would_pass_and_no_other(tmp_path: Path) -> None:
    (tmp_path / "test_faults.py").write_text(
        "import pytest\n"
        "@pytest.mark.parametrize('end', [print, pytest.fail, pytest.skip])\n"
        "def test_it(walrus, end):\n"
        "    walrus.fail('Produce', error='INVALID_RECORD', topic='order')\n"
        "    end('the end')\n"
    )
    said = report(tmp_path)
    assert "ERROR at teardown of test_it[print]" in said
    assert "1 failed, 1 passed, 1 skipped, 1 error" in said


@pytest.mark.slow
def test_a_failure_report_shows_the_brokers_state(tmp_path: Path) -> None:
    (tmp_path / "test_failure.py").write_text(
        "def test_it_is_announced(walrus):\n"
        "    walrus.send('order', b'42')\n"
        "    assert walrus.records('orders')\n"
        "def test_it_is_killed(walrus):\n"
        "    walrus.kill()\n"
        "    assert walrus.records('orders')\n"
        "def test_a_node_is_killed(walrus_cluster):\n"
        "    walrus_cluster.brokers[1].kill()\n"
        "    assert walrus_cluster.records('orders')\n"
        "import pytest\n"
        "@pytest.mark.walrus(nodes=3)\n"
        "def test_with_the_wrong_fixture(walrus): ...\n"
    )
    (tmp_path / "test_log.py").write_text(
        "import logging\n"
        "logging.getLogger('walrusmq').setLevel('INFO')\n"
        "def test_it_logs(walrus):\n"
        "    walrus.send('orders')\n"
        "    assert False\n"
    )
    said = report(tmp_path)
    assert re.search(r"(?s)_ test_it_logs _.*- Captured log call -+\n[^\n]* walrusmq", said)
    assert "topics and records: order (1); groups: none" in said
    assert ">: this broker was killed" in said
    assert "topics and records: none; groups: none; brokers[1] is down" in said
    assert "for nodes=, use walrus_cluster" in said

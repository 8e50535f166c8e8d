"""The child process that runs the brokers: its life, its death, and what crosses over."""

import copy
import enum
import logging
import os
import pickle
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from types import MappingProxyType

import psutil
import pytest
from support.processes.broker_process import free_port
from support.processes.kit_process import keep_data_in, kit_process
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.broker.settings import SettingError
from walrusmq.certificates import make_certificates
from walrusmq.client import BrokerError
from walrusmq.testing import Broker, Cluster, Group, Member
from walrusmq.testing.errors import Forked, ProcessDied
from walrusmq.testing.process import child

PARENT = """
import os, signal, sys
{before}
from walrusmq.testing import Broker
broker = Broker()
broker.start()
broker.send("orders", b"1")
{after}
print("ready", flush=True)
sys.stdin.read()
print(len(broker.records("orders")))
"""


@contextmanager
def parent(folder: Path, before: str = "", after: str = "") -> Iterator[subprocess.Popen[str]]:
    """A process that never stops its broker. It ends with its input."""
    with subprocess.Popen(
        [sys.executable, "-c", PARENT.format(before=before, after=after)],
        env={**os.environ, "TMPDIR": str(folder)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        assert process.stdout.readline() == "ready\n"
        assert len(list(folder.iterdir())) == 1
        yield process


def has_ended(process: psutil.Process) -> bool:
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.slow
def test_the_child_cleans_up_and_ends_when_its_parent_is_killed(tmp_path: Path) -> None:
    """Even if its broker is paused, and a fork of the parent lives on."""
    fork = "if hasattr(os, 'fork') and not os.fork(): sys.stdin.read(); os._exit(0)"
    with parent(tmp_path, after=f"broker.pause()\n{fork}") as process:
        children = psutil.Process(process.pid).children()
        process.kill()
        eventually(lambda: any(map(has_ended, children)))
        assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
@pytest.mark.posix("it uses process groups and limits")
def test_the_child_has_its_own_limits_and_survives_ctrl_c_but_not_its_parents_exit(tmp_path: Path) -> None:
    before = """
import resource, socket
signal.signal(signal.SIGINT, lambda *_: None)
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
reading, writing = os.pipe()
os.set_inheritable(writing, True)
"""
    after = """
os.close(writing)
os.set_blocking(reading, False)
assert os.read(reading, 1) == b"", "the child has no copy"
connections = [socket.create_connection(("127.0.0.1", broker.port)) for _ in range(40)]
broker.send("orders", b"2")
assert "ulimit" not in broker.log
"""
    with parent(tmp_path, before, after) as process:
        (its_child,) = psutil.Process(process.pid).children()
        os.killpg(process.pid, signal.SIGINT)
        assert process.communicate(timeout=PROCESS_PATIENCE_S)[0] == "2\n"
    assert has_ended(its_child)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_a_frozen_program_runs_its_brokers_itself(tmp_path: Path) -> None:
    with parent(tmp_path, before="sys.frozen = True") as process:
        assert psutil.Process(process.pid).children() == []
        assert process.communicate(timeout=PROCESS_PATIENCE_S)[0] == "1\n"


@pytest.mark.slow
def test_the_child_starts_while_a_test_pretends_to_be_another_program(tmp_path: Path) -> None:
    before = """
from unittest import mock
with mock.patch("pickle.dumps"), mock.patch("pickle.loads"):
    import walrusmq.testing
sys.platform, sys.frozen = "linux" if sys.platform == "win32" else "win32", True
"""
    with parent(tmp_path, before) as process:
        assert psutil.Process(process.pid).children()
        assert process.communicate(timeout=PROCESS_PATIENCE_S)[0] == "1\n"


@pytest.mark.slow
def test_each_broker_reports_the_childs_death_and_the_next_gets_a_new_child(tmp_path, monkeypatch) -> None:
    keep_data_in(tmp_path, monkeypatch)
    unasked = Broker()
    unasked.start()
    with Broker() as broker:
        kit_process().kill()
        with pytest.raises(RuntimeError, match=r"the process that ran this broker (was killed by signal 9|has exited)"):
            broker.wait_for(broker.summary, timeout=600)
    with pytest.raises(RuntimeError, match="the process that ran this broker"):
        unasked.stop()
    assert list(tmp_path.iterdir()) == []
    with broker:
        assert broker.send("orders").offset == 0


@pytest.mark.slow
@pytest.mark.posix("it stops a process")
def test_a_silent_child_is_killed(walrus: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    process = kit_process()
    process.suspend()
    eventually(lambda: process.status() == psutil.STATUS_STOPPED)
    monkeypatch.setattr(child, "SILENCE_S", 0.05)
    with pytest.raises(TimeoutError, match="didn't answer"):
        walrus.summary()
    with pytest.raises(RuntimeError, match="killed by signal 9"):
        walrus.stop()


def test_a_child_that_cannot_start_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(child, "_children", {})
    monkeypatch.setattr(child, "PROGRAM", "import no_such_library")
    with pytest.raises(RuntimeError, match=r"(?s)status 1 while it started.*No module named 'no_such_library'"):
        Broker().start()


def test_a_missing_partition_is_reported_without_the_childs_traceback(walrus: Broker) -> None:
    with pytest.raises(IndexError, match="no partition 2") as refusal:
        walrus.send("orders", partition=2)
    assert not hasattr(refusal.value, "__notes__")


def test_threads_get_their_own_answers(walrus: Broker) -> None:
    def echo(number: int) -> bool:
        value = bytes([number]) * 200_000  # more than a pipe holds
        walrus.send(f"topic-{number}", value)
        return [record.value for record in walrus.records(f"topic-{number}")] == [value]

    with ThreadPoolExecutor(8) as threads:
        assert all(threads.map(echo, range(16)))


def test_arguments_may_be_of_the_tests_own_classes() -> None:
    topics, counts = enum.StrEnum("Topics", ["orders"]), enum.IntEnum("Counts", ["one", "two"])

    class Order:
        pass

    with Broker(num_partitions=counts.two, users=MappingProxyType({"alice": "secret"})) as broker:
        broker.send(topics.orders, memoryview(b"42"), headers={"a": "b"}.items(), partition=counts.one)
        (record,) = broker.records(topics.orders)
        assert (record.partition, record.value, record.headers) == (1, b"42", (("a", b"b"),))
        with pytest.raises(TypeError, match="not Order"):
            broker.send("orders", Order())
    with pytest.raises(SettingError, match=r"num\.partitions is <.*Order object"):
        Broker(num_partitions=Order()).start()


def test_a_relative_path_starts_at_the_tests_working_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = make_certificates(tmp_path).settings()
    with Broker():  # the child runs before the test moves
        monkeypatch.chdir(tmp_path)
    relative = {name: str(value).replace(str(tmp_path), ".") for name, value in settings.items()}
    assert relative != settings
    with Broker(tls=True, **relative) as broker:
        assert broker.send("orders").offset == 0


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each))])
@pytest.mark.walrus(assert_faults_used=False)
def test_everything_survives_pickle_and_replica(walrus: Broker, duplicate) -> None:
    group = Group("billing", "Stable", (Member("billing", "1", "client", ()),), {})
    for result in (duplicate(walrus).send("orders"), walrus.records("orders")[0], group):
        assert duplicate(result) == result
    with pytest.raises(BrokerError) as refusal:
        walrus.create_topic("orders")
    for error in (refusal.value, Forked(), ProcessDied("it has ended")):
        assert (type(duplicate(error)), str(duplicate(error))) == (type(error), str(error))
    fault = walrus.delay("Fetch", 1)
    duplicate(fault).cancel()
    assert not fault.is_due


@pytest.mark.parametrize("create", [lambda port: Broker(port=port), lambda port: Cluster(1, ports=[port])])
def test_a_notebooks_cell_can_run_again(create) -> None:
    port = free_port()
    create(port).start()
    with Broker():
        socket.create_connection(("127.0.0.1", port)).close()  # it runs until its port is needed
    with create(port) as again:
        assert again.send("orders").offset == 0
        assert "nothing refers to it any more" in again.log


@pytest.mark.parametrize(("exempt", "host"), [("a.test, localhost", "localhost"), ("localhost,127.0.0.1", "127.0.0.1")])
def test_the_registrys_url_has_a_name_that_is_exempt_from_the_proxy(walrus, monkeypatch, exempt, host) -> None:
    monkeypatch.setenv("no_proxy", exempt)
    assert walrus.schema_registry_url.startswith(f"http://{host}:")
    with urllib.request.urlopen(f"{walrus.schema_registry_url}/subjects", timeout=PROCESS_PATIENCE_S) as response:
        assert response.read().strip() == b"[]"


def send_a_bad_frame(broker: Broker) -> None:
    with socket.create_connection(("127.0.0.1", broker.port)) as connection:
        connection.sendall(b"\xff" * 8)
        assert connection.recv(1) == b""


def test_caplog_has_the_brokers_log_even_if_that_arrives_late(walrus: Broker, caplog, monkeypatch) -> None:
    add_record = child.LOG.add_record
    monkeypatch.setattr(child.LOG, "add_record", lambda *entry, **how: (time.sleep(0.05), add_record(*entry, **how)))
    caplog.set_level(logging.INFO, "walrusmq")
    send_a_bad_frame(walrus)
    assert any(each.name.startswith("walrusmq.") and "127.0.0.1" in each.message for each in caplog.records)


def test_a_log_handler_that_raises_does_not_cut_the_broker_off(walrus: Broker, caplog, monkeypatch) -> None:
    caplog.set_level(logging.INFO, "walrusmq")
    with monkeypatch.context() as patch:
        patch.setattr(caplog.handler, "emit", lambda _: 1 / 0)
        send_a_bad_frame(walrus)
        assert "a log handler raised ZeroDivisionError" in walrus.log
    assert walrus.records("none") == []

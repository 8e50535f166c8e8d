"""``walrusmq run`` gives a command a broker, passes signals and the exit code through, and leaves nothing behind."""

import json
import os
import select
import signal
import subprocess
import sys
from contextlib import suppress

import psutil
import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.schema_registry import SchemaRegistryClient
from support.processes.broker_process import free_port
from support.waiting import eventually

from walrusmq.cli import main
from walrusmq.runtime.work.guarded_command import _start_guard

LIMIT_S = 60
PRINTS_VARIABLES = "import json, os; print(json.dumps(dict(os.environ)), flush=True); raise SystemExit(int(input()))"
PRINTS_SIGNALS = """
import signal
wanted = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
print("ready", flush=True)
while True:
    print(signal.sigwait(wanted).name, flush=True)
"""
HAS_A_CHILD = """
import subprocess, sys
subprocess.run([sys.executable, "-c", "import time; print('ready', flush=True); time.sleep(100)"])
"""


@pytest.fixture
def run(tmp_path):
    """Starts the command for a Python program, in a process group of its own and with its temporary files here."""
    started = []

    def start(program, *options, **variables):
        words = [sys.executable, "-m", "walrusmq", "run", *options, "--", sys.executable, "-c", program]
        environment = {**os.environ, "TMPDIR": str(tmp_path), **variables}
        pipe = subprocess.PIPE
        started.append(psutil.Popen(words, stdin=pipe, stdout=pipe, text=True, env=environment, start_new_session=True))
        return started[-1]

    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # a child would inherit "ignored"
    yield start
    signal.signal(signal.SIGINT, previous)
    for process in started:
        with process, suppress(psutil.NoSuchProcess):
            process.kill()


def is_alive(process):
    try:
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_the_command_gets_a_broker_with_its_topics_and_decides_the_exit_code(run, tmp_path):
    port = free_port()
    options = f"--port {port} --topic orders:3 --topic users --env OURS --set node.id=5"
    of_a_real_node = {"WALRUS_LISTEN": "127.0.0.1:0", "WALRUS_JOIN": "no address", "KAFKA_BROKERS": "production"}
    process = run(PRINTS_VARIABLES, *options.split(), WALRUS_NUM_PARTITIONS="2", **of_a_real_node)
    variables = json.loads(process.stdout.readline())
    names = ("KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS", "WALRUS_BOOTSTRAP", "OURS")
    assert {variables[name] for name in names} == {f"127.0.0.1:{port}"}
    metadata = AdminClient({"bootstrap.servers": variables["OURS"]}).list_topics(timeout=LIMIT_S)
    assert {name: len(topic.partitions) for name, topic in metadata.topics.items()} == {"orders": 3, "users": 2}
    assert list(metadata.brokers) == [5]
    children = process.children(recursive=True)
    assert process.communicate("7\n", LIMIT_S)[0] == ""
    assert (process.returncode, list(tmp_path.iterdir()), list(filter(is_alive, children))) == (7, [], [])


@pytest.mark.slow
def test_the_command_gets_a_cluster_with_a_registry_on_a_fixed_port(run):
    port = free_port()
    process = run(PRINTS_VARIABLES, "--nodes", "3", "--set", f"schema.registry.listen={port}", "--topic", "orders")
    variables = json.loads(process.stdout.readline())
    metadata = AdminClient({"bootstrap.servers": variables["KAFKA_BOOTSTRAP_SERVERS"]}).list_topics(timeout=LIMIT_S)
    assert len(metadata.brokers) == len(metadata.topics["orders"].partitions[0].replicas) == 3
    assert variables["SCHEMA_REGISTRY_URL"].endswith(f":{port}")
    assert SchemaRegistryClient({"url": variables["SCHEMA_REGISTRY_URL"]}).get_subjects() == []


@pytest.mark.posix("signals")
def test_each_signal_arrives_once_whether_it_was_sent_to_the_process_or_to_its_group(run):
    process = run(PRINTS_SIGNALS)
    assert process.stdout.readline() == "ready\n"
    for send in (os.killpg, os.kill):
        for number in (signal.SIGINT, signal.SIGUSR1):
            send(process.pid, number)
            assert process.stdout.readline() == f"{number.name}\n"
            process.terminate()  # it is forwarded after the first signal, so a second copy of that would come before
            assert process.stdout.readline() == "SIGTERM\n"


@pytest.mark.slow
@pytest.mark.posix("signals")
@pytest.mark.parametrize(
    ("send", "name", "code"), [("killpg", "SIGINT", 130), ("kill", "SIGKILL", -9), ("killpg", "SIGKILL", -9)]
)
def test_nothing_is_left_after_ctrl_c_or_sigkill(run, tmp_path, send, name, code):
    process = run(HAS_A_CHILD)
    assert process.stdout.readline() == "ready\n"
    children = process.children(recursive=True)
    assert list(tmp_path.iterdir())
    getattr(os, send)(process.pid, signal.Signals[name])
    assert process.wait(LIMIT_S) == code
    eventually(lambda: not any(map(is_alive, children)))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.posix("signals")
def test_ctrl_c_reaches_a_command_that_has_left_the_process_group(run):
    process = run(f"import os; os.setpgid(0, 0){PRINTS_SIGNALS}")
    assert process.stdout.readline() == "ready\n"
    os.killpg(process.pid, signal.SIGINT)
    assert select.select([process.stdout], [], [], LIMIT_S)[0]
    assert process.stdout.readline() == "SIGINT\n"


@pytest.mark.posix("signals")
def test_the_guard_is_quiet_when_ctrl_c_ends_its_parent_during_its_start(capfd):
    with _start_guard() as guard:
        guard.send_signal(signal.SIGINT)
        guard.stdout.close()
        guard.stdin.write(b"watch 0\n")
    assert (guard.returncode, capfd.readouterr().err) == (0, "")


@pytest.mark.medium
def test_the_exit_code_passes_through_after_the_broker_has_died(run, capfd):
    process = run(PRINTS_VARIABLES)
    process.stdout.readline()
    for child in process.children(recursive=True):
        if "child_main" in " ".join(child.cmdline()):
            child.kill()
    process.communicate("7\n", LIMIT_S)
    errors = capfd.readouterr().err
    assert (process.returncode, "Traceback" in errors, "the process that ran" in errors) == (7, False, True)


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("", 2, "walrusmq serve"),
        ("--topic orders:0 -- x", 2, "NAME[:PARTITIONS]"),
        ("--set num.partitions -- x", 2, "NAME=VALUE"),
        ("--port 65535 --nodes 3 -- x", 2, "lower --port"),
        ("--set num.partition=3 -- x", 1, "did you mean"),
        ("--topic .. -- x", 1, "can't create the topic .."),
        ("-- no-such-command", 127, "can't run 'no-such-command'"),
    ],
)
def test_a_mistake_is_explained_in_one_line(capsys, words, code, message):
    assert main(["run", *words.split()]) == code
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line

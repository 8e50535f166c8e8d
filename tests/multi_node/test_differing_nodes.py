"""What the commands show of nodes with different settings, and what they say before topics lose replicas."""

import json
import os
import re
import shlex
import subprocess
import sys

import pytest
from support.processes.broker_process import free_address
from support.processes.patient_nodes import patient_cluster
from support.waiting import PATIENCE_S, eventually

from walrusmq.cli import main

pytestmark = pytest.mark.slow

SECRET = "a-made-up-secret-for-this-test"
#: Makes its input the controlling terminal, as a login does, and then becomes a shell that runs one line.
ON_A_TERMINAL = "import os, sys; os.login_tty(0); os.execv('/bin/sh', ['sh', '-c', sys.argv[1]])"


@pytest.fixture
def nodes(tmp_path):
    with patient_cluster(tmp_path, 0, settings={"cluster.secret": SECRET}) as nodes:
        nodes.add({"log.retention.ms": "forever", "num.partitions": 2})
        nodes.add(
            {
                "log.retention.ms": "1h",
                "num.partitions": 3,
                "listen": None,
                "listeners": f"PLAINTEXT://{free_address()}",
                "sasl.oauthbearer.jwks.endpoint.url": f"https://a:{SECRET}@localhost",
            }
        )
        yield nodes


@pytest.fixture
def run(nodes, capsys):
    def run(line):
        main([*line.split(), "-b", nodes.nodes[1].bootstrap])
        return " ".join("".join(capsys.readouterr()).split())

    return run


def test_the_commands_show_what_applies_and_no_secret(nodes, run):
    run("topics create t --config retention.bytes=5000")
    described = run("topics describe t")
    assert "cleanup policy: delete (default)" in described
    assert "retention: forever (broker setting), up to 5,000 bytes in each partition (set for this topic)" in described

    shown = run("node get")
    assert "log.retention.ms 2 -1 the cluster's value, in place of 3600000" in shown
    assert "num.partitions 1 2 start settings num.partitions 2 3 start settings" in shown
    assert "cluster.secret all" in shown
    assert SECRET not in shown + run("node get --all --json")
    assert "did you mean log.retention.ms?" in run("node get log.retension.ms")

    report = run("doctor")
    assert "start all nodes with log.retention.ms=3600000" in report
    assert report.count("nodes differ in num.partitions") == 1
    assert "num.partitions 2 3" in run(re.search(r"`walrusmq (node get num\.partitions)", report)[1])

    run("node set log.retention.ms 3600000")
    eventually(lambda: "node 1 has log.retention.ms=-1, but" in run("doctor"))
    (topic,) = json.loads(run("topics describe t --json"))
    assert topic["retention"]["retention.ms"] == {"value": "3600000", "source": "node set"}

    nodes.add({"listeners": "OUTSIDE://127.0.0.1:0", "listener.security.protocol.map": "OUTSIDE:PLAINTEXT"})
    assert run("doctor").count("nodes differ in the listener OUTSIDE, which these lack: 1, 2") == 1

    shown = run("node get")
    assert "num.partitions 3 2 the cluster's value" in shown
    assert "log.retention.ms 2,3 3600000 node set" in shown

    run(re.search(r"`walrusmq (node set .*?--reset)", run("doctor"))[1])
    eventually(lambda: "retention: forever" in run("topics describe t"))


def on_a_terminal(line, typed):
    """Run a shell's line, and return its exit code and what the terminal shows."""
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, typed)
        command = [sys.executable, "-c", ON_A_TERMINAL, line]
        done = subprocess.run(command, stdin=terminal, timeout=3 * PATIENCE_S, check=False)
        return done.returncode, os.read(keyboard, 1 << 16).decode()
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.skipif(not hasattr(os, "login_tty"), reason="this system has no pseudo-terminals")
def test_a_removal_that_costs_replicas_needs_a_yes_that_was_typed(nodes, run):
    run("topics create payments --replicas 2")
    run("topics create flexible")
    remove = shlex.join([sys.executable, "-m", "walrusmq", "node", "remove", "2", "-b", nodes.nodes[1].bootstrap])

    for typed in (b"n\n", b"\n", b"\x04"):
        status, shown = on_a_terminal(f"exec {remove}", typed)
        assert status != 0
        assert "Remove node 2 anyway?" in shown

    status, shown = on_a_terminal(f"echo y | {remove}", b"")
    assert status == 1
    assert "--yes" in shown
    assert "payments" not in run("doctor")

    status, shown = on_a_terminal(f"{remove} && true", b"y\n")
    assert status == 0
    assert "1 topic will have fewer replicas than asked for (payments)" in shown
    assert "fewer replicas than they ask for: payments" in run("doctor")

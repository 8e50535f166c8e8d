"""``produce`` warns once, before it sends anything, and goes on only after a yes."""

import json
import os
import subprocess
import sys
import time

import pytest
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.cli import main
from walrusmq.cli.produce import record_input

pty = pytest.importorskip("pty")
pytestmark = pytest.mark.medium


@pytest.mark.parametrize(("answer", "is_sent"), [(b"n\n", False), (b"y\n", True), (b"\n", False), (None, False)])
def test_a_warning_comes_first_and_only_a_yes_sends(broker, tmp_path, answer, is_sent):
    topic = f"warned-{answer and answer.decode().strip()}"
    broker.create_topic(topic)
    (tmp_path / "rows.csv").write_text("Ann,gold\nBo,tin\n")
    command = [sys.executable, "-m", "walrusmq", "produce", topic, "-i", tmp_path / "rows.csv", "--columns", "a,b"]
    command += ["--bootstrap", broker.bootstrap_servers]

    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, answer or b"")
        streams = {"stdin": terminal if answer else subprocess.DEVNULL, "stdout": terminal, "stderr": terminal}
        done = subprocess.run(command, **streams, timeout=PROCESS_PATIENCE_S, start_new_session=True, check=False)

        os.write(terminal, b"the end")
        said = ""
        while not said.endswith("the end"):
            said += os.read(keyboard, 10_000).decode()
    finally:
        os.close(keyboard)
        os.close(terminal)

    assert said.count("Warning: ") == 1
    assert ("anyway?" in said) == bool(answer)
    assert (done.returncode == 0) == ("sent 1 record" in said) == is_sent
    assert len(broker.records(topic)) == is_sent


def dump_of(count, **last):
    """Several steps of records that get no warning, and one more."""
    fine = {"partition": 0, "timestamp": int(time.time() * 1000), "value": "tea"}
    return "".join(json.dumps(fields) + "\n" for fields in [*[fine] * count, fine | last])


def test_a_warning_that_needs_the_topic_refuses_before_the_first_record(broker, tmp_path, capsys):
    broker.create_topic("refusing", partitions=50)
    (tmp_path / "dump").write_text(dump_of(600, key="d", partition=7))
    words = ["produce", "refusing", "--json", "-i", str(tmp_path / "dump"), "-b", broker.bootstrap_servers]

    assert main(words) == 1
    said = capsys.readouterr().err
    assert said.count("Warning: the records keep their partitions") == said.count("Nothing was sent.") == 1
    assert not broker.records("refusing")

    assert main([*words, "--yes"]) == 0
    assert len(broker.records("refusing")) == 601


def test_a_warning_late_in_a_slow_pipe_refuses_all_of_it(broker):
    broker.create_topic("slow", partitions=50)
    command = [sys.executable, "-m", "walrusmq", "produce", "slow", "--json", "--fail-on-warning"]
    command += ["--bootstrap", broker.bootstrap_servers]
    *start, last = dump_of(3, key="d", partition=7).splitlines(keepends=True)

    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
        run.stdin.writelines(start)
        run.stdin.flush()
        assert "Nothing is sent until the input has ended" in run.stderr.readline()
        _, said = run.communicate(last, PROCESS_PATIENCE_S)

    assert (run.returncode, "Warning: the records keep" in said) == (1, True)
    assert not broker.records("slow")


def test_a_pipe_that_is_too_long_to_check_is_refused(broker, capsys, monkeypatch):
    monkeypatch.setattr(record_input, "MAX_COPIED_BYTES", 10)
    reading, writing = os.pipe()
    os.write(writing, b"a:tea\n" * 9)

    with open(reading) as pipe, open(writing, "wb"):
        monkeypatch.setattr(sys, "stdin", pipe)
        assert main(["produce", "long", "-K", ":", "--fail-on-warning", "-b", broker.bootstrap_servers]) == 1
    assert "save it, and use --input. Nothing was sent." in capsys.readouterr().err

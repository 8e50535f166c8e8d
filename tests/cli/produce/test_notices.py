"""``produce`` warns once, before it sends anything, and asks only a person."""

import os
import subprocess
import sys

import pytest
from support.waiting import PROCESS_PATIENCE_S

pty = pytest.importorskip("pty")
pytestmark = pytest.mark.medium


@pytest.mark.parametrize(("answer", "is_sent"), [(b"n\n", False), (b"y\n", True), (None, True)])
def test_a_warning_comes_first_and_a_no_sends_nothing(broker, tmp_path, answer, is_sent):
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

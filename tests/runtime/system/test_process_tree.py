"""A kill reaches all processes that a command has started."""

import os
import sys

import pytest
from support.systems import PROFILE

from walrusmq.runtime.system.process_tree import STOP_SIGNALS, ProcessTree

WORKER = "import time; print('ready', flush=True); time.sleep(600)"
PARENT = """
import subprocess, sys
command = [sys.executable, "-c", sys.argv[1]]
worker = subprocess.Popen(command, stdout=sys.stdout, start_new_session="session" in sys.argv)
if "orphan" not in sys.argv:
    worker.wait()
"""


@pytest.mark.skipif(PROFILE == "windows", reason="the imitation has no job objects: .ci/windows runs this under Wine")
@pytest.mark.parametrize("kind", ["child", "orphan", "session"])
def test_a_kill_ends_the_worker_of_a_command(kind, tmp_path):
    tree = ProcessTree([sys.executable, "-c", PARENT, WORKER, kind], cwd=str(tmp_path), environment=os.environ)
    with tree.root as parent:
        assert parent.stdout.readline().strip() == b"ready"
        if kind == "orphan":
            parent.wait()

        tree.kill()
        assert parent.stdout.read() == b""  # the pipe ends with the last process that has it


STOPPABLE = """
import signal, sys, time
signal.signal(int(sys.argv[1]), lambda *_: sys.exit("stopped"))
print("ready", flush=True)
while True:
    time.sleep(0.05)
"""


@pytest.mark.skipif(PROFILE == "windows", reason="the imitation has no consoles: .ci/windows runs this under Wine")
@pytest.mark.parametrize("number", STOP_SIGNALS)
def test_a_signal_reaches_the_handler_of_a_command(number, tmp_path):
    tree = ProcessTree([sys.executable, "-c", STOPPABLE, str(number.value)], cwd=str(tmp_path), environment=os.environ)
    with tree.root as command:
        try:
            assert command.stdout.readline().strip() == b"ready"
            tree.send_signal(number)
            command.wait(60)
        finally:
            tree.kill()
        assert command.stdout.read().strip() == b"stopped"

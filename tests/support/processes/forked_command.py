"""Runs the ``walrusmq`` command in a process that is forked from one with the broker already imported.

Imports are most of a broker's start, and the tests start hundreds of brokers. Forked ones share a hash
seed, and skip the interpreter's shutdown.
"""

import atexit
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from multiprocessing.connection import wait
from pathlib import Path

from support.waiting import PATIENCE_S

from walrusmq.broker.stopping import sequence
from walrusmq.cli import main
from walrusmq.cli.serve import command as serve

#: Windows can't fork. There the process starts afresh, and ignores the list below.
_CONTEXT = multiprocessing.get_context("forkserver" if hasattr(os, "fork") else "spawn")
_CONTEXT.set_forkserver_preload(
    [
        "walrusmq.cli.serve.command",
        "walrusmq.broker.node",
        "walrusmq.broker.cluster.multi_node",
        "walrusmq.broker.groups.coordinator",
        "walrusmq.client.share.consumer",
        "prometheus_client",
    ]
)
#: multiprocessing polls all its children when it starts a new child, and only one thread may read an exit status.
_POLLING = threading.Lock()
#: A function of a module in this folder. The new process calls it before the command.
type Prepare = Callable[[], None] | None


class ForkedCommand:
    """A running command, with the methods of `subprocess.Popen` that tests need. Its output is appended to ``log``."""

    def __init__(
        self, arguments: Sequence[str], environment: Mapping[str, str], folder: Path, log: Path, prepare: Prepare = None
    ) -> None:
        self._process = _CONTEXT.Process(target=_run, args=(arguments, environment, folder, log, prepare), daemon=True)
        with _POLLING:
            self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    def poll(self) -> int | None:
        with _POLLING:
            return self._process.exitcode

    def wait(self, timeout_s: float) -> int:
        wait([self._process.sentinel], timeout_s)
        status = self.poll()
        assert status is not None, f"process {self.pid} is still running after {timeout_s} s"
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):  # it has just ended
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(getattr(signal, "SIGKILL", signal.SIGTERM))  # on Windows, SIGTERM kills


@atexit.register
def _kill_leftovers() -> None:
    """multiprocessing would send SIGTERM, and then wait forever for a process that a test has paused."""
    for process in multiprocessing.active_children():
        process.kill()


def _run(arguments: Sequence[str], environment: Mapping[str, str], folder: Path, log: Path, prepare: Prepare) -> None:
    with log.open("ab") as output:
        os.dup2(output.fileno(), sys.stdout.fileno())
        os.dup2(output.fileno(), sys.stderr.fileno())
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    sequence.MAX_STOP_S, serve.MAX_STOP_S = PATIENCE_S, PATIENCE_S + 1  # the machine may be busy
    if prepare is not None:
        prepare()
    sys.exit(main(arguments))

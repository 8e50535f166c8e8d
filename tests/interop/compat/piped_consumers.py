"""Runs the consumers of ``rotation.py``'s pipes, with their libraries' defaults, for tests that repair their groups."""

import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from interop.compat.programs import ENVIRONMENT, NotHere, Workshop
from interop.compat.rotation import PIPES
from interop.compat.scenarios import new_name
from support.waiting import eventually

PATIENCE_S = 120


class PipedConsumers:
    """The members of a group that reads the topic of the same name. Skips the test if the client can't be built."""

    def __init__(self, workshop: Workshop, client: str, bootstrap: str, folder: Path, protocol: str = "classic"):
        try:
            program = workshop.command(PIPES[client])
        except NotHere as reason:
            pytest.skip(str(reason))

        self.name = new_name("piped")
        self._command = [*program, bootstrap, "consume", self.name, client.partition(" (")[0]]
        self._environment = ENVIRONMENT | {"PIPE_OPTIONS": f"commits {protocol}"}
        self._output = folder / f"{self.name}.out"
        self._errors = folder / f"{self.name}.err"
        self._processes: list[subprocess.Popen] = []

    def start(self) -> None:
        """Add a member."""
        with self._output.open("ab") as output, self._errors.open("ab") as errors:
            process = subprocess.Popen(
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                env=self._environment,
                process_group=0,
            )
        self._processes.append(process)

    def close(self) -> None:
        for process in self._processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)  # a script may have started the program
            process.wait()

    @property
    def running(self) -> int:
        return sum(process.poll() is None for process in self._processes)

    def handled(self) -> list[str]:
        return self._output.read_text().split()

    def errors(self) -> str:
        return self._errors.read_text()

    def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition, and fail if the consumers exit before it holds."""

        def holds() -> bool:
            was_running = self.running
            if condition():
                return True
            assert was_running, self.errors()[-2000:]
            return False

        eventually(holds, PATIENCE_S)

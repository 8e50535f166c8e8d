"""A child process that can be killed in an instant, with all the processes that it has started."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress

from walrusmq.runtime.system import system, win32

CREATE_SUSPENDED = 4


class ProcessTree:
    """Runs a command in a session of its own, or on Windows in a job object. Ctrl-C doesn't reach it."""

    def __init__(self, words: Sequence[str], *, cwd: str, environment: Mapping[str, str]) -> None:
        """Start the command. Both of its output streams go to ``root.stdout``. Raises OSError."""
        flags = 0
        if sys.platform == "win32":
            # It must not start a child before it is in the job, and a virtual environment's python.exe does so at once.
            flags = CREATE_SUSPENDED | subprocess.CREATE_NEW_PROCESS_GROUP | subprocess.CREATE_NO_WINDOW

        self.root = subprocess.Popen(
            words,
            cwd=cwd,
            env=environment,
            stdin=subprocess.PIPE,  # some programs exit at the end of their input
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
            start_new_session=True,
            creationflags=flags,
        )

        if sys.platform == "win32":
            try:
                self._job = win32.resume_in_job(self.root.pid)
            except OSError:
                self.root.kill()
                raise

    def kill(self) -> None:
        """Kill all the processes. Call this exactly once, even if the command has exited."""
        if sys.platform == "win32":
            win32.kill_job(self._job)
        else:
            # The search for descendants takes milliseconds, in which the command must not go on.
            with suppress(ProcessLookupError, PermissionError):  # macOS refuses to signal a group of zombies
                os.killpg(self.root.pid, signal.SIGSTOP)
            system.kill_tree(self.root.pid)

        assert self.root.stdin is not None
        self.root.stdin.close()

"""A child process that can be signalled or killed in an instant, with all the processes that it has started."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress

from walrusmq.runtime.system import system, win32

CREATE_SUSPENDED = 4
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT) if system.has_signals else (signal.SIGINT,)
"""What can ask a command to stop. Windows has only Ctrl-C."""


class ProcessTree:
    """Runs a command in a session of its own, or on Windows in a job object. Our Ctrl-C doesn't reach it."""

    def __init__(self, words: Sequence[str], *, cwd: str, environment: Mapping[str, str]) -> None:
        """Start the command. Both of its output streams go to ``root.stdout``. Raises OSError."""
        flags = 0
        if sys.platform == "win32":
            # It must not start a child before it is in the job, and a virtual environment's python.exe does so at once.
            flags = CREATE_SUSPENDED | subprocess.CREATE_NO_WINDOW  # it gets a console of its own
            win32.enable_ctrl_c()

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

    def send_signal(self, number: signal.Signals) -> None:
        """Send one of `STOP_SIGNALS` to the command's process group, as a terminal or systemd does. Raises OSError."""
        if sys.platform == "win32":
            win32.press_ctrl_c(self.root.pid)
        else:
            with suppress(ProcessLookupError, PermissionError):  # all have exited
                os.killpg(self.root.pid, number)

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

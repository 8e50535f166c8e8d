"""Starts and stops a command's child processes. Each child must exit when its standard input closes."""

import subprocess
from collections.abc import Sequence
from typing import BinaryIO

from walrusmq.runtime.system import system


def start_apart(words: Sequence[str], log: BinaryIO) -> subprocess.Popen[bytes]:
    """Start a process that Ctrl-C doesn't reach, so that its parent can shut it down gracefully."""
    flags = system.own_group_flags  # Windows ignores start_new_session
    return subprocess.Popen(
        words, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True, creationflags=flags
    )


def ask_to_stop(process: subprocess.Popen[bytes]) -> None:
    """Send SIGTERM. On Windows that would kill the process, so close its standard input instead."""
    if not system.has_signals:
        assert process.stdin is not None
        process.stdin.close()
    else:
        process.terminate()
